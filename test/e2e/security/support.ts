import { connect, type KvsError, type KvsClient } from '../../../src/client/index.js';
import type { LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { afterTest } from '../support.js';
import { type SharedCluster } from '../../support/shared-cluster.js';

/** Returns a client that uses one server for everything. */
export async function clientAt(
  cluster: LocalCluster | SharedCluster,
  server: number,
  identity: { readonly user: string } | { readonly token: string },
): Promise<KvsClient> {
  const { certsDir = '' } = cluster;
  const { user, token } = { user: undefined, token: undefined, ...identity };
  const tls = { directory: certsDir, user };
  const options = { gateways: cluster.servers[server]!.listen, tls, token };
  const client = await connect(options);
  afterTest(() => client.close());
  return client;
}

/** Returns the error code of an operation; 'OK' if it succeeds. */
export async function outcome(operation: Promise<unknown>): Promise<string> {
  try {
    await operation;
    return 'OK';
  } catch (error) {
    return (error as KvsError).code;
  }
}
