import { KvsError } from '../../runtime/kvs-error.js';
import { createNamespace } from '../admin.js';
import type { CallOptions } from '../api/calls.js';
import { Binding } from '../store/binding.js';
import { hasCode } from '../store/retries.js';
import type { Store } from '../store/store.js';
import type { Stores } from '../store/stores.js';
import { OrderedStore } from './ordered-store.js';

/** The namespace of locks that are taken outside ordered namespaces. */
export const LOCK_SPACE = 'locks';

/** Returns the store if it is ordered, and otherwise that of `locks`, which it may create. */
export async function lockStoreOf(
  store: Store,
  stores: Stores,
  { signal, timeoutMs }: CallOptions,
): Promise<OrderedStore> {
  if (store instanceof OrderedStore) return store;
  const options = { signal, timeoutMs };
  const binding = new Binding(stores, LOCK_SPACE, 'ordered');
  const open = () => binding.use(options, (found) => Promise.resolve(found as OrderedStore));
  try {
    if (binding.known() === null) {
      await createNamespace(stores.connection.views, LOCK_SPACE, { ...options, kind: 'ordered' });
    }
  } catch (error) {
    if (!hasCode(error, 'NOT_ALLOWED', 'EXISTS')) throw error;
    // Another client may just have created it.
    const found = await open().catch(() => null);
    if (found !== null || error.code === 'EXISTS') return found ?? open();
    const why =
      `locks are stored in the namespace \`${LOCK_SPACE}\`, but it does not exist, or this user ` +
      'may not access it';
    const command = `kvs-client namespace create ${LOCK_SPACE} --kind ordered`;
    const hint = `ask an administrator to run \`${command}\`, and to grant you access`;
    throw new KvsError(error.code, why, hint, { cause: error });
  }
  return open();
}
