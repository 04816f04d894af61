import { OrderedHistory } from '../../checkers/ordered.js';
import type { Prng } from '../../checkers/prng.js';
import { FIRST_ORDERED, type HistoryLimits, Mode } from '../../../core/view/namespace.js';
import type { World } from '../world.js';
import { intrude, INTRUDER_INDEX } from './intruder.js';
import { LeaseProber } from './lease-prober.js';
import { LockContender } from './lock-contender.js';
import { ORDERED_NAMESPACE, OrderedCaller } from './ordered-caller.js';
import { ORDERED_KEYS, OrderedClient, type OrderedPlay } from './ordered-client.js';
import { OrderedWatcher } from './ordered-watcher.js';

const EVERYTHING: HistoryLimits = { ms: 1e12, bytes: 1e12 };
const WATCHERS = 2;
const CONTENDERS = 3;

/** The clients of an ordered namespace in one run, and what they saw. */
export class OrderedClients {
  readonly history: OrderedHistory;
  private readonly all: { readonly idle: boolean }[] = [];
  private callers = 0;
  private readonly limits: HistoryLimits;

  constructor(
    private readonly world: World,
    private readonly random: Prng,
    count: number,
    replicas: number,
    play: Omit<OrderedPlay, 'compacts' | 'thinkMs'>,
  ) {
    const { drift, thinkMs } = world.settings;
    this.history = new OrderedHistory(drift);
    this.history.leases.expiryErrorMs = () => world.expiryErrorMs;
    const isSmall = random.chance(0.25);
    const small = { ms: random.pick([500, 2000]), bytes: random.pick([100, 2000, 1e9]) };
    this.limits = isSmall ? small : EVERYTHING;
    if (isSmall) this.history.compacted = Infinity;
    const compacts = random.chance(0.2);
    this.create(replicas);
    for (let index = 1; index <= count; index += 1) {
      const own = random.fork(`client ${index}`);
      const whole = { ...play, thinkMs, compacts };
      this.all.push(new OrderedClient(this.caller(own), index, own, whole));
    }
    this.watch(random.fork('chronicle'), { start: '', end: '' });
    for (let index = 0; index < WATCHERS; index += 1) {
      const own = random.fork(`watcher ${index}`);
      const start = own.pick(ORDERED_KEYS);
      this.watch(own, { start, end: own.pick([`${start}\0`, `${start}\xff`]) }, play.isOver);
    }
    if (world.users !== null) {
      const own = random.fork('intruder');
      intrude(new OrderedCaller(world, this.history, INTRUDER_INDEX, own.fork('caller')), own);
    }
    const holders = random.pick([1, 1, 1, 2]);
    for (let index = 1; index <= CONTENDERS; index += 1) {
      const own = random.fork(`contender ${index}`);
      this.all.push(new LockContender(() => this.caller(own), holders, own, play));
    }
    const own = random.fork('prober');
    this.all.push(new LeaseProber(this.caller(own), own, play.isOver));
  }

  get idle(): boolean {
    return this.all.every(({ idle }) => idle);
  }

  get operations(): number {
    return this.history.calls.length + this.history.watches;
  }

  /** Reads the whole history again, as far as it is kept. */
  readAgain(): void {
    this.watch(this.random.fork('again'), { start: '', end: '' });
  }

  private watch(
    random: Prng,
    range: { readonly start: string; readonly end: string },
    isOver = (): boolean => this.all.every((one) => one.idle || one instanceof OrderedWatcher),
  ): void {
    this.all.push(new OrderedWatcher(this.caller(random), random, range, isOver));
  }

  private caller(random: Prng): OrderedCaller {
    this.callers += 1;
    return new OrderedCaller(this.world, this.history, this.callers, random.fork('caller'));
  }

  /** Repeats the request until the view has the namespace. */
  private create(replicas: number): void {
    const { world } = this;
    if (world.view.namespaces.has(FIRST_ORDERED)) return;
    world.leader.createNamespace(ORDERED_NAMESPACE, Mode.Strong, 0, replicas, this.limits);
    world.clock.after(100, () => this.create(replicas));
  }
}
