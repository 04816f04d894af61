import type { BucketId, Ordinal } from '../common/ids.js';
import type { PlacementTable } from './placement.js';

/** Buckets of one pool that are to be on the same servers, with the same primary. */
export interface Group {
  readonly buckets: BucketId[];
  readonly target: readonly Ordinal[];
}

/** Groups the buckets of a table from `first` on. The buckets of a group can share a log. */
export function groupsIn(table: PlacementTable, bucketCount: number, first: BucketId = 0): Group[] {
  const groups = new Map<string, Group>();
  for (let bucket = first; bucket < table.length; bucket += 1) {
    const target = table[bucket] ?? [];
    const key = `${Math.floor(bucket / bucketCount)}/${target.join()}`;
    groups.getOrInsert(key, { buckets: [], target }).buckets.push(bucket);
  }
  return Array.from(groups.values());
}
