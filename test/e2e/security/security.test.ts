// Permissions in a cluster with certificates.

import { expect, jest, test } from '@jest/globals';

import { createClient } from '../../../src/cli/files/certs-directory.js';
import { internals } from '../../../src/client/internal.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { sharedCluster, unique } from '../../support/shared-cluster.js';
import { clientAt, outcome } from './support.js';

jest.setTimeout(180_000);

test('users may do what was granted, at every server, until it is revoked', async () => {
  const cluster = await sharedCluster('tls');
  const [user, namespace] = [unique('bob'), unique('carts')];
  await createClient(user, cluster.certsDir!);
  const root = await clientAt(cluster, 0, { user: 'root' });
  await root.setr([
    { key: 'cfg/a', value: '1' },
    { key: 'other', value: '2' },
  ]);
  const servers = [0, 1, 2];
  const bobs = await Promise.all(servers.map((at) => clientAt(cluster, at, { user })));
  for (const bob of bobs) expect(await outcome(bob.get('cfg/a'))).toBe('NOT_ALLOWED');
  await root.admin.users.grant(user, { prefix: 'cfg/', read: true });
  await root.admin.namespaces.create(namespace);
  await root.admin.users.grant(user, { namespace, write: true });
  for (const bob of bobs) {
    await waitFor('the grant', 20_000, async () => (await outcome(bob.get('cfg/a'))) === 'OK');
    const carts = bob.namespace(namespace);
    expect(await outcome(carts.set('x', '1'))).toBe('OK');
    const refused = [
      bob.get('other'),
      bob.getr(['cfg/a', 'other']),
      bob.set('cfg/a', '2'),
      bob.delete('cfg/a'),
      bob.setr([{ key: 'cfg/a', delete: true }]),
      bob.scan().next(),
      bob.count(),
      carts.get('x'),
      bob.admin.namespaces.delete(namespace),
      bob.admin.users.grant(user, { admin: true }),
      bob.admin.users.list(),
    ];
    for (const operation of refused) expect(await outcome(operation)).toBe('NOT_ALLOWED');
    const keys: string[] = [];
    for await (const { key } of bob.scan({ prefix: 'cfg/' })) keys.push(key.toString());
    expect(keys).toEqual(['cfg/a']);
    expect((await internals(bob).view()).users.size).toBe(0);
  }
  await root.admin.users.remove(user);
  for (const bob of bobs) {
    const isRevoked = async (): Promise<boolean> => (await outcome(bob.get('cfg/a'))) !== 'OK';
    await waitFor('the end of the grant', 20_000, isRevoked);
  }
});
