import type { BucketId, Ordinal, Sequence } from '../common/ids.js';
import type { CommitStall } from '../protocol/commit-stall.js';
import type { Environment, PlaceId } from '../protocol/server-context.js';
import type { ParkedOperations } from './parked-operations.js';
import type { Replicas } from './replicas.js';

/** A log is stalled when work has waited for this time without a commit, ms. */
const STALLED_MS = 10_000;
/** At most this much of the time between two checks counts, because the process was paused, ms. */
const MOST_STEP_MS = 1000;
/** Writes that come within this time after one has timed out continue its wait, ms. */
const RETRY_MS = 60_000;

interface Wait {
  readonly commitPoint: Sequence;
  /**
   * The log, and during a split or merge also its successors, under whose names writes are parked.
   */
  places: readonly PlaceId[];
  /** True if entries are uncommitted. Otherwise only parked writes can wait. */
  readonly hasEntries: boolean;
  /** Time for which work has waited at this commit point, ms. */
  ms: number;
  /** When a write last timed out at this commit point, monotonic ms. */
  timedOutMs: number;
}

/**
 * Finds the logs of this primary in which entries or writes wait while the commit point stands
 * still, whatever the cause, and the keys that stuck transactions lock (U4). It only observes: no
 * decision of the protocol may depend on it.
 */
export class CommitStalls {
  /** All stalled logs together, as of the last check; null if there is none. */
  present: CommitStall | null = null;
  private waits = new Map<PlaceId, Wait>();
  private checkedMs = Infinity;

  constructor(
    private readonly host: Environment,
    private readonly parking: ParkedOperations,
  ) {}

  /** Call when a parked write is refused at its deadline. */
  onTimeout(at: PlaceId): void {
    for (const wait of this.waits.values()) {
      if (wait.places.includes(at)) wait.timedOutMs = this.host.now;
    }
  }

  /** Call several times in `MOST_STEP_MS`. */
  check(replicas: Replicas): void {
    const { now, self, view } = this.host;
    const stepMs = Math.max(0, Math.min(MOST_STEP_MS, now - this.checkedMs));
    this.checkedMs = now;
    const before = this.waits;
    this.waits = new Map();
    const buckets = new Set<BucketId>();
    const awaited = new Set<Ordinal>();
    let longestMs = 0;
    for (const row of replicas.running.logs.values()) {
      if (row.replicas[0] !== self) continue;
      // `primaryOf` would wake the primary.
      const replica = replicas.get(row.log);
      // The commit point does not show these, because the aborts of waiting transactions move it.
      for (const held of replica?.primary?.serving.participant.countSilence(stepMs) ?? []) {
        if (held.silentMs < STALLED_MS) continue;
        const { writes, coordinatorBucket } = held.intent.transaction!;
        for (const { key } of writes) buckets.add(replica!.state.bucketOf(key));
        for (const one of view.rows[coordinatorBucket]?.replicas.slice(0, 1) ?? [])
          awaited.add(one);
        longestMs = Math.max(longestMs, Math.round(held.silentMs));
      }
      const { commitPoint = 0, last = 0 } = replica?.state ?? {};
      const known = before.get(row.log);
      const hasEntries = last > commitPoint;
      const isSame = known?.commitPoint === commitPoint && known.hasEntries === hasEntries;
      const places = [row.log];
      const wait = isSame
        ? known
        : { commitPoint, hasEntries, places, ms: 0, timedOutMs: -Infinity };
      if (view.logs.get(row.log) !== row) {
        const successors = row.buckets.flatMap((bucket) => view.rows[bucket]?.log ?? []);
        wait.places = Array.from(new Set([...places, ...successors]));
      }
      this.waits.set(row.log, wait);
      const ageMs = hasEntries
        ? Infinity
        : Math.max(...wait.places.map((at) => this.parking.oldestWriteMs(at)));
      if (isSame && ageMs > 0) wait.ms += stepMs;
      // Earlier writes do not count if they were answered in time, as with an unmet condition.
      if (now - wait.timedOutMs >= RETRY_MS) wait.ms = Math.min(wait.ms, ageMs);
      if (ageMs === 0 || wait.ms < STALLED_MS) continue;
      for (const bucket of row.buckets) buckets.add(bucket);
      for (const one of replica?.primary?.awaitedReplicas ?? []) awaited.add(one);
      longestMs = Math.max(longestMs, Math.round(wait.ms));
    }
    const all = Array.from(buckets).toSorted((a, b) => a - b);
    this.present = longestMs === 0 ? null : { buckets: all, awaited: [...awaited], ms: longestMs };
  }
}
