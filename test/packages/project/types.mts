// Compiled as an ES module, and in a copy as CommonJS.
import { connect, type KvsClient, KvsError, type Namespace } from '@kvsdb/client';
import { open } from '@kvsdb/server';
import { testCluster } from '@kvsdb/server/testing';

export async function visits(): Promise<number | string> {
  await using cluster = await testCluster({ servers: 3 });
  await using kvs: KvsClient = await connect(cluster.url);
  const embedded: KvsClient = await open({ dataDir: 'state' });
  const users: Namespace<{ visits: number }> = embedded.json('user/');
  // @ts-expect-error The type of the values is checked.
  await users.set('7', { visits: 'many' });
  // @ts-expect-error Nothing internal is declared.
  void kvs.connection;
  try {
    return (await users.get('7'))?.value.visits ?? 0;
  } catch (error) {
    return error instanceof KvsError ? error.code : '';
  }
}
