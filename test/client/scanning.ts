// The library's scan of hashed keys, with servers that answer from a list.
import { type BucketParts, BucketReads } from '../../src/client/bucket-reads.js';
import type { Bytes, KvsClient, ReadRangeOptions } from '../../src/client/index.js';
import { Paged } from '../../src/client/scan/paged.js';
import { pagesOf, scanOptionsOf } from '../../src/client/scan/open-scan.js';
import { Code } from '../../src/core/common/codes.js';
import { refused } from '../../src/core/common/operation.js';
import { bucketOf } from '../../src/core/view/key-location.js';
import type { View } from '../../src/core/view/view.js';
import { rowOf, viewOf } from '../core/views.js';

const PAGE_RECORDS = 4;

/** A view with a log for each group of buckets. */
export function grouped(epoch: number, ...groups: number[][]): View {
  const rows = groups.map((buckets, at) => ({
    ...rowOf(epoch, [1]),
    buckets,
    log: 10 * epoch + at,
  }));
  return viewOf(epoch, rows, [1]);
}

/** The client gets the view of the servers with their next answer, if it is newer. */
export function scanning(
  keys: readonly string[],
  view = grouped(1, [0, 1, 2, 3]),
  timeoutMs = 60_000,
) {
  const requests: BucketParts[] = [];
  const views = { client: view, servers: view };
  const ask: BucketReads['ask'] = (_, after, parts) => {
    requests.push(parts);
    if (views.servers.epoch > views.client.epoch) views.client = views.servers;
    const { log, buckets } = views.servers.rows[parts.bucket]!;
    const own = keys.filter((key) => buckets.includes(bucketOf(key, view)));
    const later = parts.isReverse
      ? own.filter((key) => after === '' || key < after).toReversed()
      : own.filter((key) => key > after);
    const records = later
      .slice(0, PAGE_RECORDS)
      .map((key) => ({ key, value: Buffer.from(`value ${key}`), version: 7 }));
    const more = later.length > PAGE_RECORDS;
    return Promise.resolve({ ...refused(Code.Ok, ''), log, records, more });
  };
  const reads = new BucketReads(
    0,
    () => Promise.resolve(views.client),
    ask,
    () => '',
  );
  const scan: KvsClient['scan'] = (options?: Bytes | ReadRangeOptions) =>
    new Paged(() => pagesOf(reads, scanOptionsOf(options), timeoutMs, view.clusterId));
  return { client: { scan }, requests, views };
}
