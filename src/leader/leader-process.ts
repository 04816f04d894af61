import { randomUUID } from 'node:crypto';
import { hostname } from 'node:os';
import { performance } from 'node:perf_hooks';

import { sizeText } from '../core/common/size-text.js';
import { Shares } from '../core/common/shares.js';
import type { FailureDomains } from '../core/view/failure-domains.js';
import { isUp, protocolOf, type View } from '../core/view/view.js';
import { ViewLeader } from '../core/view-leader/view-leader.js';
import { ViewRecovery } from '../core/view-leader/view-recovery.js';
import { formatAddress, isLoopback, isWildcard, parseAddress } from '../transport/address.js';
import { isLive } from '../transport/discovery/liveness.js';
import { DiskWatch, type DiskSpaceLevel } from '../runtime/disk-watch.js';
import { HttpListener, type Site } from '../transport/http-listener.js';
import { type Logger, shownWith } from '../runtime/logger.js';
import { problemText } from '../core/reports/problem-texts.js';
import { LoggedProblem } from '../runtime/logged-problem.js';
import { Listener, withoutPages } from '../transport/listener.js';
import { KEY_VALUE_METHODS } from '../transport/methods.js';
import { type AuditOptions, auditLogOf } from '../transport/security/audit-log.js';
import { type Guard, type GuardOptions, guardOf } from '../transport/security/guard.js';
import { clientLimitsOf } from '../transport/security/client-limits.js';
import { Signpost } from '../transport/signpost.js';
import { externalHost } from '../transport/this-machine.js';
import { decodeRecord } from '../viewstore/record-codec.js';
import { AddressChecks } from './address-checks.js';
import { afterAdoption } from './adoption.js';
import { audited } from './audited-service.js';
import { backlogClock } from './backlog.js';
import { LeaderDriver } from './driver.js';
import { ElectionDriver } from './election-driver.js';
import { type FoundingOptions, ignoredOptions, parametersOf } from './founding.js';
import { LeaderMetrics } from './metrics.js';
import { RecoveryGate } from './recovery-gate.js';
import { roleLines, type Roles, standbyProblems } from './roles.js';
import { RELAYED_STREAMS, serverRelay } from './server-relay.js';
import { LEADER_SERVICE, leaderService } from './service.js';
import { standbyGuard } from './standby-guard.js';
import { StatusLog } from './status-log.js';
import { isShared, openStore, type StoreOptions } from './stores.js';
import { VIEW_WATCHES } from './watches.js';

export interface ViewLeaderOptions
  extends FoundingOptions, GuardOptions, AuditOptions, StoreOptions, FailureDomains {
  readonly listen: string;
  readonly http: string;
  /** Address for other processes. Default: the actual listen address. */
  readonly advertise?: string;
  /** Given options of `FOUNDING_FLAGS`; the others have their defaults. */
  readonly given: readonly string[];
  readonly heartbeatIntervalMs: number;
  readonly downAfterMs: number;
  readonly replaceAfterMs: number;
  readonly degradeAfterMs?: number | undefined;
  /** Rebuilds the view from the servers' copies, because the view leader has lost its own. */
  readonly recover: boolean;
  /** Ids of servers that are permanently lost, so that the recovery does not wait for them. */
  readonly recoverWithout: readonly string[];
  /**
   * Present if the only server runs in the same process, so that the founding waits for no others.
   * `check` receives the stored view before anything is changed, and throws to refuse it.
   */
  readonly standalone?: { readonly check: (view: View | null) => void };
  readonly log: Logger;
}

export interface RunningViewLeader {
  readonly listen: string;
  /** Address for other processes. */
  readonly advertised: string;
  readonly http: string;
  /** URL of the console; absent without an HTTP port. */
  readonly console?: string;
  /** Loads a console of this view leader, for another HTTP port of its process. */
  openConsole(): Promise<Site>;
  /** Cluster id; '' while a shared store has not been read. */
  readonly id: string;
  /** Does what is due now instead of at the next tick. Returns the newest durable view. */
  advance(): View;
  /** Like `upgrade finalize`. Only for the active view leader. */
  finalize(): ReturnType<LeaderDriver['finalizeUpgrade']>;
  stop(): Promise<void>;
  readonly failed: Promise<Error>;
}

/** A standby takes over after this share of `--down-after` without an answer. */
const TAKEOVER_SHARE = 0.7;
/** See `ElectionSettings.storeMs`. */
const STORE_MS = 1000;
const JOIN_WINDOW_MS = 500;
const HANDOVER_WINDOW_MS = 1000;
/**
 * See `FoundingGuard`. On one machine, members retry every 250 ms. Across a network, an attempt
 * may also wait 2 s for a machine that was gone.
 */
const FOUNDING_DELAY_MS = { loopback: 300, network: 3000 } as const;
const STARTUP_GRACE_MS = 10_000;
/** Interval at which the free space of a local view store is measured. */
const DISK_MS = 1000;
const STOP_MS = 1000;
/** The view takes a few MiB. The rest is reserved for the changes that failures require. */
const MIN_FREE_BYTES = 16 * 1024 * 1024;

/** Starts a view leader. Resolves when it serves or stands by. Throws typed errors. */
export async function startViewLeader(options: ViewLeaderOptions): Promise<RunningViewLeader> {
  const { log, standalone } = options;
  const shared = isShared(options.viewStore);
  const audit = auditLogOf(options, log);
  const store = await openStore(options, log);
  let diskSpace: DiskSpaceLevel = 'enough';
  const fullDisk = new LoggedProblem(log);
  const onDiskSpace = (level: DiskSpaceLevel, freeBytes: number): void => {
    diskSpace = level;
    const what = `the disk of ${options.viewStore} is nearly full (${sizeText(freeBytes)} free)`;
    if (level === 'none')
      fullDisk.report(
        'warn',
        `${what}: commands that change the cluster are refused; free up space`,
      );
    else fullDisk.resolve('the disk has free space again');
  };
  const disk = shared ? null : new DiskWatch(options.viewStore, MIN_FREE_BYTES, onDiskSpace);
  const guard: Guard = guardOf(
    options,
    () => gate.driver?.newestUsers ?? gate.view.users,
    (what, level = 'warn') => shownWith(log, 'warn')[level](what),
    audit?.refuse,
  );
  const { credentials } = guard;
  const recovery = options.recover ? new ViewRecovery(new Set(options.recoverWithout)) : null;
  const checks = new AddressChecks(credentials, options.standalone !== undefined);
  const gate = new RecoveryGate(recovery, log, checks);
  const statusLog = new StatusLog(() => gate.driver, log);
  const lostView = new LoggedProblem(log);
  const roles: Roles = {
    list: () => gate.elected!.list(),
    onProbe: (probe) => gate.elected!.onProbe(probe),
  };
  const deferringGuard = standbyGuard(guard, roles);
  const signpost = new Signpost('view leader', () => {
    // With certificates, the caller may be a stranger.
    const [server] =
      guard.tls === null
        ? Array.from(gate.view.members.values()).filter(({ ordinal }) => isUp(gate.view, ordinal))
        : [];
    const example = server ? `, for example at ${server.address}` : '';
    return `for etcd's API and the other gRPC services, connect to a kvs-server${example}`;
  });
  const listener = new Listener(['kvs.v1.LeaderService'], {
    signpost,
    gateway: withoutPages(signpost),
    guard: deferringGuard,
    cluster: () => gate.cluster,
    // The view of a standby may be old.
    protocol: () => (gate.driver === null ? 0 : protocolOf(gate.view)),
    limits: clientLimitsOf(undefined, audit),
    onFault: (error) =>
      log.error({ err: error }, 'a connection was closed after an internal error'),
  });
  try {
    standalone?.check(
      decodeRecord(await store.read(AbortSignal.timeout(STORE_MS)), store.name).record.view,
    );
    const { promise: failed, resolve: fail } = Promise.withResolvers<Error>();
    const settings = {
      parameters: parametersOf(options),
      downAfterMs: options.downAfterMs,
      replaceAfterMs: options.replaceAfterMs,
      degradeAfterMs: options.degradeAfterMs,
      startupGraceMs: Math.max(STARTUP_GRACE_MS, 2 * options.downAfterMs),
      joinWindowMs: standalone === undefined ? JOIN_WINDOW_MS : 0,
      handoverWindowMs: HANDOVER_WINDOW_MS,
      foundingDelayMs: standalone === undefined ? foundingDelayMs(options.listen) : 0,
    };
    const watches = new Shares(VIEW_WATCHES);
    const relayed = new Shares(RELAYED_STREAMS);
    const shares = [watches, relayed];
    const metrics = new LeaderMetrics({ gate, listener, guard, audit, disk, shares });
    const hasSpace = (): boolean => diskSpace !== 'none';
    const begin = (view: View | null, isTakeover: boolean): LeaderDriver => {
      logBegin(options, store.name, view);
      const machine = new ViewLeader(settings, view, randomUUID(), performance.now(), isTakeover);
      machine.viewLeaders = () => gate.elected!.list().leaders.filter(isLive);
      machine.backlogMs = backlogClock();
      const { replicas, minInSync } = options;
      if (isGrowing(options, view)) machine.clusterSettings.change({ replicas, minInSync }, false);
      const driver = new LeaderDriver(machine, gate.elected!, hasSpace, guard);
      driver.reportUsages(() => [
        ...listener.usages(),
        ...watches.nearlyFull(),
        ...relayed.nearlyFull(),
      ]);
      driver.outerProblems = () => standbyProblems(roles.list());
      metrics.follow(driver);
      return driver;
    };
    const started = Promise.withResolvers<Error | null>();
    let wasServing = false;
    let lookedMs = 0;
    const onFlushed = (): void => {
      if (performance.now() - lookedMs >= DISK_MS) {
        lookedMs = performance.now();
        void disk?.look();
      }
      const { election, failure } = gate.elected!;
      if (election.isActive || (shared && election.record.view !== null)) started.resolve(null);
      else if (!shared && failure !== null) started.resolve(failure);
      if (gate.obstacle === '')
        lostView.resolve("the view leader now has the cluster's configuration");
      else if (election.isRecovering) lostView.report('warn', gate.obstacle);
      else if (election.isKnown) lostView.report('error', gate.obstacle);
      // A standby is healthy, so that a rolling update continues.
      const isServing = gate.driver !== null || (shared && gate.obstacle === '');
      if (isServing !== wasServing) listener.health.setServing(isServing);
      wasServing = isServing;
    };
    const handlers = leaderService(gate, options.heartbeatIntervalMs, watches, roles);
    const recorded =
      audit === null ? handlers : audited(LEADER_SERVICE, handlers, audit, () => gate.driver?.view);
    const register = { ...LEADER_SERVICE.register, trim: gate.trim };
    listener.addService(
      { ...LEADER_SERVICE, register },
      afterAdoption(recorded, () => gate.driver),
    );
    listener.addService(KEY_VALUE_METHODS, serverRelay(gate, credentials, relayed));
    const openConsole = async (): Promise<Site> => {
      const { ConsoleSite } = await import('../console/site.js');
      const { certsDir } = options;
      const names = [options.http, address, election.self.address, ...machineNames(address)];
      const site = new ConsoleSite({ address, names, certsDir, guard: deferringGuard, audit, log });
      shares.push(...site.shares);
      return site;
    };
    const warnings = (): string[] =>
      gate.driver?.status().problems.map((one) => problemText(one, gate.view?.members)) ?? [];
    const http = new HttpListener(guard, {
      console: openConsole,
      signpost,
      readiness: (seesAll) => ({
        obstacles: gate.obstacle === '' ? [] : [gate.obstacle],
        limits: [
          ...roleLines(roles.list()),
          ...(seesAll && gate.obstacle === '' ? warnings() : []),
        ],
      }),
      metrics: async () => metrics.text(),
    });
    const stopped = async (error: unknown): Promise<never> => {
      listener.cut();
      await http.stop();
      gate.elected?.stop();
      throw error;
    };
    const address = await listener.listen(options.listen).catch(stopped);
    const election = {
      self: { id: randomUUID(), address: advertised(options, address) },
      location: { zone: options.zone, machine: options.machine },
      isShared: shared,
      silenceMs: TAKEOVER_SHARE * options.downAfterMs,
      storeMs: STORE_MS,
      recovers: options.recover,
    };
    signpost.grpc = election.self.address;
    const callbacks = { begin, onFlushed, onFatal: fail };
    gate.elected = new ElectionDriver(election, store, credentials, log, callbacks);
    const httpAddress = await http.listen(options.http).catch(stopped);
    signpost.http = httpAddress;
    const scheme = guard.tls === null ? 'http' : 'https';
    // A shared store may be away for long, and the process reports that while it waits.
    if (shared) setTimeout(() => started.resolve(null), STORE_MS).unref();
    const problem = await Promise.race([failed, started.promise]);
    if (problem !== null) await stopped(problem);
    return {
      listen: address,
      advertised: election.self.address,
      http: httpAddress,
      ...(httpAddress !== '' && { console: `${scheme}://${signpost.httpAddress}/` }),
      openConsole,
      id: gate.view.clusterId,
      failed,
      advance: () => {
        gate.elected!.tick();
        return gate.view;
      },
      finalize: () => gate.driver!.finalizeUpgrade(() => roles.list().leaders),
      stop: async () => {
        disk?.stop();
        statusLog.stop();
        await gate.elected?.finish(STOP_MS);
        await listener.stop(STOP_MS);
        await http.stop();
        await store.close();
        await audit?.close();
      },
    };
  } catch (error) {
    disk?.stop();
    statusLog.stop();
    await store.close();
    throw error;
  }
}

/** A view leader on all interfaces is also reached under the name of its machine. */
function machineNames(bound: string): string[] {
  return isWildcard(parseAddress(bound, 0)[0]) ? [hostname()] : [];
}

function foundingDelayMs(listen: string): number {
  const { loopback, network } = FOUNDING_DELAY_MS;
  return isLoopback(parseAddress(listen, 0)[0]) ? loopback : network;
}

/**
 * Returns the address at which other processes reach this one. `bound`: the actual one. With TLS a
 * machine goes by its name, which its certificate has.
 */
function advertised({ advertise, certsDir }: ViewLeaderOptions, bound: string): string {
  const [host, port] = parseAddress(bound, 0);
  if (advertise !== undefined) return formatAddress(...parseAddress(advertise, port));
  if (!isWildcard(host)) return bound;
  return formatAddress(certsDir === undefined ? externalHost(hostname()) : hostname(), port);
}

/**
 * True if an embedded store becomes a cluster. No operator has chosen its single copy, so the
 * options apply, as in a new cluster. Only `kvs-server --leader` reports how it was started.
 */
function isGrowing({ standalone }: ViewLeaderOptions, view: View | null): boolean {
  if (standalone !== undefined || view?.parameters.replicaCount !== 1) return false;
  return view.members.size > 0 && view.members.values().every(({ launch }) => !launch);
}

/** Logs with what a tenure begins. */
function logBegin(options: ViewLeaderOptions, store: string, view: View | null): void {
  const { log, given } = options;
  if (view === null) {
    log.info(`${store} has no view: a new cluster begins, unless former servers register`);
    return;
  }
  log.info(`cluster ${view.clusterId} resumes from epoch ${view.epoch} in ${store}`);
  if (options.recover) log.info({ epoch: view.epoch }, view.reason);
  const { replicas: replicaCount, minInSync } = options;
  const settings = {
    ...view.parameters,
    ...(isGrowing(options, view) && { replicaCount, minInSync }),
  };
  for (const what of ignoredOptions(given, options, settings)) log.warn(what);
}
