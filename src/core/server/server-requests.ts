import type { CausalServer } from '../causal/causal-server.js';
import { EntryTooLarge } from '../protocol/entry.js';
import type { PlaceId, Requests } from '../protocol/server-context.js';
import type { LogHostWith } from '../replication/replication-context.js';
import type { LogId, Ordinal } from '../common/ids.js';
import {
  afterUncertainty,
  isWrite,
  type Operation,
  readdressed,
  refused,
  type Result,
  stamped,
} from '../common/operation.js';
import { Slices } from '../protocol/slices.js';
import { OpenOperations } from './open-operations.js';
import type { ParkedOperations } from './parked-operations.js';
import { LIMITS } from '../common/limits.js';
import { Code } from '../common/codes.js';
import type { OperationRouter } from './operation-router.js';
import { Revocations } from './revocations.js';
import type { CommitStalls } from './commit-stalls.js';
import { logFor, NO_LOG } from '../view/log-layout.js';
import type { LogRow } from '../view/view.js';

/** Accounts for each request from its arrival to its result, which leaves through `answer`. */
export class ServerRequests implements Requests {
  readonly open: OpenOperations;
  readonly slices: Slices;
  readonly revocations: Revocations;
  /**
   * Operations whose earlier attempt has taken effect, or may still do so. A refusal of these must
   * not claim that nothing was written (D4).
   */
  private readonly uncertain = new Map<number, Operation>();
  /** Callbacks for the results of operations that this server has issued itself. */
  private readonly results = new Map<number, (result: Result) => void>();
  private lastRequest = 0;

  constructor(
    private readonly host: LogHostWith<'requests' | 'integrity' | 'quotas' | 'running'>,
    private readonly router: OperationRouter,
    private readonly causal: CausalServer,
    private readonly parking: ParkedOperations,
    private readonly stalls: CommitStalls,
  ) {
    this.open = new OpenOperations(host.settings.bounds);
    this.slices = new Slices(host.settings.sliceBytes, this);
    this.revocations = new Revocations(host, this.open);
  }

  submit(request: number, operation: Operation, isDiskBehind: boolean): void {
    const why = this.open.admit(request, operation, isDiskBehind);
    if (why === '') this.route(request, operation);
    else this.refuse(request, NO_LOG, Code.Overloaded, why);
  }

  submitAgain(request: number, operation: Operation): void {
    // Each attempt to forward counts as a hop. At the hop limit the operation must be refused, and
    // `reroute` does that if the timeout is 0.
    const { bucketEpoch, hops } = operation;
    const isLast = hops >= LIMITS.hops;
    this.reroute(request, isLast ? readdressed(operation, bucketEpoch, 0, hops) : operation);
  }

  /** Refuses the requests whose timeout has expired. */
  tick(now: number): void {
    for (const { request, operation, at, code, why } of this.parking.expired(now)) {
      if (isWrite(operation)) this.stalls.onTimeout(at);
      this.refuse(request, at, code, why);
    }
    for (const request of this.open.abandoned(now)) {
      const code = isWrite(this.open.get(request)!) ? Code.OutcomeUnknown : Code.Unavailable;
      this.refuse(request, NO_LOG, code, 'the operation did not finish within its timeout');
    }
  }

  route(request: number, operation: Operation): void {
    try {
      this.router.route(request, operation);
    } catch (error) {
      const log = logFor(operation.key, this.host.view);
      if (error instanceof EntryTooLarge) {
        this.refuse(request, log, Code.TooLarge, error.message);
        return;
      }
      this.host.integrity.onDamaged(this.host.integrity.note(error), request, operation, log);
    }
  }

  markUncertain(request: number, operation: Operation): void {
    this.uncertain.set(request, operation);
  }

  reroute(request: number, operation: Operation): void {
    this.markUncertain(request, operation);
    const { stamp } = operation;
    const again = stamp === null ? operation : stamped(operation, { ...stamp, isFirm: true });
    if (operation.timeoutMs > 0 && this.causal.mayRepeat(operation)) this.route(request, again);
    else {
      const why = 'the server that holds the key stopped responding';
      this.refuse(request, NO_LOG, Code.Unavailable, why);
    }
  }

  answer(request: number, result: Result): void {
    if (result.ordered !== null) this.slices.onAnswer(result.ordered.changes);
    this.parking.forget(request);
    this.host.quotas.release(request);
    const uncertain = this.uncertain.size === 0 ? undefined : this.uncertain.get(request);
    if (uncertain !== undefined) this.uncertain.delete(request);
    const shown = this.revocations.delivered(request, result);
    const told = uncertain === undefined ? shown : afterUncertainty(uncertain, shown);
    if (request < 0) {
      const done = this.results.get(request);
      this.results.delete(request);
      done?.(told);
    } else {
      this.open.release(request);
      this.host.outbox.answer(request, told);
    }
  }

  refuse(request: number, at: PlaceId, code: Code, detail: string, version = 0): void {
    const { epoch } = this.host.view;
    const { replicas: [server = 0] = [], buckets: [bucket = 0] = [] } = this.rowAt(at) ?? {};
    this.answer(request, refused(code, detail, { epoch, bucket, server, version }));
  }

  forward(to: Ordinal, request: number, operation: Operation, row: LogRow): void {
    this.parking.forget(request);
    this.host.quotas.release(request);
    const epoch = Math.max(operation.bucketEpoch, row.epoch);
    const { timeoutMs, hops } = operation;
    this.host.outbox.forward(to, request, readdressed(operation, epoch, timeoutMs, hops + 1));
  }

  isOpen(request: number): boolean {
    return this.open.get(request) !== undefined;
  }

  expectResult(done: (result: Result) => void): number {
    this.lastRequest -= 1;
    this.results.set(this.lastRequest, done);
    return this.lastRequest;
  }

  private rowAt(at: PlaceId): LogRow | undefined {
    const { view, running } = this.host;
    return view.logs.get(at as LogId) ?? running.logs.get(at as LogId) ?? view.rows[at];
  }
}
