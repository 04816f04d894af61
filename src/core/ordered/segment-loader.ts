import type { LogId } from '../common/ids.js';
import type { ReplicaState } from '../replication/replica-state.js';
import type { LogHostWith } from '../replication/replication-context.js';
import { bucketOf } from '../view/key-location.js';
import { isDeleted, keyIn, namespaceOf } from '../view/namespace.js';
import { KeySegments } from './key-segments.js';

/** Interval at which the namespaces are searched for gaps, ms. */
const LOOK_MS = 1000;

/** Loads the `KeySegments` of all in-sync replicas of a server, one page at a time. */
export class SegmentLoader {
  private nextMs = 0;
  private isLoading = false;

  constructor(
    private readonly host: LogHostWith<'integrity' | 'running' | 'caches'>,
    private readonly heldLog: (log: LogId) => ReplicaState | undefined,
  ) {}

  tick(): void {
    const { host } = this;
    if (this.isLoading || host.now < this.nextMs || host.store.isStarting) return;
    this.nextMs = host.now + LOOK_MS;
    for (const log of host.running.logs.keys()) {
      const state = this.heldLog(log);
      for (const prefix of state?.derived.keys() ?? []) {
        if (isDeleted(host.view, namespaceOf(prefix))) state!.dropDerived(prefix);
      }
    }
    this.loadAfter(0);
  }

  /** Continues with the next namespace that has new gaps. */
  private loadAfter(last: number): void {
    const { host } = this;
    const { view } = host;
    this.isLoading = false;
    for (const { number, history, deleted } of view.namespaces.values()) {
      if (history === undefined || deleted || number <= last) continue;
      const prefix = keyIn(number, '');
      const bucket = bucketOf(prefix, view);
      const state = this.inSync(bucket);
      if (state === undefined) continue;
      const segments = KeySegments.of(state, { bucket, prefix }, host);
      if (!segments.hasNewGaps) continue;
      if (host.integrity.guarded(() => segments.isRestored()) !== false) continue;
      this.isLoading = true;
      const mayRead = () => this.inSync(bucket)?.derived.get(prefix) === segments;
      segments.fill(mayRead, () => this.loadAfter(number));
      return;
    }
  }

  /** Returns the replica of a bucket if the store has exactly its committed entries. */
  private inSync(bucket: number): ReplicaState | undefined {
    const { running, self } = this.host;
    const row = running.rows[bucket];
    const state = row?.replicas.includes(self) === true ? this.heldLog(row.log) : undefined;
    const isExact = state?.verified && state.exact && state.commitPoint >= state.blurredUpTo;
    return isExact === true ? state : undefined;
  }
}
