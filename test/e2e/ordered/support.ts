import { fileURLToPath } from 'node:url';

import { type KvsError, type Namespace } from '../../../src/client/index.js';
import { type DetailedNamespace, internals } from '../../../src/client/internal.js';
import { clientOf } from '../support.js';
import { type Reachable } from '../../support/command-line.js';
import { unique } from '../../support/shared-cluster.js';

export const CLIENT = fileURLToPath(new URL('../../../bin/kvs-client.js', import.meta.url));
export const HISTORY = { ms: 3_600_000, bytes: 2 ** 30 };

/** Creates an ordered namespace. */
export async function orderedIn<Cluster extends Reachable>(cluster: Cluster, timeoutMs?: number) {
  const kvs = await clientOf(cluster, timeoutMs);
  const namespace = unique('config');
  await kvs.admin.namespaces.create(namespace, { kind: 'ordered', history: HISTORY });
  return { cluster, kvs, namespace, config: kvs.namespace(namespace, { kind: 'ordered' }) };
}

export function detailed(space: Namespace): DetailedNamespace {
  return internals(space).detailed;
}

export async function codeOf(operation: Promise<unknown>): Promise<string> {
  try {
    await operation;
    return 'OK';
  } catch (error) {
    return (error as KvsError).code;
  }
}

export async function keysOf(
  found: AsyncIterable<{ readonly key: string | Buffer }>,
): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of found) keys.push(key.toString());
  return keys;
}
