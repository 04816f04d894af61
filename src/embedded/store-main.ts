// The process of an embedded store. Its first user is the process that has started it, at the other
// end of its standard input and output. It exits when it has no user, or when it fails.
import { existsSync } from 'node:fs';
import process from 'node:process';

import type { ErrorCode } from '../runtime/error-code.js';
import { assertionError, setAssertionHandler } from '../core/common/assert.js';
import { descriptorLimit } from '../runtime/descriptors.js';
import { KvsError } from '../runtime/kvs-error.js';
import { SILENT } from '../runtime/logger.js';
import { COMPILE_MS } from '../storage/leveldb-cache.js';
import { loadEngine } from '../storage/leveldb.js';
import { sizesFor } from './disk.js';
import { LEADER, SERVER } from './fence.js';
import { ORDER_VARIABLE, OWNER_FILE, type StoreOrder } from './owner.js';
import { FIRST_STEP, makeDirectory, Ownership } from './ownership.js';

/** The defaults of `kvs-server`. */
const SERVER_OPTIONS = { weight: 1, scrubIntervalMs: 10_000 };
/** A new store takes about 40 descriptors, and connections may take half of the limit. */
const LEAST_DESCRIPTORS = 128;
/** Interval at which the store checks that its sockets and its directory exist, ms. */
const CHECK_MS = 2000;
const HINT = 'remove the cause, then open the directory again';
const IF_DAMAGED =
  'an embedded store has no replicas: restore a backup into a new directory; if you have none, ' +
  'run `kvs-server --dev --data-dir DIRECTORY --if-damaged salvage`, and back up what is left';

const order = JSON.parse(process.env[ORDER_VARIABLE]!) as StoreOrder;
const { dataDir, memoryBytes, logLevel, upgrades = false } = order;
const ownership = new Ownership();

/** Reports the error to all users, which then do not take over, and exits. */
function fail(error: unknown): never {
  const { code: given, syscall, message: what = String(error), hint: own = HINT } = Object(error);
  const hint = given === 'DAMAGED' ? IF_DAMAGED : own;
  // Codes of Node.js and LevelDB are no part of the interface.
  const isOwn = typeof given === 'string' && !syscall && !/^(?:ERR|LEVEL)_/.test(given);
  const message = String(what).includes(dataDir) ? what : `in ${dataDir}: ${what}`;
  ownership.report({
    type: 'failed',
    code: isOwn ? (given as ErrorCode) : 'FAILED',
    message,
    hint,
  });
  process.exit(1);
}

/** Exits without another write. The users take over, unless the directory is gone. */
function abandon(): never {
  if (!existsSync(OWNER_FILE)) fail(new Error('files were removed while the store was open'));
  process.exit();
}

export function main(): Promise<void> {
  // Process managers signal a whole tree or control group, and an application may write until it
  // exits.
  for (const signal of ['SIGHUP', 'SIGINT', 'SIGQUIT', 'SIGTERM', 'SIGUSR1', 'SIGUSR2']) {
    process.on(signal, () => undefined);
  }
  process.title = `kvs-store ${dataDir}`;
  process.umask(0o077);
  process.stderr.on('error', () => undefined);
  process.on('uncaughtException', fail);
  setAssertionHandler((invariant) => fail(assertionError(invariant)));
  ownership.onUnused = () => process.exit();
  ownership.add(process.stdin, process.stdout);
  return serve().catch(fail);
}

async function serve(): Promise<void> {
  if (descriptorLimit() < LEAST_DESCRIPTORS) {
    const what =
      `the limit of open files is ${descriptorLimit()}, but the store needs ` +
      `${LEAST_DESCRIPTORS}`;
    throw KvsError.ofProcess('FAILED', what, "raise it with `ulimit -n`, or systemd's LimitNOFILE");
  }
  await loadEngine((line) => {
    ownership.report({ type: 'compiling', ms: COMPILE_MS });
    if (logLevel !== 'silent') process.stderr.write(`kvs: ${line}\n`);
  });
  ownership.report({ type: 'busy', step: FIRST_STEP });
  // With relative paths, the store continues if its directory is renamed.
  process.chdir(await makeDirectory(dataDir));
  const sizes = await sizesFor('.');
  const fence = await ownership.take('.', sizes.minFreeBytes, dataDir);
  await ownership.listen('.');
  const { startStandalone } = await import('./standalone.js');
  const addresses = { leader: ownership.addressOf(LEADER), server: ownership.addressOf(SERVER) };
  const place = { dataDir: '.', addresses, http: '', zone: '', machine: '' };
  const log =
    logLevel === 'silent'
      ? SILENT
      : (await import('../runtime/make-logger.js')).makeLogger(logLevel, 'text', 'kvs');
  const options = {
    ...SERVER_OPTIONS,
    ...sizes,
    ...place,
    memoryBytes,
    upgrades,
    leasesUseWallClock: true,
    log,
  };
  const store = await startStandalone(options, fence);
  void store.failed.then(fail);

  // The next owner creates missing sockets again. An emptied directory may get another store.
  const check = setInterval(() => ownership.isIntact('.') || abandon(), CHECK_MS);
  const stop = async (hasClosed: boolean): Promise<void> => {
    // The next command of a script may copy or remove the directory. The log has every write.
    if (!hasClosed || !ownership.isIntact('.')) process.exit();
    clearInterval(check);
    // A user that attaches from now on waits for the exit, and then takes over.
    ownership.onUnused = null;
    ownership.report({ type: 'busy', step: 'is still closing the store' });
    await store.stop();
    await ownership.release();
    process.exit();
  };
  ownership.onUnused = (hasClosed) => void stop(hasClosed);
  await ownership.serve(store.listen);
}
