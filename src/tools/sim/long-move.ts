import { Code } from '../../core/common/codes.js';
import { bucketInPool } from '../../core/view/key-location.js';
import type { BucketId, Key } from '../../core/common/ids.js';
import { Operation } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import { DEFAULT_SERVER_SETTINGS } from '../../core/protocol/server-context.js';
import { learnersOf, type LogRow } from '../../core/view/view.js';
import { toBytes, toText, type Violation } from '../checkers/history.js';
import type { Prng } from '../checkers/prng.js';
import { checkReplicas } from '../checkers/replicas.js';
import { tagged } from './clients/workload.js';
import { CALM, CLIENTS } from './network.js';
import { RollingOperator } from './rolling.js';
import { HONEST } from './sabotage/sabotage.js';
import type { ProcessSabotage } from './server-process.js';
import { drawSettings, type Settings } from './settings.js';
import { type Host, World } from './world.js';

const REPLICAS = 3;
const KEYS_PER_SERVER = 60;
/** Every such key is overwritten and deleted during the move. The others are cold. */
const HOT_EVERY = 4;
const WRITERS = 4;
const ATTEMPT_MS = 300;
/** Share of the runs that end with a maintenance of all servers. */
const WITH_MAINTENANCE = 0.3;
const MOVED_WITHIN_MS = 120_000;
/** Most cold records that servers may receive again, for each one that they need. */
const MOST_REPEATS = 0.2;

/** A copy takes seconds and a hundred pages, while a log keeps less than a second of writes. */
export function calmSettings(random: Prng): Settings {
  const drawn = drawSettings(random);
  return {
    ...drawn,
    servers: random.pick([3, 3, 4, 5, 7, 11]),
    joinsLater: 1,
    viewLeaders: 1,
    locations: [{ zone: '', machine: '' }],
    view: {
      ...drawn.view,
      bucketCount: 16,
      replicaCount: REPLICAS,
      minInSync: 2,
      policy: 'ring',
      shardCount: 0,
      leaseMs: 700,
      graceMs: 875,
      rebalanceRateBytes: 400,
      slowAfterMs: random.pick([0, 100]),
    },
    server: { ...DEFAULT_SERVER_SETTINGS, tickMs: 20, chunkBytes: 64 },
    leader: { ...drawn.leader, startupGraceMs: 2000, downAfterMs: 1000, replaceAfterMs: 300_000 },
    disk: { minFlushMs: 0.5, maxFlushMs: 3, stall: 0 },
    weather: CALM,
    shortChunks: 0,
    checkpointEveryMs: 300,
  };
}

/**
 * A server joins and another one is drained, while writes and faults never stop. The move must end
 * without repeating its work (M1), and no copy may be deleted before its successors exist (M2).
 */
export class LongMove {
  private readonly world: World;
  private readonly violations: Violation[] = [];
  private readonly keys: readonly Key[];
  private readonly cold: ReadonlySet<Key>;
  /** The last acknowledged value of each key. */
  private readonly values = new Map<Key, string | null>();
  /** The disks from before the maintenance. */
  private readonly disks: Host['disk'][] = [];
  private writers = 0;
  private isOver = false;
  private copied = 0;
  private repeated = 0;

  constructor(
    private readonly random: Prng,
    sabotage: ProcessSabotage,
  ) {
    this.world = new World(calmSettings(random.fork('settings')), random.fork('world'), sabotage);
    const length = KEYS_PER_SERVER * this.world.settings.servers;
    const keys = Array.from({ length }, (_, at) => `key${at}`);
    const tags = random.fork('tags');
    this.keys = sabotage === HONEST && tags.chance(0.5) ? tagged(keys, 'large', tags) : keys;
    this.cold = new Set(this.keys.filter((_, at) => at % HOT_EVERY > 0));
  }

  async run(): Promise<Violation[]> {
    const { world, random, keys, cold } = this;
    const [joining, ...founders] = world.hosts;
    for (const host of founders) host.start();
    this.pass(2000);
    this.write('fill', keys, (own) => own.pop(), 0);
    this.until('the first writes', () => this.writers === 0);
    this.pass(1500);
    for (const host of world.hosts) this.observe(host);
    const hot = keys.filter((key) => !cold.has(key));
    this.write('load', hot, (own) => (this.isOver ? undefined : random.pick(own)), 20);
    joining!.start();
    this.disturb();
    this.pass(random.between(1500, 4000));
    const { disk } = random.pick(founders);
    world.leader.drain(disk.id, false);
    const isLeft = (): boolean =>
      world.view.rows.some(
        (row) => row.replicas.includes(disk.ordinal) || row.target.includes(disk.ordinal),
      );
    this.until('the move', () => !isLeft());
    this.isOver = true;
    this.settle();
    this.judge();
    if (this.violations.length === 0 && random.chance(WITH_MAINTENANCE)) await this.maintain();
    return [...this.violations, ...world.watch.violations];
  }

  /** Restarts each server, or replaces its disk, under writes (M3). */
  private async maintain(): Promise<void> {
    const { world, random } = this;
    const hot = this.keys.filter((key) => !this.cold.has(key));
    let isOver = false;
    this.write('roll', hot, (own) => (isOver ? undefined : random.pick(own)), 50);
    const maintenance = random.pick(['restart', 'new disk'] as const);
    this.violations.push(...(await new RollingOperator(world, random).roll(maintenance)));
    isOver = true;
    this.settle();
    this.judge();
  }

  private settle(): void {
    const { world } = this;
    this.pass(2000);
    this.until('the last catch-up', () => {
      return this.writers === 0 && world.view.rows.every((row) => learnersOf(row).length === 0);
    });
    this.pass(1000);
  }

  private judge(): void {
    const { world, copied, repeated } = this;
    if (copied === 0 || repeated > MOST_REPEATS * copied) {
      this.report('M1', `${copied} records had to be copied, and ${repeated} were sent again`);
    }
    const storeOf = (server: number) => world.host(server)!.disk.store;
    this.violations.push(...checkReplicas(world.view, (one, at) => storeOf(one).records(at)));
    for (const [key, wanted] of this.values) {
      const bucket = this.bucketOf(key);
      const record = storeOf(world.view.rows[bucket]!.replicas[0]!).get(bucket, key);
      if (toText(record?.value ?? null) !== wanted) this.report('D2', `${key} is not ${wanted}`);
    }
  }

  /** Counts the cold records that a server stores, and judges each deletion of a bucket. */
  private observe({ disk }: Host): void {
    const { store, log } = disk;
    const [put, clear] = [store.put.bind(store), store.clear.bind(store)];
    const append = log.append.bind(log);
    const rowOf = (bucket: BucketId): LogRow | undefined =>
      this.world.host(disk.ordinal)?.process?.machine.view.rows[bucket];
    // A deletion waits for the disk, and cannot be revoked if a new plan arrives meanwhile.
    const decidedUnder = new Map<BucketId, LogRow | undefined>();
    log.append = (record) => {
      if (record.type === 'dropped') {
        for (const bucket of record.buckets) decidedUnder.set(bucket, rowOf(bucket));
      }
      append(record);
    };
    disk.keptRecords = 100;
    this.disks.push(disk);
    store.put = (bucket, record) => {
      const replaced = put(bucket, record);
      if (this.cold.has(record.key)) this[replaced > 0 ? 'repeated' : 'copied'] += 1;
      return replaced;
    };
    store.clear = (bucket) => {
      const keys = store.records(bucket).filter(({ key }) => this.cold.has(key));
      clear(bucket);
      const row = rowOf(bucket);
      const { target = [] } = decidedUnder.get(bucket) ?? row ?? {};
      decidedUnder.delete(bucket);
      // The operator may have replaced the disk of an in-sync replica a moment ago.
      const trusted = this.disks.filter(({ ordinal }) => row?.replicas.includes(ordinal));
      const all = new Set([...trusted, ...this.world.hosts.map((host) => host.disk)]);
      const left = Array.from(all).filter((one) => {
        return keys.every(({ key }) => one.store.get(bucket, key) !== undefined);
      });
      if (target.includes(disk.ordinal) && keys.length > 0)
        this.report('M1', `server ${disk.ordinal} gave up its progress`);
      if (left.length >= REPLICAS) return;
      this.report('M2', `server ${disk.ordinal} left ${left.length} copies of bucket ${bucket}`);
    };
  }

  /** Pauses or kills one server after another. */
  private disturb(busyMs = 0): void {
    const { random, world } = this;
    world.clock.after(Math.max(busyMs + 100, random.between(1500, 4000)), () => {
      if (this.isOver) return;
      const host = random.pick(world.hosts);
      // After the longest time, no log has all entries that the server has missed.
      const forMs = random.pick([50, 300, 1400, 2400]);
      if (random.chance(0.3)) host.process?.pause(forMs);
      else {
        host.crash();
        world.clock.after(forMs, () => host.start());
      }
      this.disturb(forMs);
    });
  }

  /** Starts clients that each write their own part of the keys, until `next` returns none. */
  private write(
    name: string,
    keys: readonly Key[],
    next: (own: Key[]) => Key | undefined,
    thinkMs: number,
  ): void {
    for (this.writers = 0; this.writers < WRITERS; this.writers += 1) {
      const own = keys.filter((_, at) => at % WRITERS === this.writers);
      const client = `${name}${this.writers}`.padEnd(16);
      const step = (number: number): void => {
        const key = next(own);
        if (key === undefined) {
          this.writers -= 1;
          return;
        }
        const text = this.cold.has(key) || this.random.chance(0.7) ? `${name}${number}` : null;
        const operation = Operation.of({
          kind: text === null ? OperationKind.Delete : OperationKind.Set,
          key,
          value: text === null ? null : toBytes(text),
          client,
          clientSequence: number,
          resolvedBelow: number,
          timeoutMs: ATTEMPT_MS,
        });
        this.repeat(operation, () => {
          this.values.set(key, text);
          this.world.clock.after(thinkMs, () => step(number + 1));
        });
      };
      step(1);
    }
  }

  private repeat(operation: Operation, onDone: () => void): void {
    const { world } = this;
    let isDone = false;
    const attempt = (): void => {
      if (isDone) return;
      world.clock.after(ATTEMPT_MS, attempt);
      const primary = world.view.rows[this.bucketOf(operation.key)]?.replicas[0] ?? 0;
      world.operate(CLIENTS, primary, operation, ({ code }) => {
        if (isDone || code !== Code.Ok) return;
        isDone = true;
        onDone();
      });
    };
    attempt();
  }

  private until(what: string, isDone: () => boolean): void {
    const untilMs = this.world.clock.now + MOVED_WITHIN_MS;
    while (!isDone() && this.world.clock.now < untilMs) this.pass(100);
    if (!isDone()) this.report('M1', `${what} did not end within ${MOVED_WITHIN_MS} ms`);
  }

  private pass(ms: number): void {
    const { clock, network } = this.world;
    network.sent = 0;
    clock.run(clock.now + ms);
  }

  private bucketOf(key: Key): BucketId {
    return bucketInPool(key, this.world.settings.view);
  }

  private report(promise: string, what: string): void {
    this.violations.push({ promise, what: `in the long move: ${what}`, keys: [] });
  }
}
