import type { Key } from '../../core/common/ids.js';
import type { RecordCounts } from '../../core/protocol/outbox.js';
import { isUserKey, namespaceOf } from '../../core/view/namespace.js';

export const NO_COUNTS: RecordCounts = { records: 0, bytes: 0 };

/** Counts of records. Changed in place, because every write changes them. */
export class Counts implements RecordCounts {
  constructor(
    public records = 0,
    public bytes = 0,
  ) {}
}

export function isEmpty({ records, bytes }: RecordCounts): boolean {
  return records === 0 && bytes === 0;
}

/** Counts of a bucket: of all its records, and of each namespace (`StateStore.countsIn`). */
export class BucketCounts {
  readonly total = new Counts();
  private readonly ofDefault = new Counts();
  /** A namespace loses its entry with its last record, so deleted ones leave nothing. */
  readonly spaces = new Map([[0, this.ofDefault]]);

  /** `edition`: rows of the bucket with any other one are void, and do not count. */
  constructor(readonly edition = 0) {}

  /**
   * Replaces a record of size `before` by one of size `after`; null: there is none. Returns the
   * namespace of the key.
   */
  change(key: Key, before: number | null, after: number | null): number {
    const records = Number(after !== null) - Number(before !== null);
    const bytes = (after ?? 0) - (before ?? 0);
    this.total.records += records;
    this.total.bytes += bytes;
    const namespace = namespaceOf(key);
    const space = namespace === 0 ? this.ofDefault : this.of(namespace);
    if (isUserKey(key)) space.records += records;
    space.bytes += bytes;
    if (after === null && namespace > 0 && isEmpty(space)) this.spaces.delete(namespace);
    return namespace;
  }

  of(namespace: number): Counts {
    let counts = this.spaces.get(namespace);
    if (counts === undefined) this.spaces.set(namespace, (counts = new Counts()));
    return counts;
  }

  /** Adds `found` and subtracts `expected`. `withBytes`: false if the sizes found are not right. */
  correct(expected: BucketCounts, found: BucketCounts, withBytes: boolean): void {
    const shift = (counts: Counts, from: Counts, to: Counts): void => {
      counts.records += to.records - from.records;
      if (withBytes) counts.bytes += to.bytes - from.bytes;
    };
    shift(this.total, expected.total, found.total);
    for (const space of new Set([...expected.spaces.keys(), ...found.spaces.keys()])) {
      shift(this.of(space), expected.of(space), found.of(space));
    }
  }

  copy(): BucketCounts {
    const copy = new BucketCounts(this.edition);
    Object.assign(copy.total, this.total);
    for (const [namespace, counts] of this.spaces) Object.assign(copy.of(namespace), counts);
    return copy;
  }
}
