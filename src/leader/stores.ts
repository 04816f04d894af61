import { randomUUID } from 'node:crypto';
import { mkdir, mkdtemp, readdir, rename, stat } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import process from 'node:process';

import { shellLine } from '../core/common/advice.js';
import { NO_RECORD } from '../core/election/record.js';
import type { View } from '../core/view/view.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { Logger } from '../runtime/logger.js';
import { moveView } from '../viewstore/move.js';
import { needsAuthentication, openViewStore, type ViewStoreOptions } from '../viewstore/open.js';
import type { ViewStore } from '../viewstore/port.js';
import { insecure } from '../viewstore/remote.js';
import { encodeRecord } from '../viewstore/record-codec.js';

export interface StoreOptions extends ViewStoreOptions {
  /** A directory, or the URL of a shared store. */
  readonly viewStore: string;
  /** The store from which the view is moved first. */
  readonly moveFrom?: string;
  /** True if the view is rebuilt, so a damaged one is set aside. */
  readonly recover?: boolean;
}

/** Directory of the embedded store in the data directory. */
const VIEW = 'view';
/** Beginning of the names of directories with a damaged store. */
const ASIDE = 'damaged-';
/** Longest wait at the start for the finding that a shared store admits strangers. */
const PROBE_MS = 4000;

export function isShared(store: string): boolean {
  return store.includes('://');
}

/** Creates the directory of a view leader that resumes from `view`. */
export async function createStore(viewStore: string, view: View, log: Logger): Promise<void> {
  const store = await openStore({ viewStore }, log);
  const record = encodeRecord({ ...NO_RECORD, stamp: randomUUID(), view, times: [view.atMs] });
  await store.write(null, record, new AbortController().signal).finally(() => store.close());
}

/** Opens the view leader's store, and moves the view there if the options say so. */
export async function openStore(given: StoreOptions, log: Logger): Promise<ViewStore> {
  const options = { ...given, warn: (text: string) => log.warn(text) };
  const { viewStore, moveFrom } = options;
  if (options.insecureViewStore === true) {
    log.warn(
      `--insecure-view-store: every process that can write to ${viewStore} can become root, ` +
        'the administrator of the cluster',
    );
  }
  const store = await open(viewStore, options).catch(async (error: unknown) => {
    if (options.recover !== true || (error as { code?: string }).code !== 'DAMAGED') throw error;
    const aside = await mkdtemp(resolve(viewStore, ASIDE));
    await rename(resolve(viewStore, VIEW), resolve(aside, VIEW));
    log.error(`the cluster's stored configuration is damaged, and was moved to ${aside}`);
    return open(viewStore, options);
  });
  if (moveFrom === undefined) return store;
  let former: ViewStore | null = null;
  try {
    former = await open(moveFrom, options);
    const hasMoved = await moveView(former, store, isShared(viewStore));
    log.info(`the view ${hasMoved ? 'has' : 'had already'} moved from ${former.name}`);
    return store;
  } catch (error) {
    await store.close();
    throw error;
  } finally {
    await former?.close();
  }
}

async function open(place: string, options: ViewStoreOptions): Promise<ViewStore> {
  if (isShared(place)) return openShared(place, options);
  await makeDirectory(place);
  if (needsAuthentication(options)) await refuseWritable(place, place);
  const { LocalViewStore } = await import('../viewstore/local.js');
  return LocalViewStore.open(join(place, VIEW), resolve(place), options.warn);
}

/** An open store makes the start fail. If it answers only later, it is refused call by call. */
async function openShared(url: string, options: ViewStoreOptions): Promise<ViewStore> {
  const store = await openViewStore(url, options);
  if (!needsAuthentication(options)) return store;
  await store.read(AbortSignal.timeout(PROBE_MS)).catch(async (error: { code?: string }) => {
    if (error.code !== 'VIEW_STORE_INSECURE') return;
    await store.close();
    throw error;
  });
  return store;
}

/** Throws if another user than this one and root can change `path`, or the view below it (S3). */
async function refuseWritable(store: string, path: string): Promise<void> {
  const own = process.geteuid?.();
  // Windows has no such modes.
  if (own === undefined) return;
  const found = await stat(path);
  if ((found.mode & 0o022) !== 0 || (found.uid !== own && found.uid !== 0)) {
    const directory = shellLine([resolve(store)]);
    const hint = `run \`chown -R ${own} ${directory}; chmod -R go-w ${directory}\``;
    throw insecure(store, `other users may write to ${path}`, hint);
  }
  if (!found.isDirectory() || (found.mode & 0o011) === 0) return;
  for (const name of await readdir(path)) {
    if (path !== store || name === VIEW) await refuseWritable(store, join(path, name));
  }
}

async function makeDirectory(path: string): Promise<void> {
  let names: string[];
  try {
    await mkdir(path, { recursive: true, mode: 0o700 });
    names = await readdir(path);
  } catch (error) {
    const why = error instanceof Error ? error.message : String(error);
    const hint = 'name a directory that this user may write with --data-dir';
    throw KvsError.ofProcess('NO_ACCESS', `cannot use ${path}: ${why}`, hint, error);
  }
  const foreign = names.filter((name) => name !== 'lost+found' && !name.startsWith(ASIDE));
  if (foreign.length === 0 || names.includes(VIEW)) return;
  const found = foreign.slice(0, 3).join(', ');
  throw KvsError.ofProcess(
    'NOT_A_DATA_DIRECTORY',
    `${path} contains other files (${found}) and no data of a view leader; nothing was changed`,
    'name the directory of the view leader, or an empty one, with --data-dir',
  );
}
