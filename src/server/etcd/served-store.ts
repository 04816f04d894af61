import { createHash } from 'node:crypto';

import { Code } from '../../core/common/codes.js';
import { Operation, type Result } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import { only, type OrderedRequest, type Revision } from '../../core/common/ordered.js';
import { NO_CONTEXT } from '../../core/common/session-context.js';
import { bucketOf, replicasWanted } from '../../core/view/key-location.js';
import { keyIn, type Namespace } from '../../core/view/namespace.js';
import { candidates, isUp, type LogRow } from '../../core/view/view.js';
import { clock } from '../../runtime/clock.js';
import type { Inbound } from '../inbound.js';

/** Interval of probes while the primary is suspected, and the time for which an answer counts. */
export const PROBE_MS = 250;
/** Probes without an answer after which there is "no leader". A failover takes half as long. */
const PROBES = 11;
/** Number of probes within `AGAIN_MS` after that result. */
const PROBES_AGAIN = 2;
const AGAIN_MS = 1000;
const PROBE: OrderedRequest = {
  type: 'read',
  range: only('\0'),
  options: { revision: 0, limit: 1, isReverse: false, keysOnly: true, countOnly: false },
};

/** Returns a 64-bit id in decimal that is the same on all servers of a cluster. */
export function idOf(clusterId: string, kind: 'namespace' | 'server', number: number): string {
  const digest = createHash('sha256').update(`${clusterId} ${kind} ${number}`).digest();
  return String(digest.readBigUInt64BE());
}

/** An ordered namespace as one etcd cluster, and what this server knows of its primary. */
export class ServedStore {
  /** Changes when the cluster or the namespace is replaced (I1). */
  readonly clusterId: string;
  /** Revision in the last answer to a probe; 0 before the first. */
  revision: Revision = 0;
  private foundMs = -Infinity;
  private missedMs = -Infinity;
  private search: Promise<boolean> | null = null;

  constructor(
    private readonly inbound: Inbound,
    readonly space: Namespace,
  ) {
    this.clusterId = idOf(inbound.clusterId, 'namespace', space.number);
  }

  /** The log that has the namespace in the present view. */
  get row(): LogRow {
    return this.inbound.view!.rows[this.bucket]!;
  }

  get bucket(): number {
    return bucketOf(keyIn(this.space.number, ''), this.inbound.view!);
  }

  get isDeleted(): boolean {
    return this.inbound.view!.namespaces.get(this.space.number)?.deleted !== false;
  }

  /** True if the namespace has as many in-sync copies as the servers that are up can hold. */
  get hasAllCopies(): boolean {
    const view = this.inbound.view!;
    const servers = candidates([...view.members.values()]).filter((one) => isUp(view, one.ordinal));
    const most = view.parameters.policy === 'shards' ? this.row.target.length : servers.length;
    return this.row.replicas.length >= replicasWanted(view)(this.bucket, most);
  }

  /** True if a primary that takes writes has answered a moment ago. */
  get hadLeader(): boolean {
    return clock.now() - this.foundMs < PROBE_MS;
  }

  /** Resolves to true when a primary that takes writes answers, or to false after about 3 s. */
  findLeader(): Promise<boolean> {
    // Probes are counted, not the time, so that a pause of this process is no evidence.
    this.search ??= new Promise((resolve) => {
      let left = clock.now() - this.missedMs < AGAIN_MS ? PROBES_AGAIN : PROBES;
      let isOver = false;
      const end = (isFound: boolean): void => {
        if (isOver) return;
        isOver = true;
        clock.clear(timer);
        this.search = null;
        this.foundMs = isFound ? clock.now() : -Infinity;
        this.missedMs = isFound ? -Infinity : clock.now();
        resolve(isFound);
      };
      const probe = async (): Promise<void> => {
        if (left-- === 0) end(false);
        else if (await this.probe()) end(true);
      };
      const timer = clock.setInterval(() => void probe(), PROBE_MS).unref();
      void probe();
    });
    return this.search;
  }

  /** Reads as this server, so the probe counts for no user and in no metric. */
  private async probe(): Promise<boolean> {
    const { inbound } = this;
    const operation = Operation.of({
      kind: OperationKind.OrderedRead,
      key: keyIn(this.space.number, ''),
      context: { ...NO_CONTEXT, epoch: inbound.view!.epoch },
      ordered: PROBE,
      timeoutMs: PROBES * PROBE_MS,
    });
    const { code, ordered } = await new Promise<Result>((resolve) =>
      inbound.submit([operation], [0], { answer: (_, result) => resolve(result) }, false),
    );
    this.revision = Math.max(this.revision, ordered?.revision ?? 0);
    // Cancelling the watches of a busy cluster would add the load of their clients' new lists.
    const isServed = code === Code.Ok || code === Code.Overloaded || code === Code.Damaged;
    return isServed && this.takesWrites;
  }

  /** A primary notices the closed connections of its secondaries before the view reports them. */
  private get takesWrites(): boolean {
    const { self, streams } = this.inbound;
    const { replicas, floor } = this.row;
    const isLost = (one: number): boolean =>
      replicas[0] === self && one !== self && !streams.has(one);
    return replicas.filter((one) => !isLost(one)).length >= floor;
  }
}
