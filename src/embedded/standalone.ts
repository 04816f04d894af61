import { resolve } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { BUILD } from '../core/common/build.js';
import { DEFAULT_BUCKETS } from '../core/common/limits.js';
import { protocolOf, type View } from '../core/view/view.js';
import type { RunningViewLeader, ViewLeaderOptions } from '../leader/leader-process.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { Logger } from '../runtime/logger.js';
import type { RunningServer, ServerOptions } from '../server/server-process.js';
import { type DirectoryIdentity, readIdentity } from '../storage/data-directory.js';
import { freeBytesAt } from '../storage/disk-space.js';
import { systemCode, toError } from '../storage/storage-error.js';
import { checkSpace } from './disk.js';
import { type OwnerFence, LEADER, SERVER } from './fence.js';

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
  /**
   * False if a store of the former version must stay usable by that version. Otherwise it is
   * migrated if necessary, and its upgrade is finalized. Default: true.
   */
  readonly upgrades?: boolean;
  /** The addresses to listen on. */
  readonly addresses: { readonly leader: string; readonly server: string };
}

/**
 * Starts a view leader and its only server in this process, which must have the `Ownership` of the
 * directory, without the waits of a cluster. Resolves when clients can use `listen`, the view
 * leader's address, and `server`. Throws typed errors.
 */
export async function startStandalone(
  options: StandaloneOptions,
  fence: OwnerFence,
): Promise<RunningServer & { readonly server: string }> {
  const { addresses: listen, upgrades = true, ...serverOptions } = options;
  const { dataDir: directory, zone, machine, log, insecure = false } = options;
  const started: { stop(): Promise<void> }[] = [];
  const stop = async (): Promise<void> => {
    for (const part of started.splice(0).toReversed()) await part.stop();
  };
  try {
    const [identity, freeBytes, { startViewLeader }, { startServer }] = await Promise.all([
      readIdentity(fence.pathOf(SERVER)),
      freeBytesAt(directory),
      import('../leader/leader-process.js'),
      import('../server/start.js'),
    ]);
    const check = (view: View | null): void => {
      checkAlone(resolve(directory), view, identity);
      if (view !== null && view.rows.length > 0) return;
      checkSpace(resolve(directory), { freeBytes, minFreeBytes: options.minFreeBytes, servers: 1 });
    };
    const leader = await startViewLeader({
      ...LEADER_OPTIONS,
      viewStore: fence.pathOf(LEADER),
      listen: listen.leader,
      insecure,
      standalone: { check },
      zone,
      machine,
      log,
    });
    started.push(leader);
    const own = {
      ...serverOptions,
      dataDir: fence.pathOf(SERVER),
      checksLogPath: true,
      leader: leader.listen,
      listen: listen.server,
      console: leader.openConsole,
      insecure,
    };
    const server = await startServer(own).catch(async (error: unknown) => {
      if (!upgrades || systemCode(error) !== 'NOT_MIGRATED') throw error;
      const { migrate } = await import('../storage/migration/migrate.js');
      const { scaledSettings } = await import('../storage/storage.js');
      await migrate([own.dataDir], (line) => log.warn(line), scaledSettings(own.diskScale ?? 1));
      return startServer(own);
    });
    started.push(server);
    const failed = Promise.race([leader.failed, server.failed]).then((error) =>
      fence.explain(error),
    );
    await untilServing(leader, identity.incarnation, failed);
    const failure = upgrades && (await Promise.race([failed, finalize(leader, log)]));
    if (failure) throw failure;
    fence.check();
    const { http, id } = server;
    return { listen: leader.listen, server: server.listen, http, id, failed, stop };
  } catch (error) {
    await stop();
    throw fence.explain(toError(error));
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
      : `its ${members.length === 0 ? 'view leader' : 'server'}'s data is missing or has moved`;
  throw KvsError.ofProcess(
    'NOT_STANDALONE',
    `${directory} cannot be opened as an embedded store, because ${why}; nothing was changed`,
    'serve it with kvs-viewleader and kvs-server, and connect to that cluster',
  );
}

/** Activates the newest protocol version. After a refusal, the next start tries again. */
async function finalize(leader: RunningViewLeader, log: Logger): Promise<void> {
  if (protocolOf(leader.advance()) === BUILD.newestProtocol) return;
  const answer = await leader.finalize();
  if (answer.ok) log.warn(`the store now needs kvs ${BUILD.name}; former versions cannot start it`);
  else log.warn(`the upgrade of the store is not finalized yet: ${answer.message}`);
}

/** Waits until the view has buckets, and the address of a start after `incarnation`. */
async function untilServing(
  leader: RunningViewLeader,
  incarnation: number,
  failed: Promise<Error>,
): Promise<void> {
  for (;;) {
    const { rows, members } = leader.advance();
    const isThere = members.values().some((member) => {
      return member.givenUp === 0 && member.incarnation > incarnation;
    });
    if (isThere && rows.length > 0) return;
    const error = await Promise.race([failed, pause(POLL_MS, null)]);
    if (error !== null) throw error;
  }
}
