import { resolve } from 'node:path';
import { Worker } from 'node:worker_threads';

import type { CallOptions, KvsClient } from '../client/index.js';
import { connect } from '../client/index.js';
import {
  CALL,
  check,
  checkCount,
  fields,
  NAME,
  oneOf,
  optional,
  whole,
} from '../client/arguments.js';
import { internals } from '../client/internal.js';
import { deferred } from '../runtime/deferred.js';
import { KvsError } from '../runtime/kvs-error.js';
import { STORE_THREAD } from './programs.js';
import type { StoreOrder, StoreReport } from './store-thread.js';

/** The options of `open`. */
export interface OpenOptions {
  /** A new or empty directory, or one that `open` or `kvs-server --dev` has made. */
  readonly dataDir: string;
  /** The default `timeoutMs` of calls: 1 to 60 000. Default: 30 000. */
  readonly timeoutMs?: number | undefined;
  /** Memory for caches: 64 MiB to 8 GiB. Default: 128 MiB. */
  readonly memoryBytes?: number | undefined;
  /** Least severe messages that are written to standard error. Default: `silent`. */
  readonly logLevel?: 'silent' | 'error' | 'warn' | 'info' | 'debug' | undefined;
}

/** Longer than that of `connect`, because time in which the application blocks its loop counts. */
const TIMEOUT_MS = 30_000;
const MEMORY_BYTES = { least: 2 ** 26, usual: 2 ** 27, most: 2 ** 33 } as const;
const OPTIONS = fields<OpenOptions>({
  dataDir: NAME,
  timeoutMs: CALL.timeoutMs,
  memoryBytes: optional(whole(MEMORY_BYTES.least, MEMORY_BYTES.most)),
  logLevel: optional(oneOf('silent', 'error', 'warn', 'info', 'debug')),
});

/**
 * Opens a durable store that runs in a thread of this process, and returns its client. `close`
 * stops the store and releases the directory. If the disk fails, the store stops, and all calls
 * fail with `FAILED` or `DAMAGED`.
 *
 * Fails with `IN_USE` if the directory is open, with `NOT_STANDALONE` if it has grown into a
 * cluster, and with `NOT_A_DATA_DIRECTORY` or `NO_ACCESS`.
 *
 * @example
 * await using kvs = await open({ dataDir: './state' });
 * await kvs.set('greeting', 'hello');
 */
export async function open(options: OpenOptions): Promise<KvsClient> {
  checkCount(arguments.length, 1);
  check('options', options, OPTIONS);
  const { dataDir, timeoutMs = TIMEOUT_MS } = options;
  const { memoryBytes = MEMORY_BYTES.usual, logLevel = 'silent' } = options;
  const thread = startThread({ dataDir: resolve(dataDir), memoryBytes, logLevel });
  let kvs: KvsClient;
  try {
    kvs = await connect({ addresses: [await thread.address], timeoutMs });
  } catch (error) {
    throw (await thread.stop()) ?? error;
  }
  let hasFailed = false;
  const onEnded = (failure: KvsError | null): void => {
    hasFailed = failure !== null;
    if (failure !== null) internals(kvs).fail(failure);
  };
  void thread.ended.then(onEnded);
  const closeClient = kvs.close.bind(kvs);
  const close = async (given?: CallOptions): Promise<void> => {
    await closeClient(given);
    // Calls have reported an earlier failure.
    if (hasFailed) return;
    const failure = await thread.stop();
    if (failure !== null) throw failure;
  };
  return Object.defineProperty(kvs, 'close', { value: close, writable: true, configurable: true });
}

interface Thread {
  /** Resolves when the store serves. Rejects if it ends before. */
  readonly address: Promise<string>;
  /** Resolves when the directory is released: to the failure, or to null after `stop`. */
  readonly ended: Promise<KvsError | null>;
  stop(): Promise<KvsError | null>;
}

function startThread(workerData: StoreOrder): Thread {
  // Options such as --input-type and --import are meant for the application.
  const worker = new Worker(STORE_THREAD, { workerData, execArgv: [] });
  const ready = deferred<string>();
  const ended = deferred<KvsError | null>();
  let failure: KvsError | null = null;
  worker.on('message', (report: StoreReport) => {
    if ('address' in report) {
      // The client decides whether the process stays alive.
      worker.unref();
      ready.resolve(report.address);
    } else {
      const { code, message, hint } = report.failure;
      failure ??= KvsError.ofProcess(code, message, hint);
    }
  });
  worker.on('error', (error) => {
    const why = `the thread of the store in ${workerData.dataDir} has crashed: ${error.message}`;
    failure ??= KvsError.ofProcess(
      'FAILED',
      why,
      'acknowledged writes are kept; open it again',
      error,
    );
  });
  worker.on('exit', () => ended.resolve(failure));
  return {
    address: Promise.race([ready.promise, ended.promise.then((error) => Promise.reject(error))]),
    ended: ended.promise,
    stop: () => {
      worker.ref();
      worker.postMessage('stop', []);
      return ended.promise;
    },
  };
}
