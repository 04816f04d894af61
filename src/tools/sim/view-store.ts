import type { Prng } from '../checkers/prng.js';
import { NO_RECORD, type StoreRecord } from '../../core/election/record.js';
import type { Found } from '../../core/election/store-link.js';
import type { View } from '../../core/view/view.js';
import type { Clock } from './clock.js';
import type { Node } from './network.js';

/** Behaviour of the store. Each of the last three is the probability for one call. */
export interface StoreWeather {
  /** Longest time for each way of a call, ms. */
  readonly delayMs: number;
  /** Shortest time for each way, ms. Default: 0.1. */
  readonly leastMs?: number;
  readonly lostRequest: number;
  readonly lostAnswer: number;
  /** The call fails, and takes effect afterwards. */
  readonly late: number;
}

export const HEALTHY: StoreWeather = { delayMs: 3, lostRequest: 0, lostAnswer: 0, late: 0 };

/** The view store. It checks that its epochs follow each other without a gap or a repeat (V1). */
export class SimulatedViewStore {
  weather = HEALTHY;
  /** Machines whose calls get no answer. */
  readonly cutOff = new Set<Node>();
  found: Found = { version: null, record: NO_RECORD };
  /** Records whose writes may still take effect. */
  readonly underWay: StoreRecord[] = [];
  private readonly stored = new WeakSet<View>();
  private writes = 0;
  private wasRestored = false;

  constructor(
    private readonly clock: Clock,
    private readonly random: Prng,
    private readonly timeoutMs: number,
    private readonly report: (what: string) => void,
    private readonly onStored: (view: View) => void,
  ) {}

  has(view: View): boolean {
    return this.stored.has(view);
  }

  /** Replaces the value, as the restore of a backup does. */
  restore(found: Found): void {
    this.found = found;
    this.wasRestored = true;
  }

  read(from: Node, done: (found: Found) => void, fail: () => void): void {
    this.call(from, (arrives) => (arrives ? this.found : undefined), done, fail);
  }

  write(
    from: Node,
    { version, record }: Found,
    done: (version: string | null) => void,
    fail: () => void,
  ): void {
    this.underWay.push(record);
    const apply = (arrives: boolean): string | null | undefined => {
      this.underWay.splice(this.underWay.indexOf(record), 1);
      if (!arrives) return undefined;
      if (version !== this.found.version) return null;
      this.check(record);
      if (record.view !== null) this.onStored(record.view);
      this.writes += 1;
      this.found = { version: String(this.writes), record };
      return this.found.version;
    };
    this.call(from, apply, done, fail);
  }

  private check({ view, loss }: StoreRecord): void {
    const before = this.found.record.view;
    const [from, to] = [before?.epoch ?? 0, view?.epoch ?? 0];
    if (view !== null) this.stored.add(view);
    if (this.wasRestored) return;
    if (loss !== '') this.report(`a sound store is said to have gone back: ${loss}`);
    if (view !== before && to !== from + 1) this.report(`epoch ${to} was stored after ${from}`);
  }

  private call<T>(
    from: Node,
    apply: (arrives: boolean) => T | undefined,
    done: (result: T) => void,
    fail: () => void,
  ): void {
    const { clock, random, weather, timeoutMs } = this;
    const wayMs = (): number => random.between(weather.leastMs ?? 0.1, weather.delayMs);
    const giveUp = (): void => clock.after(random.pick([wayMs(), timeoutMs]), fail);
    const isLate = random.chance(weather.late);
    if (isLate) clock.after(wayMs(), fail);
    clock.after(isLate ? random.between(0, 2 * timeoutMs) : wayMs(), () => {
      const result = apply(!this.cutOff.has(from) && !random.chance(weather.lostRequest));
      if (isLate) return;
      if (result === undefined || random.chance(weather.lostAnswer)) giveUp();
      else clock.after(wayMs(), () => done(result));
    });
  }
}
