import type { BucketId, Key, Ordinal } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import { ABSORBED, type Vector } from '../../core/common/version-vector.js';
import { hasWrites } from '../../core/view/absorption.js';
import { isSlow } from '../../core/view/slow-members.js';
import { ChangePhase, isGivenUp, isUp, primaryOf } from '../../core/view/view.js';
import { checkBackup } from '../checkers/backups.js';
import { checkChanges } from '../checkers/changes.js';
import type { Coverage } from '../checkers/coverage.js';
import { kindsSentBy } from '../checkers/operation-kinds.js';
import { checkSpread } from '../checkers/spread.js';
import { isListed, knownFailures } from '../checkers/known-failures.js';
import { checkLists } from '../checkers/lists.js';
import { checkHistory, checkLastWrites } from '../checkers/register.js';
import { CausalHistory } from '../checkers/causal.js';
import {
  causalRest,
  checkTombstones,
  checkCausalReplicas,
  checkReplicas,
  type RecordsOf,
} from '../checkers/replicas.js';
import { WatchHistory } from '../checkers/watches.js';
import { checkAtomicity, checkCounters, checkSums, checkTotal } from '../checkers/transactions.js';
import { FIRST_ORDERED, keyIn, Mode, namespaceOf } from '../../core/view/namespace.js';
import { bucketInPool, bucketOf } from '../../core/view/key-location.js';
import { BUG, FailedAssertion } from './assertions.js';
import { BRIEF_NAMESPACE, BRIEF_TTL_MS, BriefClient } from './clients/brief-client.js';
import { BackupClient } from './clients/backup-client.js';
import {
  CHECKOUT_FAULTS,
  CHECKOUT_KINDS,
  CheckoutClients,
  forCheckouts,
} from './clients/checkout-clients.js';
import { ContextForger } from './clients/context-forger.js';
import { CAUSAL_NAMESPACE, CausalClient } from './clients/causal-client.js';
import { forHostileClient, HOSTILE_KINDS, HostileClient } from './clients/hostile-client.js';
import { KeyWatcher } from './clients/key-watcher.js';
import { pipeline } from './clients/pipelining-client.js';
import { PreviousClients } from './clients/previous-clients.js';
import { OrderedOwner } from './clients/ordered-owner.js';
import type { Owner } from './clients/owner.js';
import { RangeOwner } from './clients/range-owner.js';
import { TagOwner } from './clients/tag-owner.js';
import { OrderedClients } from './clients/ordered-clients.js';
import { Client, type Script } from './clients/client.js';
import { SimulatedUsers } from './clients/users.js';
import { type Fault, FAULT_KINDS, Faults, LYING_DISK_KINDS, stepWall } from './faults/faults.js';
import { writeToFullDisk } from './faults/full-disk.js';
import { changeLoads } from './faults/loads.js';
import { History, type Violation } from '../checkers/history.js';
import { Prng } from '../checkers/prng.js';
import { HONEST, type Sabotage } from './sabotage/sabotage.js';
import {
  answeredWithinMs,
  drawSettings,
  type Settings,
  withColdReads,
  withSlowAfter,
  withSlowness,
  withTags,
} from './settings.js';
import {
  BALANCE,
  byBucket,
  commitAll,
  everything,
  keepWriting,
  openAccounts,
  type Playground,
  readAll,
  tagged,
  touchAll,
  Values,
  work,
} from './clients/workload.js';
import { causalStore, isLost } from '../../core/protocol/causal-record.js';
import { formGroups, pairedKeys } from './clients/grouping-clients.js';
import { PARTS } from './server-process.js';
import { GROUP_KINDS, MANY_ADDS } from '../checkers/groups.js';
import { Contention } from './contention.js';
import { calmTimeoutMs, isUnanswered } from './library/application.js';
import { LongMove } from './long-move.js';
import { OUTCOMES, OutdatedDisks } from './outdated-disks.js';
import { SmallDisks } from './small-disks.js';
import { Stops } from './stops.js';
import { WALL_SET_BACK, World } from './world.js';

/** Clients continue for this time after the last fault, ms. */
const HEALING_MS = 3_000;
/** Causal clients continue for this time after the last fault, ms. */
const CAUSAL_HEALING_MS = 6_000;
/** Time for remaining work to finish, ms. */
const REST_MS = 3_000;
/** A view change ends within this time if no server leaves and returns, ms. */
const MOVED_WITHIN_MS = 10_000;
const BRIEF_CLIENTS = 2;
/** Share of the runs in which clients have users with changing permissions. */
const WITH_USERS = 0.4;
/** Share of the runs in which a client sends operations behind unanswered writes. */
const WITH_PIPELINES = 0.3;
/** Share of the runs in which bursts of transactions replace one ordinary client. */
const WITH_GROUPS = 0.5;
/** Share of the runs in which a client expires, counts and clears keys. */
const WITH_RANGE_OWNER = 0.4;
/** Share of the runs in which a client takes backups. */
const WITH_BACKUPS = 0.3;
/** Share of the runs that end with a long move in a second cluster. */
const WITH_LONG_MOVE = 0.1;
/** Share of the runs that end with moves in a second cluster, whose disks are small. */
const WITH_SMALL_DISKS = 0.08;
/** Share of the runs that end with contending transactions in a second cluster. */
const WITH_CONTENTION = 0.05;
/** Share of the runs that end with stops of a whole second cluster. */
const WITH_STOPS = 0.1;
/** Share of the runs that end with a second cluster whose disks return older. */
const WITH_OUTDATED_DISKS = 0.1;
/** Share of the causal runs in which clocks may be set back, and no causal value expires. */
const WITH_CLOCKS_SET_BACK = 0.3;
/** Share of the runs with checkouts that have `CHECKOUT_FAULTS` instead of the usual faults. */
const WITH_CHECKOUT_FAULTS = 0.3;
/** An ordered namespace has many records in one bucket, which must be copied in time. */
const LARGE_PAGE = 1000;

const KNOWN_FAILURES = knownFailures();

/** The result of one seed. */
export interface RunReport {
  readonly seed: number;
  readonly limits: Limits;
  readonly settings: Settings;
  readonly faults: readonly Fault[];
  /** Broken promises, apart from the known failures. */
  readonly violations: readonly Violation[];
  /** Broken promises that docs/known-failures.md lists. */
  readonly known: readonly Violation[];
  /** Keys whose history took too long to check. */
  readonly undecided: readonly Key[];
  readonly history: History;
  readonly namespaceOperations: number;
  readonly coverage: Coverage;
  /** Hash of all events. The same seed has the same hash. */
  readonly hash: string;
  readonly events: number;
  readonly virtualMs: number;
}

/** Restricts a run, to make it smaller than its seed does. */
export interface Limits {
  /** Numbers of the faults that happen; all if absent. */
  readonly faults?: readonly number[];
  /** End of the faults, ms. */
  readonly chaosMs?: number;
  readonly clients?: number;
  /** Number of causal clients. If it is set, two clients with a TTL join, too. */
  readonly causal?: number;
  /** Number of clients of an ordered namespace. */
  readonly ordered?: number;
  /** Number of clients that watch hashed keys. */
  readonly watchers?: number;
  /** Keeps links or disks slow for the whole run: see `withSlowness`. */
  readonly slow?: boolean;
  /** Adds a `HostileClient`. The other clients then have no users. */
  readonly hostile?: boolean;
  /** Runs nothing but `OutdatedDisks`. */
  readonly outdated?: boolean;
  /** Runs nothing but `CheckoutClients`, under faults. */
  readonly checkouts?: boolean;
}

/**
 * Runs one cluster from its seed, with faults, and checks what its clients observed. Runs of one
 * thread must not overlap, because a sabotage changes classes.
 */
export async function run(
  seed: number,
  sabotage: Sabotage = HONEST,
  limits: Limits = {},
): Promise<RunReport> {
  const restore = sabotage.install?.();
  try {
    return await new Run(seed, sabotage, limits).toEnd();
  } finally {
    restore?.();
  }
}

class Run {
  private readonly settings: Settings;
  private readonly world: World;
  private readonly random: Prng;
  private readonly history = new History();
  private readonly clients: Client[] = [];
  private readonly play: Playground;
  private readonly violations: Violation[] = [];
  private healing = false;
  private readonly causal = new CausalHistory();
  private readonly sessions: CausalClient[] = [];
  private readonly absorbed = new Map<BucketId, Vector>();
  private readonly briefs: BriefClient[] = [];
  private ordered: OrderedClients | null = null;
  private readonly watched = new WatchHistory();
  private readonly watchers: KeyWatcher[] = [];
  private previous: PreviousClients | null = null;
  private readonly owners: (Owner | TagOwner)[] = [];
  private backups: BackupClient | null = null;
  private hostile: HostileClient | null = null;
  private checkouts: CheckoutClients | null = null;

  constructor(
    private readonly seed: number,
    private readonly sabotage: Sabotage,
    private readonly limits: Limits,
  ) {
    this.random = new Prng(seed);
    const plain = drawSettings(this.random.fork('settings'));
    const usual = this.hasCheckouts ? forCheckouts(plain, this.random.fork('shop')) : plain;
    const any = this.hasHostile ? forHostileClient(usual) : usual;
    const paced = limits.slow === true ? withSlowness(any, this.random.fork('slowness')) : any;
    const isPlain = sabotage === HONEST;
    const cold = withColdReads(paced, this.random.fork('cold reads'));
    const varied = withTags(cold, this.random.fork('tags'));
    const honest = isPlain ? withSlowAfter(varied, this.random.fork('slow after')) : paced;
    const drawn = sabotage.settings?.(honest) ?? honest;
    const { chaosMs = drawn.chaosMs, clients = drawn.clients } = limits;
    this.settings = { ...drawn, chaosMs, clients };
    this.world = new World(this.settings, this.random.fork('world'), sabotage);
    const { settings, world } = this;
    const hasSums = this.random.fork('sums').chance(0.5);
    const loads = this.random.fork('loads');
    if (loads.chance(0.3)) changeLoads(world, loads);
    const users = this.random.fork('users');
    const hasUsers = sabotage === HONEST ? users.chance(WITH_USERS) : sabotage.users;
    const mayHaveUsers = !this.hasHostile && !this.hasCheckouts;
    if (hasUsers === true && mayHaveUsers) world.users = new SimulatedUsers(world, users);
    const hasGroups = isPlain
      ? clients > 2 && this.random.fork('groups').chance(WITH_GROUPS)
      : sabotage.groups;
    const names = {
      paired: hasGroups === true ? pairedKeys(settings) : [],
      keys: this.named('key', settings.keys),
      accounts: this.named('account', settings.accounts),
      lists: this.named('list', settings.lists),
      counters: this.named('counter', 1),
      sums: this.named('sum', hasSums ? 2 : 0),
    };
    this.play = {
      ...names,
      buckets: byBucket(everything(names), settings.view),
      values: new Values(),
      over: () => world.clock.now > settings.chaosMs + HEALING_MS,
    };
  }

  private named(name: string, count: number): Key[] {
    const keys = Array.from({ length: count }, (_, at) => `${name}${at}`);
    return tagged(keys, this.settings.tags, this.random.fork(`tags of ${name}`));
  }

  async toEnd(): Promise<RunReport> {
    const faults = this.begin();
    const failed = new FailedAssertion(this.world.clock);
    try {
      if (this.hasCheckouts) await failed.during(() => this.checkOut(faults));
      else if (!this.isOnlyOutdated) {
        await failed.during(() => this.live(faults));
        this.judge();
        await this.moveLong();
        this.moveOnSmallDisks();
        this.contend();
        this.stopAll();
      }
      if (!this.hasCheckouts) this.outdateDisks();
    } catch (error) {
      const what = error instanceof Error ? (error.stack ?? error.message) : String(error);
      this.violations.push({ promise: BUG, what, keys: [] });
    }
    this.violations.push(...(this.world.users?.checker.violations ?? []));
    this.violations.push(...this.world.watch.violations);
    this.judgeCoverage();
    this.violations.unshift(...failed.violations);
    const { seed, limits, settings, violations, undecided, history, world } = this;
    const { hash, events } = world.trace;
    const virtualMs = world.clock.now;
    const { injected } = faults;
    return {
      seed,
      limits,
      settings,
      faults: injected,
      violations: violations.filter((one) => !isListed(one, KNOWN_FAILURES)),
      known: violations.filter((one) => isListed(one, KNOWN_FAILURES)),
      undecided,
      history,
      namespaceOperations: this.namespaceOperations(),
      coverage: world.coverage,
      hash,
      events,
      virtualMs,
    };
  }

  private readonly undecided: Key[] = [];

  /** A refusal as invalid fails this seed. Only a range of seeds can judge the counts. */
  private judgeCoverage(): void {
    const { coverage, network } = this.world;
    // A sabotage must be caught by the checker of its promise.
    const refusals = this.sabotage === HONEST ? coverage.problems : [];
    for (const what of refusals) this.violations.push({ promise: 'coverage', what, keys: [] });
    if (this.isOnlyOutdated) return coverage.expect(...Object.values(OUTCOMES));
    if (this.hasCheckouts) {
      const steps = kindsSentBy((by) => by === 'checkouts');
      const faults = CHECKOUT_FAULTS.map(({ name }) => `fault ${name}`);
      return coverage.expect(...steps, ...faults, ...CHECKOUT_KINDS, ...GROUP_KINDS, MANY_ADDS);
    }
    coverage.expect(...kindsSentBy((by) => by === 'plain' || Boolean(this.limits[by])));
    const { ordered = 0, watchers = 0 } = this.limits;
    const impossible = [
      ...(ordered + watchers > 0 || this.hasHostile ? LYING_DISK_KINDS : []),
      // `beginPlannedStop` leaves out slow clusters.
      ...(this.limits.slow === true ? ['fault lasting stopped'] : []),
    ];
    coverage.expect(...FAULT_KINDS.filter((kind) => !impossible.includes(kind)));
    if (this.hasHostile) coverage.expect(...HOSTILE_KINDS);
    coverage.expect(
      'fault long move',
      'fault small disks',
      'fault contention',
      'fault stops',
      'fault outdated disks',
      WALL_SET_BACK,
      ...GROUP_KINDS,
      ...Object.values(PARTS),
    );
    coverage.count('fault message lost', network.lost);
    coverage.count('fault message duplicated', network.duplicated);
  }

  private namespaceOperations(): number {
    const { causal, briefs, checkouts } = this;
    if (checkouts !== null) return checkouts.history.calls;
    const brief = briefs.reduce((sum, { operations }) => sum + operations, 0);
    const watched = this.watched.changes;
    return causal.reads + causal.writes.length + brief + watched + (this.ordered?.operations ?? 0);
  }

  private begin(): Faults {
    const { world, settings, random, sabotage } = this;
    const starts = random.fork('starts');
    for (const [at, host] of world.hosts.entries()) {
      const joins = at >= settings.servers ? settings.chaosMs / 2 : 0;
      world.clock.after(joins + starts.between(0, 300), () => host.start());
    }
    if (this.hasCheckouts) this.checkouts = new CheckoutClients(world, random.fork('checkouts'));
    else this.beginClients();
    const only = this.limits.faults === undefined ? null : new Set(this.limits.faults);
    const isAimed = this.hasCheckouts && random.fork('aimed').chance(WITH_CHECKOUT_FAULTS);
    const kinds = sabotage.faults ?? (isAimed ? CHECKOUT_FAULTS : undefined);
    return new Faults(world, random.fork('faults'), settings, only, kinds);
  }

  private beginClients(): void {
    const { world, settings, random, play } = this;
    for (let index = 0; index < settings.clients; index++) {
      const own = random.fork(`client ${index}`);
      if (index === 2 && play.paired?.length) formGroups(world, this.history, own, play);
      else this.addClient(own, index === 0 ? openAccounts(own, play) : work(own, play));
    }
    this.beginPipelines();
    this.beginCausal();
    this.beginOrdered();
    this.beginWatchers();
    this.beginRangeOwner();
    this.beginBackups();
    this.beginHostile();
  }

  private get hasCheckouts(): boolean {
    return this.limits.checkouts ?? this.sabotage.checkouts ?? false;
  }

  /** Leaves out the lasting faults of `live`, which take most of the time of a run. */
  private async checkOut(faults: Faults): Promise<void> {
    const { world, settings, violations, recordsOf } = this;
    const checkouts = this.checkouts!;
    await world.clock.pass(settings.chaosMs);
    faults.end();
    world.leader.setRate(0);
    world.pageRecords = LARGE_PAGE;
    await world.clock.passWhile(() => !checkouts.idle, answeredWithinMs(settings) * 2);
    await this.whileTrue(() => checkReplicas(world.view, recordsOf).length > 0);
    violations.push(...checkouts.judge(), ...checkReplicas(world.view, recordsOf));
  }

  private get hasHostile(): boolean {
    return this.limits.hostile ?? this.sabotage.hostile ?? false;
  }

  private beginHostile(): void {
    if (!this.hasHostile) return;
    const { causal, ordered, watchers } = this.limits;
    const spaces = causal ? [CAUSAL_NAMESPACE, BRIEF_NAMESPACE] : [];
    if (watchers) spaces.push(spaces.length + 1);
    if (ordered) spaces.push(FIRST_ORDERED);
    if (this.owners.some((one) => one instanceof OrderedOwner)) spaces.push(FIRST_ORDERED + 1);
    this.hostile = new HostileClient(
      this.world,
      this.random.fork('hostile'),
      this.play.keys,
      spaces,
    );
  }

  private beginPipelines(): void {
    const { world, history, play, sabotage } = this;
    const random = this.random.fork('pipelines');
    const isDrawn = sabotage === HONEST && random.chance(WITH_PIPELINES);
    if (!isDrawn && sabotage.pipelines !== true) return;
    pipeline(world, history, random, play);
  }

  private beginCausal(): void {
    const { world, random, play, causal, limits, settings, sabotage } = this;
    const { causal: clients = 0 } = limits;
    if (clients === 0) return;
    const isDrawn = sabotage === HONEST && random.fork('set back').chance(WITH_CLOCKS_SET_BACK);
    world.causalValuesExpire = !isDrawn && sabotage.faults?.includes(stepWall) !== true;
    // Refused with shards, because all servers of a shard hold its data.
    const isCounted = settings.view.policy !== 'shards';
    const replicas = isCounted ? random.fork('replicas').whole(0, 3) : 0;
    const create = (): void => {
      const { namespaces } = world.view;
      if (namespaces.has(BRIEF_NAMESPACE)) return;
      world.leader.createNamespace('causal', Mode.Causal, 0, replicas);
      if (namespaces.has(CAUSAL_NAMESPACE)) {
        world.leader.createNamespace('brief', Mode.Strong, BRIEF_TTL_MS, replicas);
      }
      world.clock.after(100, create);
    };
    create();
    const drawn = random.fork('causal');
    const keys = this.named('c', drawn.whole(1, 8));
    const isOver = (): boolean => world.clock.now > settings.chaosMs + CAUSAL_HEALING_MS;
    causal.isTimeRight = () => !world.clock.wasWallWrong;
    const forger = new ContextForger(world, drawn.fork('forger'), isOver);
    world.onCausal = (server, { records, known }, bucket) => {
      if (known.size === 1 && known.has(ABSORBED)) this.noteAbsorbed(server, bucket);
      for (const record of records.filter((one) => one.writer === server && !isLost(one))) {
        if (namespaceOf(record.key) !== CAUSAL_NAMESPACE) continue;
        causal.took(record, world.wallMs);
        forger.took(record);
      }
    };
    world.onOldDisk = (server, kept) => causal.forget(server, kept, world.wallMs);
    for (let index = 0; index < clients; index++) {
      const own = drawn.fork(`client ${index}`);
      this.sessions.push(new CausalClient(world, causal, index, own, keys, isOver));
    }
    for (let index = 0; index < BRIEF_CLIENTS; index++) {
      this.briefs.push(new BriefClient(world, index, drawn.fork(`brief ${index}`), play.over));
    }
  }

  private beginOrdered(): void {
    const { world, random, play, limits, settings } = this;
    const { ordered: clients = 0 } = limits;
    if (clients === 0) return;
    const drawn = random.fork('ordered');
    const replicas = settings.view.policy === 'shards' ? 0 : drawn.pick([0, 0, 2, 3]);
    const isCalm = (): boolean => this.healing;
    const parts = { isCalm, isOver: play.over };
    this.ordered = new OrderedClients(world, drawn, clients, replicas, parts);
    const own = random.fork('ordered owner');
    if (this.sabotage !== HONEST || !own.chance(WITH_RANGE_OWNER)) return;
    this.owners.push(new OrderedOwner(world, own, play.over).begin());
  }

  private beginWatchers(): void {
    const { world, random, play, limits, watched } = this;
    const drawn = random.fork('watchers');
    for (let index = 1; index <= (limits.watchers ?? 0); index += 1) {
      const own = drawn.fork(`watcher ${index}`);
      const start = own.pick(everything(play));
      const range = own.chance(0.7) ? { start: '', end: '' } : { start, end: `${start}\xff` };
      const begin = (): void => {
        const isFounded = world.view.rows.length > 0;
        if (!isFounded) world.clock.after(50, begin);
        else
          this.watchers.push(
            new KeyWatcher(world, watched, index, own, { range, isOver: play.over }),
          );
      };
      begin();
    }
    if (!limits.watchers) return;
    this.previous = new PreviousClients(world, watched, play, this.timeoutMs);
    this.previous.begin(limits.causal ? BRIEF_NAMESPACE + 1 : 1, drawn.fork('previous'));
  }

  private beginRangeOwner(): void {
    const { world, play, sabotage } = this;
    const random = this.random.fork('range owner');
    const isDrawn = sabotage === HONEST && random.chance(WITH_RANGE_OWNER);
    if (isDrawn || sabotage.rangeOwner)
      this.owners.push(new RangeOwner(world, random, play.over).begin());
    if (this.settings.tags !== undefined)
      this.owners.push(new TagOwner(world, this.random.fork('tag owner'), play.over));
  }

  private beginBackups(): void {
    const { world, history, play, sabotage } = this;
    const random = this.random.fork('backups');
    const isDrawn = sabotage === HONEST && random.chance(WITH_BACKUPS);
    if (isDrawn || sabotage.backups)
      this.backups = new BackupClient(world, history, random, play.over);
  }

  private async moveLong(): Promise<void> {
    const { sabotage, violations } = this;
    const random = this.random.fork('long move');
    const isDrawn = sabotage === HONEST && random.chance(WITH_LONG_MOVE);
    if (isDrawn) this.world.coverage.count('fault long move');
    if (isDrawn || sabotage.longMove)
      violations.push(...(await new LongMove(random, sabotage).run()));
  }

  private moveOnSmallDisks(): void {
    const { sabotage, violations } = this;
    const random = this.random.fork('small disks');
    const isDrawn = sabotage === HONEST && random.chance(WITH_SMALL_DISKS);
    if (isDrawn) this.world.coverage.count('fault small disks');
    if (isDrawn || sabotage.smallDisks) violations.push(...new SmallDisks(random, sabotage).run());
  }

  private stopAll(): void {
    const { sabotage, violations } = this;
    const random = this.random.fork('stops');
    const isDrawn = sabotage === HONEST && random.chance(WITH_STOPS);
    if (isDrawn) this.world.coverage.count('fault stops');
    if (isDrawn || sabotage.stops) violations.push(...new Stops(random, sabotage).run());
  }

  private get isOnlyOutdated(): boolean {
    return this.limits.outdated ?? this.sabotage.outdated ?? false;
  }

  private outdateDisks(): void {
    const { sabotage, violations } = this;
    const { coverage } = this.world;
    const random = this.random.fork('outdated disks');
    const isDrawn = random.chance(WITH_OUTDATED_DISKS) && sabotage === HONEST;
    if (!isDrawn && !this.isOnlyOutdated) return;
    coverage.count('fault outdated disks');
    violations.push(...new OutdatedDisks(random, sabotage, coverage).run());
  }

  private contend(): void {
    const { sabotage, violations } = this;
    const random = this.random.fork('contention');
    const isDrawn = sabotage === HONEST && random.chance(WITH_CONTENTION);
    if (isDrawn) this.world.coverage.count('fault contention');
    if (isDrawn || sabotage.contention) violations.push(...new Contention(random, sabotage).run());
  }

  private addClient(random: Prng, script: Script): void {
    const { world, history, clients, timeoutMs } = this;
    clients.push(new Client(world, history, clients.length, random, script, { timeoutMs }));
  }

  private readonly timeoutMs = (random: Prng): number | undefined => {
    if (this.healing) return calmTimeoutMs(this.world);
    return random.chance(0.03) ? undefined : this.settings.attemptMs * random.pick([1, 4, 4]);
  };

  private async live(faults: Faults): Promise<void> {
    const { world, settings } = this;
    await world.clock.pass(settings.chaosMs);
    faults.end();
    this.healing = true;
    if (this.ordered !== null || this.hasHostile) {
      world.leader.setRate(0);
      world.pageRecords = LARGE_PAGE;
    }
    await world.clock.pass(HEALING_MS);
    await this.untilIdle();
    await world.clock.pass(REST_MS);
    this.addClient(this.random.fork('reader'), readAll(everything(this.play)));
    await this.untilIdle();
    await this.untilSpread();
    await this.untilMoved();
    await world.clock.pass(REST_MS);
    await this.withoutOne(faults);
    await this.afterPlannedStop(faults);
    await this.withoutLeader(faults);
    await this.withFullDisk();
    await this.untilBuried();
    if (this.ordered !== null) {
      // A new primary has begun the leases again.
      await world.clock.pass(REST_MS);
      this.ordered.readAgain();
      await this.untilIdle();
    }
    // The scrub may have found damage just now.
    await this.whileTrue(() =>
      world.running.some(({ machine }) => !machine.integrity.repair.isIdle),
    );
  }

  /** Checks that a lasting fault makes no bucket unavailable of which another server has a copy. */
  private async withoutOne(faults: Faults): Promise<void> {
    const { world, play, random } = this;
    const fault = await faults.beginLast(everything(play), this.sabotage.lasting);
    if (fault === null) return;
    this.addClient(random.fork('toucher'), touchAll(play));
    await this.untilIdle();
    fault.end();
    await world.clock.pass(REST_MS);
    await this.untilMoved();
    await world.clock.pass(REST_MS);
  }

  /** D6: checks that the other servers have every key when one stays away after a planned stop. */
  private async afterPlannedStop(faults: Faults): Promise<void> {
    const { world, play } = this;
    const random = this.random.fork('planned stop');
    let isOver = false;
    const fault = await faults.beginStopped(() => {
      this.addClient(random, keepWriting(random, { ...play, over: () => isOver }));
    });
    isOver = true;
    if (fault === null) return;
    this.addClient(random.fork('toucher'), touchAll(play));
    await this.untilIdle();
    fault.end();
    await world.clock.pass(REST_MS);
    await this.untilMoved();
    await world.clock.pass(REST_MS);
  }

  /** V3: checks that operations complete while the view leader stays dead. */
  private async withoutLeader(faults: Faults): Promise<void> {
    const { world, play, settings } = this;
    const random = this.random.fork('without leader');
    let untilMs = Infinity;
    const isOver = (): boolean => world.clock.now > untilMs;
    const fault = await faults.beginLeaderless(() => {
      this.addClient(random, keepWriting(random, { ...play, over: isOver }));
    });
    untilMs = world.clock.now + settings.view.leaseMs * 2;
    if (fault === null) return;
    await this.untilIdle();
    const lastMs = world.clock.now + answeredWithinMs(settings);
    const onLate = (): void => {
      const what = 'no transaction commits without the view leader';
      this.violations.push({ promise: 'V3', what, keys: [] });
    };
    this.addClient(random, commitAll({ ...play, over: () => world.clock.now > lastMs }, onLate));
    await this.untilIdle();
    fault.end();
    await world.clock.pass(REST_MS);
    await this.untilMoved();
    await world.clock.pass(REST_MS);
  }

  /** Checks that a server without space accepts no more data, and that deletes still work. */
  private async withFullDisk(): Promise<void> {
    const { world, play, violations, settings } = this;
    const random = this.random.fork('full disk');
    // A server with stalls leaves the in-sync set, and cannot be copied back without space.
    if (settings.disk.stall > 0) return;
    if (!random.chance(0.2) || !this.allUp()) return;
    const host = random.pick(world.hosts);
    host.fill(true);
    world.coverage.count('fault lasting full disk');
    await world.clock.pass(REST_MS);
    const script = writeToFullDisk(world, play, host.disk.ordinal, violations);
    this.addClient(random, script);
    await this.untilIdle();
    host.fill(false);
    await world.clock.pass(REST_MS);
  }

  /** D5: waits until every tombstone is gone. */
  private async untilBuried(): Promise<void> {
    const { world, recordsOf } = this;
    await this.whileTrue(() => checkTombstones(world.view, recordsOf).length > 0);
  }

  /** Runs for at most the time in which a client must be answered. */
  private async whileTrue(isLeft: () => boolean): Promise<void> {
    await this.world.clock.passWhile(isLeft, answeredWithinMs(this.settings));
  }

  private readonly recordsOf: RecordsOf = (server, bucket) =>
    this.world.host(server)?.disk.store.records(bucket) ?? [];

  /** V4: waits until the view change ends, which it must without further faults. */
  private async untilMoved(): Promise<void> {
    const { world } = this;
    const untilMs = world.clock.now + answeredWithinMs(this.settings);
    const runs = (): boolean =>
      world.view.change.phase === ChangePhase.Prime || world.view.change.phase === ChangePhase.Move;
    let upSinceMs = -Infinity;
    while (world.clock.now < untilMs && runs()) {
      await world.clock.pass(100);
      if (!this.allUp() || this.isAnySlow()) upSinceMs = world.clock.now;
    }
    const hadTime = !runs() || world.clock.now - upSinceMs >= MOVED_WITHIN_MS;
    if (!this.allUp() || this.isAnySlow() || !hadTime) return;
    this.violations.push(...checkChanges(world.view));
  }

  /** H3: waits until copies are spread. The plan for a server that has returned may be due. */
  private async untilSpread(): Promise<void> {
    const { world } = this;
    if (world.wasCancelled) return;
    const found = (): Violation[] => (this.allUp() ? checkSpread(world.view) : []);
    await this.whileTrue(() => found().length > 0);
    this.violations.push(...found());
  }

  /** True if all members are up. A server whose disk stalls may leave, which is no violation. */
  private allUp(): boolean {
    const { view, retired } = this.world;
    const members = Array.from(view.members.keys()).filter((server) => !retired.has(server));
    return members.every((server) => isUp(view, server) || isGivenUp(view, server));
  }

  /** True while a server is on probation. A move to it waits, maybe for minutes. */
  private isAnySlow(): boolean {
    const { view } = this.world;
    return Array.from(view.members.keys()).some((server) => isSlow(view, server));
  }

  private async untilIdle(): Promise<void> {
    const { clock } = this.world;
    const untilMs = clock.now + answeredWithinMs(this.settings) * 2;
    const { ordered } = this;
    const { clients, sessions } = this;
    const briefs = [...this.briefs, ...this.owners, ...(this.backups ? [this.backups] : [])];
    const watchers = [...this.watchers, ...(this.previous?.all ?? [])];
    const all = [...clients, ...sessions, ...briefs, ...watchers, ...(ordered ? [ordered] : [])];
    while (clock.now < untilMs && all.some(({ idle }) => !idle)) await clock.pass(100);
  }

  /**
   * Checks that the cluster has the settings that its operator last requested, after any restarts.
   */
  private checkSettings(): Violation[] {
    const { view, wanted } = this.world;
    const { replicaCount, minInSync } = view.parameters;
    const isRight = wanted.some(
      (one) => one.replicas === replicaCount && one.minInSync === minInSync,
    );
    if (isRight) return [];
    const what = `the cluster has replicas=${replicaCount} min-in-sync=${minInSync}, unasked`;
    return [{ promise: 'D2', what, keys: [] }];
  }

  private judge(): void {
    const { history, violations, play, settings } = this;
    const { accounts, lists, counters, sums } = play;
    violations.push(...this.checkBackups(), ...(this.hostile?.judge() ?? []));
    violations.push(...this.checkAnswered(), ...this.checkSettings());
    violations.push(...checkLastWrites(history));
    const { violations: found, undecided } = checkHistory(history, accounts);
    violations.push(...found);
    this.undecided.push(...undecided);
    const rest = this.recordsAtRest();
    violations.push(...checkAtomicity(history, rest));
    const open = accounts.some((key) => rest.has(key));
    const expected = open ? settings.accounts * BALANCE : 0;
    violations.push(...checkTotal(accounts, rest, expected));
    violations.push(...checkLists(history, lists), ...checkCounters(history, counters, rest));
    violations.push(...checkSums(history, sums, rest));
    const { world, causal, recordsOf } = this;
    violations.push(...checkCausalReplicas(world.view, recordsOf));
    if (this.allUp()) violations.push(...checkTombstones(world.view, recordsOf));
    causal.checkRest(causalRest(world.view, recordsOf));
    causal.forgive((key, writer, number) => this.isLost(key, writer, number));
    violations.push(...causal.violations);
    this.ordered?.history.judge();
    violations.push(...(this.ordered?.history.violations ?? []));
    this.watched.judge(history, ...(this.previous ? [this.previous.history] : []));
    violations.push(...this.watched.violations);
    for (const one of [...this.briefs, ...this.owners]) violations.push(...one.violations);
    if (this.owners.some(({ idle }) => !idle)) {
      violations.push({ promise: 'liveness', what: 'an owner of keys is not answered', keys: [] });
    }
    violations.push(...checkReplicas(world.view, recordsOf), ...this.checkRepairs());
  }

  /** D7, M2: checks that known damage is repaired, and that each record has an intact copy. */
  private checkRepairs(): Violation[] {
    const { world } = this;
    const found = world.running.flatMap(({ machine: { integrity, self } }) => {
      const { isIdle, alarmed } = integrity.repair;
      return isIdle ? [] : `server ${self} has not repaired ${[...alarmed].join()}`;
    });
    for (const bucket of world.damaged) {
      const hosts = world.view.rows[bucket]!.replicas.flatMap((one) => world.host(one) ?? []);
      for (const storeId of [bucket, causalStore(bucket)]) {
        for (const { key } of hosts[0]?.disk.store.records(storeId) ?? []) {
          const hasNone = hosts.every(({ disk: { store } }) => {
            return store.isDamaged(storeId, key) || store.get(storeId, key)?.version === 0;
          });
          if (hasNone) found.push(`no replica has an intact copy of ${key}`);
        }
      }
    }
    return found.map((what) => ({ promise: 'D7', what, keys: [] }));
  }

  /** B1: checks each backup, and that one succeeds after the last fault. */
  private checkBackups(): Violation[] {
    const { backups, history, play } = this;
    if (backups === null) return [];
    const bank = { ...play, total: play.accounts.length * BALANCE };
    const found = backups.taken.flatMap((backup) => checkBackup(history, backup, bank));
    if (backups.idle) return found;
    return [...found, { promise: 'B1', what: 'no backup succeeds after the last fault', keys: [] }];
  }

  /** D1, D3: checks that every operation after the last fault was answered in time. */
  private checkAnswered(): Violation[] {
    const { settings, history } = this;
    return history.calls
      .filter((call) => call.invokedMs > settings.chaosMs)
      .filter(({ result, invokedMs, completedMs }) => {
        return result === null || isUnanswered(this.world, result, completedMs - invokedMs);
      })
      .map((call) => {
        const what = `not answered ${answeredWithinMs(settings)} ms after the last fault`;
        return { promise: 'liveness', what: `${what}: ${call.describe()}`, keys: call.keys };
      });
  }

  /** Remembers the version vector of a bucket, before it drops the entries of removed servers. */
  private noteAbsorbed(server: Ordinal, bucket: BucketId): void {
    const { machine } = this.world.running.find((one) => one.machine.self === server)!;
    const known = machine.causal.known(bucket);
    this.absorbed.set(bucket, new Map([...(this.absorbed.get(bucket) ?? []), ...known]));
  }

  /** True for a causal write that only a server with a lost disk had. */
  private isLost(key: Key, writer: Ordinal, number: number): boolean {
    const { world } = this;
    if (!world.lost.has(writer)) return false;
    const bucket = bucketOf(keyIn(CAUSAL_NAMESPACE, key), world.view);
    const known = world.running.map(({ machine }) => {
      const vector = machine.causal.known(bucket);
      const mayLackEntry = hasWrites(machine.view, vector, writer, Infinity);
      return (
        vector.get(writer) ?? (mayLackEntry ? (this.absorbed.get(bucket)?.get(writer) ?? 0) : 0)
      );
    });
    return number > Math.max(0, ...known);
  }

  /** Returns all records as the primary of each bucket has them. */
  private recordsAtRest(): Map<Key, StoredRecord> {
    const { world, settings } = this;
    const rest = new Map<Key, StoredRecord>();
    for (const key of everything(this.play)) {
      const bucket = bucketInPool(key, settings.view);
      const primary = primaryOf(world.view, bucket);
      const host = primary === undefined ? undefined : world.host(primary);
      const record = host?.disk.store.records(bucket).find((one) => one.key === key);
      if (record !== undefined) rest.set(key, record);
    }
    return rest;
  }
}
