import { randomUUID } from 'node:crypto';
import { mkdir, readdir } from 'node:fs/promises';
import { join, resolve } from 'node:path';

import { Gauge, Registry } from 'prom-client';

import { Shares } from '../core/common/shares.js';
import { MemberState, type View } from '../core/view/view.js';
import { ViewRecovery } from '../core/view-leader/view-recovery.js';
import { isLoopback, parseAddress } from '../transport/address.js';
import type { OwnCluster } from '../transport/cluster-id.js';
import { deferred } from '../transport/deferred.js';
import { DiskWatch, type RoomLevel } from '../transport/disk-watch.js';
import { HttpListener } from '../transport/http.js';
import type { Logger } from '../transport/logger.js';
import { Listener } from '../transport/listener.js';
import { KvsError } from '../transport/kvs-error.js';
import { LocalViewStore } from '../viewstore/local.js';
import { type AuditOptions, auditLogOf } from '../transport/security/audit-log.js';
import {
  CERTIFICATE_METRIC,
  firstEndSeconds,
  type Guard,
  type GuardOptions,
  guardOf,
} from '../transport/security/guard.js';
import { clientLimitsOf } from '../transport/security/client-limits.js';
import { AddressChecks } from './address-checks.js';
import { audited } from './audited-service.js';
import { LeaderDriver } from './driver.js';
import { type FoundingOptions, ignoredOptions, parametersOf } from './founding.js';
import { RecoveryGate } from './recovery-gate.js';
import { LEADER_SERVICE, leaderService } from './service.js';
import { VIEW_WATCHES } from './watches.js';

export interface ViewLeaderOptions extends FoundingOptions, GuardOptions, AuditOptions {
  readonly listen: string;
  readonly http: string;
  readonly dataDir: string;
  /** Given options of `FOUNDING_FLAGS`; the others have their defaults. */
  readonly given: readonly string[];
  readonly heartbeatIntervalMs: number;
  readonly downAfterMs: number;
  readonly replaceAfterMs: number;
  /** Rebuilds the view from the servers' copies, because the view leader has lost its own. */
  readonly recover: boolean;
  /** Ids of servers that are permanently lost, so that the recovery does not wait for them. */
  readonly recoverWithout: readonly string[];
  readonly log: Logger;
}

export interface RunningViewLeader {
  readonly listen: string;
  readonly http: string;
  /** Cluster id. */
  readonly id: string;
  stop(): Promise<void>;
  readonly failed: Promise<Error>;
}

/** Directory of the view's store in the data directory. */
const VIEW = 'view';
const JOIN_WINDOW_MS = 500;
const HANDOVER_WINDOW_MS = 1000;
/**
 * See `FoundingGuard`. On one machine, members retry every 250 ms. Across a network, an attempt
 * may also wait 2 s for a machine that was gone.
 */
const FOUNDING_DELAY_MS = { loopback: 300, network: 3000 } as const;
const STARTUP_GRACE_MS = 10_000;
const STOP_MS = 1000;
/** The view takes a few MiB. The rest is reserved for the changes that failures require. */
const MIN_FREE_BYTES = 16 * 1024 * 1024;

/** Starts a view leader. Resolves when it serves. Throws typed errors. */
export async function startViewLeader(options: ViewLeaderOptions): Promise<RunningViewLeader> {
  const { log } = options;
  await makeDirectory(options.dataDir);
  const audit = auditLogOf(options, log);
  const store = await LocalViewStore.open(join(options.dataDir, VIEW), (isFull) => {
    if (isFull) log.error('the disk is full: the view cannot change until it has room');
    else log.info('the disk has room again: the view can change');
  });
  let room: RoomLevel = 'enough';
  const disk = new DiskWatch(options.dataDir, MIN_FREE_BYTES, (level, freeBytes) => {
    room = level;
    if (level === 'none') log.warn({ freeBytes }, 'the disk is nearly full: make room on it');
  });
  let driver: LeaderDriver | null = null;
  const guard = guardOf(
    options,
    () => driver?.newestUsers ?? new Map(),
    (what) => log.warn(what),
    audit?.refuse,
  );
  const { credentials } = guard;
  let cluster: () => OwnCluster;
  const listener = new Listener(['kvs.v1.LeaderService'], {
    guard,
    cluster: () => cluster(),
    limits: clientLimitsOf(undefined, audit),
    onFault: (error) => log.error({ err: error }, 'a connection was closed by a fault'),
  });
  try {
    const recovered = await store.load();
    const { promise: failed, resolve: fail } = deferred<Error>();
    const settings = {
      parameters: parametersOf(options),
      downAfterMs: options.downAfterMs,
      replaceAfterMs: options.replaceAfterMs,
      startupGraceMs: Math.max(STARTUP_GRACE_MS, 2 * options.downAfterMs),
      joinWindowMs: JOIN_WINDOW_MS,
      handoverWindowMs: HANDOVER_WINDOW_MS,
      foundingDelayMs: foundingDelayMs(options.listen),
    };
    const watches = new Shares(VIEW_WATCHES);
    const hasRoom = (): boolean => room !== 'none';
    const onEpoch = ({ epoch, reason, members }: View): void => {
      const isAlarming = Array.from(members.values()).some((one) => one.slowness?.epoch === epoch);
      log[isAlarming ? 'warn' : 'info']({ epoch }, reason);
    };
    const begin = (view: View | null): LeaderDriver => {
      const ignored = view === null ? [] : ignoredOptions(options.given, options, view.parameters);
      for (const what of ignored) log.warn(what);
      listener.health.setServing(true);
      const id = randomUUID();
      driver = new LeaderDriver(settings, view, id, store, fail, onEpoch, hasRoom, guard);
      driver.reportUsages(() => [...listener.usages(), ...watches.nearlyFull()]);
      return driver;
    };
    const recovery = recoveryOf(options, recovered);
    const directory = resolve(options.dataDir);
    if (recovered !== null && recovery === null) {
      const { clusterId, epoch } = recovered;
      log.info(`cluster ${clusterId} goes on from epoch ${epoch} in ${directory}`);
    } else if (recovery === null) {
      log.info(`${directory} has no view: a new cluster begins, unless former servers register`);
    }
    const addresses = new AddressChecks(credentials);
    const gate = new RecoveryGate(recovery, store, begin, log, recovered, addresses);
    cluster = () => gate.cluster;
    const handlers = leaderService(gate, options.heartbeatIntervalMs, watches);
    const recorded =
      audit === null ? handlers : audited(LEADER_SERVICE, handlers, audit, () => gate.driver?.view);
    listener.addService(LEADER_SERVICE, recorded);
    const http = new HttpListener(guard, {
      readiness: () => ({
        obstacles: gate.obstacle === '' ? [] : [gate.obstacle],
        limits: gate.obstacle === '' ? (gate.driver?.status().warnings ?? []) : [],
      }),
      metrics: metricsOf(gate, guard),
    });
    const stopped = async (error: unknown): Promise<never> => {
      listener.cut();
      await http.stop();
      await gate.driver?.stop();
      throw error;
    };
    const address = await listener.listen(options.listen).catch(stopped);
    const httpAddress = await http.listen(options.http).catch(stopped);
    if (recovery !== null) log.warn(gate.waitsFor);
    return {
      listen: address,
      http: httpAddress,
      id: gate.driver?.view.clusterId ?? '',
      failed,
      stop: async () => {
        disk.stop();
        await listener.stop(STOP_MS);
        await http.stop();
        await gate.driver?.stop();
        await store.close();
        await audit?.close();
      },
    };
  } catch (error) {
    disk.stop();
    await store.close();
    throw error;
  }
}

function foundingDelayMs(listen: string): number {
  const { loopback, network } = FOUNDING_DELAY_MS;
  return isLoopback(parseAddress(listen, 0)[0]) ? loopback : network;
}

/** Returns the recovery for `--recover`. Refused if it would replace the view of a cluster. */
function recoveryOf(options: ViewLeaderOptions, stored: View | null): ViewRecovery | null {
  if (!options.recover) return null;
  if (stored === null || stored.rows.length === 0)
    return new ViewRecovery(new Set(options.recoverWithout));
  throw KvsError.ofProcess(
    'NOTHING_TO_RECOVER',
    `${options.dataDir} holds the view of cluster ${stored.clusterId}; nothing was changed`,
    'start without --recover; to recover another cluster, name an empty directory with --data-dir',
  );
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
  const foreign = names.filter((name) => name !== 'lost+found');
  if (foreign.length === 0 || names.includes(VIEW)) return;
  const found = foreign.slice(0, 3).join(', ');
  throw KvsError.ofProcess(
    'NOT_A_DATA_DIRECTORY',
    `${path} holds other things (${found}) and no view; nothing was changed`,
    'name the directory of the view leader, or an empty one, with --data-dir',
  );
}

function metricsOf(gate: RecoveryGate, guard: Guard): () => Promise<string> {
  const registry = new Registry();
  const registers = [registry];
  const gauge = (name: string, help: string): Gauge => new Gauge({ name, help, registers });
  const epoch = gauge('kvs_epoch', 'Number of the current view');
  const ready = gauge('kvs_ready', '1 when /readyz answers 200');
  const up = gauge('kvs_servers_up', 'Servers that are up');
  const down = gauge('kvs_servers_down', 'Servers that are silent or cannot be reached');
  const records = gauge('kvs_records', 'Distinct records');
  const short = gauge('kvs_buckets_under_replicated', 'Buckets with fewer replicas than wanted');
  const closed = gauge('kvs_buckets_unavailable', 'Buckets without a replica that serves them');
  const warnings = gauge('kvs_warnings', 'Warnings of kvs-client status');
  const ends = gauge(...CERTIFICATE_METRIC);
  return () => {
    const status = gate.driver?.status();
    ready.set(gate.obstacle === '' ? 1 : 0);
    ends.set(firstEndSeconds(guard));
    if (status === undefined) return registry.metrics();
    const present = status.members.filter(({ member }) => member.state !== MemberState.Replaced);
    const live = present.filter(({ member, isSilent, isUnreachable }) => {
      return member.state === MemberState.Up && !isSilent && !isUnreachable;
    });
    epoch.set(status.epoch);
    up.set(live.length);
    down.set(present.length - live.length);
    records.set(status.records);
    short.set(status.underReplicated);
    closed.set(status.unavailable);
    warnings.set(status.warnings.length);
    return registry.metrics();
  };
}
