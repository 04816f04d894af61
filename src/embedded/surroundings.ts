// What the programs of this package take from an application: docs/embedded.md#surroundings.
import { networkInterfaces } from 'node:os';
import { relative, resolve, sep } from 'node:path';
import process from 'node:process';

import { KvsError } from '../runtime/kvs-error.js';

/**
 * The variables that a store inherits. With the last four it finds or compiles the storage engine.
 * All others are meant for the application.
 */
const FOR_STORES = /^(?:TMPDIR|TMP|TEMP|(?:DY)?LD_LIBRARY_PATH|HOME|XDG_CACHE_HOME|PATH|CXX)$/;
/** Options and hooks of the application. A backup gets all other variables, for S3. */
const NOT_FOR_BACKUPS = /^(?:KVS_(?!BACKUP_|S3_)|WATCH_REPORT_|NODE_(?!EXTRA_CA_CERTS$))/;

/** Returns the environment of an owner, or of a daemon of a test cluster. */
export function storeVariables(): NodeJS.ProcessEnv {
  return variables((name) => FOR_STORES.test(name));
}

export function backupVariables(): NodeJS.ProcessEnv {
  return variables((name) => !NOT_FOR_BACKUPS.test(name));
}

function variables(isInherited: (name: string) => boolean): NodeJS.ProcessEnv {
  const inherited = Object.entries(process.env).filter(([name]) => isInherited(name));
  // Node.js would add the application's NODE_V8_COVERAGE.
  return { ...Object.fromEntries(inherited), NODE_V8_COVERAGE: '', ELECTRON_RUN_AS_NODE: '1' };
}

/** Returns the absolute path. Throws if it is relative to a working directory that was removed. */
export function absolute(path: string): string {
  try {
    return resolve(path);
  } catch (error) {
    const what = `cannot use ${path}, because the working directory is missing`;
    throw KvsError.ofProcess('NO_ACCESS', what, 'give an absolute path', error);
  }
}

/** True in a sandbox whose loopback interface is down. Daemons would start there, and wait. */
export function lacksNetwork(): boolean {
  try {
    return Object.keys(networkInterfaces()).length === 0;
  } catch {
    // Some systems forbid the list.
    return false;
  }
}

/** `pm2 --watch` ignores only hidden files by default, and does not pass `--ignore-watch` on. */
export function warnIfWatched(dataDir: string): void {
  const { pm_cwd: root, watch } = process.env;
  if (root === undefined || watch !== 'true') return;
  const path = relative(root, dataDir);
  if (path.split(sep).some((name) => name.startsWith('.') || name === 'node_modules')) return;
  const what = `pm2 --watch restarts the application at each write, unless it ignores ${dataDir}`;
  process.emitWarning(`${what}; use a hidden directory, such as .state`, 'KvsWarning');
}
