import { join, resolve } from 'node:path';

import { thisMachine } from '../runtime/machine-name.js';
import { divideMemory } from '../core/common/cache-budget.js';
import { ENGINE, setAside } from '../storage/data-directory.js';
import { suspectTables } from '../storage/engine/table-scrub.js';
import { loadEngine } from '../storage/leveldb.js';
import { checkPlacement } from '../storage/migration/placement-check.js';
import { isDamage, StorageError, toError, typedEngineError } from '../storage/storage-error.js';
import { DamagedTable, openStorage, scaledSettings } from '../storage/storage.js';
import { LEADER_PORT, parseAddresses } from '../transport/address.js';
import type { RunningServer, ServerOptions } from './server-process.js';
import { sized, SIZES_SEED } from '../storage/test-sizes.js';

/** LevelDB's texts for a file that it has, but cannot read. */
const FAILED_READ = /^Corruption: (?!\d+ missing)|^IO error: .*\.ldb: Input\/output error/;

/** Starts a server. Resolves when it belongs to a cluster and serves. Throws typed errors. */
export async function startServer(options: ServerOptions): Promise<RunningServer> {
  await loadEngine((line) => options.log.warn(line));
  try {
    return await start(options).catch((thrown: unknown) => {
      // A start does not verify the tables of a large engine. It must now, to name the remedy.
      if (!FAILED_READ.test(causeOf(thrown).message)) throw thrown;
      suspectTables(join(options.dataDir, ENGINE));
      return start(options);
    });
  } catch (thrown) {
    const error = typedEngineError(toError(thrown));
    if (!(await shouldReplace(error, options))) throw error;
    const aside = await setAside(options.dataDir);
    options.log.error(`the data is damaged, and was moved to ${aside}. Cause: ${error.message}`);
    return start(options);
  }
}

function causeOf(error: unknown): Error {
  return toError(toError(error).cause ?? error);
}

async function shouldReplace(error: Error, options: ServerOptions): Promise<boolean> {
  if (!(error instanceof StorageError) || error.code !== 'DAMAGED') return false;
  if (options.ifDamaged === 'replace') return true;
  if (options.ifDamaged !== 'auto' || !(error instanceof DamagedTable)) return false;
  const { isReplaceable } = await import('./replaceable.js');
  return isReplaceable(error.identity, parseAddresses(options.leader, LEADER_PORT), options);
}

async function start(options: ServerOptions): Promise<RunningServer> {
  const leaders = parseAddresses(options.leader, LEADER_PORT);
  const { promise: failed, resolve: end } = Promise.withResolvers<Error>();
  const fail = (error: Error): void => {
    if (isDamage(causeOf(error))) suspectTables(join(options.dataDir, ENGINE));
    end(typedEngineError(error));
  };
  const memoryBytes = sized('caches', options.memoryBytes);
  const { rowBytes, blockBytes, openTableBytes } = divideMemory(memoryBytes);
  const scaled = scaledSettings(options.diskScale ?? 1);
  const settings = {
    ...scaled,
    log: { ...scaled.log, checksPath: options.checksLogPath === true },
    engine: { ...scaled.engine, memoryBytes: rowBytes, blockBytes, openTableBytes },
    ownsProcess: true,
    minFreeBytes: options.minFreeBytes,
    machine: thisMachine(),
    trustsTables: options.ifDamaged === 'salvage',
  };
  // Opens the storage while the rest of the program is loaded.
  const opening = openStorage(options.dataDir, settings, {
    onFatal: fail,
    onDamage: (error) => options.log.error(error.message),
  });
  const [storage, { ServerProcess }] = await Promise.all([opening, import('./server-process.js')]);
  const { id, ordinal, clusterId } = storage.identity;
  const directory = resolve(options.dataDir);
  if (clusterId === '') options.log.info(`${directory} has no data: this is the new server ${id}`);
  else
    options.log.info(
      { id },
      `server ${ordinal} of cluster ${clusterId} starts with the data in ${directory}`,
    );
  if (SIZES_SEED !== null)
    options.log.warn(
      `KVS_TEST_SIZES is ${SIZES_SEED}: caches and files have tiny sizes, for tests`,
    );
  if (settings.trustsTables)
    options.log.warn(
      'because of --if-damaged salvage, data files are not checked for damage: values may be ' +
        'old or absent',
    );
  const process = new ServerProcess(options, leaders, storage, fail);
  try {
    await checkPlacement(storage, (line) => options.log.info(line));
    return { ...(await process.start()), failed, stop: () => process.stop() };
  } catch (error) {
    await process.abandon();
    throw error;
  }
}
