import type { KvsClient } from '../../client/index.js';
import type { Namespace } from '../../core/view/namespace.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';

/**
 * Replaces an ordered namespace whose restore cannot be finished by an empty one with the same
 * settings and permissions. No client has used it, because it was closed from the first part on.
 * Resolves to an epoch that has the new one.
 */
export async function startOver(client: KvsClient, space: Namespace): Promise<number> {
  const { name, ttlMs, replicas, history, maxBytes } = space;
  const { namespaces, users } = client.admin;
  const before = await users.list();
  await namespaces.delete(name);
  try {
    const settings = { kind: 'ordered', ttlMs, replicas, history, maxBytes } as const;
    const { epoch } = await namespaces.create(name, settings);
    for (const user of before) {
      const grants = user.grants.filter(({ namespace }) => namespace === name);
      for (const grant of grants) await users.grant(user.name, grant);
    }
    return epoch;
  } catch (error) {
    const { code, message } = failureOf(error);
    const hint = `namespace ${name} was deleted: create it, grant its permissions, and try again`;
    throw new CommandError(code, message, hint, Exit.Unknown);
  }
}
