import type { DiskUse } from '../protocol/disk-use.js';
import { causalStore } from '../protocol/causal-record.js';
import type { CommitStall } from '../protocol/commit-stall.js';
import { causalCounts } from '../replication/follower-progress.js';
import type { LogHostWith } from '../replication/replication-context.js';
import type { BucketId, LogId, Ordinal } from '../common/ids.js';
import {
  type BucketCount,
  Heartbeat,
  type LogSize,
  type TransferCount,
} from '../protocol/messages.js';
import { logsOf, MOST_SIZES, otherRows, sizeIn } from '../protocol/namespace-sizes.js';
import { liveNamespaces } from '../view/namespace.js';
import type { ServedPrimary } from '../operations/serving.js';
import { heldCopies, marksOf, outdatedLogs, unverifiedLogs } from './replica-report.js';
import type { Replicas } from './replicas.js';
import { rowOf } from '../view/log-layout.js';
import { MOST_USAGES, type Usage, withNames } from '../common/shares.js';
import { ChangePhase, isUp, type View } from '../view/view.js';
import { ROOT } from '../view/access.js';
import type { ServerIntegrity } from '../integrity/server-integrity.js';
import type { TickSchedule } from './tick-schedule.js';

/** Changed bucket sizes are reported in the next heartbeat, all sizes at this interval. */
const CENSUS_MS = 5000;
/** Most damaged buckets in a heartbeat. */
const REPORTED_DAMAGE = 32;
const MOST_LATE_MS = 3_600_000;
const NOTHING = { records: 0, bytes: 0 };

/** A peer is reported as unheard after this many leases without a beacon or an answer from it. */
const UNHEARD_LEASES = 2;

/**
 * Reports to the view leader that this server is alive, what it holds, and its row of the message
 * vector: the records that it must send to each other server, and has sent (V4).
 */
export class HeartbeatSender {
  private beatMs = -Infinity;
  /** When the next heartbeat should leave, monotonic ms. */
  private dueMs = Infinity;
  /** The load clock at the last heartbeat, and its time. */
  private load = { ms: 0, atMs: 0 };
  private censusMs = -Infinity;
  /** The totals of the last heartbeat that counted them, and its time. */
  private totals = { records: 0, bytes: 0, primaryRecords: 0, highestVersion: 0 };
  private countedMs = -Infinity;
  /** Size of each bucket as last reported to the view leader. */
  private readonly told = new Map<BucketId, BucketCount>();
  /** Size of each namespace in each log as last reported, and the epoch then. */
  private readonly reportedSizes = new Map<string, LogSize>();
  private sizesEpoch = 0;
  private leaving = false;
  /** `Heartbeat.begun` as last reported. */
  private begun: readonly LogId[] = [];
  /** True while a heartbeat waits for the disk. */
  private waiting = false;
  /** Servers that exchange beacons with this one, and the time when that began, monotonic ms. */
  private readonly peers = new Map<Ordinal, number>();

  constructor(
    private readonly host: LogHostWith<'integrity' | 'lease'> & {
      readonly isBusy: boolean;
      readonly primaries: ReadonlySet<ServedPrimary>;
      readonly wallClock: { readonly isWrong: boolean };
      readonly loadMs: () => number;
    },
    private readonly incarnation: number,
    private readonly checks: {
      readonly integrity: ServerIntegrity;
      readonly causal: {
        readonly handsOverTo: readonly Ordinal[];
        readonly lastWrite: number;
        readonly absorbedEpoch: number;
      };
      readonly ticks: TickSchedule;
    },
    /** Returns the nearly full shares that belong to no log. */
    private readonly usages: () => readonly Usage[],
  ) {}

  /** Reports from now on that this server is about to stop. */
  leave(): void {
    this.leaving = true;
    this.hurry();
  }

  /** Reports at the next tick, because the view leader has something that we lack. */
  hurry(): void {
    this.beatMs = -Infinity;
  }

  /** Reports all sizes at the next tick, because the view leader may be a new one. */
  registered(): void {
    this.censusMs = -Infinity;
    this.hurry();
  }

  adopt(before: View): void {
    const { view, self } = this.host;
    // The view leader waits for what this server has to send.
    if (view.change.phase === ChangePhase.Prime) this.hurry();
    // It leaves a replica set to one server only after that server has reported this view.
    const hasDownReplica = view.logs.values().some(({ replicas }) => {
      return replicas.includes(self) && !replicas.every((server) => isUp(view, server));
    });
    // Commands for namespaces and users wait for the report, too.
    const isCommand = view.namespaces !== before.namespaces || view.users !== before.users;
    if (hasDownReplica || (isCommand && before.epoch > 0)) {
      this.hurry();
      this.tick();
    }
  }

  /** Time at which the next heartbeat is to be requested. */
  get nextMs(): number {
    return this.beatMs + this.host.settings.heartbeatIntervalMs;
  }

  /**
   * Requests a heartbeat, which leaves when everything logged before it is durable. A server with a
   * stuck disk therefore falls silent, and is taken out of the write path. `earlyMs`: see
   * `TickSchedule`.
   */
  tick(earlyMs = 0): void {
    const { host } = this;
    // A move starts only when the view leader has learned that its logs have begun.
    const isAwaited = host.view.change.phase === ChangePhase.Prime;
    if (isAwaited && this.begunLogs().some((log) => !this.begun.includes(log))) this.hurry();
    if (this.waiting || host.now + earlyMs < this.nextMs) return;
    this.beatMs = host.now;
    this.waiting = true;
    host.outbox.sendAfter(host.self, { type: 'beat' });
  }

  /** Sends the heartbeat. Call when everything logged before it is durable. */
  onDurable(replicas: Replicas, disk: DiskUse | null, stall: CommitStall | null): void {
    const { host } = this;
    const { primaries } = replicas;
    this.waiting = false;
    // A pass over all buckets costs more than the rest of a heartbeat, and a rest changes no size.
    const isCounted =
      this.countedMs >= this.checks.ticks.restingSinceMs && host.now - this.censusMs < CENSUS_MS;
    if (!isCounted) this.count(replicas);
    this.begun = this.begunLogs();
    const settling: LogId[] = [];
    for (const { state, isSettling } of primaries) if (isSettling) settling.push(state.id);
    // A server that stops waits for the report that its logs have settled.
    if (settling.length > 0) this.hurry();
    const census = isCounted ? [] : this.census(primaries);
    const { self, view } = host;
    const transfers = this.vector(primaries);
    host.outbox.toLeader(
      Heartbeat.of({
        ordinal: self,
        incarnation: this.incarnation,
        epoch: view.epoch,
        ...this.totals,
        transfers,
        leaving: this.leaving,
        unheard: this.unheard(replicas),
        damaged: host.integrity.damaged.slice(0, REPORTED_DAMAGE),
        isRepairing: this.checks.integrity.isRepairing,
        unreleased: this.checks.integrity.release.unreleased,
        ...this.checks.integrity.copyCheck.progress,
        handsOverTo: this.checks.causal.handsOverTo,
        lastCausalWrite: this.checks.causal.lastWrite,
        absorbedEpoch: this.checks.causal.absorbedEpoch,
        keptForDamage: this.checks.integrity.release.keptForDamage,
        differences: this.checks.integrity.scrub.differences,
        census,
        sizes: census.length > 0 || this.sizesEpoch !== view.epoch ? this.sizes() : [],
        begun: this.begun,
        unverified: unverifiedLogs(replicas, host),
        outdated: outdatedLogs(replicas, host),
        marks: marksOf(replicas, host),
        keptBuckets: replicas.kept.evidence,
        settling,
        seals: replicas.seals,
        copies: heldCopies(replicas, host),
        heard: host.lease.heardSince(host.now - UNHEARD_LEASES * view.parameters.leaseMs),
        isFull: host.diskSpace.isFull(self),
        isTight: host.diskSpace.isTight,
        isBusy: host.isBusy,
        disk,
        stall,
        wallMs: host.ownWallMs,
        isClockWrong: host.wallClock.isWrong,
        usages: this.nearlyFull(primaries),
        lateMs: Math.round(Math.min(MOST_LATE_MS, Math.max(0, host.now - this.dueMs))),
        loadPercent: this.takeLoadPercent(),
      }),
    );
    this.dueMs = host.now + host.settings.heartbeatIntervalMs;
  }

  /** Returns the logs that this server leads, and that have yet to begin in the view. */
  private begunLogs(): LogId[] {
    const { primaries, view } = this.host;
    return Array.from(primaries, ({ state }) => state.id).filter((log) => rowOf(view, log)?.ending);
  }

  private takeLoadPercent(): number {
    const before = this.load;
    this.load = { ms: this.host.loadMs(), atMs: this.host.now };
    const share = (this.load.ms - before.ms) / Math.max(1, this.load.atMs - before.atMs);
    return Math.round(100 * Math.min(1, Math.max(0, share)));
  }

  private count({ all, primaries }: Replicas): void {
    const { store, now } = this.host;
    const totals = { records: 0, bytes: 0, primaryRecords: 0, highestVersion: 0 };
    const others = otherRows(this.host);
    for (const { state } of all.values()) {
      for (const bucket of state.buckets) totals.records -= others.get(bucket) ?? 0;
      totals.highestVersion = Math.max(totals.highestVersion, state.version);
      for (const counts of [state.counts(store), causalCounts(store, state.buckets)]) {
        totals.records += counts.records;
        totals.bytes += counts.bytes;
      }
    }
    for (const { state } of primaries) {
      for (const bucket of state.buckets) totals.primaryRecords -= others.get(bucket) ?? 0;
      totals.primaryRecords += state.counts(store).records;
      totals.primaryRecords += causalCounts(store, state.buckets).records;
    }
    this.totals = totals;
    this.countedMs = now;
  }

  /** Returns the fullest shares of this server and its logs (R2). */
  private nearlyFull(primaries: ReadonlySet<ServedPrimary>): Usage[] {
    const all = [...this.usages()];
    for (const { serving } of primaries) all.push(...serving.nearlyFull());
    if (all.length === 0) return all;
    const fullest = all.toSorted((left, right) => right.percent - left.percent);
    return withNames(fullest.slice(0, MOST_USAGES), [ROOT, ...this.host.view.users.keys()]);
  }

  /**
   * Returns the sizes that changed since the last report, so that the view leader's numbers for a
   * bucket and for the sum are of the same moment. Lost reports are made up by the next full one.
   */
  private census(primaries: ReadonlySet<ServedPrimary>): BucketCount[] {
    const { now, store } = this.host;
    if (now - this.censusMs >= CENSUS_MS) {
      this.censusMs = now;
      this.told.clear();
      if (this.sizesEpoch > 0) this.reportedSizes.clear();
    }
    const news: BucketCount[] = [];
    const others = otherRows(this.host);
    for (const bucket of Array.from(primaries).flatMap((primary) => primary.state.buckets)) {
      const [strong, causal] = [store.counts(bucket), store.counts(causalStore(bucket))];
      const records = strong.records + causal.records - (others.get(bucket) ?? 0);
      const bytes = strong.bytes + causal.bytes;
      const told = this.told.get(bucket);
      if (told?.records === records && told.bytes === bytes) continue;
      const count = { bucket, records, bytes };
      this.told.set(bucket, count);
      news.push(count);
    }
    return news;
  }

  /** Returns the sizes of namespaces that changed since the last report, as `census` does. */
  private sizes(): LogSize[] {
    const { view, self, store } = this.host;
    const news: LogSize[] = [];
    for (const one of liveNamespaces(view)) {
      for (const { log, buckets, replicas } of logsOf(one, view)) {
        if (replicas[0] !== self) continue;
        const size = { log, namespace: one.number, ...sizeIn({ store, view }, one, buckets) };
        const name = `${log} ${one.number}`;
        const told = this.reportedSizes.get(name);
        if (told?.records === size.records && told.bytes === size.bytes) continue;
        this.reportedSizes.set(name, size);
        if (news.push(size) < MOST_SIZES) continue;
        // The next heartbeat continues.
        this.sizesEpoch = 0;
        return news;
      }
    }
    this.sizesEpoch = view.epoch;
    return news;
  }

  /** Call after the machine slept. Silence from before does not mean that a link is broken. */
  slept(): void {
    this.peers.clear();
    this.hurry();
  }

  /**
   * Peers from which neither a beacon nor an answer has come for `UNHEARD_LEASES` leases. The time
   * counts from when they became peers, because epochs may follow each other faster than that.
   */
  private unheard(replicas: Replicas): Ordinal[] {
    const { lease, now, view } = this.host;
    const present = this.presentPeers(replicas);
    for (const peer of this.peers.keys()) if (!present.has(peer)) this.peers.delete(peer);
    for (const peer of present) if (!this.peers.has(peer)) this.peers.set(peer, now);
    const limitMs = UNHEARD_LEASES * view.parameters.leaseMs;
    return Array.from(this.peers).flatMap(([peer, sinceMs]) =>
      now - Math.max(sinceMs, lease.heardMs(peer)) >= limitMs ? [peer] : [],
    );
  }

  /** The primaries that this server follows or learns from, and those that follow it. */
  private presentPeers(held: Replicas): Set<Ordinal> {
    const { self, view } = this.host;
    const peers = new Set<Ordinal>();
    for (const { replicas, target, ending } of view.logs.values()) {
      const [primary] = replicas;
      const isHere = replicas.includes(self) || (target.includes(self) && ending === null);
      if (primary !== undefined && isHere) peers.add(primary);
    }
    for (const { followers } of held.primaries) {
      for (const peer of followers.keys()) peers.add(peer);
    }
    // This server needs their answers to compare its logs.
    for (const log of unverifiedLogs(held, this.host)) {
      for (const peer of rowOf(view, log)?.replicas ?? []) peers.add(peer);
    }
    peers.delete(self);
    return peers;
  }

  /** Counts what learners still lack. Most buckets have no learner, and cost nothing here. */
  private vector(primaries: ReadonlySet<ServedPrimary>): TransferCount[] {
    const { store } = this.host;
    const counts: TransferCount[] = [];
    for (const { state, followers } of primaries) {
      for (const { learner, ordinal, copy, causalSent } of followers.values()) {
        if (!learner) continue;
        const { records = 0, bytes = 0, pages = 0, isPartial = true, isNew = true } = copy ?? {};
        // Entries that are sent from the log are not counted as records.
        const strong = isPartial ? state.counts(store) : NOTHING;
        const causal = isPartial || isNew ? causalCounts(store, state.buckets) : NOTHING;
        counts.push({
          log: state.id,
          to: ordinal,
          pages,
          recordsPlanned:
            Math.max(strong.records, records) + Math.max(causal.records, causalSent.records),
          recordsSent: records + causalSent.records,
          bytesPlanned: Math.max(strong.bytes, bytes) + Math.max(causal.bytes, causalSent.bytes),
          bytesSent: bytes + causalSent.bytes,
        });
      }
    }
    return counts;
  }
}
