import { resolve } from 'node:path';
import { Worker } from 'node:worker_threads';

import { connect, type KvsClient } from '../client/index.js';
import { deferred } from '../runtime/deferred.js';
import { KvsError } from '../runtime/kvs-error.js';
import { STORE_THREAD } from './programs.js';
import type { StoreOrder, StoreReport } from './store-thread.js';

export interface OpenOptions {
  readonly dataDir: string;
}

export async function open({ dataDir }: OpenOptions): Promise<KvsClient> {
  const workerData: StoreOrder = {
    dataDir: resolve(dataDir),
    memoryBytes: 2 ** 27,
    logLevel: 'silent',
  };
  const worker = new Worker(STORE_THREAD, { workerData, execArgv: [] });
  const first = deferred<StoreReport>();
  worker.on('message', first.resolve);
  const report = await first.promise;
  if ('failure' in report) {
    const { code, message, hint } = report.failure;
    throw KvsError.ofProcess(code, message, hint);
  }
  worker.unref();
  return connect({ addresses: report.address });
}
