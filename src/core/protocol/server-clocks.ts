import { murmur3 } from '../common/hash.js';
import type { Ordinal } from '../common/ids.js';
import { hasLeft, isUp, type View, remainingMembers } from '../view/view.js';
import type { ClockReading } from './messages.js';

/** Stands for the view leader among the ordinals of servers. */
export const VIEW_LEADER: Ordinal = 0;
/** With this many independent clocks, the median is right although one of them is wrong. */
export const ENOUGH_CLOCKS = 3;

/** After a start or a sleep, causal requests wait at most this long for other clocks. */
const WAIT_MS = 1000;
/** A reading is replaced by a less exact one after this time. Slower round trips are ignored. */
const WINDOW_MS = 1000;
/** Interval of the readings of the view leader's clock. */
const LEADER_EVERY_MS = 5000;
/** A clock was set if a reading differs from the former one by more than this. */
const STEP_MS = 20;
/** A reading with a longer round trip is rough. An anchor made from it shortens the next stop. */
const EXACT_MS = 100;
/** Right clocks differ by at most this. */
export const SKEW_MS = 2000;

/** Why a request that depends on the time waits. */
export const ONE_CLOCK =
  'this server has reached no second clock since it started or woke; connect it to a process of ' +
  'another machine, or to the view leader if the cluster has only one machine';
const NOT_WRITTEN = 'nothing was written, because the value has a time to live';
export const NO_TIME_TO_LIVE = `${NOT_WRITTEN}, and ${ONE_CLOCK}`;

/** What is known of the wall clock of a process at present, ms since 1970. */
export interface ClockBounds {
  /** See `machineId`. */
  readonly machine: number;
  readonly leastMs: number;
  readonly mostMs: number;
}

/** Bounds as of their arrival, with both clocks of this server at that time. */
interface Reading extends ClockBounds {
  readonly atMs: number;
  readonly atWallMs: number;
}

/** The server, as far as the clocks use it. */
interface Host {
  readonly self: Ordinal;
  readonly view: View;
  readonly now: number;
  readonly wallMs: number;
}

/** Returns the number that readings carry instead of the name of a machine. */
export function machineId(name: string): number {
  return murmur3(name, 1);
}

function isExact({ leastMs, mostMs }: ClockBounds): boolean {
  return mostMs - leastMs <= EXACT_MS;
}

export function lowerMedian(sorted: readonly number[]): number {
  return sorted[(sorted.length - 1) >> 1]!;
}

/**
 * Returns one value for each independent clock, in ascending order. The processes of a machine
 * share a clock, so they count once, unless the cluster has no other machine.
 */
export function votesOf(
  values: readonly { readonly machine: number; readonly ms: number }[],
  isOneMachine: boolean,
): number[] {
  const groups = new Map<number, number[]>();
  for (const [at, { machine, ms }] of values.toSorted((a, b) => a.ms - b.ms).entries()) {
    const key = isOneMachine ? at : machine;
    groups.set(key, [...(groups.get(key) ?? []), ms]);
  }
  return Array.from(groups.values(), lowerMedian).toSorted((left, right) => left - right);
}

/**
 * The wall clocks of other processes, from the answers to beacons and heartbeats. Only answers to
 * requests since the last start or sleep count. Strong namespaces use them through `StoppedTime`.
 * Causal values expire by their lower median (docs/decisions/0010).
 */
export class ServerClocks {
  private readonly readings = new Map<Ordinal, Reading>();
  /** Time of the last start or sleep, or at which two clocks began to differ. */
  private sinceMs: number;
  /** Times of the heartbeats that have requested a reading since the last one arrived. */
  private asked: number[] = [];
  /** Result of `votesOf` minus the monotonic clock; null if it must be computed again. */
  private cached: number[] | null = null;
  /** The last confirmed time before a sleep, minus the monotonic clock. */
  private formerMs = -Infinity;
  /** True once the view leader has answered from this machine, and not from another one since. */
  private isLeaderHere = false;

  constructor(
    private readonly host: Host,
    readonly machine: number,
  ) {
    this.sinceMs = host.now;
  }

  /** The time by which causal values expire, ms since 1970. */
  get wallMs(): number {
    const agreedMs = lowerMedian(this.votes);
    return this.host.now + (this.isConfirmed ? agreedMs : Math.max(agreedMs, this.formerMs));
  }

  /** What a new causal value lives longer, because it is unknown which of two clocks is wrong. */
  get doubtMs(): number {
    const { votes } = this;
    const apartMs = votes.length === 2 ? votes[1]! - votes[0]! : 0;
    return apartMs > SKEW_MS ? apartMs : 0;
  }

  /** True when a second independent clock was read. */
  get isConfirmed(): boolean {
    return this.votes.length > 1;
  }

  /** True when no further reading is expected soon. */
  get isSettled(): boolean {
    return this.host.now - this.sinceMs >= WAIT_MS || this.hasAll;
  }

  /** False while causal requests wait for readings. */
  get isKnown(): boolean {
    return this.isSettled || (this.isConfirmed && this.doubtMs === 0);
  }

  /** True if all servers and the view leader are known to be on one machine. */
  get isOneMachine(): boolean {
    return this.isLeaderHere && this.mayBeOneMachine;
  }

  /** Like `isOneMachine`, but also true if the machine of the view leader is unknown. */
  get mayBeOneMachine(): boolean {
    const { view } = this.host;
    for (const { machine } of this.readings.values()) if (machine !== this.machine) return false;
    const members = remainingMembers(view);
    return members.every(({ machine }) => machine === members[0]!.machine);
  }

  /** True if the clocks of the view leader and of all servers that are up are known. */
  private get hasAll(): boolean {
    const { view, self } = this.host;
    for (const one of view.members.keys()) {
      if (one !== self && isUp(view, one) && !this.readings.has(one)) return false;
    }
    return this.readings.has(VIEW_LEADER);
  }

  private get votes(): readonly number[] {
    if (this.cached !== null) return this.cached;
    const { now } = this.host;
    const offsets = Array.from(this.all().values(), ({ machine, leastMs }) => {
      return { machine, ms: leastMs - now };
    });
    return (this.cached = votesOf(offsets, this.isOneMachine));
  }

  /** Returns the clocks that are known, that of this server included. */
  all(): Map<Ordinal, ClockBounds> {
    const { self, view, wallMs } = this.host;
    const all = new Map([[self, { machine: this.machine, leastMs: wallMs, mostMs: wallMs }]]);
    for (const [from, reading] of this.readings) {
      if (hasLeft(view.members.get(from))) this.readings.delete(from);
      else all.set(from, this.present(reading));
    }
    return all;
  }

  private present({ machine, leastMs, mostMs, atMs, atWallMs }: Reading): ClockBounds {
    const [monotonicMs, wallMs] = [this.host.now - atMs, this.host.wallMs - atWallMs];
    return {
      machine,
      leastMs: leastMs + Math.min(monotonicMs, wallMs),
      mostMs: mostMs + Math.max(monotonicMs, wallMs),
    };
  }

  /** Returns the value of `Heartbeat.sentMs` for a heartbeat that leaves now. */
  askLeader(): number | null {
    const { now } = this.host;
    const known = this.readings.get(VIEW_LEADER);
    if (known !== undefined && isExact(known) && now - known.atMs < LEADER_EVERY_MS) return null;
    this.asked = [...this.asked.filter((sentMs) => now - sentMs < WINDOW_MS), now];
    return now;
  }

  hasAsked(sentMs: number): boolean {
    return this.asked.includes(sentMs);
  }

  /**
   * Takes the answer to a request that this process has sent since its last sleep. Returns true if
   * the clock is new or was set, or if an exact reading replaces a rough one.
   */
  onReading(from: Ordinal, { sentMs, wallMs, machine }: ClockReading): boolean {
    const { now, wallMs: ownMs } = this.host;
    const known = this.readings.get(from);
    if (now - sentMs > WINDOW_MS) return false;
    if (from === VIEW_LEADER) this.isLeaderHere = machine === this.machine;
    // Wall clocks are rounded down to a millisecond.
    let [leastMs, mostMs] = [wallMs, wallMs + 1 + now - sentMs];
    // An embedded store would lose a round trip with each start. In a cluster this guess would give
    // our clock a second vote, because virtual machines with one `--machine` have different clocks.
    const isStandalone = machine === this.machine && this.host.view.members.size <= 1;
    const isOwnClock = isStandalone && leastMs <= ownMs + 1 && ownMs <= mostMs;
    if (isOwnClock) leastMs = mostMs = ownMs;
    const old = known && this.present(known);
    const isSame =
      old?.machine === machine && Math.max(leastMs - old.mostMs, old.leastMs - mostMs) <= STEP_MS;
    const isWorse = isSame && mostMs - leastMs > old.mostMs - old.leastMs;
    if (isWorse && now - known!.atMs < WINDOW_MS) return false;
    this.readings.set(from, { machine, leastMs, mostMs, atMs: now, atWallMs: ownMs });
    this.refresh();
    if (!isSame && this.doubtMs > 0) this.sinceMs = now;
    return !isSame || (!isExact(known!) && isExact({ machine, leastMs, mostMs }));
  }

  /** Call often, because clocks drift and views change. */
  refresh(): void {
    this.cached = null;
  }

  /** Call when the machine has slept or its clock was set, before `host.wallMs` changes. */
  slept(): void {
    if (this.isConfirmed) this.formerMs = lowerMedian(this.votes);
    this.readings.clear();
    this.asked = [];
    this.sinceMs = this.host.now;
    this.refresh();
  }
}
