import { Buffer } from 'node:buffer';

import {
  type DeepPartial,
  KVService,
  type PutRequest,
  RangeRequest,
  type WatchCreateRequest,
  type WatchResponse,
  WatchService,
} from '../../../wire/gen/etcd/rpc.js';
import type { EtcdConnection } from '../../chaos/etcd/client.js';
import { createWatcher, inParallel, putOp } from '../../harness/etcd-requests.js';
import { waitFor } from '../../harness/local-cluster.js';
import { CALL_MS } from './stores.js';

const POLL_MS = 10;

/** Writes `count` keys, `batch` in each transaction, with `width` transactions at once. */
export function fill(
  client: EtcdConnection,
  count: number,
  putOf: (index: number) => DeepPartial<PutRequest>,
  { batch, width } = { batch: 20, width: 8 },
): Promise<void> {
  return inParallel(Math.ceil(count / batch), width, (at) => {
    const length = Math.min(batch, count - at * batch);
    const success = Array.from({ length }, (_, index) => putOp(putOf(at * batch + index)));
    return client.call(KVService.txn, { compare: [], success, failure: [] });
  });
}

/** Lists as Kubernetes does, with all pages at one revision. Throws unless it finds `keys` keys. */
export async function list(
  client: EtcdConnection,
  first: DeepPartial<RangeRequest>,
  keys: number,
): Promise<void> {
  let request = RangeRequest.create(first);
  let left = keys;
  for (;;) {
    const { header, kvs, more, count } = await client.call(KVService.range, request);
    if (count !== left) throw new Error(`a page has the count ${count} instead of ${left}`);
    left -= kvs.length;
    if (!more) break;
    const key = Buffer.concat([kvs.at(-1)!.key, Buffer.of(0)]);
    request = { ...request, revision: request.revision || header!.revision, key };
  }
  if (left !== 0) throw new Error(`the list has ${keys - left} of ${keys} keys`);
}

/** One stream of watchers, which counts their events. */
export class CountingWatch {
  private readonly stream;
  private readonly counts = { watchers: 0, events: 0 };
  private problem = '';

  constructor(client: EtcdConnection) {
    this.stream = client.stream(WatchService.watch);
    this.stream.on('error', ({ message }) => (this.problem ||= `the watch has ended: ${message}`));
    this.stream.on('data', ({ created, canceled, cancelReason, events }: WatchResponse) => {
      if (canceled) this.problem ||= `a watcher was cancelled: ${cancelReason || 'compacted'}`;
      if (created) this.counts.watchers += 1;
      this.counts.events += events.length;
    });
  }

  create(requests: readonly DeepPartial<WatchCreateRequest>[]): Promise<void> {
    for (const request of requests) this.stream.write(createWatcher(request));
    return this.until(requests.length, 'watchers');
  }

  /** Throws unless exactly this number arrives. */
  async until(wanted: number, what: 'watchers' | 'events' = 'events'): Promise<void> {
    const isOver = (): boolean => this.problem !== '' || this.counts[what] >= wanted;
    await waitFor(what, CALL_MS, isOver, POLL_MS).catch(() => undefined);
    if (this.counts[what] === wanted) return;
    throw new Error(this.problem || `${this.counts[what]} of ${wanted} ${what} have arrived`);
  }

  cancel(): void {
    this.stream.cancel();
  }
}
