import { randomUUID } from 'node:crypto';
import { mkdir, rm } from 'node:fs/promises';
import { join, resolve } from 'node:path';

import { commandText } from '../core/common/advice.js';
import { loneView } from '../core/view/lone-view.js';
import { liveNamespaces } from '../core/view/namespace.js';
import { bucketsIn, type View } from '../core/view/view.js';
import { createStore } from '../leader/stores.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { Logger } from '../runtime/logger.js';
import { copyData, readIdentity } from '../storage/data-directory.js';
import { StoppedServer } from '../storage/migration/stopped-server.js';
import { systemCode } from '../storage/storage-error.js';
import { DEFAULT_STORAGE_SETTINGS, openStorage } from '../storage/storage.js';
import { LEADER, SERVER } from './fence.js';

/**
 * Copies the data of a stopped server into the new embedded store `target`, and changes nothing in
 * `source`. The store is another cluster, so it cannot be taken for the server. Throws typed
 * errors.
 */
export async function extract(source: string, target: string, log: Logger): Promise<void> {
  if ((await readIdentity(source)).clusterId === '') {
    throw refusal(
      `${source} is not the data directory of a server`,
      "give the server's --data-dir",
    );
  }
  await mkdir(target, 0o700).catch((error: Error) => {
    const why = systemCode(error) === 'EEXIST' ? 'it exists' : error.message;
    throw refusal(`${target} cannot be created: ${why}`, 'give --extract a new directory');
  });
  try {
    await copyData(source, join(target, SERVER));
    const view = await detach(join(target, SERVER));
    await createStore(join(target, LEADER), view, log);
    for (const line of adviceFor(target, view)) log.info(line);
  } catch (error) {
    await rm(target, { recursive: true });
    throw error;
  }
}

function adviceFor(target: string, view: View): string[] {
  const { logs, rows } = view;
  const held = bucketsIn(logs.values().filter(({ founded }) => founded === 0));
  const inStore = (...words: string[]): string =>
    commandText('kvs-client --data-dir', target, ...words);
  const names = liveNamespaces(view).map(({ name }) => name);
  const file = `${resolve(target)}.kvs`;
  const rest = '; the others may have lost writes, too, so a transaction can be incomplete';
  return [
    `copied ${held} of ${rows.length} buckets${held < rows.length ? rest : ''}`,
    `to read them: ${inStore('-n', 'default', 'scan')}; the namespaces are ${names.join(', ')}`,
    'to add the keys that the cluster lacks, also those that it has deleted since: ' +
      `${inStore('backup', file)}, and then in the cluster ` +
      commandText('kvs-client restore', file, '--existing', 'keep'),
    'a key that both have keeps its value in the cluster, so compare these, and set the right one',
  ];
}

/** Makes the server of this directory the only one of a new cluster, whose view it returns. */
async function detach(path: string): Promise<View> {
  // A failed write also rejects the next wait for the engine.
  const storage = await openStorage(path, DEFAULT_STORAGE_SETTINGS, { onFatal: () => undefined });
  try {
    const server = await StoppedServer.replayed(storage, storage.store);
    const { view, logs } = server.state;
    if (view === null) throw refusal('the server has never had data', 'name another server');
    const copies = Array.from(logs.values())
      .filter(({ empty, isPartial }) => !empty && !isPartial)
      .map(({ id, buckets, ended }) => ({ log: id, buckets, ended }));
    const lone = loneView(view, server.ordinal, copies, randomUUID());
    await server.save(lone);
    await storage.join(lone.clusterId, server.ordinal);
    return lone;
  } finally {
    await storage.close();
  }
}

function refusal(what: string, hint: string): KvsError {
  return KvsError.ofProcess('NOT_A_DATA_DIRECTORY', `${what}; nothing was changed`, hint);
}
