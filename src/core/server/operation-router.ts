import { hasBucket } from '../view/bucket-spans.js';
import type { CausalServer } from '../causal/causal-server.js';
import { Code } from '../common/codes.js';
import type { BucketId, LogId } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import type { Operation } from '../common/operation.js';
import { isOfLog, isOfBucket, OperationKind, Gate } from '../common/operation-kinds.js';
import type { ChangeHistory } from '../hashed/change-history.js';
import type { LogSnapshots } from '../operations/log-snapshots.js';
import type { ServedPrimary } from '../operations/serving.js';
import type { SnapshotReads } from '../hashed/snapshot-reads.js';
import type { LogHostWith } from '../replication/replication-context.js';
import { denialOf } from './revocations.js';
import type { Repair } from '../integrity/repair.js';
import { accessObjection } from '../view/access.js';
import { bucketOf } from '../view/key-location.js';
import { logOf, NO_LOG } from '../view/log-layout.js';
import { objection } from '../view/validate-operation.js';
import { type LogRow, MemberState } from '../view/view.js';

/** The parts of a server that operations go to. */
interface Parts {
  readonly causal: CausalServer;
  readonly repair: Repair;
  readonly multiReads: SnapshotReads;
  readonly history: ChangeHistory;
  readonly snapshots: LogSnapshots;
  readonly primaryOf: (log: LogId) => ServedPrimary | null | undefined;
}

/** Decides where an operation goes: to a log or a causal bucket here, or to another server. */
export class OperationRouter {
  /**
   * Set when a client names a newer view than this server has. `epoch` is the next epoch, which
   * operations wait for. `sinceMs` is when the wait began, monotonic ms.
   */
  private awaited = { epoch: 0, sinceMs: 0 };

  constructor(
    private readonly host: LogHostWith<'requests' | 'parking' | 'running'>,
    private readonly parts: Parts,
  ) {}

  /** Validates the operation, and serves, parks or forwards it. Throws DamagedBucket. */
  route(request: number, operation: Operation): void {
    const { host } = this;
    const { causal, multiReads, history, snapshots, primaryOf } = this.parts;
    const problem = objection(operation, host.view);
    if (problem !== null) {
      host.requests.refuse(request, NO_LOG, problem.code, problem.detail);
      return;
    }
    const { kind } = operation;
    const bucket = isOfBucket(kind) ? operation.bucket : bucketOf(operation.key, host.view);
    const row = host.view.rows[bucket];
    if (row === undefined) {
      const why =
        'this server has not yet received the cluster configuration that says where the ' +
        'requested data is';
      host.parking.add(request, operation, NO_LOG, Code.Unavailable, why);
      return;
    }
    if (operation.identity !== '') {
      // The request is already answered: its user's permission was revoked while it was parked.
      if (request >= 0 && !host.requests.isOpen(request)) return;
      const why = accessObjection(operation, host.view);
      if (why !== null) {
        const { code, detail } = denialOf(operation, host.view, why);
        host.requests.refuse(request, row.log, code, detail);
        return;
      }
    }
    const { snapshot } = operation;
    if (snapshot !== null && snapshots.takes(request, operation, snapshot, row)) return;
    if (causal.takes(request, operation, bucket, row)) return;
    if (kind === OperationKind.GetR && multiReads.start(request, operation)) return;
    const { log } = row;
    if (operation.bucketEpoch > row.epoch && this.mayComeSoon()) {
      const why = 'this server waits for the latest cluster configuration';
      host.parking.add(request, operation, log, Code.Unavailable, why);
      return;
    }
    const { ordered } = operation;
    if (ordered?.type === 'follow' && ordered.log > 0) {
      history.serve(request, operation, ordered);
      return;
    }
    const primary = primaryOf(row.ending === null ? log : logOf(bucket, host.running));
    if (!primary) this.pass(request, operation, row);
    else if (primary.isEnding && needsMore(kind, row, primary)) {
      primary.serving.admission.passes(Gate.Ending, request, operation);
    } else if (row.replicas.length > 1 && this.mayLackRows(operation, bucket, row)) {
      const why =
        'the primary has lost records, and is still fetching them from the other replicas';
      host.parking.add(request, operation, log, Code.Unavailable, why);
    } else if (snapshot === null) primary.serving.submit(request, operation, bucket);
    else snapshots.submit(request, operation, primary);
  }

  /**
   * True while operations should wait for a newer view that a client has named. The wait ends after
   * `leaseMs`, because the view leader may have crashed before it sent that view to this server
   * (V3).
   */
  private mayComeSoon(): boolean {
    const { now, view } = this.host;
    // Waits for the next epoch, not for the client's, which may be forged and never come.
    if (this.awaited.epoch <= view.epoch) this.awaited = { epoch: view.epoch + 1, sinceMs: now };
    return now - this.awaited.sinceMs < view.parameters.leaseMs;
  }

  /** True if this server may have lost records of a bucket that the operation reads. */
  private mayLackRows(operation: Operation, bucket: BucketId, row: LogRow): boolean {
    const { repair } = this.parts;
    return !repair.isIdle && repair.mayLackRows(isOfLog(operation.kind) ? row.buckets : [bucket]);
  }

  /** Forwards to the primary, unless it is down or the operation has reached the hop limit. */
  private pass(request: number, operation: Operation, row: LogRow): void {
    const { host } = this;
    const { log, replicas } = row;
    const to = replicas[0];
    const member = to === undefined ? undefined : host.view.members.get(to);
    if (to === undefined || to === host.self || member?.state !== MemberState.Up) {
      const why =
        to === host.self
          ? 'the primary has restarted, and is checking with the replicas that it has all writes' +
            (row.mark ? ' (`kvs-client status` shows whether its disk is outdated)' : '')
          : `server ${to ?? '?'}, which holds the key, is down`;
      host.parking.add(request, operation, log, Code.Unavailable, why);
    } else if (operation.hops >= LIMITS.hops) {
      host.requests.refuse(
        request,
        log,
        Code.NotPrimary,
        'the request was forwarded too often, because the servers disagree on which of them ' +
          `holds the key; this server expects server ${to}`,
      );
    } else host.requests.forward(to, request, operation, row);
  }
}

/**
 * True if the operation needs all buckets of a merged log, but this server has not finished the
 * merge, so the given primary has only some of those buckets.
 */
function needsMore(kind: OperationKind, row: LogRow, { state }: ServedPrimary): boolean {
  if (kind !== OperationKind.GetR && !isOfBucket(kind)) return false;
  return !row.buckets.every((bucket) => hasBucket(state.buckets, bucket));
}
