import { existsSync, realpathSync } from 'node:fs';

import { commandText } from '../../core/common/advice.js';
import type { Ordinal } from '../../core/common/ids.js';
import { holdersOf } from '../../core/causal/gossip.js';
import { hasBucket } from '../../core/view/bucket-spans.js';
import { isExpected, type Member, type View } from '../../core/view/view.js';
import type { Storage } from '../storage.js';
import { FormerReplay, NO_WRITES } from './former-replay.js';
import { moveOf, OPENING_BRACE } from './key-move.js';
import type { StoredKey } from '../engine/stored-rows.js';

/** A data directory needs `kvs-server --migrate`, or that command cannot run yet. */
export class NotMigrated extends Error {
  override readonly name = 'NotMigrated';
  readonly code = 'NOT_MIGRATED';

  constructor(
    message: string,
    readonly hint: string,
  ) {
    super(message);
  }
}

/**
 * Throws NotMigrated unless each key is in the bucket of its hash tag, where reads look for it.
 * Only the first start after a former build reads the keys. Call it before the log is replayed.
 */
export async function checkPlacement(
  storage: Storage,
  report: (line: string) => void,
): Promise<void> {
  const { placement, path } = storage.directory;
  if (placement === 'checked' || placement === 'final') return;
  report('checking once that each key is stored in the bucket of its hash tag');
  const { view, isSuspect } = await examine(storage);
  if (!isSuspect) return storage.directory.setPlacement('checked');
  const what =
    placement === 'migrating'
      ? `the migration of ${realpathSync(path)} was interrupted`
      : `a build without hash tags has written ${realpathSync(path)}, so keys with braces could ` +
        'read as absent; no data was changed';
  throw new NotMigrated(what, howToMigrate(view, storage));
}

/** True if `checkPlacement` would refuse the directory. */
export async function needsMigration(storage: Storage): Promise<boolean> {
  const { placement } = storage.directory;
  return placement !== 'checked' && placement !== 'final' && (await examine(storage)).isSuspect;
}

/** Returns the servers that may have data, or may return with it. */
export function serversWithData(view: View): Member[] {
  const holders = new Set(Array.from(view.logs.values()).flatMap((row) => [...holdersOf(row)]));
  return Array.from(view.members.values()).filter((one) => {
    return one.givenUp === 0 && (isExpected(one) || holders.has(one.ordinal));
  });
}

/** Reads the log and all keys, and changes nothing. Returns the newest view. */
async function examine(storage: Storage): Promise<{ view: View | null; isSuspect: boolean }> {
  let isSuspect = storage.directory.placement === 'migrating';
  const replay: FormerReplay = new FormerReplay(storage, {
    ...NO_WRITES,
    put: (bucket, { key }) => {
      isSuspect ||= moveOf({ bucket, key }, replay.hashing)?.from === bucket;
      return 0;
    },
  });
  const { view, logs } = await replay.run();
  if (view === null) return { view, isSuspect: false };
  for (const state of logs.values()) {
    const prepared = Array.from(state.intents.values()).flatMap((one) => one.transaction!.writes);
    isSuspect ||= prepared.some(({ key }) => {
      const move = moveOf({ bucket: state.pool, key }, view.parameters);
      return move !== null && !hasBucket(state.buckets, move.to);
    });
  }
  if (isSuspect || dependsOnOthers(view, storage.identity.ordinal))
    return { view, isSuspect: true };
  const isMisplaced = (row: StoredKey): boolean =>
    moveOf(row, view.parameters)?.from === row.bucket;
  for await (const rows of storage.store.storedKeys(OPENING_BRACE)) {
    if (rows.some(isMisplaced)) return { view, isSuspect: true };
  }
  return { view, isSuspect: false };
}

/**
 * True if a build without hash tags ran last, and other servers have buckets that this one lacks.
 * Those may have a key that this server would report as absent. Every build with hash tags states
 * the host of its launch.
 */
function dependsOnOthers({ members, rows }: View, self: Ordinal): boolean {
  const launch = members.get(self)?.launch;
  if (launch === undefined || launch.host !== undefined) return false;
  return rows.some((row) => !holdersOf(row).has(self));
}

/** Returns the advice, with the directories of the other servers if they are on this machine. */
function howToMigrate(view: View | null, { directory, identity }: Storage): string {
  const own = realpathSync(directory.path);
  const others = view === null ? [] : serversWithData(view).filter(({ id }) => id !== identity.id);
  if (others.length === 0) return `run ${commandText('kvs-server', '--migrate', own)}`;
  const paths = others.map(({ ordinal, launch }) => {
    const isHere = launch !== undefined && launch.dataDir !== own && existsSync(launch.dataDir);
    return isHere ? launch.dataDir : `DIRECTORY_OF_SERVER_${ordinal}`;
  });
  const command = commandText('kvs-server', '--migrate', own, ...paths);
  return `stop all servers, mount or move their directories to one machine, and run ${command}`;
}
