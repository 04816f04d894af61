import type { BucketId } from '../common/ids.js';
import { type LogRow, tableOf, type View } from './view.js';

/** Number that earlier builds gave to the log that the buckets of the first pool shared. */
const SHARED = 2 ** 15 - 1;

/** A row of the table as earlier builds stored it: one for each bucket. */
export type FormerRow = Omit<LogRow, 'log' | 'buckets' | 'ending'>;

/** What the parameters of an earlier view say about the logs. */
export interface FormerSharing {
  readonly bucketCount: number;
  /** 0: each bucket has a log · 1, 2: those of the first pool share one */
  readonly logSharing: number;
}

/**
 * Converts the table of an earlier build. Logs keep their numbers, so that servers find them. The
 * view leader then joins the logs that the same servers hold.
 */
export function tableOfFormer(
  rows: readonly FormerRow[],
  { bucketCount, logSharing }: FormerSharing,
): Pick<View, 'rows' | 'logs'> {
  const [first] = rows;
  const isShared = logSharing !== 0 && first !== undefined;
  const shared = Array.from({ length: bucketCount }, (_, bucket): BucketId => bucket);
  const logs = isShared ? [{ ...first, log: SHARED, buckets: shared, ending: null }] : [];
  const own = rows.map((row, bucket) => ({
    ...row,
    log: bucket,
    buckets: [bucket],
    ending: null,
  }));
  const table = tableOf([...logs, ...own.slice(isShared ? bucketCount : 0)]);
  if (table === null) throw new Error('bug: a former view without a row for each bucket');
  return table;
}
