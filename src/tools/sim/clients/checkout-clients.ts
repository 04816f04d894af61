import type { Committed, Fenced, KeyWrite, Store } from '../../../client/store/store.js';
import { readAndWriteAll } from '../../../client/store/updates.js';
import { Code } from '../../../core/common/codes.js';
import { toDecimal } from '../../../core/common/decimal.js';
import type { BucketId, Key, Version } from '../../../core/common/ids.js';
import { OperationKind } from '../../../core/common/operation-kinds.js';
import { NO_CONTEXT } from '../../../core/common/session-context.js';
import { bucketInPool } from '../../../core/view/key-location.js';
import { keyIn, Mode, namespaceNamed } from '../../../core/view/namespace.js';
import { sleep } from '../../../runtime/clock.js';
import { KvsError, refusedKeyOf } from '../../../runtime/kvs-error.js';
import { toBytes, toText, type Violation } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { type Span, StepHistory } from '../../checkers/steps.js';
import { resetConnections } from '../faults/client-faults.js';
import { changeView, crashOne } from '../faults/faults.js';
import type { Injector } from '../faults/injector.js';
import { disturbRegrouping } from '../faults/regrouping-faults.js';
import { crashAtVote } from '../faults/vote-faults.js';
import { Application, calmTimeoutMs, isUnanswered, refusalIn } from '../library/application.js';
import { CLIENTS } from '../network.js';
import type { Settings } from '../settings.js';
import type { World } from '../world.js';
import { LONG_MS, Owner, type Steps } from './owner.js';
import { some } from './workload.js';

/** Concurrent callers in each client. */
const BUYERS = 4;
/** All buyers call at the same instants, so that their transactions form groups, ms. */
const EVERY_MS = 200;
/** Buyers continue for this time after the last fault, ms. */
const HEALING_MS = 2 * EVERY_MS;
const SHORT_TTL_MS = 300;
/** They sum up to less than 0, so that a counter is often too low. */
const AMOUNTS = [-3, -2, -1, -1, 2, 4];
/** `previous` is a hashed namespace that logs previous values, in which adds share no group. */
const NAMESPACES = ['default', 'default', 'default', 'default', 'previous', 'ordered', 'ordered'];
const WHOLE_HISTORY = { ms: LONG_MS, bytes: 1e12 };

const COUNTED = {
  within: 'checkout within a log',
  across: 'checkout across logs',
  ordered: 'checkout in an ordered namespace',
  CONDITION_NOT_MET: 'checkout with an unmet condition',
  CANNOT_ADD: 'checkout that cannot add',
  unknown: 'checkout with an unknown outcome',
  update: 'update of several keys',
  split: 'fault split of a log',
  merge: 'fault merge of logs',
} as const;
/** What must occur in a range of seeds. */
export const CHECKOUT_KINDS = Object.values(COUNTED);

/** Faults that strike transactions under way more often than the usual ones. */
export const CHECKOUT_FAULTS: readonly Injector[] = [
  crashAtVote('participant'),
  crashAtVote('coordinator'),
  crashOne,
  changeView,
  disturbRegrouping,
  resetConnections,
];

/** Gives most runs several logs, and makes all runs short, with frequent faults. */
export function forCheckouts(drawn: Settings, random: Prng): Settings {
  const { view, server, leader } = drawn;
  return {
    ...drawn,
    servers: random.chance(0.8) ? 4 : drawn.servers,
    clients: random.whole(2, 4),
    view: { ...view, bucketCount: random.pick([4, 8]), shardCount: Math.min(view.shardCount, 2) },
    server: { ...server, heartbeatIntervalMs: Math.max(50, server.heartbeatIntervalMs) },
    leader: { ...leader, joinWindowMs: 20 },
    chaosMs: random.whole(2_500, 4_000),
    faultEveryMs: random.pick([200, 400, 800]),
    thinkMs: 60,
  };
}

/** The data that the clients share. */
interface Shop {
  readonly world: World;
  readonly history: StepHistory;
  /** Hash tags of different buckets, which may share a log. */
  readonly tags: readonly string[];
  /** `stock` and `balance` are always numbers. `visits` expires. */
  readonly keys: Readonly<Record<'stock' | 'balance' | 'visits' | 'price' | 'offer', Key>>;
  /** The version that a client has last learned for each key. */
  readonly versions: Map<Key, Version>;
  /** Transactions with an unknown outcome. The last step writes the receipt. */
  readonly unknown: (Pick<Span, 'sentMs'> & { readonly steps: readonly KeyWrite[] })[];
  readonly violations: Violation[];
  /** Share of the calls that are checkouts. The more there are, the larger are their groups. */
  readonly rush: number;
  readonly isOver: () => boolean;
}

function tagOf(bucket: BucketId, { view }: Settings): string {
  for (let at = 0; ; at += 1) if (bucketInPool(`{${at}}`, view) === bucket) return `{${at}}`;
}

/**
 * Clients that contend for five keys with adds, checks, kept times to live and updates of several
 * keys, beside plain writes. Each transaction also writes a *receipt*, which shows at the end
 * whether one with an unknown outcome has committed, and with which version.
 */
export class CheckoutClients {
  readonly history = new StepHistory();
  /** True when all calls have ended, and the receipts are read. */
  idle = false;
  private readonly shop: Shop;
  private supplier: Supplier | null = null;
  private buying: number;
  /** Number of logs that had existed when the first call was made. */
  private earlierLogs = 0;

  constructor(world: World, random: Prng) {
    const { clock, settings } = world;
    const buckets = some(random, Array.from(Array(settings.view.bucketCount).keys()), 3);
    const tags = buckets.map((bucket) => tagOf(bucket, settings));
    const [a, b, c] = tags;
    const counters = { stock: `${a}stock`, balance: `${b}balance`, visits: `${a}visits` };
    this.shop = {
      world,
      history: this.history,
      tags,
      keys: { ...counters, price: `${b}price`, offer: `${c}offer` },
      versions: new Map(),
      unknown: [],
      violations: [],
      rush: random.pick([0.3, 0.7, 0.9]),
      isOver: () => clock.now > settings.chaosMs + HEALING_MS,
    };
    const namespace = random.pick(NAMESPACES);
    this.create(namespace);
    this.buying = settings.clients;
    for (let index = 0; index < settings.clients; index += 1) {
      const own = random.fork(`client ${index}`);
      const application = new Application(world, CLIENTS + index, own.fork('process'));
      application.run(async () => {
        // Without the order of calls, the buyers of a client contend as those of several do.
        const store = (await application.open(namespace)).exempt();
        this.earlierLogs ||= world.bucketsOf.size;
        this.supplier ??= new Supplier(this.shop, store, random.fork('supplier')).begin();
        const buyers = Array.from({ length: BUYERS }, (_, at) => {
          return new Buyer(this.shop, store, own.fork(`buyer ${at}`), `${index}.${at}`);
        });
        await Promise.all(buyers.map((buyer) => buyer.run()));
        this.buying -= 1;
        if (index === 0) await this.audit(buyers[0]!, store);
        await application.close();
      });
    }
  }

  judge(): Violation[] {
    const { world, violations } = this.shop;
    this.countRegroupings();
    if (this.idle) violations.push(...this.history.judge(world.expiryErrorMs));
    else
      violations.push({ promise: 'liveness', what: 'a checkout or a read never ends', keys: [] });
    return [...violations, ...(this.supplier?.violations ?? [])];
  }

  /** Repeats the request until the view has the namespace. */
  private create(name: string): void {
    const { view, leader, clock } = this.shop.world;
    if (name === 'default' || namespaceNamed(view, name) !== undefined) return;
    const history = name === 'ordered' ? WHOLE_HISTORY : null;
    leader.createNamespace(name, Mode.Strong, 0, 0, history, name === 'previous');
    clock.after(100, () => this.create(name));
  }

  /** Reads the receipts last, so that they show every commit that another call has seen. */
  private async audit(buyer: Buyer, store: Store): Promise<void> {
    const { world, history, keys, unknown } = this.shop;
    while (this.buying > 0 || this.supplier?.idle !== true) await sleep(50);
    const options = { timeoutMs: calmTimeoutMs(world) };
    await Promise.all(Object.values(keys).map((key) => buyer.get(key, options)));
    const resolved = unknown.map(async ({ steps, sentMs }) => {
      const receipt = steps.at(-1)!;
      const { found, value, version } = await store.get(receipt.key, options, (one) => one);
      if (!found || toText(value) !== toText(receipt.value)) return;
      history.commits.push({ steps, version, sums: null, sentMs, answeredMs: Infinity });
    });
    await Promise.all(resolved);
    this.idle = true;
  }

  private countRegroupings(): void {
    const { bucketsOf, coverage } = this.shop.world;
    const logs = Array.from(bucketsOf.values());
    for (const [at, buckets] of logs.entries()) {
      const former = logs.slice(0, at).findLast((one) => one.includes(buckets[0]!));
      if (at < this.earlierLogs || former === undefined) continue;
      if (former.some((one) => !buckets.includes(one))) coverage.count(COUNTED.split);
      if (buckets.some((one) => !former.includes(one))) coverage.count(COUNTED.merge);
    }
  }
}

/** Makes one call after the other with the library, and records them. */
class Buyer {
  private written = 0;
  /** A receipt is overwritten until an outcome is unknown, so that the namespace stays small. */
  private receipts = 0;

  constructor(
    private readonly shop: Shop,
    private readonly store: Store,
    private readonly random: Prng,
    private readonly name: string,
  ) {}

  async run(): Promise<void> {
    const { world, isOver, violations } = this.shop;
    const { clock, settings } = world;
    // At least one call follows the last fault.
    for (let isCalm = false; !isCalm || !isOver();) {
      await sleep(EVERY_MS - (clock.now % EVERY_MS));
      const sentMs = clock.now;
      isCalm = sentMs > settings.chaosMs;
      const usualMs = this.random.pick([1, 4, 12]) * settings.attemptMs;
      const call = this.act({ timeoutMs: isCalm ? calmTimeoutMs(world) : usualMs });
      const failure = await call.then(() => null, refusalIn);
      if (!isCalm || failure === null) continue;
      if (failure.code === Code.Conflict || isUnanswered(world, failure, clock.now - sentMs)) {
        const what = `a call at ${sentMs.toFixed(1)} ms, after the last fault: ${failure.detail}`;
        violations.push({ promise: 'liveness', what, keys: [] });
      }
    }
  }

  async get(key: Key, options: Fenced): Promise<void> {
    const { world, history, versions } = this.shop;
    const sentMs = world.clock.now;
    const { found, value, version, ttlMs } = await this.store.get(key, options, (one) => one);
    const seen = found ? { value: toText(value), version } : { value: null, version: 0 };
    history.sights.push({ key, ...seen, hasTtl: ttlMs > 0, sentMs, answeredMs: world.clock.now });
    versions.set(key, seen.version);
  }

  private act(options: Fenced): Promise<unknown> {
    const { random } = this;
    const { price, offer } = this.shop.keys;
    const keys = some(random, Object.values(this.shop.keys), random.whole(1, 3));
    if (random.chance(this.shop.rush)) return this.setr(this.checkout(), options);
    const draw = random.real();
    if (draw < 0.25) return this.get(keys[0]!, options);
    if (draw < 0.4) return this.update(keys, options);
    if (draw < 0.7) return this.setr(this.anySteps(keys), options);
    // Two of these make a write skew, unless a check isolates its key.
    const [checked, written] = some(random, [price, offer], 2);
    return this.setr(some(random, [this.check(checked!), this.put(written!)], 2), options);
  }

  private checkout(): KeyWrite[] {
    const { random } = this;
    const { stock, balance, visits, price } = this.shop.keys;
    const steps = [
      this.add(stock),
      ...(random.chance(0.8) ? [this.add(balance)] : []),
      ...(random.chance(0.3) ? [this.check(price)] : []),
      ...(random.chance(0.3) ? [{ ...this.add(visits), add: 1, ttlMs: SHORT_TTL_MS }] : []),
    ];
    // The log of the first key coordinates.
    return random.chance(0.8) ? steps : steps.toReversed();
  }

  private anySteps(keys: readonly Key[]): KeyWrite[] {
    return keys.map((key) => {
      const draw = this.random.real();
      if (draw < 0.3) return this.check(key);
      if (draw < 0.6) return { ...this.add(key), ttlMs: this.ttlMs() };
      return draw < 0.9 ? this.put(key) : { key, value: null };
    });
  }

  private add(key: Key): KeyWrite {
    const { random } = this;
    return { key, value: null, add: random.pick(AMOUNTS), ifNotNegative: random.chance(0.9) };
  }

  private check(key: Key): KeyWrite {
    const ifVersion = this.shop.versions.get(key) ?? 0;
    const isAbsent = ifVersion === 0 || this.random.chance(0.1);
    return { key, value: null, check: true, ...(isAbsent ? { ifAbsent: true } : { ifVersion }) };
  }

  private put(key: Key): KeyWrite {
    const life = this.random.chance(0.5) ? { keepTtl: true } : { ttlMs: this.ttlMs() };
    return { key, value: this.valueFor(key), ...life };
  }

  private valueFor(key: Key): Uint8Array {
    const { stock, balance } = this.shop.keys;
    const isText = key !== stock && key !== balance && this.random.chance(0.3);
    return isText ? toBytes('text') : toDecimal(this.random.whole(0, 9));
  }

  private ttlMs(): number | undefined {
    return this.random.pick([0, 0, LONG_MS, LONG_MS, SHORT_TTL_MS]) || undefined;
  }

  /** Its commits and refusals are judged as those of any other `setr`. */
  private async update(keys: readonly Key[], options: Fenced): Promise<void> {
    const { world, history } = this.shop;
    const store = Object.create(this.store) as Store;
    store.setr = (steps, own) => this.setr(steps, own);
    const sentMs = world.clock.now;
    await readAndWriteAll(store, keys, options, (before, write) => {
      for (const [at, key] of keys.entries()) {
        const { value = null, version = 0 } = before[at] ?? {};
        const answeredMs = world.clock.now;
        history.sights.push({ key, value: toText(value), version, sentMs, answeredMs });
      }
      return write(keys.map((key) => (this.random.chance(0.6) ? this.valueFor(key) : undefined)));
    });
    world.coverage.count(COUNTED.update);
  }

  private async setr(asked: readonly KeyWrite[], options: Fenced): Promise<Committed> {
    const { world, history, versions, tags } = this.shop;
    const { clock, coverage } = world;
    // Mostly in the first log, so that others may have nothing but a check.
    const tag = this.random.chance(0.9) ? tags.find((one) => asked[0]!.key.startsWith(one)) : '';
    const key = `${tag}receipt ${this.name}.${this.receipts}`;
    const steps = [...asked, { key, value: toDecimal(++this.written) }];
    const sentMs = clock.now;
    try {
      const committed = await this.store.setr(steps, options);
      const { version, sums, participants } = committed;
      history.commits.push({ steps, version, sums, sentMs, answeredMs: clock.now });
      for (const step of asked.filter(({ check }) => check !== true)) {
        versions.set(step.key, step.value === null && step.add === undefined ? 0 : version);
      }
      const place = participants > 1 ? 'across' : 'within';
      coverage.count(COUNTED[this.store.kind === 'ordered' ? 'ordered' : place]);
      world.trace.note('checkout', clock.now, this.written, version);
      return committed;
    } catch (error) {
      if (error instanceof KvsError) this.noteFailure(error, steps, sentMs);
      throw error;
    }
  }

  private noteFailure(error: KvsError, steps: readonly KeyWrite[], sentMs: number): void {
    const { world, history, unknown } = this.shop;
    const { code, outcome } = error;
    if (outcome === 'unknown') {
      this.receipts += 1;
      unknown.push({ steps, sentMs });
      world.coverage.count(COUNTED.unknown);
    } else if (code === 'CONDITION_NOT_MET' || code === 'CANNOT_ADD') {
      const key = refusedKeyOf(error);
      const named = steps.filter((step) => step.key === key);
      history.refusals.push({ steps: named, code, sentMs, answeredMs: world.clock.now });
      world.coverage.count(COUNTED[code]);
    }
  }
}

/** Sets and adds outside of transactions. It needs no receipts, because it learns each outcome. */
class Supplier extends Owner {
  protected readonly node = CLIENTS + 252;

  constructor(
    private readonly shop: Shop,
    private readonly store: Pick<Store, 'kind' | 'space'>,
    random: Prng,
  ) {
    super(shop.world, random, shop.isOver);
  }

  protected *work(): Steps {
    const { world, random, shop, store } = this;
    const { stock, price, offer } = shop.keys;
    while (!this.isOver()) {
      const amount = random.whole(1, 5);
      const adds = store.kind === 'hashed' && random.chance(0.5);
      const [key, value] = [adds ? stock : random.pick([price, offer]), toDecimal(amount)];
      const sentMs = world.clock.now;
      const { version, value: sum } = yield {
        kind: adds ? OperationKind.Add : OperationKind.Set,
        key: keyIn(store.space.number, key),
        value,
        context: store.space.number === 0 ? null : { ...NO_CONTEXT, epoch: world.view.epoch },
      };
      const steps = [adds ? { key, value: null, add: amount } : { key, value }];
      const sums = adds ? [Number(toText(sum))] : [];
      shop.history.commits.push({ steps, version, sums, sentMs, answeredMs: world.clock.now });
      shop.versions.set(key, version);
    }
  }
}
