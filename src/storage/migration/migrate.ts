// Moves the keys that a build without hash tags has stored: see docs/decisions/0050.
import { DamagedBucket } from '../../core/protocol/outbox.js';
import type { View } from '../../core/view/view.js';
import { readIdentity } from '../data-directory.js';
import { StorageError } from '../storage-error.js';
import { DEFAULT_STORAGE_SETTINGS, openStorage, type Storage } from '../storage.js';
import { CausalMoves } from './causal-moves.js';
import { repeatDeletes } from './former-deletes.js';
import { NO_WRITES } from './former-replay.js';
import { chooseSource, HashedMoves } from './hashed-moves.js';
import { OPENING_BRACE } from './key-move.js';
import { needsMigration, NotMigrated, serversWithData } from './placement-check.js';
import { StoppedServer } from './stopped-server.js';

/**
 * Moves each key to the bucket of its hash tag, with its version and expiry. `paths`: the data
 * directories of all servers of a stopped cluster. No server starts while it is incomplete, and
 * another call completes it. `report` receives a line before each step. Throws typed errors.
 */
export async function migrate(
  paths: readonly string[],
  report: (line: string) => void,
  settings = DEFAULT_STORAGE_SETTINGS,
): Promise<void> {
  for (const path of paths) {
    if ((await readIdentity(path)).clusterId !== '') continue;
    const message =
      `${path} is not the data directory of a server in a cluster. Nothing was changed. Name the ` +
      '--data-dir of each server, or the folder "server" of an embedded store.';
    throw new StorageError('NOT_A_DATA_DIRECTORY', message);
  }
  const storages: Storage[] = [];
  try {
    // A failed write also rejects the next wait for the engine.
    const ports = { onFatal: () => undefined };
    for (const path of paths) storages.push(await openStorage(path, settings, ports));
    report('checking the data directories');
    const needs = await Promise.all(storages.map(needsMigration));
    if (!needs.includes(true)) return report('these directories need no migration');
    const view = await checkCluster(storages);
    for (const { directory } of storages) directory.setPlacement('migrating');
    const moved = await moveKeys(storages, view, report);
    for (const { directory } of storages) directory.setPlacement('final');
    report(`the migration is complete; keys moved by this run: ${moved}`);
  } finally {
    for (const storage of storages) await storage.close();
  }
}

/** Each step can be repeated, and is durable on all servers before the next one begins. */
async function moveKeys(
  storages: readonly Storage[],
  view: View,
  report: (line: string) => void,
): Promise<number> {
  const servers: StoppedServer[] = [];
  const save = async (): Promise<void> => {
    for (const server of servers) await server.save();
  };
  report('applying the write-ahead logs');
  for (const storage of storages) {
    await repeatDeletes(storage, view);
    servers.push(await StoppedServer.replayed(storage, storage.store));
  }
  const [hashed, causal] = [new HashedMoves(servers, view), new CausalMoves(servers, view)];
  hashed.resolveIntents();
  await save();
  report('copying keys to the buckets of their hash tags');
  const moved = (await hashed.copy()) + (await causal.copy());
  await save();
  report('deleting them from their former buckets, and aligning the replicas');
  await hashed.align();
  await causal.remove();
  await save();
  return moved;
}

/** Throws unless the migration can complete, and changes nothing. Returns the newest view. */
async function checkCluster(storages: readonly Storage[]): Promise<View> {
  if (new Set(storages.map(({ identity }) => identity.clusterId)).size > 1) {
    const what = 'the directories belong to different clusters; no data was changed';
    throw new NotMigrated(what, 'migrate one cluster at a time');
  }
  const servers: StoppedServer[] = [];
  for (const storage of storages) servers.push(await StoppedServer.replayed(storage, NO_WRITES));
  const [view] = servers
    .flatMap(({ state }) => state.view ?? [])
    .toSorted((a, b) => b.epoch - a.epoch);
  const given = storages.map(({ identity }) => identity.id);
  const wanted = view === undefined ? [] : serversWithData(view);
  const missing = wanted.filter(({ id }) => !given.includes(id));
  if (view === undefined || missing.length > 0) {
    const names = missing.map(({ ordinal, address }) => `server ${ordinal} (${address})`);
    const owners = names.join(' and of ') || 'a server';
    throw new NotMigrated(
      `the data directory of ${owners} is missing; no data was changed`,
      'name the directories of all servers; if one is lost, start the former version, and run ' +
        '`kvs-client server remove` first',
    );
  }
  if (new Set(given).size < given.length) {
    const what = 'two directories belong to the same server; no data was changed';
    throw new NotMigrated(what, 'name each directory once, and leave out copies');
  }
  for (const row of view.logs.values()) chooseSource(servers, row);
  // A single server reads only the keys that it moves.
  for (const server of servers)
    await checkRecords(server, servers.length > 1 ? undefined : OPENING_BRACE);
  return view;
}

/** Only a running cluster can repair a damaged record from the right replica. */
async function checkRecords(server: StoppedServer, byte?: number): Promise<void> {
  try {
    await server.eachKey(({ bucket, key }) => void server.store.get(bucket, key), [], byte);
  } catch (error) {
    if (!(error instanceof DamagedBucket)) throw error;
    throw new NotMigrated(
      `in ${server.storage.directory.path}: ${error.message}`,
      'start the former version, write that key again or delete it, and repeat this command',
    );
  }
}
