import { setTimeout as pause } from 'node:timers/promises';

import { EtcdCluster } from '../../harness/etcd-cluster.js';
import { figuresOf } from '../lib/report.js';
import { goLoad, type LoadPoint } from './go-load.js';
import { unary } from './h2load.js';
import {
  BATCH,
  BATCHES_IN_FLIGHT,
  IN_FLIGHT,
  MANY,
  type RoundOptions,
  WARM_SECONDS,
} from './sample.js';

/** Connections of one client process. Neither one nor more were faster. */
export const CONNECTIONS = 2;
const CALM_MS = 500;

/**
 * Measures three nodes with default settings, where a majority flushes every put before its answer.
 * Reads come first, because after many writes etcd's reads cost more until it is restarted.
 */
export async function measureEtcd(options: RoundOptions, withUnary: boolean): Promise<void> {
  const { seconds, emit } = options;
  const etcd = await EtcdCluster.start({ directory: options.directory });
  try {
    const [{ pids }, { address: leader }] = [etcd, await etcd.leader()];
    await goLoad({ work: 'load', endpoints: leader });
    await pause(CALM_MS);
    const point = { endpoints: leader, warm: WARM_SECONDS, seconds, connections: CONNECTIONS };
    const measure = async (more: Pick<LoadPoint, 'work' | 'concurrency'>) =>
      figuresOf([(await goLoad({ ...point, ...more, servers: pids }))!]);
    await goLoad({ ...point, work: 'get', concurrency: 64 });
    for (const concurrency of IN_FLIGHT) {
      emit('etcd', 'read', concurrency, await measure({ work: 'get', concurrency }));
    }
    if (withUnary)
      emit('etcd', 'unaryRead', 64, await unary('etcd', 'read', leader, pids, seconds));
    for (const concurrency of IN_FLIGHT) {
      emit('etcd', 'write', concurrency, await measure({ work: 'put', concurrency }));
    }
    const inBatches = { work: 'txn', concurrency: BATCHES_IN_FLIGHT } as const;
    emit('etcd', 'batch', BATCHES_IN_FLIGHT * BATCH, await measure(inBatches));
    const each = MANY.clients / MANY.processes;
    const reports = await Promise.all(
      Array.from({ length: MANY.processes }, (_, index) =>
        goLoad({
          ...point,
          work: 'put',
          concurrency: each,
          // A quarter faster than one connection for each client.
          connections: 1,
          servers: index === 0 ? pids : [],
        }),
      ),
    );
    emit('etcd', 'many', MANY.clients, figuresOf(reports.filter((report) => report !== null)));
    if (withUnary) {
      emit('etcd', 'unaryWrite', 64, await unary('etcd', 'write', leader, pids, seconds));
    }
  } finally {
    await etcd.stop();
  }
}
