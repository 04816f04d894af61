import type { KvsClient } from '../../client/index.js';
import { type DetailedNamespace, type Internals, internals } from '../../client/internal.js';
import { DEFAULT_NAMESPACE, type Namespace } from '../../core/view/namespace.js';
import { CommandError } from '../exit-code.js';

/** A namespace as commands use it. */
export interface Keys {
  readonly client: KvsClient;
  readonly keys: DetailedNamespace;
  readonly inside: Internals;
  readonly space: Namespace;
  readonly isOrdered: boolean;
}

/** Opens a namespace, by default `default`. Throws if it does not exist. */
export async function keysIn(client: KvsClient, name?: string): Promise<Keys> {
  const inside = internals(name === undefined ? client : client.namespace(name));
  const space = name === undefined ? DEFAULT_NAMESPACE : await inside.space();
  return { client, keys: inside.detailed, inside, space, isOrdered: space.history !== undefined };
}

/** Refuses an option that only ordered namespaces have. */
export function refuseUnlessOrdered(isOrdered: boolean, option: string, value: unknown): void {
  if (value === undefined || isOrdered) return;
  const hint = 'name one with --namespace; `kvs-client namespace list` shows them';
  throw CommandError.usage(`${option} requires an ordered namespace`, hint);
}
