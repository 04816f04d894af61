import type { Key } from '../../core/common/ids.js';
import {
  isInRange,
  type KeyRange,
  type KeyVersion,
  type ReadOptions,
  type Revision,
  type Step,
} from '../../core/common/ordered.js';
import { orderOf, passes } from '../../core/ordered/page.js';

/** True if the step may change keys of the range. */
export function writesIn(step: Step, range: KeyRange): boolean {
  if (step.type === 'put') return isInRange(step.key, range);
  if (step.type !== 'delete') return false;
  return isInRange(step.range.start, range) || isInRange(range.start, step.range);
}

/**
 * What the first steps of a transaction have changed in a range. If later steps change the range,
 * too, no revision has it as a step between them saw it. It is then read at the revision before the
 * transaction, and these writes are applied to each page.
 */
export class EarlierWrites {
  private readonly puts = new Map<Key, KeyVersion>();
  private readonly deletes: KeyRange[] = [];

  /** `read` returns a key as it was before the transaction of this revision. */
  static async of(
    steps: readonly Step[],
    { range, revision }: { readonly range: KeyRange; readonly revision: Revision },
    read: (key: Key, keysOnly: boolean) => Promise<KeyVersion | undefined>,
  ): Promise<EarlierWrites> {
    const writes = new EarlierWrites();
    const { puts, deletes } = writes;
    for (const step of steps.filter((one) => writesIn(one, range))) {
      if (step.type === 'delete') {
        deletes.push(step.range);
        for (const key of puts.keys()) if (isInRange(key, step.range)) puts.delete(key);
      } else if (step.type === 'put') {
        const { key, keepsValue = false, keepsLease = false } = step;
        const before = writes.hides(key) ? puts.get(key) : await read(key, !keepsValue);
        puts.set(key, {
          key,
          value: keepsValue ? before!.value : step.value,
          lease: keepsLease ? before!.lease : step.lease,
          created: before?.created ?? revision,
          modified: revision,
          writes: (before?.writes ?? 0) + 1,
        });
      }
    }
    return writes;
  }

  /** True if the version is one of these writes. */
  has(version: KeyVersion): boolean {
    return this.puts.get(version.key) === version;
  }

  /** Returns a page of stored versions with the writes that belong between its bounds. */
  over(
    stored: readonly KeyVersion[],
    { range, options }: { readonly range: KeyRange; readonly options: ReadOptions },
    { after, hasMore }: { readonly after: KeyVersion | undefined; readonly hasMore: boolean },
  ): KeyVersion[] {
    const order = orderOf(options);
    const own = Array.from(this.puts.values()).filter((put) => {
      if (!isInRange(put.key, range)) return false;
      if (options.filter !== undefined && !passes(put, options.filter)) return false;
      return (!after || order(put, after) > 0) && (!hasMore || order(put, stored.at(-1)!) <= 0);
    });
    return [...stored.filter(({ key }) => !this.hides(key)), ...own].toSorted(order);
  }

  private hides(key: Key): boolean {
    return this.puts.has(key) || this.deletes.some((range) => isInRange(key, range));
  }
}
