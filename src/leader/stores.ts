import { mkdir, mkdtemp, readdir, rename } from 'node:fs/promises';
import { join, resolve } from 'node:path';

import { KvsError } from '../runtime/kvs-error.js';
import type { Logger } from '../runtime/logger.js';
import { moveView } from '../viewstore/move.js';
import { openViewStore, type ViewStoreOptions } from '../viewstore/open.js';
import type { ViewStore } from '../viewstore/port.js';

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

export function isShared(store: string): boolean {
  return store.includes('://');
}

/** Opens the view leader's store, and moves the view there if the options say so. */
export async function openStore(options: StoreOptions, log: Logger): Promise<ViewStore> {
  const { viewStore, moveFrom } = options;
  const store = await open(viewStore, options).catch(async (error: unknown) => {
    if (options.recover !== true || (error as { code?: string }).code !== 'DAMAGED') throw error;
    const aside = await mkdtemp(resolve(viewStore, ASIDE));
    await rename(resolve(viewStore, VIEW), resolve(aside, VIEW));
    log.error(`the view is damaged, and was moved to ${aside}`);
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
  if (isShared(place)) return openViewStore(place, options);
  await makeDirectory(place);
  const { LocalViewStore } = await import('../viewstore/local.js');
  return LocalViewStore.open(join(place, VIEW), resolve(place));
}

async function makeDirectory(path: string): Promise<void> {
  let names: string[];
  try {
    await mkdir(path, { recursive: true });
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
    `${path} holds other things (${found}) and no view; nothing was changed`,
    'name the directory of the view leader, or an empty one, with --data-dir',
  );
}
