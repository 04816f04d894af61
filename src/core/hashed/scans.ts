import { Damage } from '../protocol/integrity.js';
import type { HostWith } from '../protocol/server-context.js';
import { type Operation, Result, type StoredRecord } from '../common/operation.js';
import type { Completion } from '../protocol/outbox.js';
import type { Primary } from '../replication/primary.js';
import { LIMITS } from '../common/limits.js';
import { countStep, firstStep, scanned } from '../records/scan-pages.js';
import { unstamped } from '../records/stored-value.js';
import type { HashedRecords } from './hashed-records.js';
import type { Gates } from '../protocol/verdict.js';

/**
 * Reads of whole buckets at the primary: pages of records, and counts. They see every write that
 * was acknowledged before they arrived (D1).
 */
export class Scans {
  constructor(
    private readonly primary: Primary,
    private readonly admission: Gates,
    private readonly records: HashedRecords,
    private readonly host: HostWith<'requests' | 'integrity'>,
  ) {}

  count(request: number, operation: Operation): void {
    const { host, records } = this;
    const { id, buckets } = this.primary.state;
    const due: StoredRecord[] = [];
    const counter = {
      isCounted(record: StoredRecord): boolean {
        if (records.expiry.isDue(record)) due.push(record);
        return true;
      },
      isFull: () => due.length >= LIMITS.scanRecords,
    };
    countStep(host, buckets, operation, counter, (step) => {
      if (step instanceof Damage) host.integrity.onDamaged(step, request, operation, id);
      else if (!this.admission.mayAnswer(request)) host.requests.route(request, operation);
      else {
        const result = Result.page(host, operation.bucket, step.records);
        result.count = step.count;
        result.more = step.more;
        result.log = id;
        if (!this.records.awaitsEnd(request, operation, due, result))
          host.requests.answer(request, result);
      }
    });
  }

  scan(request: number, operation: Operation): void {
    const { host, primary } = this;
    const token = host.expect((completion) => {
      if (completion.type !== 'scanned') return;
      // The client gets a `damageMark` for each lost record.
      const damage = host.integrity.firstRepairable(completion.damage);
      if (damage !== null) host.integrity.onDamaged(damage, request, operation, primary.state.id);
      else if (this.admission.mayAnswer(request)) this.answer(request, operation, completion);
      else host.requests.route(request, operation);
    });
    const { buckets } = primary.state;
    host.outbox.scan(token, { ...firstStep(operation, host.now), buckets, passesDamage: true });
  }

  /** Answers with the records of a page that have not expired. */
  private answer(
    request: number,
    operation: Operation,
    { records: page, more: isMore, passed = '' }: Extract<Completion, { type: 'scanned' }>,
  ): void {
    const { host } = this;
    const { bucket, limit } = operation;
    const { expiry } = this.records;
    const due: StoredRecord[] = [];
    const left: StoredRecord[] = [];
    for (const record of page) (expiry.isDue(record) ? due : left).push(record);
    const records = left
      .slice(0, limit)
      .map((record) => scanned(unstamped(record), expiry.ttlOf(record), operation));
    const result = Result.page(host, bucket, records);
    result.more = left.length > limit || isMore;
    if (left.length <= limit) result.passed = passed;
    result.log = this.primary.state.id;
    if (!this.records.awaitsEnd(request, operation, due, result))
      host.requests.answer(request, result);
  }
}
