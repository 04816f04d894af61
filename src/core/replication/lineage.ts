import { hasBucket } from '../view/bucket-spans.js';
import type { BucketId, LogId, Sequence } from '../common/ids.js';
import type { Origin } from '../protocol/messages.js';
import type { Outbox } from '../protocol/outbox.js';

/**
 * When buckets get another log, its sequences continue from the highest of the former logs. So the
 * sequences of one bucket grow over all of its logs, and a watch needs only a sequence for each
 * bucket to continue. Each log knows which former ones have the earlier entries.
 */

/**
 * Logs that are remembered in addition to those that were split or merged last. Their entries are
 * deleted long before there are more.
 */
const MOST_OLDER = 32;

/** A log with the history that it knows. */
interface Lineage {
  readonly id: LogId;
  readonly buckets: readonly BucketId[];
  readonly origins: readonly Origin[];
}

/** The entries that follow a position of a bucket: those of `log` after `after`, up to `last`. */
export interface LogPlace {
  readonly log: LogId;
  readonly after: Sequence;
  /** Infinity for the present log. */
  readonly last: Sequence;
  /** The buckets for which this holds. */
  readonly buckets: readonly BucketId[];
}

/** Sequence of the first entry of a log. */
export function firstOf(origins: readonly Origin[]): Sequence {
  return 1 + Math.max(0, ...origins.map(({ last }) => last));
}

/** Returns the origins of a log that gets `buckets` from split or merged logs. */
export function originsOf(
  buckets: readonly BucketId[],
  former: readonly (Lineage & { readonly last: Sequence })[],
): Origin[] {
  const own = new Set(buckets);
  const ended = former.map(({ id, origins, last, buckets: its }) => {
    return { log: id, first: firstOf(origins), last, buckets: its };
  });
  const byLog = new Map<LogId, Origin>();
  for (const origin of [...former.flatMap(({ origins }) => origins), ...ended]) {
    const before = byLog.get(origin.log)?.buckets ?? [];
    const kept = origin.buckets.filter((one) => own.has(one));
    if (kept.length > 0) byLog.set(origin.log, { ...origin, buckets: [...before, ...kept] });
  }
  const isEnded = ({ log }: Origin): boolean => former.some(({ id }) => id === log);
  const all = Array.from(byLog.values()).toSorted((left, right) => left.last - right.last);
  const older = all.filter((origin) => !isEnded(origin)).slice(-MOST_OLDER);
  return all.filter((origin) => isEnded(origin) || older.includes(origin));
}

/** Returns where the entries after a position of the bucket are; null if that is forgotten. */
export function placeAfter(lineage: Lineage, bucket: BucketId, after: Sequence): LogPlace | null {
  const { id, buckets, origins } = lineage;
  const present = { log: id, first: firstOf(origins), last: Infinity, buckets };
  const next = (one: BucketId): Origin =>
    origins.find((origin) => origin.last > after && hasBucket(origin.buckets, one)) ?? present;
  const found = next(bucket);
  const { log, first, last, buckets: covered } = found;
  if (after + 1 >= first) return { log, last, buckets: covered, after };
  // Between two logs of a bucket there are no entries. The earlier log must be known, and the
  // position be its end.
  const isAtEnd = (one: BucketId): boolean =>
    origins.some((origin) => origin.last <= after && hasBucket(origin.buckets, one));
  if (!isAtEnd(bucket)) return null;
  const others = covered.filter((one) => next(one) === found && isAtEnd(one));
  return { log, last, buckets: others, after: first - 1 };
}

/**
 * Call before a log is given up, with its last entry that is known to be committed. Voids the
 * entries after it, so the rest can be shown to watchers.
 */
export function keepCommitted(
  { id, last }: { readonly id: LogId; readonly last: Sequence },
  committed: Sequence,
  outbox: Outbox,
): void {
  if (last > committed) outbox.persist({ type: 'cut', log: id, sequence: committed });
}
