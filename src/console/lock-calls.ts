import { fields, NAME } from '../client/arguments.js';
import { type DetailedEntry, internals } from '../client/internal.js';
import { LOCKS } from '../client/ordered/lock.js';
import { queuesIn } from '../client/ordered/lock-queues.js';
import type { ApiClient } from './api-client.js';
import type { CallHandlers } from './call-handler.js';
import type { CallRequest, LeaseListing, LockListing } from './protocol.js';
import { excerptOf, keyText } from './texts.js';

const MOST = { contenders: 1000, bytes: 1024 * 1024, leases: 200 } as const;
const EXCERPT_BYTES = 100;
const IN_NAMESPACE = fields<CallRequest<'locks'>>({ namespace: NAME });

export const LOCK_CALLS: CallHandlers<'locks' | 'leases'> = {
  locks: { accepted: IN_NAMESPACE, run: listLocks },
  leases: { accepted: IN_NAMESPACE, run: listLeases },
};

async function listLocks({ kvs }: ApiClient, request: CallRequest<'locks'>): Promise<LockListing> {
  const { detailed } = internals(kvs.namespace(request.namespace, { kind: 'ordered' }));
  const entries: DetailedEntry[] = [];
  let [bytes, hasMore] = [0, false];
  for await (const entry of detailed.scan({ prefix: LOCKS }, { limit: MOST.contenders + 1 })) {
    hasMore = entries.length === MOST.contenders || bytes > MOST.bytes;
    if (hasMore) break;
    entries.push(entry);
    bytes += entry.key.length + entry.value.length;
  }
  const locks = (await queuesIn(entries)).map(({ name, queue }) => ({
    name: keyText(name),
    queue: queue.map(({ value, created, lease }) => ({
      value: excerptOf(value, EXCERPT_BYTES),
      token: created,
      lease: String(lease),
    })),
  }));
  // The holder of the last lock may be among the keys that were not read.
  return { locks: hasMore ? locks.slice(0, -1) : locks, hasMore };
}

async function listLeases(
  client: ApiClient,
  request: CallRequest<'leases'>,
): Promise<LeaseListing> {
  const leases: LeaseListing['leases'][number][] = [];
  for await (const lease of client.kvs.namespace(request.namespace, { kind: 'ordered' }).leases()) {
    if (leases.length === MOST.leases) return { leases, hasMore: true };
    leases.push({ ...lease, id: String(lease.id) });
  }
  return { leases, hasMore: false };
}
