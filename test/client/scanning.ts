// The library's scan of hashed keys, with servers that answer from a list.
import type { OperationParts } from '../../src/client/store/operation-factory.js';
import { bucketOf } from '../../src/core/view/key-location.js';
import type { View } from '../../src/core/view/view.js';
import { rowOf, viewOf } from '../core/views.js';
import { type AskHashed, hashedWith, offline } from './offline.js';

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
  const requests: OperationParts[] = [];
  const views = { client: view, servers: view };
  const client = offline(view, timeoutMs);
  const ask: AskHashed = (_kind, after, _value, parts) => {
    requests.push(parts);
    if (views.servers.epoch > views.client.epoch) views.client = views.servers;
    client.views.view = views.client;
    const { log, buckets } = views.servers.rows[parts.bucket!]!;
    const own = keys.filter((key) => buckets.includes(bucketOf(key, view)));
    const later = parts.isReverse
      ? own.filter((key) => after === '' || key < after).toReversed()
      : own.filter((key) => key > after);
    const records = later
      .slice(0, PAGE_RECORDS)
      .map((key) => ({ key, value: Buffer.from(`value ${key}`), version: 7 }));
    const more = later.length > PAGE_RECORDS;
    return Promise.resolve({ log, records, more });
  };
  return { client: hashedWith(ask, client), requests, views };
}
