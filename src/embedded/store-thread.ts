// The worker thread of an embedded store. It has an event loop and timers of its own, so an
// application that blocks or fakes its own does not disturb the store.
import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { parentPort, workerData } from 'node:worker_threads';

import { assertionError, setAssertionHandler } from '../core/common/assert.js';
import { type LogLevel, makeLogger } from '../runtime/logger.js';
import { formatAddress } from '../transport/address.js';
import { startStandalone } from './standalone.js';

/** `workerData`. Any message to the thread stops the store, and then the thread. */
export interface StoreOrder {
  readonly dataDir: string;
  readonly memoryBytes: number;
  readonly logLevel: LogLevel;
}

/** A message from the thread. After a failure the thread ends. */
export type StoreReport =
  | { readonly address: string }
  | {
      readonly failure: { readonly code: string; readonly message: string; readonly hint: string };
    };

/** Longest path of the temporary directory. macOS allows 103 bytes for that of a socket. */
const MOST_TMPDIR_BYTES = 56;
/** The defaults of `kvs-server`. */
const SERVER_OPTIONS = { weight: 1, scrubIntervalMs: 10_000, minFreeBytes: 256 * 2 ** 20 };
const HINT = 'remove the cause, then open the directory again';
const IF_DAMAGED =
  'an embedded store has no replicas: restore a backup into a new directory, or make one of ' +
  'what is left, after `kvs-server --dev --data-dir DIRECTORY --if-damaged salvage`';

const port = parentPort!;
const { dataDir, memoryBytes, logLevel } = workerData as StoreOrder;
let sockets = '';

/** Ends this thread, not the process. Node.js then closes its files, which releases the locks. */
function end(error?: unknown): never {
  if (error !== undefined) {
    const { code: given, syscall, message = String(error), hint: own = HINT } = Object(error);
    const hint = given === 'DAMAGED' ? IF_DAMAGED : own;
    // Codes of Node.js and LevelDB are no part of the interface.
    const isOwn = typeof given === 'string' && !syscall && !/^(?:ERR|LEVEL)_/.test(given);
    const code = isOwn ? given : 'FAILED';
    port.postMessage({ failure: { code, message, hint } } satisfies StoreReport);
  }
  if (sockets !== '') rmSync(sockets, { recursive: true, force: true });
  process.exit();
}

/**
 * Creates a directory that only this user can enter, and returns addresses in it. It is not in the
 * data directory, whose path may be too long and whose file system may have no sockets.
 */
function addresses(): { leader: string; server: string } {
  const usual = tmpdir();
  const fits = Buffer.byteLength(usual) <= MOST_TMPDIR_BYTES && /^\/[\w./-]*$/.test(usual);
  const parent = fits ? usual : '/tmp';
  const { dev, ino } = statSync(dataDir, { bigint: true });
  const prefix = `kvs-${dev.toString(36)}-${ino.toString(36)}-`;
  try {
    // The data directory is locked, so these are from processes that did not close it.
    for (const name of readdirSync(parent).filter((one) => one.startsWith(prefix))) {
      rmSync(join(parent, name), { recursive: true, force: true });
    }
  } catch {
    // They belong to another user.
  }
  sockets = mkdtempSync(join(parent, prefix));
  const at = (name: string): string => formatAddress(join(sockets, name), 0);
  return { leader: at('leader'), server: at('server') };
}

setAssertionHandler((invariant) => end(assertionError(invariant)));
process.on('uncaughtException', end);

const log = makeLogger(logLevel, 'text', 'kvs');
const place = { dataDir, addresses, http: '', zone: '', machine: '' };
const store = await startStandalone({ ...SERVER_OPTIONS, ...place, memoryBytes, log }).catch(end);
void store.failed.then(end);
port.once('message', () => store.stop().then(() => end(), end));
port.postMessage({ address: store.listen } satisfies StoreReport);
