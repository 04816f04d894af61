import { assert } from '../common/assert.js';
import type { Epoch, Key, LogId, Sequence, Version } from '../common/ids.js';
import type { Operation } from '../common/operation.js';
import type { Revision, Space } from '../common/ordered.js';
import { KeySegments } from '../ordered/key-segments.js';
import type { KeptSpace, OrderedLog } from '../ordered/ordered-log.js';
import { type Entry, EntryKind, type EntryWrite, NO_REQUEST } from '../protocol/entry.js';
import { isTransaction } from '../records/history-block.js';
import type { Primary } from '../replication/primary.js';
import type { LogHostWith } from '../replication/replication-context.js';
import { bucketOf } from '../view/key-location.js';
import { keyIn } from '../view/namespace.js';
import type { View } from '../view/view.js';
import type { Gates } from '../protocol/verdict.js';
import type { ServedLog } from '../transactions/served-log.js';
import type { Waiting, WaitingForCommit } from './waiting-for-commit.js';

/** The operations on a log, as far as ordered namespaces use them. */
interface OrderedCallbacks extends Pick<ServedLog, 'log'> {
  readonly admission: Gates;
  readonly pending: { add(entry: Entry): void };
  readonly waits: WaitingForCommit;
}

/** Lets the ordered namespaces of a log use it like all other operations. */
export class OrderedAccess implements OrderedLog {
  private view: View | null = null;
  private known: readonly KeptSpace[] = [];

  constructor(
    private readonly primary: Primary,
    private readonly serving: OrderedCallbacks,
    private readonly host: LogHostWith<'integrity' | 'caches'>,
  ) {}

  get id(): LogId {
    return this.primary.state.id;
  }

  get clockMs(): number {
    return this.primary.clockMs;
  }

  get founded(): Epoch {
    return this.primary.founded;
  }

  get commitPoint(): Sequence {
    return this.primary.state.commitPoint;
  }

  get version(): Version {
    return this.primary.state.version;
  }

  get holdsLease(): boolean {
    return this.primary.holdsLease;
  }

  get mayAct(): boolean {
    return this.primary.ready && this.primary.writable;
  }

  get isDiskFull(): boolean {
    return this.primary.lackOfSpace() !== '';
  }

  get isDiskShort(): boolean {
    const { diskSpace, self } = this.host;
    const counted = Array.from(this.primary.followers.values()).filter((one) => one.counted);
    return diskSpace.isShort(self) || counted.some(({ ordinal }) => diskSpace.isShort(ordinal));
  }

  get servedMs(): number {
    return this.primary.holdsLease ? this.host.now : this.primary.confirmedMs;
  }

  mayAnswer(request: number): boolean {
    return this.serving.admission.mayAnswer(request);
  }

  segmentsOf(space: Space): KeySegments | null {
    const { state, ready } = this.primary;
    return ready && state.exact ? KeySegments.of(state, space, this.host) : null;
  }

  get spaces(): readonly KeptSpace[] {
    const { view } = this.host;
    if (view === this.view) return this.known;
    this.view = view;
    const { buckets } = this.primary.state;
    this.known = Array.from(view.namespaces.values()).flatMap(({ number, history, deleted }) => {
      if (history === undefined || deleted) return [];
      const prefix = keyIn(number, '');
      const bucket = bucketOf(prefix, view);
      if (!buckets.includes(bucket)) return [];
      return [{ bucket, prefix, historyMs: history.ms, historyBytes: history.bytes }];
    });
    return this.known;
  }

  keepTime(): void {
    this.primary.keepTime();
  }

  passes(gates: number, request: number, operation: Operation): boolean {
    return this.serving.admission.passes(gates, request, operation);
  }

  logRows(
    operation: Operation | null,
    key: Key,
    rows: readonly EntryWrite[],
    revision: Revision,
  ): Entry {
    const { state, hasEnough } = this.primary;
    assert(hasEnough, 'rows are logged only with enough replicas');
    // So the log knows an unused revision if a namespace loses its own.
    const version = Math.max(state.version + 1, revision);
    const asked = operation ?? NO_REQUEST;
    const [first] = rows;
    const isSingle = rows.length === 1 && isTransaction(first!);
    const entry = isSingle
      ? this.serving.log(
          EntryKind.Set,
          version,
          { revision },
          asked,
          first!.key,
          first!.value,
          null,
        )
      : this.commit(version, revision, asked, key, rows);
    if (operation !== null && operation.client !== '') this.serving.pending.add(entry);
    return entry;
  }

  private commit(
    version: Version,
    revision: Revision,
    asked: typeof NO_REQUEST,
    key: Key,
    writes: readonly EntryWrite[],
  ): Entry {
    const home = this.primary.state.bucketOf(key);
    const commit = writes.length > 0;
    const body = { coordinatorBucket: home, participants: [home], writes, commit, detail: '' };
    return this.serving.log(EntryKind.Commit, version, { revision }, asked, key, null, body);
  }

  awaits(sequence: Sequence, request: number, operation: Operation, next: Waiting['result']): void {
    this.serving.waits.add(sequence, request, operation, next);
  }
}
