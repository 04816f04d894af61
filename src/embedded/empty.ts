import type { CausalNamespace, KvsClient, KvsError, OrderedNamespace } from '../client/index.js';

/** Number of causal keys that are deleted at once. */
const DELETES = 500;

/** Deletes the keys of all namespaces, and revokes all leases, which releases their locks. */
export async function emptyAll(kvs: KvsClient): Promise<void> {
  const emptied = (await kvs.admin.namespaces.list()).map(async ({ name, kind }) => {
    if (kind === 'causal') return deleteEach(kvs.namespace(name, { kind }));
    await kvs.namespace(name).clear({ all: true });
    if (kind === 'ordered') await revokeLeases(kvs.namespace(name, { kind }));
  });
  await Promise.all(emptied);
}

async function deleteEach(space: CausalNamespace): Promise<void> {
  const keys = [];
  for await (const { key } of space.scan({}, { keysOnly: true })) keys.push(key);
  while (keys.length > 0)
    await Promise.all(keys.splice(0, DELETES).map((key) => space.delete(key)));
}

async function revokeLeases(space: OrderedNamespace): Promise<void> {
  for await (const { id } of space.leases()) {
    try {
      await (await space.resumeLease(id)).revoke();
    } catch (error) {
      if ((error as KvsError).code !== 'LEASE_ENDED') throw error;
    }
  }
}
