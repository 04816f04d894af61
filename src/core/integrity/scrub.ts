import { hasBucket } from '../view/bucket-spans.js';
import type { DigestedLog } from '../protocol/integrity.js';
import { type Entry, EntryKind, NO_REQUEST } from '../protocol/entry.js';
import type { HostWith } from '../protocol/server-context.js';
import type { Ballot, BucketId, Ordinal, Sequence } from '../common/ids.js';
import { ScrubRest } from '../common/scrub-rest.js';
import type { Difference, DigestReport } from '../protocol/messages.js';
import { causalStore } from '../protocol/causal-record.js';
import type { ServedPrimary } from '../operations/serving.js';
import { ChangePhase, isUp, learnersOf } from '../view/view.js';

/** The last comparison of one bucket, at its primary. */
interface Round {
  readonly sequence: Sequence;
  /** Ballot that logged the entry. All replicas of its row were in sync before it. */
  readonly ballot: Ballot;
  /** Digest of the primary's records, or null if not computed yet. */
  own: string | null;
  readonly others: Map<Ordinal, string>;
}

type Choice = { readonly primary: ServedPrimary; readonly bucket: BucketId };

/** Maximum number of differences in a heartbeat. */
const REPORTED = 32;

/**
 * What is checked in one interval, on average. A larger group is followed by a longer pause, so
 * the cost does not grow with the data.
 */
const PER_INTERVAL = { records: 20_000, bytes: 64 * 2 ** 20 } as const;
/**
 * Groups into which the buckets of a pool are divided. Each group costs a pass over the rows of all
 * buckets here, but a larger one delays clients while its newest writes are copied.
 */
const GROUPS = 4;
/** Cost of skipping a row of another bucket, in checked records. */
const SKIP_COST = 1 / 4;
/** Pauses are up to this many times as long while data moves, or a digest is computed here. */
const WHILE_BUSY = 10;
/** With this number of digests under way, a replica skips further ones. Each holds old rows. */
const MOST_RUNNING = 16;
/** Its multiples are spread evenly between whole numbers (Knuth, TAOCP 3, section 6.4). */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

/**
 * Checks the stored records (D7). At intervals the primary of the next group of buckets logs a
 * digest entry. Each replica that applies it reads all their records as of that entry, which
 * verifies every checksum, and digests each bucket. The primary compares the digests.
 *
 * Damaged records go to `Repair`. A difference only raises an alarm, because it is unknown which
 * replica is right.
 */
export class Scrub {
  /** See `ScrubRest`. */
  uses = 0;
  private readonly rest = new ScrubRest();
  /** Buckets whose logs are to be searched for further damage. */
  private readonly damaged = new Set<BucketId>();
  private isSearching = false;
  private readonly rounds = new Map<BucketId, Round>();
  private readonly different = new Map<string, Difference>();
  /** When the last digest began, and the number of intervals until the next one. */
  private lastMs: number;
  private intervals = 1;
  /** Number of digests that this server is computing, for any log. */
  private running = 0;
  /** The bucket digested last; null before the first one. */
  private last: BucketId | null = null;

  constructor(
    private readonly host: HostWith<'peers'>,
    private readonly incarnation: number,
    readonly primaryOf: (bucket: BucketId) => ServedPrimary | null | undefined,
  ) {
    this.lastMs = host.now;
  }

  /** Differences found by the last comparisons of our buckets. */
  get differences(): Difference[] {
    const { rows } = this.host.view;
    const present = Array.from(this.different.values()).filter(({ bucket, server }) => {
      const replicas = rows[bucket]?.replicas;
      return replicas?.[0] === this.host.self && replicas.includes(server);
    });
    return present.slice(0, REPORTED);
  }

  /** Call when records are read, written or may begin to move. It ends a rest of the scrub. */
  onUse(): void {
    this.uses = (this.uses + 1) % 2 ** 30;
  }

  /** Call when a record of the bucket is damaged. A bad file often damages thousands. */
  searchNear(bucket: BucketId): void {
    this.damaged.add(bucket);
    this.onUse();
  }

  /** Call when the records of the bucket are deleted here. */
  onForgotten(bucket: BucketId): void {
    this.rounds.delete(bucket);
  }

  /** Verifies the checksums of all records in the logs of the `damaged` buckets, on this server. */
  private search(): void {
    const rows = new Set(Array.from(this.damaged).flatMap((one) => this.host.view.rows[one] ?? []));
    const buckets = Array.from(rows).flatMap((row) => row.buckets);
    this.damaged.clear();
    this.isSearching = true;
    this.digest(
      buckets.toSorted((a, b) => a - b),
      () => (this.isSearching = false),
    );
  }

  tick(primaries: ReadonlySet<ServedPrimary>): void {
    const { now, settings } = this.host;
    if (this.damaged.size > 0 && !this.isSearching) this.search();
    if (this.rest.isResting(now, this.uses)) this.lastMs = now;
    const pauseMs = settings.digestEveryMs * this.intervals;
    if (now - this.lastMs < pauseMs) return;
    if (now - this.lastMs < pauseMs * WHILE_BUSY && (this.running > 0 || this.isMoving)) return;
    this.lastMs = now;
    this.intervals = 1;
    const next = this.choose(primaries);
    if (next === undefined) return;
    const { primary, bucket } = next;
    const group = this.groupOf(bucket, primary.state);
    this.last = group.at(-1)!;
    if (!primary.ready || !primary.writable) {
      // A round that leaves out a group earns no rest.
      this.onUse();
      return;
    }
    if (this.choose(primaries)!.bucket <= this.last) this.rest.onRoundEnd(now);
    this.intervals = this.intervalsAfter(group);
    const { ballot, serving } = primary;
    const { version } = primary.state;
    const details = { digested: bucket };
    const entry = serving.log(EntryKind.Digest, version, details, NO_REQUEST, '', null, null);
    for (const one of group)
      this.rounds.set(one, { sequence: entry.sequence, ballot, own: null, others: new Map() });
  }

  /** Returns the buckets of a log that are checked together with this one. */
  private groupOf(bucket: BucketId, { buckets }: DigestedLog): BucketId[] {
    const size = Math.ceil(this.host.view.parameters.bucketCount / GROUPS);
    const first = Math.floor(buckets.indexOf(bucket) / size) * size;
    return first < 0 ? [] : buckets.slice(first, first + size);
  }

  private intervalsAfter(group: readonly BucketId[]): number {
    const { store, view, self } = this.host;
    let [records, bytes] = [0, 0];
    for (const bucket of view.rows.keys()) {
      const isChecked = hasBucket(group, bucket);
      for (const counts of [store.counts(bucket), store.counts(causalStore(bucket))]) {
        records += counts.records * (isChecked ? 1 : SKIP_COST);
        if (isChecked) bytes += counts.bytes;
      }
    }
    // Each primary of a log here makes this server check a group, so they share the budget.
    const held = Array.from(view.logs.values()).filter(({ replicas }) => replicas.includes(self));
    const primaries = new Set(held.map(({ replicas }) => replicas[0])).size;
    const cost = Math.max(records / PER_INTERVAL.records, bytes / PER_INTERVAL.bytes);
    return Math.max(1, primaries * cost);
  }

  /** True while a learner can take a copy. A view change that only waits slows nothing. */
  get isMoving(): boolean {
    const { view, diskSpace } = this.host;
    if (view.change.phase !== ChangePhase.Move || view.parameters.rebalancePaused) return false;
    const learners = Array.from(view.logs.values()).flatMap(learnersOf);
    return learners.some((learner) => isUp(view, learner) && !diskSpace.isFull(learner));
  }

  /** Digests the records after a digest entry was applied, before later entries change them. */
  onEntry(state: DigestedLog, { sequence, digested: bucket }: Entry): void {
    const { host } = this;
    if (sequence <= state.blurredUpTo || state.isPartial || this.running >= MOST_RUNNING) return;
    const group = this.groupOf(bucket, state);
    this.digest(group, (digests) => {
      for (const [at, digest] of digests.entries()) this.onDigested(group[at]!, sequence, digest);
    });
    // Causal records may differ between replicas, so only their checksums are verified.
    const storeIds = group.map(causalStore);
    if (storeIds.every((storeId) => host.store.counts(storeId).records === 0)) return;
    this.digest(storeIds, () => undefined);
  }

  private digest(buckets: readonly BucketId[], done: (digests: readonly string[]) => void): void {
    const { host } = this;
    this.running += 1;
    const token = host.expect((completion) => {
      this.running -= 1;
      done(completion.type === 'digested' ? completion.digests : []);
    });
    host.outbox.digest(token, buckets);
  }

  onReport(from: Ordinal, { bucket, sequence, digest }: DigestReport): void {
    const round = this.round(bucket, sequence);
    if (round === undefined || from === this.host.self) return;
    // A learner that adopted its admission before us had newer records at that entry.
    if (this.host.view.rows[bucket]?.replicas.includes(from) !== true) return;
    round.others.set(from, digest);
    this.compare(bucket, round);
  }

  private onDigested(bucket: BucketId, sequence: Sequence, digest: string): void {
    const { host } = this;
    const replicas = host.view.rows[bucket]?.replicas ?? [];
    if (digest === '' || !replicas.includes(host.self)) return;
    if (replicas[0] !== host.self) {
      host.peers.sendToPrimary(bucket, { type: 'digestReport', bucket, sequence, digest });
      return;
    }
    const round = this.round(bucket, sequence);
    if (round === undefined) return;
    round.own = digest;
    this.compare(bucket, round);
  }

  /** Returns the round of that entry, if the replica set has not changed since. */
  private round(bucket: BucketId, sequence: Sequence): Round | undefined {
    const round = this.rounds.get(bucket);
    if (round?.sequence !== sequence) return undefined;
    return this.primaryOf(bucket)?.ballot === round.ballot ? round : undefined;
  }

  private compare(bucket: BucketId, { own, others, sequence }: Round): void {
    if (own === null) return;
    for (const [server, digest] of others) {
      others.delete(server);
      const name = `${bucket}/${server}`;
      const differs = digest !== own;
      if (differs === this.different.has(name)) continue;
      if (differs) this.different.set(name, { bucket, sequence, server });
      else this.different.delete(name);
      const { self, outbox } = this.host;
      const what = differs ? 'other records' : 'the same records again';
      const detail = `server ${server} and its primary, server ${self}, hold ${what}`;
      outbox.alarm({ kind: differs ? 'differs' : 'agrees', bucket, server, sequence, detail });
    }
  }

  /** Returns the next bucket after the last digested one, and its primary. */
  private choose(primaries: ReadonlySet<ServedPrimary>): Choice | undefined {
    let next: Choice | undefined;
    for (const primary of primaries) {
      for (const bucket of primary.state.buckets) {
        if (next === undefined || this.turn(bucket) < this.turn(next.bucket)) {
          next = { primary, bucket };
        }
      }
    }
    return next;
  }

  /**
   * Buckets after the last one come first. Each process begins at another bucket, because a round
   * over much data may take longer than the process lives.
   */
  private turn(bucket: BucketId): number {
    const share = ((this.incarnation - 1) * GOLDEN_RATIO) % 1;
    const last = this.last ?? Math.floor(share * this.host.view.rows.length) - 1;
    return bucket > last ? bucket - last : bucket + 2 ** 20;
  }
}
