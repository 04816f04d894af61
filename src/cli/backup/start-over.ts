import type { KvsClient } from '../../client/index.js';
import type { Namespace } from '../../core/view/namespace.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';

/**
 * Replaces an ordered namespace whose restore cannot be finished by an empty one with the same
 * settings and permissions. No client has used it, because it was closed from the first part on.
 * Resolves to an epoch that has the new one.
 */
export async function startOver(
  client: KvsClient,
  space: Namespace,
  note: (text: string) => void,
): Promise<number> {
  const { name, ttlMs, replicas, history, maxBytes } = space;
  const { namespaces, users } = client.admin;
  const settings = { kind: 'ordered', ttlMs, replicas, history, maxBytes } as const;
  const granted = (await users.list()).flatMap(({ name: user, grants }) =>
    grants.filter(({ namespace }) => namespace === name).map((grant) => ({ user, grant })),
  );
  // An interruption would otherwise leave no record of them.
  note(
    `namespace ${name} is deleted and created again with these settings and permissions: ` +
      JSON.stringify({ ...settings, granted }),
  );
  try {
    await namespaces.delete(name);
    const { epoch } = await namespaces.create(name, settings);
    for (const { user, grant } of granted) await users.grant(user, grant);
    return epoch;
  } catch (error) {
    const { code, message } = failureOf(error);
    const hint =
      `recreating namespace ${name} may be unfinished: ` +
      'give it the settings and permissions printed above, and try again';
    throw new CommandError(code, message, hint, Exit.Unknown);
  }
}
