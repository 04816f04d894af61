import { Damage } from '../protocol/integrity.js';
import type { Expiry } from './expiry.js';
import type { Participant } from '../transactions/participant.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import { type Operation, Result, type StoredRecord } from '../common/operation.js';
import { OperationKind } from '../common/operation-kinds.js';
import type { Completion } from '../protocol/outbox.js';
import type { Primary } from '../replication/primary.js';
import { Code } from '../common/codes.js';
import { LIMITS } from '../common/limits.js';
import { countStep, firstStep, scanned } from '../records/scan-pages.js';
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
  parksIfUnleased(request: number, operation: Operation): boolean;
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
 * Reads of whole buckets at the primary: pages of records, and counts. They see every write that
 * was acknowledged before they arrived (D1).
 */
export class Scans {
  private readonly awaited = new Map<number, Awaited>();

  constructor(
    private readonly primary: Primary,
    private readonly serving: ScanCallbacks,
    private readonly host: ReplicationContext,
  ) {}

  submit(request: number, operation: Operation): void {
    if (this.parksIfUndecided(request, operation)) return;
    if (this.serving.parksIfUnleased(request, operation)) return;
    if (operation.kind === OperationKind.ScanLog) this.scan(request, operation);
    else this.count(request, operation);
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
  parksIfUndecided(request: number, operation: Operation): boolean {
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

  private count(request: number, operation: Operation): void {
    const { host, serving } = this;
    const { id, buckets } = this.primary.state;
    const due: StoredRecord[] = [];
    const counter = {
      isCounted(record: StoredRecord): boolean {
        if (serving.expiry.isDue(record)) due.push(record);
        return true;
      },
      isFull: () => due.length >= LIMITS.scanRecords,
    };
    countStep(host, buckets, operation, counter, (step) => {
      if (step instanceof Damage) host.integrity.onDamaged(step, request, operation, id);
      else if (!serving.mayAnswer(request)) host.route(request, operation);
      else {
        const result = Result.page(host, operation.bucket, step.records);
        result.count = step.count;
        result.more = step.more;
        result.log = id;
        if (!serving.awaitsEnd(request, operation, due, result)) host.answer(request, result);
      }
    });
  }

  private scan(request: number, operation: Operation): void {
    const { host, primary } = this;
    const token = host.expect((completion) => {
      if (completion.type !== 'scanned') return;
      // The client gets a `damageMark` for each lost record.
      const damage = host.integrity.firstRepairable(completion.damage);
      if (damage !== null) host.integrity.onDamaged(damage, request, operation, primary.state.id);
      else if (this.serving.mayAnswer(request)) this.answer(request, operation, completion);
      else host.route(request, operation);
    });
    const { buckets } = primary.state;
    host.outbox.scan(token, { ...firstStep(operation, host.now), buckets, passesDamage: true });
  }

  /** Answers with the records of a page that have not expired. */
  private answer(
    request: number,
    operation: Operation,
    { records: page, more: isMore }: Extract<Completion, { type: 'scanned' }>,
  ): void {
    const { host, serving } = this;
    const { bucket, limit } = operation;
    const { expiry } = serving;
    const due: StoredRecord[] = [];
    const left: StoredRecord[] = [];
    for (const record of page) (expiry.isDue(record) ? due : left).push(record);
    const records = left
      .slice(0, limit)
      .map((record) => scanned(unstamped(record), expiry.ttlOf(record), operation));
    const result = Result.page(host, bucket, records);
    result.more = left.length > limit || isMore;
    result.log = this.primary.state.id;
    if (!serving.awaitsEnd(request, operation, due, result)) host.answer(request, result);
  }
}
