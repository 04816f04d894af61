import type { Expiry } from './expiry.js';
import type { Participant } from '../transactions/participant.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import {
  isScan,
  type Operation,
  OperationKind,
  Result,
  type StoredRecord,
} from '../common/operation.js';
import type { Completion, KeptPageRequest } from '../protocol/outbox.js';
import type { Primary } from '../replication/primary.js';
import { Code } from '../common/codes.js';
import { LIMITS } from '../common/limits.js';
import type { BucketId } from '../common/ids.js';
import { rowOf } from '../view/log-layout.js';
import {
  countStep,
  firstStep,
  LATE_SCAN,
  nextStep,
  scanned,
  type ScanStep,
} from '../records/scan-pages.js';
import { unstamped } from '../records/stored-value.js';

/** The transactions that were undecided when a request arrived. */
interface Awaited {
  readonly sinceMs: number;
  transactions: readonly string[];
}

/** The operations on the log, as far as scans use them. */
interface ScanCallbacks {
  readonly expiry: Expiry;
  readonly participant: Participant;
  /** Parks the operation while the primary has no lease. */
  unleased(request: number, operation: Operation): boolean;
  /** True if the primary holds the lease, or was confirmed after the request arrived. */
  mayAnswer(request: number): boolean;
  /** Parks the operation until the end of expired records is committed. */
  awaitsEnd(
    request: number,
    operation: Operation,
    records: readonly StoredRecord[],
    result: Result,
  ): boolean;
}

/**
 * Reads of whole buckets at the primary: pages of records, counts, and snapshots of a log that
 * pages are read from. They see every write that was acknowledged before they arrived (D1).
 */
export class Scans {
  private readonly awaited = new Map<number, Awaited>();

  constructor(
    private readonly primary: Primary,
    private readonly serving: ScanCallbacks,
    private readonly host: ReplicationContext,
  ) {}

  submit(request: number, operation: Operation): void {
    if (operation.kind === OperationKind.Scan && operation.snapshot > 0) {
      this.scan(request, operation);
      return;
    }
    if (this.isUndecided(request, operation)) return;
    if (this.serving.unleased(request, operation)) return;
    if (isScan(operation.kind)) this.scan(request, operation);
    else if (operation.kind === OperationKind.Count) this.count(request, operation);
    else this.keep(request, operation);
  }

  /** Forgets requests that were given up by their clients. */
  tick(): void {
    for (const [request, { sinceMs }] of this.awaited) {
      if (this.host.now - sinceMs < LIMITS.timeoutMs) break;
      this.awaited.delete(request);
    }
  }

  /**
   * Parks the operation while a transaction is undecided that was logged before the operation
   * arrived, because its client may have the outcome. It does not wait for later transactions,
   * because there may always be some.
   */
  isUndecided(request: number, operation: Operation): boolean {
    const { intents, id } = this.primary.state;
    const known = this.awaited.get(request);
    const before = known?.transactions ?? Array.from(intents.keys());
    const transactions = before.filter((transaction) => intents.has(transaction));
    if (transactions.length === 0) {
      this.awaited.delete(request);
      return false;
    }
    if (known === undefined) this.awaited.set(request, { sinceMs: this.host.now, transactions });
    else known.transactions = transactions;
    for (const transaction of transactions) this.serving.participant.hasten(transaction);
    const why = 'a distributed transaction is not resolved yet';
    this.host.parking.add(request, operation, id, Code.Unavailable, why);
    return true;
  }

  /** Keeps the records of the log as they are now. Scans that name the snapshot read them. */
  private keep(request: number, operation: Operation): void {
    const { host, primary } = this;
    const { buckets } = primary.state;
    host.outbox.keep(operation.snapshot, buckets);
    const result = Result.read(host, operation.bucket, null, 0);
    result.log = primary.state.id;
    host.answer(request, result);
  }

  private count(request: number, operation: Operation): void {
    const { host, serving } = this;
    const { id, buckets } = this.primary.state;
    const isCounted = (record: StoredRecord): boolean => !serving.expiry.isDue(record);
    countStep(host, buckets, operation, isCounted, (step) => {
      if (step === null) host.onDamaged(request, operation, id);
      else if (!serving.mayAnswer(request)) host.route(request, operation);
      else {
        const result = Result.page(host, operation.bucket, step.records);
        result.count = step.count;
        result.more = step.more;
        result.log = id;
        host.answer(request, result);
      }
    });
  }

  /** `skipped`: see `KeptPageRequest`. */
  private scan(
    request: number,
    operation: Operation,
    step = firstStep(operation, this.host.now),
    skipped: readonly BucketId[] = [],
  ): void {
    const { host, primary } = this;
    const { bucket, kind, snapshot } = operation;
    const { id } = primary.state;
    const token = host.expect((completion) => {
      if (completion.type === 'damaged') {
        // A backup saves what is left, unless another replica has all records.
        if (snapshot > 0 && rowOf(host.view, id)?.replicas.length === 1) {
          this.scan(request, operation, step, [...skipped, completion.error.bucket]);
        } else host.onDamaged(request, operation, id);
      } else if (completion.type === 'released') host.answer(request, Result.from(host, bucket));
      else if (completion.type !== 'scanned') return;
      else if (!this.serving.mayAnswer(request) && snapshot === 0) host.route(request, operation);
      else this.answer(request, operation, { ...step, skipped }, completion);
    });
    const buckets = kind === OperationKind.ScanLog ? primary.state.buckets : [bucket];
    host.outbox.scan(token, snapshot > 0 ? { ...step, snapshot, skipped } : { ...step, buckets });
  }

  /** Answers with the records of a page that have not expired. */
  private answer(
    request: number,
    operation: Operation,
    { skipped, ...step }: ScanStep & Pick<KeptPageRequest, 'skipped'>,
    { records: page, more: isMore }: Extract<Completion, { type: 'scanned' }>,
  ): void {
    const { host, serving } = this;
    const { bucket, kind, limit, snapshot } = operation;
    const { expiry } = serving;
    const due: StoredRecord[] = [];
    const left: StoredRecord[] = [];
    for (const record of page) (expiry.isDue(record) ? due : left).push(record);
    const records = left
      .slice(0, limit)
      .map((record) => scanned(unstamped(record), expiry.ttlOf(record), operation));
    const more = left.length > limit || isMore;
    // The client reads on after the last record that it gets. A snapshot keeps expired records.
    if (snapshot > 0 && more && records.length === 0) {
      if (host.now >= step.untilMs) host.refuse(request, bucket, Code.Unavailable, LATE_SCAN);
      else this.scan(request, operation, nextStep(step, page.at(-1)!.key), skipped);
      return;
    }
    const result = Result.page(host, bucket, records);
    result.more = more;
    result.count = skipped.length;
    if (kind === OperationKind.ScanLog) result.log = this.primary.state.id;
    if (snapshot === 0 && serving.awaitsEnd(request, operation, due, result)) return;
    host.answer(request, result);
  }
}
