import { existsSync } from 'node:fs';
import { mkdir, readdir, realpath } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { DEFAULT_BUCKETS } from '../core/common/limits.js';
import type { View } from '../core/view/view.js';
import type { RunningViewLeader, ViewLeaderOptions } from '../leader/leader-process.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { RunningServer, ServerOptions } from '../server/server-process.js';
import { type DirectoryIdentity, readIdentity } from '../storage/data-directory.js';
import { takeLock } from '../storage/lock.js';
import { releaseReserve } from '../storage/reserve.js';

/** Folders of the data directory. The first two are data directories of the daemons. */
const [LEADER, SERVER, LOCK] = ['leader', 'server', 'lock'] as const;
const OWN_NAMES: readonly string[] = [LEADER, SERVER, LOCK, 'lost+found'];
const OWNER_ONLY = { recursive: true, mode: 0o700 } as const;
const POLL_MS = 2;

/** The defaults of `kvs-viewleader`, so that the cluster can grow, but with one replica. */
export const LEADER_OPTIONS = {
  replicas: 1,
  minInSync: 1,
  buckets: DEFAULT_BUCKETS,
  policy: 'ring',
  shards: 0,
  shardSpread: 'even',
  leaseMs: 700,
  maxDriftPercent: 15,
  rebalanceRateBytes: 0,
  slowAfterMs: 100,
  heartbeatIntervalMs: 250,
  downAfterMs: 1000,
  replaceAfterMs: 300_000,
  given: [],
  recover: false,
  recoverWithout: [],
  insecure: false,
  http: '',
} satisfies Partial<ViewLeaderOptions>;

export interface StandaloneOptions extends Omit<
  ServerOptions,
  'leader' | 'listen' | 'advertise' | 'insecure' | 'certsDir' | 'audit' | 'console'
> {
  /** Allows addresses that other machines reach. */
  readonly insecure?: boolean;
  /** Returns the addresses to listen on. It is called once the directory is locked. */
  readonly addresses: () => { readonly leader: string; readonly server: string };
}

/**
 * Starts a view leader and its only server in this thread, without the waits of a cluster. Resolves
 * when clients can use `listen`, the view leader's address, and `server`. Throws typed errors.
 */
export async function startStandalone(
  options: StandaloneOptions,
): Promise<RunningServer & { readonly server: string }> {
  const { addresses, ...serverOptions } = options;
  const { zone, machine, log, insecure = false } = options;
  const started: { stop(): Promise<void> }[] = [];
  const stop = async (): Promise<void> => {
    for (const part of started.splice(0).toReversed()) await part.stop();
  };
  try {
    // The lock and the view leader write before the server does.
    await releaseReserve(join(options.dataDir, SERVER), options.minFreeBytes);
    // Modules are loaded while the disk works.
    const [{ directory, identity }, { startViewLeader }, { startServer }] = await Promise.all([
      claim(options.dataDir, started),
      import('../leader/leader-process.js'),
      import('../server/start.js'),
    ]);
    const listen = addresses();
    const leader = await startViewLeader({
      ...LEADER_OPTIONS,
      viewStore: join(directory, LEADER),
      listen: listen.leader,
      insecure,
      standalone: { check: (view) => checkAlone(directory, view, identity) },
      zone,
      machine,
      log,
    });
    started.push(leader);
    const server = await startServer({
      ...serverOptions,
      dataDir: join(directory, SERVER),
      leader: leader.listen,
      listen: listen.server,
      console: leader.openConsole,
      insecure,
    });
    started.push(server);
    const failed = Promise.race([leader.failed, server.failed]);
    await untilServing(leader, identity.incarnation + 1, failed);
    const { http, id } = server;
    return { listen: leader.listen, server: server.listen, http, id, failed, stop };
  } catch (error) {
    await stop();
    throw error;
  }
}

/**
 * Creates and locks the directory, and reads the identity of its server.
 *
 * The daemons have locks of their own. This one protects those from a second attempt in the same
 * process: LevelDB refuses that only under the same path, and thereby releases its file lock.
 */
async function claim(
  path: string,
  started: { stop(): Promise<void> }[],
): Promise<{ directory: string; identity: DirectoryIdentity }> {
  const directory = await makeDirectory(path);
  const lock = await takeLock(join(directory, LOCK), directory);
  started.push({ stop: () => lock.close() });
  return { directory, identity: await readIdentity(join(directory, SERVER)) };
}

/** Resolves to the real path. Throws if the directory holds anything but a store. */
async function makeDirectory(path: string): Promise<string> {
  try {
    await mkdir(path, OWNER_ONLY);
    const foreign = (await readdir(path)).filter((name) => !OWN_NAMES.includes(name));
    if (foreign.length > 0 && !existsSync(join(path, SERVER, 'identity.json'))) {
      throw KvsError.ofProcess(
        'NOT_A_DATA_DIRECTORY',
        `${path} holds other things (${foreign.slice(0, 3).join(', ')}); nothing was changed`,
        'name an empty or a new directory, or one that `open` or --dev has made',
      );
    }
    for (const name of [LEADER, SERVER]) await mkdir(join(path, name), OWNER_ONLY);
    return await realpath(path);
  } catch (error) {
    if (error instanceof KvsError) throw error;
    const { code, message } = error as NodeJS.ErrnoException;
    const name = code === 'EEXIST' || code === 'ENOTDIR' ? 'NOT_A_DATA_DIRECTORY' : 'NO_ACCESS';
    const hint = 'name a directory that this user may write';
    throw KvsError.ofProcess(name, `cannot use ${path}: ${message}`, hint, error);
  }
}

/** Throws unless the stored view and the server are new, or are a whole cluster together. */
function checkAlone(directory: string, view: View | null, server: DirectoryIdentity): void {
  const members = Array.from(view?.members.values() ?? []).filter(({ givenUp }) => givenUp === 0);
  const isNew = members.length === 0 && server.clusterId === '';
  if (isNew || (members.length === 1 && members[0]!.id === server.id)) return;
  const why =
    members.length > 1
      ? `its cluster has grown to ${members.length} servers`
      : `its ${members.length === 0 ? 'view' : 'server'} is missing or has moved`;
  throw KvsError.ofProcess(
    'NOT_STANDALONE',
    `${directory} is not a whole store, because ${why}; nothing was changed`,
    'serve it with kvs-viewleader and kvs-server, and connect to that cluster',
  );
}

/** Waits until the view has buckets, and the address of this start of the server. */
async function untilServing(
  leader: RunningViewLeader,
  incarnation: number,
  failed: Promise<Error>,
): Promise<void> {
  for (;;) {
    const { rows, members } = leader.advance();
    const isThere = Array.from(members.values()).some((member) => {
      return member.givenUp === 0 && member.incarnation === incarnation;
    });
    if (isThere && rows.length > 0) return;
    const error = await Promise.race([failed, pause(POLL_MS, null)]);
    if (error !== null) throw error;
  }
}
