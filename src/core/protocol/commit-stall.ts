import type { BucketId, Ordinal } from '../common/ids.js';
import { spansOf } from '../view/bucket-spans.js';

/** Most ranges of buckets that a text names. */
const NAMED_SPANS = 8;

/** The logs of one primary in which entries or writes wait, and nothing is committed (U4). */
export interface CommitStall {
  readonly buckets: readonly BucketId[];
  /** Replicas that lack the next entry, maybe the primary itself, and silent coordinators. */
  readonly awaited: readonly Ordinal[];
  /** Longest wait of these logs, ms. */
  readonly ms: number;
}

/** Returns the warning about the stalled logs of a primary. */
export function describeStall(primary: Ordinal, { buckets, awaited, ms }: CommitStall): string {
  const bounds = spansOf(buckets);
  const spans = bounds.flatMap((first, at) => {
    if (at % 2 === 1) return [];
    const last = bounds[at + 1]! - 1;
    return last === first ? `${first}` : `${first}-${last}`;
  });
  const more = spans.length > NAMED_SPANS ? ' and others' : '';
  const what = `${buckets.length} buckets of the primary, server ${primary}, commit no writes`;
  const which = `buckets ${spans.slice(0, NAMED_SPANS).join(', ')}${more}`;
  const remedy =
    awaited.length === 0
      ? 'no replica is late; look for "slow operation" in the log output of the primary'
      : `the primary waits for server ${awaited.join(', ')}; ` +
        'check the logs, CPU, disks and network there';
  return `${what}: ${which} have made no progress for ${Math.round(ms / 1000)} s; ${remedy}`;
}
