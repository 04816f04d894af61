import type { BucketId, Ordinal } from '../common/ids.js';
import { leastCrowded } from '../view/failure-domains.js';
import type { PlacementTable } from './placement.js';
import type { StandInCandidate } from './stand-ins.js';

/** Bytes of records that a disk can still take; below 0 if it takes no copy, however small. */
export interface FreeSpace {
  bytes: number;
}

/** The cluster as `fit` sees it. */
export interface Occupancy {
  /** The servers that may get buckets. */
  readonly servers: readonly StandInCandidate[];
  /** False if only the servers that the policy names may get a bucket, as in a shard. */
  readonly allowsStandIns: boolean;
  /** Per bucket: the servers that need no further space for it, its present target first. */
  readonly held: PlacementTable;
  readonly bytesOf: (bucket: BucketId) => number;
  /** Returns one object for the servers that share a disk. `fit` deducts what it plans. */
  readonly spaceOf: (server: Ordinal) => FreeSpace;
}

/** Copies of buckets that the policy wants on servers without space for them. */
export class Shortfall {
  replicas = 0;
  bytes = 0;
  /** The bytes by the server that should take them. */
  readonly byServer = new Map<Ordinal, number>();

  add(servers: readonly Ordinal[], bytes: number): void {
    for (const server of servers) {
      this.replicas += 1;
      this.bytes += bytes;
      this.byServer.set(server, (this.byServer.get(server) ?? 0) + bytes);
    }
  }
}

export interface Fitted {
  readonly table: PlacementTable;
  /** Copies that are missing, or stay on a server that should hold nothing or is gone. */
  readonly lacking: Shortfall;
  /** Copies that are on other servers than the policy wants, which affects only the balance. */
  readonly displaced: Shortfall;
}

/** One bucket that the policy wants on a server which does not have it. */
interface Move {
  readonly bucket: BucketId;
  /** Equal for buckets with the same servers before and afterwards. */
  readonly group: string;
  /** The holders that may keep it. */
  readonly kept: readonly Ordinal[];
  /** The servers that have got space for it. */
  readonly added: Ordinal[];
}

/**
 * Returns the part of the table `wanted` for which the disks have space (M4). If they have space
 * for all, that is `wanted` itself. Space that a move frees does not count, because the former copy
 * is deleted last (M2).
 *
 * Missing copies get the space first, and go to a stand-in if their server has none. A move for a
 * better balance is made whole or not at all, so that it never crowds a failure domain (H3).
 */
export function fit(wanted: PlacementTable, occupancy: Occupancy): Fitted {
  return new Fitting(wanted, occupancy).run();
}

class Fitting {
  private readonly servers: ReadonlyMap<Ordinal, StandInCandidate>;
  /** The last stand-in of each group. It takes the next buckets, too, so that logs stay few. */
  private readonly standIns = new Map<string, Ordinal>();
  /** The smallest bucket of each group for which no stand-in had space. */
  private readonly refusedBytes = new Map<string, number>();

  constructor(
    private readonly wanted: PlacementTable,
    private readonly occupancy: Occupancy,
  ) {
    this.servers = new Map(occupancy.servers.map((server) => [server.ordinal, server]));
  }

  run(): Fitted {
    const { wanted, occupancy } = this;
    const fitted = { table: [...wanted], lacking: new Shortfall(), displaced: new Shortfall() };
    const moves = this.moves();
    for (const move of moves) this.addMissing(move);
    for (const move of moves) {
      const { bucket, kept, added } = move;
      const rest = this.newcomers(move);
      const isComplete = kept.length + added.length >= wanted[bucket]!.length;
      const hasStandIn = added.some((one) => !wanted[bucket]!.includes(one));
      if (isComplete && !hasStandIn && this.take(rest, bucket)) continue;
      fitted.table[bucket] = this.targetOf(move);
      const missing = Math.max(0, wanted[bucket]!.length - kept.length - added.length);
      const without = rest.toSorted((a, b) => this.spaceOf(a) - this.spaceOf(b));
      const bytes = occupancy.bytesOf(bucket);
      fitted.lacking.add(without.slice(0, missing), bytes);
      if (isComplete) fitted.displaced.add(without.slice(0, 1), bytes);
    }
    return fitted;
  }

  /** Returns the buckets with the fewest copies first, and those of a group together. */
  private moves(): Move[] {
    const { held, allowsStandIns } = this.occupancy;
    const groups = new Map<string, Move[]>();
    for (const [bucket, set] of this.wanted.entries()) {
      const holders = held[bucket] ?? [];
      // A bucket without a copy begins empty.
      if (holders.length === 0 || set.every((one) => holders.includes(one))) continue;
      const kept = holders.filter((one) => {
        return allowsStandIns ? this.servers.has(one) : set.includes(one);
      });
      const group = `${holders.join()}/${set.join()}`;
      groups.getOrInsert(group, []).push({ bucket, group, kept, added: [] });
    }
    return Array.from(groups.values())
      .flat()
      .toSorted((a, b) => a.kept.length - b.kept.length);
  }

  private newcomers({ bucket, kept, added }: Move): Ordinal[] {
    return this.wanted[bucket]!.filter((one) => !kept.includes(one) && !added.includes(one));
  }

  private addMissing(move: Move): void {
    const { bucket, kept, added } = move;
    const takes = (server: Ordinal): boolean => this.take([server], bucket);
    while (kept.length + added.length < this.wanted[bucket]!.length) {
      // The other newcomers may be meant to replace a holder in its failure domain (H3).
      const newcomers = this.newcomers(move);
      const apart = leastCrowded(this.located(newcomers), this.located([...kept, ...added]));
      const server =
        apart.map(({ ordinal }) => ordinal).find(takes) ??
        this.takeStandIn(move) ??
        newcomers.find(takes);
      if (server === undefined) return;
      added.push(server);
    }
  }

  private takeStandIn({ bucket, group, kept, added }: Move): Ordinal | undefined {
    const { servers, allowsStandIns, bytesOf } = this.occupancy;
    const bytes = bytesOf(bucket);
    const set = [...kept, ...added];
    const key = `${group}/${added.join()}`;
    if (!allowsStandIns || bytes >= (this.refusedBytes.get(key) ?? Infinity)) return undefined;
    const last = this.standIns.get(key);
    if (last !== undefined && this.take([last], bucket)) return last;
    const others = servers.filter(({ ordinal, isUp }) => {
      return isUp && !set.includes(ordinal) && this.spaceOf(ordinal) >= bytes;
    });
    const [best] = leastCrowded(others, this.located(set))
      .map(({ ordinal }) => ordinal)
      .toSorted((a, b) => this.spaceOf(b) - this.spaceOf(a));
    if (best === undefined) this.refusedBytes.set(key, bytes);
    else if (this.take([best], bucket)) this.standIns.set(key, best);
    return best;
  }

  /** Deducts the bucket from the space of all these servers, or returns false. */
  private take(servers: readonly Ordinal[], bucket: BucketId): boolean {
    const bytes = this.occupancy.bytesOf(bucket);
    const spaces = servers.map(this.occupancy.spaceOf);
    for (const space of spaces) space.bytes -= bytes;
    if (spaces.every((space) => space.bytes >= 0)) return true;
    for (const space of spaces) space.bytes += bytes;
    return false;
  }

  /** Fills the places that no server has space for with holders, also those that should leave. */
  private targetOf({ bucket, kept, added }: Move): readonly Ordinal[] {
    const wanted = this.wanted[bucket]!;
    const held = this.occupancy.held[bucket]!;
    const set = [...wanted.filter((one) => kept.includes(one)), ...added];
    while (set.length < wanted.length) {
      const spare = this.located(kept.filter((one) => !set.includes(one)));
      const [best] = leastCrowded(spare, this.located(set));
      const server = best?.ordinal ?? held.find((one) => !set.includes(one));
      if (server === undefined) break;
      set.push(server);
    }
    // The order of the holders stays, so that the log keeps its primary and is not split.
    const rank = (one: Ordinal): number => {
      if (!this.servers.has(one)) return held.length + 1;
      return held.includes(one) ? held.indexOf(one) : held.length;
    };
    return set.toSorted((a, b) => rank(a) - rank(b) || a - b);
  }

  private spaceOf(server: Ordinal): number {
    return this.occupancy.spaceOf(server).bytes;
  }

  private located(set: readonly Ordinal[]): StandInCandidate[] {
    return set.flatMap((one) => this.servers.get(one) ?? []);
  }
}
