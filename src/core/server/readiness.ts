import { ascending, type BucketId, type Ordinal } from '../common/ids.js';
import type { StorageServer } from './storage-server.js';
import type { Problem, Unserved as Limit } from '../reports/problem.js';
import { logOf } from '../view/log-layout.js';
import { replicasWanted } from '../view/key-location.js';
import { isOkToStop, neededLink, runningIn } from '../view/ok-to-stop.js';
import { isSlow } from '../view/slow-members.js';
import { bucketsIn, candidates, type LogRow, isUp, MemberState, onlyMoves } from '../view/view.js';

/** A peer that is silent for this time counts as cut off, ms. */
const CUT_OFF_MS = 3000;

/** The parts of a server that determine its readiness. */
export type ServerFacts = Pick<
  StorageServer,
  'view' | 'running' | 'self' | 'lease' | 'diskSpace' | 'held' | 'integrity'
>;

/** Why a server refuses requests for a bucket. Too few replicas or a full disk stop only writes. */
type Unserved = 'no_primary' | Limit;

/** The service that clients of one server get. */
export interface Service {
  /** Number of buckets of which this server is the primary. */
  readonly led: number;
  /** Numbers of all buckets, led or not, that it cannot serve. Each counts for one reason. */
  readonly unserved: Readonly<Record<Unserved, number>>;
  /** What is unavailable to clients of any server. */
  readonly limits: readonly Problem[];
}

/** Checks for each bucket what an operation would need. It needs no view leader. */
export function serviceOf(server: ServerFacts, now: number): Service {
  const { view, running, self, lease, diskSpace } = server;
  // Without the lease, replicas that answer late still confirm each read (H2).
  const silentMs = Math.max(CUT_OFF_MS, view.parameters.leaseMs);
  const unheard = new Set(peersOf(server).filter((one) => now - lease.heardMs(one) >= silentMs));
  const silent = new Set<Ordinal>();
  const full = new Set<Ordinal>();
  const own = { no_primary: 0, comparing_log: 0, no_lease: 0, too_few_replicas: 0, disk_full: 0 };
  const unserved = { ...own };
  const reasonOf = ({ replicas, floor }: LogRow, bucket: BucketId): Unserved | null => {
    const [primary] = replicas;
    const packed = replicas.filter((one) => diskSpace.isFull(one));
    if (primary === self) {
      const mute = replicas.filter((one) => one !== self && !lease.holds(one, now, silentMs));
      for (const one of mute) silent.add(one);
      for (const one of packed) full.add(one);
      if (!hasCompared(server, bucket)) return 'comparing_log';
      if (mute.length > 0) return 'no_lease';
    } else if (primary === undefined || !isUp(view, primary) || unheard.has(primary)) {
      return 'no_primary';
    }
    if (replicas.length < floor) return 'too_few_replicas';
    // A server that is no primary may have an old report of another server's disk.
    return packed.some((one) => primary === self || one === self) ? 'disk_full' : null;
  };
  let led = 0;
  let reason: Unserved | null = null;
  for (const [bucket, row] of view.rows.entries()) {
    const isSame =
      row === view.rows[bucket - 1] && running.rows[bucket] === running.rows[bucket - 1];
    if (!isSame) reason = reasonOf(row, bucket);
    if (reason !== null) unserved[reason] += 1;
    if (row.replicas[0] !== self) continue;
    led += 1;
    if (reason !== null) own[reason] += 1;
  }
  const limit = (name: Limit, servers: Iterable<Ordinal> = []): Problem[] => {
    const facts = { name, buckets: own[name], led, servers: ascending(servers) };
    return facts.buckets === 0 ? [] : [{ kind: 'led-buckets-unserved', ...facts }];
  };
  const limits = [
    ...limit('comparing_log'),
    ...limit('no_lease', silent),
    ...limit('too_few_replicas'),
    ...limit('disk_full', full),
  ];
  return { led, unserved, limits };
}

/** Returns why other servers serve clients better than this one, or ''. */
export function exclusionOf({ view, self }: ServerFacts): string {
  const member = view.members.get(self);
  if (member === undefined || member.state === MemberState.Up) return '';
  const why = 'heartbeats do not reach the view leader, or it cannot connect to the server';
  return `the view leader considers this server down: ${why} at ${member.address}`;
}

/** Returns why no other server may go although all are in sync (M3), or ''. */
export function repairOf({ integrity }: ServerFacts): string {
  return integrity.isRepairing ? 'it fetches damaged records from other replicas' : '';
}

/**
 * Finds that this server receives nothing from any of its peers. That is no reason
 * to take it out: when the machine of the view leader and the primary dies, all others are in the
 * same situation, and serve causal namespaces.
 */
export function silenceOf(server: ServerFacts, now: number): Problem[] {
  const peers = peersOf(server);
  const isSilent = peers.every((peer) => now - server.lease.heardMs(peer) >= CUT_OFF_MS);
  return peers.length > 0 && isSilent ? [{ kind: 'peers-unheard', servers: ascending(peers) }] : [];
}

/**
 * Holds back a server that has started, or was down or slow, until the next one may stop (M3).
 * Later failures of others do not count, because a load balancer would then remove all servers.
 */
export class StartGate {
  /** What the last `obstacle` was about, without its figures. */
  cause = '';
  private isOpen = false;

  /** Returns what the server waits for, or ''. */
  obstacle(server: ServerFacts): string {
    const { view, self } = server;
    if (!isUp(view, self) || isSlow(view, self)) this.isOpen = false;
    if (this.isOpen) return '';
    this.cause = 'view';
    if (!view.members.has(self))
      return 'it started, and has not yet received the cluster configuration';
    const cause = isSlow(view, self) ? 'it is slow' : 'it started';
    const behind = bucketsBehind(server);
    this.cause = `${cause} behind`;
    if (behind > 0) return `${cause}, and still has to catch up with ${behind} buckets`;
    const short = bucketsShort(server);
    this.cause = `${cause} short`;
    if (short > 0) {
      const risk = 'so it is not yet safe to stop another server';
      return `${cause}, and ${short} buckets (groups of keys) still need a copy, ${risk}`;
    }
    const link = silentLink(server, -Infinity);
    this.cause = `${cause} ${link?.join()}`;
    if (link !== null) return `${cause}, and servers ${link.join(' and ')} cannot reach each other`;
    this.isOpen = isUp(view, self) && view.rows.some(({ replicas }) => replicas.includes(self));
    return '';
  }
}

/** Holds back a running secondary with a cut link to another one, so its primary stays (M3). */
export class LinkGate {
  /** When the link was first missed, monotonic ms. */
  private missedMs = Infinity;

  /** Returns the link as a sentence, or ''. `hasLeader`: the view leader answers. */
  obstacle(server: ServerFacts, now: number, hasLeader: boolean): string {
    const silentMs = Math.max(CUT_OFF_MS, server.view.parameters.leaseMs);
    // Otherwise the peer may be dead, and no view says so.
    const isJudged =
      hasLeader && peersOf(server).every((one) => now - server.lease.heardMs(one) < silentMs);
    const link = isJudged ? silentLink(server, now - silentMs) : null;
    this.missedMs = link === null ? Infinity : Math.min(this.missedMs, now);
    // Servers that have just become secondaries of one log need time for their first probes.
    if (link === null || now - this.missedMs < silentMs) return '';
    const risk = 'so it is not safe to stop their primary';
    return `servers ${link.join(' and ')} cannot reach each other, ${risk}`;
  }
}

/**
 * Number of buckets that cannot do without another server, and for whose missing copy there are
 * enough servers. A server counts those that it had before the running view change. The newest
 * server counts all, because it may be the replacement of any other.
 */
function bucketsShort({ view, self }: ServerFacts): number {
  const running = runningIn(view);
  const members = candidates(Array.from(view.members.values()));
  const isNewest = members.every(({ ordinal }) => ordinal <= self);
  const usable = members.filter(({ ordinal }) => running.has(ordinal));
  const wanted = replicasWanted(view);
  return bucketsIn(
    Array.from(view.logs.values()).filter((row) => {
      const { replicas, target, before, buckets } = row;
      if (!isNewest && !before.includes(self)) return false;
      const copies = replicas.filter((one) => running.has(one));
      if (copies.every((one) => isOkToStop(row, running, [one]))) return false;
      // A server with one of the last copies stays in service.
      if (copies.includes(self)) return false;
      const own = view.members.get(target[0] ?? 0)?.shard;
      const servers = usable.filter(({ shard }) => shard === 0 || shard === own);
      return copies.length < wanted(buckets[0] ?? 0, servers.length);
    }),
  );
}

/** Returns a link that the stop of a primary needs, and on which nothing has come since then. */
function silentLink(
  { view, self, lease }: ServerFacts,
  sinceMs: number,
): readonly Ordinal[] | null {
  const running = runningIn(view);
  const heard = new Set(lease.heardSince(sinceMs));
  const misses = (one: Ordinal, other: Ordinal): boolean => one === self && !heard.has(other);
  for (const row of view.logs.values()) {
    const link = neededLink(row, running, row.replicas.slice(0, 1), misses);
    if (link !== null) return link;
  }
  return null;
}

/** Number of buckets that lack this server's copy, and that it can fetch or compare now. */
export function bucketsBehind(server: ServerFacts): number {
  const { view, self } = server;
  const isHere = (one: Ordinal): boolean => one === self || isUp(view, one);
  return view.rows.filter((row, bucket) => {
    const { replicas, target } = row;
    if (replicas.includes(self)) return !hasCompared(server, bucket) && replicas.every(isHere);
    return target.includes(self) && !onlyMoves(row) && isHere(replicas[0] ?? self);
  }).length;
}

function hasCompared(server: ServerFacts, bucket: BucketId): boolean {
  return server.held().get(logOf(bucket, server.running))?.state.verified === true;
}

/** Servers that are up and exchange beacons with this one: primaries and their followers. */
function peersOf({ view, self }: ServerFacts): Ordinal[] {
  const peers = new Set<Ordinal>();
  const add = ({ replicas, target }: LogRow): void => {
    if (replicas[0] === self) for (const one of [...replicas, ...target]) peers.add(one);
    else if (replicas[0] !== undefined) peers.add(replicas[0]);
  };
  for (const row of view.logs.values()) {
    if (row.replicas.includes(self) || row.target.includes(self)) add(row);
  }
  peers.delete(self);
  return Array.from(peers).filter((one) => isUp(view, one));
}
