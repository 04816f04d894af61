import { join, resolve } from 'node:path';

import type { KvsClient } from '../../client/index.js';
import { makeCertificates } from '../harness/certificates.js';
import { ClientProcess } from '../harness/client-process.js';
import type { LocalCluster } from '../harness/local-cluster.js';
import type { Report } from './figures.js';
import { unary, UNARY_KEY } from './h2load.js';
import { connectWith } from './library.js';
import type { Target, Task } from './load-process.js';
import { contests, etcdContests } from './locks.js';
import { ROOT } from './machine.js';
import type { DiskSystem, Side, Surroundings } from './system.js';
import { untilIdle } from './usage.js';

export const LOAD_PROCESS = new URL('load-process.js', import.meta.url);
const HISTORY = { ms: 3_600_000, bytes: 2 ** 30 };

export interface KvsSystem extends DiskSystem {
  readonly cluster: LocalCluster;
  /** A client in this process. */
  readonly client: KvsClient;
}

/** Starts a view leader and servers with default settings. */
export async function startKvs(side: Side, surroundings: Surroundings): Promise<KvsSystem> {
  const { servers = 3, checkout = ROOT, namespace, hasTls } = side;
  const { create, directory, defer } = surroundings;
  const identity = hasTls === true && { certsDir: makeCertificates(join(directory, 'certs')) };
  const cluster = create({ bin: resolve(checkout, 'bin'), ...identity });
  await cluster.start(servers);
  await cluster.settled(servers);
  const options = { ...cluster.clientOptions, ...side.clientOptions };
  const client = await connectWith(checkout, options);
  defer(() => client.close({ timeoutMs: 0 }));
  if (namespace === 'ordered') {
    await client.admin.namespaces.create(namespace, { kind: 'ordered', history: HISTORY });
  }
  const pids = cluster.daemons.map(({ pid }) => pid);
  const target: Target = { checkout, options, namespace, servers: pids };
  // The processes stay from turn to turn, because a new one has to compile its JavaScript again.
  const processes: ClientProcess<Task>[] = [];
  const processAt = (index: number) => (processes[index] ??= new ClientProcess(LOAD_PROCESS));
  defer(() => Promise.all(processes.map((one) => one.kill())));
  return {
    cluster,
    client,
    versions: [],
    serves: () => true,
    servers: () => cluster.servers.map(({ pid }) => pid),
    fill: (mix, records) => processAt(0).ask({ type: 'fill', target, mix, records }),
    pids: () => pids,
    directories: cluster.servers.map((server) => join(server.directory, 'data')),
    overwrite: (load) => processAt(0).ask({ type: 'overwrite', target, ...load }),
    clear: async () => void (await client.clear({ all: true })),
    rest: () => untilIdle({ pids: () => pids }),
    async load(turn) {
      if (turn.lock === 'library') {
        return [await contests((lock) => client.withLock(lock, () => undefined), pids, turn)];
      }
      if (turn.lock === 'etcd') {
        const addresses = cluster.servers.map(({ listen }) => listen);
        return [await etcdContests(addresses, pids, turn)];
      }
      if (turn.isUnary === true) {
        const { primary: address } = await client.admin.locate(UNARY_KEY);
        return [await unary({ system: 'kvs', address, servers: pids, directory }, turn)];
      }
      const reports = Array.from({ length: turn.processes ?? 1 }, (_, index) => {
        return processAt(index).ask<Report>({ type: 'load', target, turn, index });
      });
      return Promise.all(reports);
    },
  };
}
