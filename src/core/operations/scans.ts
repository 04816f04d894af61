import type { Expiry } from './expiry.js';
import type { Participant } from '../transactions/participant.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import { isNamed } from '../view/namespace.js';
import {
  isScan,
  type Operation,
  OperationKind,
  Result,
  type StoredRecord,
} from '../common/operation.js';
import type { Completion } from '../protocol/outbox.js';
import type { Primary } from '../replication/primary.js';
import { Code } from '../common/codes.js';
import { LIMITS } from '../common/limits.js';
import { LogPages } from './log-pages.js';
import {
  firstStep,
  LATE_SCAN,
  nextStep,
  partWithin,
  rangeOfOperation,
  SCAN_BYTES,
  scanned,
  type ScanStep,
  walk,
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
  readonly pages: LogPages;

  constructor(
    private readonly primary: Primary,
    private readonly serving: ScanCallbacks,
    private readonly host: ReplicationContext,
  ) {
    this.pages = new LogPages(primary, host, (entry) => serving.participant.intentOf(entry));
  }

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
    this.pages.tick();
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
    host.answer(request, Result.read(host, operation.bucket, null, 0));
  }

  private count(request: number, operation: Operation): void {
    const { bucket } = operation;
    let records = 0;
    const page = (some: readonly StoredRecord[]): boolean => {
      for (const record of some) if (!this.serving.expiry.isDue(record)) records += 1;
      return true;
    };
    walk(this.host, bucket, rangeOfOperation(operation), page, (whole) => {
      if (!whole) this.host.onDamaged(request, operation, this.primary.state.id);
      else if (!this.serving.mayAnswer(request)) this.host.route(request, operation);
      else {
        const result = Result.read(this.host, bucket, null, 0);
        result.count = records;
        this.host.answer(request, result);
      }
    });
  }

  private scan(
    request: number,
    operation: Operation,
    step = firstStep(operation, this.host.now),
  ): void {
    const { host, primary } = this;
    const { bucket, kind, snapshot, isReverse } = operation;
    const { after, records } = step;
    const onRead = (completion: Completion): void => {
      if (completion.type === 'damaged') host.onDamaged(request, operation, primary.state.id);
      else if (completion.type === 'released') {
        host.answer(request, Result.from(host, bucket));
      } else if (completion.type !== 'scanned') return;
      else if (this.serving.mayAnswer(request) || snapshot > 0)
        this.answer(request, operation, step, completion);
      else host.route(request, operation);
    };
    if (kind === OperationKind.ScanLog) {
      let isLater = false;
      this.pages.page({ after, records, bytes: SCAN_BYTES, isReverse }, (page) => {
        // A page may have one of two transactions that depend on each other only if none is open.
        if (isLater && primary.state.intents.size > 0) host.route(request, operation);
        else onRead(page);
      });
      isLater = true;
      return;
    }
    host.outbox.scan(host.expect(onRead), bucket, after, records, SCAN_BYTES, snapshot, isReverse);
  }

  /**
   * Answers with the records that begin with the prefix, and are of one kind: either in namespaces,
   * or outside of them.
   */
  private answer(
    request: number,
    operation: Operation,
    step: ScanStep,
    { records: page, more: isMore }: Extract<Completion, { type: 'scanned' }>,
  ): void {
    const { host, serving } = this;
    const { bucket, key, kind, limit, snapshot } = operation;
    const { expiry } = serving;
    const end = page.findIndex((record) => isNamed(record.key) !== isNamed(key));
    const { records: read, isLast } = partWithin(end < 0 ? page : page.slice(0, end), operation);
    const due = read.filter((record) => expiry.isDue(record));
    const left = due.length === 0 ? read : read.filter((record) => !due.includes(record));
    const records = left
      .slice(0, limit)
      .map((record) => scanned(unstamped(record), expiry.ttlOf(record), operation));
    const more = left.length > limit || (isMore && end < 0 && !isLast);
    const last = page.at(-1);
    // The client reads on after the last record that it gets. A snapshot keeps expired records.
    const isSkipped = snapshot > 0 || due.length === 0;
    if (isSkipped && more && records.length === 0 && last !== undefined) {
      if (host.now < step.untilMs) this.scan(request, operation, nextStep(step, last.key));
      else host.refuse(request, bucket, Code.Unavailable, LATE_SCAN);
      return;
    }
    const result = Result.page(host, bucket, records);
    result.more = more;
    if (kind === OperationKind.ScanLog) result.log = this.primary.state.id;
    if (snapshot === 0 && serving.awaitsEnd(request, operation, due, result)) return;
    host.answer(request, result);
  }
}
