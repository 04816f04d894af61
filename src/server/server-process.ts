import { randomInt } from 'node:crypto';

import { BUILD } from '../core/common/build.js';
import { divideMemory } from '../core/common/cache-budget.js';
import { boundsFor } from '../core/common/shares.js';
import type { Ordinal } from '../core/common/ids.js';
import { Shares } from '../core/common/shares.js';
import type { Launch } from '../core/view/launch.js';
import { protocolOf, type View } from '../core/view/view.js';
import { DEFAULT_SERVER_SETTINGS } from '../core/protocol/server-context.js';
import type { Alarm } from '../core/protocol/outbox.js';
import { LogReplay } from '../core/server/log-replay.js';
import type { Storage } from '../storage/storage.js';
import { sizeText } from '../core/common/size-text.js';
import { isLoopback, parseAddress } from '../transport/address.js';
import type { Handlers } from '../transport/grpc/handlers.js';
import { type Handler, senderOf } from '../transport/grpc/method.js';
import { HttpListener, type HttpPages, type Readiness } from '../transport/http-listener.js';
import { servePeer } from '../transport/streams/peer-link.js';
import { type Logger, shownWith } from '../runtime/logger.js';
import { LoggedProblem } from '../runtime/logged-problem.js';
import { KEY_VALUE_METHODS, PEER_METHODS, type PeerHandlers } from '../transport/methods.js';
import { DUPLICATE } from '../core/view-leader/registration.js';
import { duplicateOf, identify, IDENTIFY_MS } from '../transport/identify.js';
import { Listener } from '../transport/listener.js';
import { type AuditLog, type AuditOptions, auditLogOf } from '../transport/security/audit-log.js';
import { type ClientLimitOptions, clientLimitsOf } from '../transport/security/client-limits.js';
import { type Guard, type GuardOptions, guardOf } from '../transport/security/guard.js';
import { isForeignHost } from '../transport/security/host-header.js';
import { Rule } from '../transport/security/rules.js';
import { Signpost } from '../transport/signpost.js';
import { LeaderServiceService } from '../wire/gen/kvs/v1/leader.js';
import { withSharedView } from '../wire/shared-views.js';
import { type DiskSpaceLevel, DiskWatch } from '../runtime/disk-watch.js';
import { Inbound } from './inbound.js';
import { recordDeletion } from './audited-operations.js';
import { trimMemory } from '../storage/leveldb.js';
import { Driver } from './driver.js';
import { EtcdServer } from './etcd/etcd-server.js';
import { addEtcdServices } from './etcd/grpc.js';
import { jsonGateway } from './etcd/json/gateway.js';
import { ETCD_DEFAULTS, type EtcdSettings } from './etcd/settings.js';
import { Gateway } from './gateway/gateway.js';
import { leaderRelay, RELAYED } from './leader-relay.js';
import { LeaderLink, type Registration, RegistrationRefused } from './leader-link.js';
import { activityOf, serverMetrics, type ServerState } from './metrics/server-metrics.js';
import { PeerNetwork } from './peer-network.js';
import { OwnAddress } from './own-address.js';
import { ServerReadiness } from './readiness.js';
import { keyValueService } from './service.js';
import { sized } from '../storage/test-sizes.js';

export interface ServerOptions extends GuardOptions, AuditOptions {
  /** `HOST[:PORT]` of the view leader, or several separated by commas. */
  readonly leader: string;
  /** Default: see `OwnAddress`. */
  readonly listen?: string;
  /** Address for other processes. Default: the actual listen address, or see `OwnAddress`. */
  readonly advertise?: string;
  /** Advice that is logged if only this machine can reach the server. */
  readonly howToOpen?: string | undefined;
  readonly http: string;
  /** Present if the view leader runs in the same process. */
  readonly console?: HttpPages['console'];
  readonly dataDir: string;
  readonly launch?: Launch | undefined;
  readonly zone: string;
  readonly machine: string;
  readonly weight: number;
  /** Interval between comparisons of replicas, each for one bucket. */
  readonly scrubIntervalMs: number;
  /** Memory for all caches together: see `divideMemory`. */
  readonly memoryBytes: number;
  /** With less free space on the disk, writes that need more are refused. */
  readonly minFreeBytes: number;
  /** What a start does with a damaged directory: see docs/troubleshooting.md. Default: refuse. */
  readonly ifDamaged?: 'auto' | 'refuse' | 'replace' | 'salvage';
  /** See `LogSettings.checksPath`. */
  readonly checksLogPath?: boolean;
  /** See `ServerSettings.leasesUseWallClock`. */
  readonly leasesUseWallClock?: boolean;
  /** Factor of at most 1 for the sizes of files and buffers, on a small disk. Default: 1. */
  readonly diskScale?: number;
  /** Absent: clients are not limited. */
  readonly clientLimits?: ClientLimitOptions;
  /** Absent: the defaults of etcd. */
  readonly etcd?: EtcdSettings;
  readonly log: Logger;
}

export interface RunningServer {
  readonly listen: string;
  readonly http: string;
  /** UUID of the data directory. */
  readonly id: string;
  stop(): Promise<void>;
  readonly failed: Promise<Error>;
}

const SERVICES = ['kvs.v1.KeyValueService', 'kvs.v1.PeerService', 'kvs.v1.LeaderService'];
const LEAVE_MS = 3000;
const STOP_MS = 1000;
/** Least interval at which the free space and the readiness are checked. */
const LOOK_MS = 200;
/** Interval at which freed memory is returned to the system. */
const TRIM_MS = 30_000;
/**
 * The disk is also measured when `Storage.writtenBytes` has grown by this part of `minFreeBytes`,
 * because the writes between two measurements take their space from the half for deletes.
 */
const LOOK_SHARE = 1 / 16;
/** A resting server with enough free space adjusts its reserve at this interval. */
const RESERVE_MS = 5000;

/** Starts and stops the parts of one server. */
export class ServerProcess {
  private readonly audit: AuditLog | null;
  private readonly guard: Guard;
  private readonly listener: Listener;
  private readonly own: OwnAddress;
  private readonly signpost: Signpost;
  private http: HttpListener | null = null;
  private driver: Driver | null = null;
  private network: PeerNetwork | null = null;
  private link: LeaderLink | null = null;
  /** See `Registrant.start`. */
  private readonly startNumber = randomInt(1, 2 ** 48 - 1);
  private disk: DiskWatch | null = null;
  private etcd: EtcdServer | null = null;
  private readonly inbound = new Inbound(
    () => this.storage.identity,
    (peer) => this.onReached(peer),
    // A faulty server sends again and again, and a forged message can claim any sender.
    (peer, { message }) => {
      const fold = message.replace(/\d+/g, '');
      this.options.log.warn({ fold }, `refused a message of server ${peer || '?'}: ${message}`);
    },
  );
  private readonly relayed = new Shares(RELAYED);
  private readonly fullDisk: LoggedProblem;
  private serving = false;
  private isStopping = false;
  private readiness: ServerReadiness | null = null;
  private damages = 0;
  private differences = 0;

  constructor(
    private readonly options: ServerOptions,
    private readonly leaders: readonly string[],
    private readonly storage: Storage,
    private readonly fail: (error: Error) => void,
  ) {
    const { log, clientLimits } = options;
    this.audit = auditLogOf(options, log);
    this.fullDisk = new LoggedProblem(log);
    const view = (): View | null => this.inbound.view ?? this.storage.view;
    this.guard = guardOf(
      options,
      () => view()?.users ?? new Map(),
      (what, level = 'warn') => shownWith(log, 'warn')[level](what),
      this.audit?.refuse,
    );
    const signpost = new Signpost('server', () => `its view leader is at ${leaders.join(', ')}`);
    this.signpost = signpost;
    this.listener = new Listener(SERVICES, {
      signpost,
      guard: this.guard,
      cluster: () => {
        const id = this.inbound.clusterId;
        return { id, obstacle: id === '' ? 'this server does not belong to a cluster yet' : '' };
      },
      protocol: () => (this.inbound.view === null ? 0 : protocolOf(this.inbound.view)),
      limits: clientLimitsOf(clientLimits, this.audit),
      gateway: jsonGateway({
        checks: {
          obstacles: () => this.look().obstacles,
          hasLeader: () => this.etcd!.hasLeader(),
        },
        signpost,
        acceptsHost: (header) => this.acceptsHost(header),
        mostCalls: (options.etcd ?? ETCD_DEFAULTS).jsonCalls,
      }),
      onFault: (error) =>
        log.error({ err: error }, 'a connection was closed after an internal error'),
    });
    this.own = new OwnAddress(options, leaders, this.listener, log);
  }

  async start(): Promise<{ listen: string; http: string; id: string }> {
    const { storage, options, own, signpost } = this;
    this.http = new HttpListener(this.guard, {
      readiness: (seesAll) => this.look(seesAll),
      metrics: async () => serverMetrics(this.state),
      console: options.console,
      signpost,
    });
    const http = await this.http.listen(options.http);
    signpost.http = http;
    this.addServices();
    await own.open();
    this.announce();
    own.follow(() => {
      this.announce();
      this.link?.registerAgain('this server has a new address');
    });
    await this.join();
    this.serving = true;
    this.listener.health.follow(() => this.look().obstacles.length === 0);
    return { listen: own.bound, http, id: storage.identity.id };
  }

  private announce(): void {
    const { bound, advertised } = this.own;
    const { log, howToOpen } = this.options;
    this.signpost.grpc = advertised;
    const [isLocal, seemsLocal] = [bound, advertised].map((one) =>
      isLoopback(parseAddress(one, 0)[0]),
    );
    if (isLocal && !seemsLocal) {
      const what = `this server advertises ${advertised}, but listens only on ${bound}`;
      log.warn(`${what}; unless a proxy connects the two, start kvs-server without --listen`);
      return;
    }
    const where = seemsLocal ? ['on this machine only', howToOpen ?? []].flat().join('; ') : '';
    log.info(
      `clients and other servers reach this server at ${advertised}${where && `, ${where}`}`,
    );
  }

  /** Returns whether clients should use this server. */
  private look(seesAll = false): Readiness {
    const { readiness, serving, link } = this;
    if (serving && readiness !== null) return readiness.look(seesAll);
    const waits = `it waits for the view leader at ${this.leaders.join(', ')}: ${link?.problem}`;
    const starts = link === null ? 'it is starting, and replaying its log' : waits;
    return { obstacles: [this.isStopping ? 'it is stopping' : starts], limits: [] };
  }

  /** A server that only its own machine may reach accepts no foreign name (DNS rebinding). */
  private acceptsHost(header: string | undefined): boolean {
    const { insecure, advertise = '' } = this.options;
    return insecure || this.guard.tls !== null || !isForeignHost(header, [advertise]);
  }

  /** Leaves the write path, hands primaries over, then closes. */
  async stop(): Promise<void> {
    this.serving = false;
    this.isStopping = true;
    this.own.stop();
    this.listener.health.setServing(false);
    const { driver } = this;
    if (driver !== null) await driver.leave(LEAVE_MS);
    if (driver?.machine.needed === true) {
      this.options.log.info(
        'stopping without a handover, because no view leader has moved the work of this server ' +
          'to others in time',
      );
    }
    this.etcd?.stop();
    await this.listener.stop(STOP_MS);
    await driver?.stop();
    await this.abandon();
  }

  async abandon(): Promise<void> {
    this.etcd?.stop();
    this.own.stop();
    this.disk?.stop();
    this.link?.close();
    this.network?.close();
    await this.http?.stop();
    this.listener.cut();
    await this.storage.close();
    await this.audit?.close();
  }

  /**
   * A known member serves with its last view at once. A new one waits for the view leader, and so
   * does one that has gone back to an older build, because the upgrade may have been finalized. So
   * does one at a new address, because it may be a clone of a server that runs (V7).
   */
  private async join(): Promise<void> {
    const address = this.own.advertised;
    const { identity, view } = this.storage;
    await this.refuseClone(address);
    const recovered = await this.recover();
    const known = recovered.view ?? view;
    const { promise: joined, resolve: settle } =
      Promise.withResolvers<RegistrationRefused | null>();
    let joining: Promise<void> = Promise.resolve();
    const run = (ordinal: number, clusterId: string, heartbeatIntervalMs: number): Driver => {
      this.driver ??= this.makeDriver(recovered, ordinal, clusterId, heartbeatIntervalMs);
      return this.driver;
    };
    this.link = new LeaderLink(
      this.leaders,
      this.guard.credentials,
      () => ({
        id: identity.id,
        address: this.own.advertised,
        zone: this.options.zone,
        machine: this.options.machine,
        weight: this.options.weight,
        incarnation: identity.incarnation,
        start: this.startNumber,
        build: BUILD,
        launch: this.options.launch,
        clusterId: this.storage.identity.clusterId,
        view: this.driver?.machine.view ?? known,
      }),
      this.options.log,
      (registration: Registration) => {
        const { ordinal, clusterId, heartbeatIntervalMs } = registration;
        const join = async (): Promise<void> => {
          await this.storage.join(clusterId, ordinal);
          const driver = run(ordinal, clusterId, heartbeatIntervalMs);
          driver.registered(registration.view);
          settle(null);
        };
        joining = join().catch(this.fail);
      },
      (update) => this.driver?.receiveView(update),
      (refused) => {
        settle(refused);
        this.fail(refused);
      },
    );
    const former = known?.members.get(identity.ordinal)?.address;
    if (former === address && !this.storage.hasGoneBack) {
      run(identity.ordinal, identity.clusterId, DEFAULT_SERVER_SETTINGS.heartbeatIntervalMs);
      settle(null);
    } else if (former !== undefined) {
      const why =
        former === address
          ? 'a newer version of kvs has used its data directory'
          : `its address was ${former}, where a server with the same id may still run`;
      this.options.log.info(`this server serves only once the view leader answers, because ${why}`);
    }
    this.link.start();
    const refused = await joined;
    await joining;
    if (refused !== null) throw refused;
  }

  /** Throws if `--advertise` was cloned with the data directory, and leads to the original. */
  private async refuseClone(address: string): Promise<void> {
    const { id, ordinal } = this.storage.identity;
    if (ordinal === 0 || this.options.advertise === undefined) return;
    const found = await identify(address, IDENTIFY_MS, this.guard.credentials);
    const why = duplicateOf({ id, start: this.startNumber }, found, address);
    if (why !== null) throw new RegistrationRefused(DUPLICATE, why);
  }

  private async recover(): Promise<ReturnType<LogReplay['finish']>> {
    const { storage } = this;
    const recovery = new LogReplay(
      storage.metas,
      storage.view,
      storage.store,
      storage.identity.ordinal,
      storage.store.saved.loadUnread(),
    );
    for (const one of await storage.replacements()) recovery.replaced(one);
    await storage.replay((position, record) => recovery.replay(position, record));
    return recovery.finish();
  }

  private makeDriver(
    recovered: ReturnType<LogReplay['finish']>,
    ordinal: number,
    clusterId: string,
    heartbeatIntervalMs: number,
  ): Driver {
    const { incarnation } = this.storage.identity;
    const sender = { clusterId, from: ordinal, incarnation };
    const network = new PeerNetwork(
      sender,
      () => driver.machine.peers.newestView,
      (message) => this.link?.send(message),
      this.guard.credentials,
    );
    const digestEveryMs = sized('scrubMs', this.options.scrubIntervalMs);
    const { cacheBytes } = divideMemory(sized('caches', this.options.memoryBytes));
    const { leasesUseWallClock = false } = this.options;
    const bounds = boundsFor(this.options.memoryBytes);
    const own = { heartbeatIntervalMs, digestEveryMs, cacheBytes, bounds, leasesUseWallClock };
    const settings = { ...DEFAULT_SERVER_SETTINGS, ...own };
    const { storage, fail } = this;
    const driver: Driver = new Driver(
      {
        ordinal,
        incarnation,
        secret: [randomInt(1, 2 ** 32), randomInt(2 ** 32)],
      },
      settings,
      recovered,
      storage,
      network,
      {
        fatal: fail,
        alarm: (alarm) => this.onAlarm(alarm),
        deleted: (one) => this.audit && recordDeletion(this.audit, driver.machine.view, one),
        counts: this.inbound.counts,
        log: this.options.log,
      },
    );
    this.network = network;
    const { log } = this.options;
    this.readiness = new ServerReadiness(driver, () => this.link?.problem ?? '', log);
    driver.machine.outerUsages = () => this.listener.usages();
    this.inbound.open(driver);
    this.options.log.info({ cluster: clusterId }, `serving as server ${ordinal}`);
    driver.start();
    const { dataDir, minFreeBytes } = this.options;
    this.disk = new DiskWatch(dataDir, minFreeBytes, (level, freeBytes) => {
      driver.onDiskSpace(level, this.disk!.freeReservePercent);
      this.onDiskSpace(level, freeBytes);
    });
    this.disk.extraFor = (freeBytes) => this.storage.extraFreeBytes(freeBytes, minFreeBytes);
    this.lookWithTicks(driver, this.disk);
    return driver;
  }

  private lookWithTicks(driver: Driver, disk: DiskWatch): void {
    const { storage, listener } = this;
    const { machine } = driver;
    let [lookedMs, lookedBytes, adjustedMs] = [machine.now, 0, -Infinity];
    const lookBytes = LOOK_SHARE * this.options.minFreeBytes;
    disk.onLook = (freeBytes, extraBytes) => {
      machine.diskSpace.isTight = storage.isTight(freeBytes - extraBytes);
      if (disk.isFull) driver.onDiskSpace('none', disk.freeReservePercent);
      const mayWait = machine.ticks.isResting && !storage.isShort;
      if (mayWait && machine.now - adjustedMs < RESERVE_MS) return;
      adjustedMs = machine.now;
      storage.adjustReserve(freeBytes, extraBytes);
    };
    let trimmedMs = machine.now;
    driver.onTick = () => {
      if (machine.now - trimmedMs >= TRIM_MS) {
        trimmedMs = machine.now;
        void trimMemory();
      }
      const { writtenBytes } = storage;
      if (machine.now - lookedMs < LOOK_MS && writtenBytes - lookedBytes < lookBytes) return;
      [lookedMs, lookedBytes] = [machine.now, writtenBytes];
      void disk.look(machine.ticks.isResting);
      listener.health.tell();
    };
  }

  private onDiskSpace(level: DiskSpaceLevel, freeBytes: number): void {
    const { fullDisk, options } = this;
    const what = `the disk of ${options.dataDir} is nearly full (${sizeText(freeBytes)} free)`;
    if (level === 'none') fullDisk.report('error', `${what}: only deletes are accepted`);
    else fullDisk.resolve('the disk has free space again, and all writes are accepted');
  }

  /** Called when another server has connected: the network may be back. */
  private onReached(peer: Ordinal): void {
    this.network?.retry(peer);
    this.link?.retry();
  }

  private onAlarm({ kind, bucket, server, sequence, detail }: Alarm): void {
    const where = { bucket, server, sequence };
    if (kind === 'differs') {
      this.differences += 1;
      this.options.log.error(where, `replicas differ: ${detail}`);
      return;
    }
    if (kind === 'agrees') {
      shownWith(this.options.log, 'error').info(where, `resolved: ${detail}`);
      return;
    }
    if (kind === 'repaired') {
      shownWith(this.options.log, 'error').info({ bucket }, `resolved: ${detail}`);
      return;
    }
    if (kind === 'damaged') this.damages += 1;
    const next =
      kind === 'lost'
        ? 'write the key again or delete it; for a key of an ordered namespace, see "Lost keys" ' +
          'in docs/troubleshooting.md'
        : 'a copy is requested from other replicas';
    this.options.log.error({ bucket }, `${detail}; ${next}`);
  }

  private addServices(): void {
    const { listener } = this;
    const gateway = new Gateway(this.inbound, this.audit);
    const getServerView = withSharedView(KEY_VALUE_METHODS.getServerView);
    listener.addService({ ...KEY_VALUE_METHODS, getServerView }, keyValueService(gateway));
    const activity: Pick<Handlers<typeof KEY_VALUE_METHODS>, 'getActivity'> = {
      getActivity: (call, done) => {
        const rule = call.request.withoutKeys === true ? Rule.User : Rule.Admin;
        const refusal = this.guard.refusal(rule, senderOf(call), 'GetActivity');
        if (refusal === null) done(null, activityOf(this.state, call.request));
        else done(refusal);
      },
    };
    listener.addService(KEY_VALUE_METHODS, activity);
    const peer: PeerHandlers = {
      send: (call, done) => servePeer(call, done, this.inbound),
      identify: (_call, done) => {
        done(null, { id: this.storage.identity.id, start: this.startNumber });
      },
    };
    listener.addService(PEER_METHODS, peer);
    const relay = leaderRelay(
      () => this.link?.leader ?? null,
      () => this.inbound.clusterId,
      () => this.link?.relayed,
      this.relayed,
      this.leaders.join(','),
    );
    listener.addService(LeaderServiceService, relay);
    this.etcd = new EtcdServer(this.options.etcd ?? ETCD_DEFAULTS, {
      gateway,
      guard: this.guard,
      isNew: this.storage.identity.clusterId === '',
      createNamespace: relay['createNamespace'] as Handler,
      machine: () => this.driver!.machine,
    });
    addEtcdServices(listener, this.etcd);
  }

  private get state(): ServerState {
    const { driver, storage, listener, guard, audit, relayed, disk, damages, differences } = this;
    const { counts } = this.inbound;
    const parts = { driver, storage, listener, guard, audit, relayed, disk, counts };
    const isReady = this.look().obstacles.length === 0;
    return { ...parts, isReady, hasViewLeader: this.link?.problem === '', damages, differences };
  }
}
