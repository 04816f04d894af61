import type { CallOptions, KvsClient } from '../client/index.js';
import {
  CALL,
  check,
  checkCount,
  fields,
  NAME,
  NONE,
  oneOf,
  optional,
  whole,
} from '../client/arguments.js';
import { internals } from '../client/internal.js';
import { assertNotAborted } from '../client/signals.js';
import { ANSWER_MS, Attachment, USUAL_MEMORY_BYTES } from './attachment.js';
import { runBackup } from './backup.js';
import { absolute, warnIfWatched } from './surroundings.js';

/** The options of `open`. The last two count only if this call starts the store, or takes over. */
export interface OpenOptions {
  /** A new or empty directory, or one that `open` or `kvs-server --dev` has made. */
  readonly dataDir: string;
  /** The default `timeoutMs` of calls: 1 to 60 000. Default: 30 000. */
  readonly timeoutMs?: number | undefined;
  /** Time for the store to start or to answer, up to a day. Default: `timeoutMs`, at least 5000. */
  readonly openTimeoutMs?: number | undefined;
  /** Memory for caches: 64 MiB to 8 GiB. Default: 128 MiB. */
  readonly memoryBytes?: number | undefined;
  /** Least severe messages that are written to standard error. Default: `silent`. */
  readonly logLevel?: 'silent' | 'error' | 'warn' | 'info' | 'debug' | undefined;
}

/** The options of `EmbeddedClient.backup`. `timeoutMs` is the time for each of its requests. */
export interface BackupOptions extends CallOptions {
  /** After a good backup, only this number of backups of the store stay in the folder. */
  readonly keep?: number | undefined;
  /**
   * A file from `kvs-client backup keygen`, whose key encrypts and authenticates the backup.
   * Default: the variable `KVS_BACKUP_KEY_FILE`.
   */
  readonly keyFile?: string | undefined;
}

/** A complete backup. */
export interface BackupResult {
  /** Its path, or `s3://BUCKET/KEY`. */
  readonly file: string;
  /** Number of its records. */
  readonly records: number;
  /** Its size before encryption. */
  readonly bytes: number;
}

/** The client of an embedded store. */
export interface EmbeddedClient extends KvsClient {
  /**
   * Saves the store as it is at one instant, while it is in use, for `kvs-client restore`. `target`
   * is a new file, `s3://BUCKET/KEY`, or a folder, in which the backup gets a name with the time.
   * Fails with a `BackupErrorCode`, or with `DAMAGED` if the backup lacks damaged records.
   */
  backup(target: string, options?: BackupOptions): Promise<BackupResult>;
}

/** Longer than that of `connect`, because time in which the application blocks its loop counts. */
const TIMEOUT_MS = 30_000;
const MEMORY_BYTES = { least: 2 ** 26, most: 2 ** 33 } as const;
const OPTIONS = fields<OpenOptions>({
  dataDir: NAME,
  timeoutMs: CALL.timeoutMs,
  openTimeoutMs: optional(whole(1, 86_400_000)),
  memoryBytes: optional(whole(MEMORY_BYTES.least, MEMORY_BYTES.most)),
  logLevel: optional(oneOf('silent', 'error', 'warn', 'info', 'debug')),
});
const BACKUP_OPTIONS = fields<BackupOptions>({
  ...CALL,
  keep: optional(whole(1, 1_000_000)),
  keyFile: optional(NAME),
});

/**
 * Opens a durable store, and returns its client. All calls with one directory, from any process,
 * share one store. It runs in a process of its own, which is started again if it is killed, and
 * exits when its last client closes: the last `close` releases the directory. If the disk fails,
 * the store stops, and all calls fail with `FAILED` or `DAMAGED`.
 *
 * Fails with `IN_USE` if a process that cannot be reached serves the directory, with
 * `NOT_STANDALONE` if it has grown into a cluster, with `UNAVAILABLE` after `openTimeoutMs`, and
 * with `DISK_FULL`, `NOT_A_DATA_DIRECTORY`, `NO_ACCESS` or `NO_ENGINE`.
 *
 * @example
 * await using kvs = await open({ dataDir: './state' });
 * await kvs.set('greeting', 'hello');
 */
export async function open(options: OpenOptions): Promise<EmbeddedClient> {
  checkCount(arguments.length, 1);
  check('options', options, OPTIONS);
  const { timeoutMs = TIMEOUT_MS, memoryBytes = USUAL_MEMORY_BYTES, logLevel = 'silent' } = options;
  const { openTimeoutMs = Math.max(timeoutMs, ANSWER_MS.attach) } = options;
  const dataDir = absolute(options.dataDir);
  warnIfWatched(dataDir);
  const store = new Attachment({ dataDir, memoryBytes, logLevel, upgrades: true }, openTimeoutMs);
  const ended = new AbortController();
  store.onFailure = (failure) => ended.abort(failure);
  const attaching = store.attach(openTimeoutMs);
  let kvs: KvsClient;
  try {
    // The library is loaded while the store starts.
    const [{ connect }] = await Promise.all([import('../client/index.js'), attaching]);
    kvs = await connect({ addresses: [store.address], timeoutMs, signal: ended.signal });
  } catch (error) {
    await attaching.then(() => store.release(openTimeoutMs));
    throw ended.signal.reason ?? error;
  }
  kvs.on('close', () => ended.abort('the client is closed'));
  const own = internals(kvs);
  store.onFailure = own.fail;
  const closeClient = kvs.close.bind(kvs);
  const close = (given?: CallOptions): Promise<void> =>
    closeClient(given).then(() => store.release());
  const backup = async (target: string, given: BackupOptions = NONE): Promise<BackupResult> => {
    check('target', target, NAME);
    check('options', given, BACKUP_OPTIONS);
    assertNotAborted(given.signal);
    const signal = AbortSignal.any([ended.signal, given.signal ?? ended.signal]);
    const all = {
      keep: given.keep,
      keyFile: given.keyFile,
      timeoutMs: given.timeoutMs ?? timeoutMs,
      signal,
    };
    return own.call('backup', () => runBackup(store, target, all));
  };
  const method = { writable: true, configurable: true };
  return Object.defineProperties(kvs as EmbeddedClient, {
    close: { ...method, value: close },
    backup: { ...method, value: backup },
  });
}
