import { hasBucket } from '../view/bucket-spans.js';
import type { DigestedLog } from '../protocol/integrity.js';
import { type DigestedRange, type Entry, EntryKind, NO_REQUEST } from '../protocol/entry.js';
import type { HostWith } from '../protocol/server-context.js';
import type { Ballot, BucketId, Key, LogId, Ordinal, Sequence } from '../common/ids.js';
import type { KeyRange } from '../common/ordered.js';
import { ScrubRest } from '../common/scrub-rest.js';
import type { Difference, DigestReport } from '../protocol/messages.js';
import { causalStore, isCausalStore, strongStore } from '../protocol/causal-record.js';
import { RecordPass } from '../protocol/record-pass.js';
import { earlierEnd, isBefore } from '../records/range-lists.js';
import type { ServedPrimary } from '../operations/serving.js';
import type { ReplicaState } from '../replication/replica-state.js';
import { ChangePhase, isUp, learnersOf } from '../view/view.js';

/** The check of one group of buckets, at their primary. */
interface Walk {
  readonly state: ReplicaState;
  readonly group: readonly BucketId[];
  range: DigestedRange;
  /** Null until the entry for the range is logged. */
  step: Step | null;
  /** When the last entry was logged, monotonic ms. */
  loggedMs: number;
}

/** A digest entry, and the reports of the replicas, the primary included. */
interface Step {
  readonly sequence: Sequence;
  /** Ballot that logged the entry. All replicas of its row were in sync before it. */
  readonly ballot: Ballot;
  readonly reports: Map<Ordinal, DigestReport>;
}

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
 * Checks the stored records (D7). At intervals a primary *walks* over the keys of its next group of
 * buckets, with one digest entry for each step. Each replica that applies it reads the first
 * records of the entry's range as of that entry, which verifies every checksum, and digests each
 * bucket. The primary compares the digests, and continues where the first replica has stopped.
 *
 * A step has limits, because the store frees nothing old meanwhile. Equal replicas stop at the same
 * key, unless one is too slow. Otherwise the step is repeated up to the earliest of their ends.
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
  private walk: Walk | null = null;
  /** The last entry of the last walk that this process has completed in each log. */
  private readonly completed = new WeakMap<ReplicaState, Sequence>();
  /** `keys`: where they were found, without the keys that were equal since. */
  private readonly different = new Map<string, { what: Difference; keys: KeyRange }>();
  /** When the last walk began, and the number of intervals until the next one. */
  private lastMs: number;
  private intervals = 1;
  /** Number of digests that this server is computing, for any log. */
  private running = 0;
  /** The first log that may have the next walk; null before the first one. */
  private turn: LogId | null = null;
  /** Number of walks that began at a group of this server's choice. */
  private chosen = 0;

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
    const present = Array.from(this.different.values(), ({ what }) => what).filter(
      ({ bucket, server }) => {
        const replicas = rows[bucket]?.replicas;
        return replicas?.[0] === this.host.self && replicas.includes(server);
      },
    );
    return present.slice(0, REPORTED);
  }

  /** Call when records are read, written or may begin to move. It wakes a resting scrub. */
  onUse(): void {
    this.uses = (this.uses + 1) % 2 ** 30;
  }

  /** Call when a record of the bucket is damaged. A bad file often damages thousands. */
  searchNear(bucket: BucketId): void {
    this.damaged.add(bucket);
    this.onUse();
  }

  /** Verifies the checksums of all records in the logs of the `damaged` buckets, on this server. */
  private search(): void {
    const rows = new Set(Array.from(this.damaged).flatMap((one) => this.host.view.rows[one] ?? []));
    const buckets = Array.from(rows).flatMap((row) => row.buckets);
    this.damaged.clear();
    this.isSearching = true;
    this.running += 1;
    const sorted = buckets.toSorted((a, b) => a - b);
    new RecordPass(this.host, sorted, 'search').run(() => {
      this.isSearching = false;
      this.running -= 1;
    });
  }

  tick(primaries: ReadonlySet<ServedPrimary>): void {
    const { now, settings } = this.host;
    if (this.damaged.size > 0 && !this.isSearching) this.search();
    if (this.rest.isResting(now, this.uses)) this.lastMs = now;
    if (this.walk !== null) this.advance(this.walk);
    const pauseMs = settings.digestEveryMs * this.intervals;
    if (this.walk !== null || now - this.lastMs < pauseMs) return;
    if (now - this.lastMs < pauseMs * WHILE_BUSY && (this.running > 0 || this.isMoving)) return;
    this.lastMs = now;
    this.intervals = 1;
    if (primaries.size > 0) this.begin(primaries);
  }

  /** Begins the next walk. A log has all its groups checked before the next log has its turn. */
  private begin(primaries: ReadonlySet<ServedPrimary>): void {
    const all = Array.from(primaries).toSorted((a, b) => a.state.id - b.state.id);
    const turn = this.turn ?? chosenOf(all, this.incarnation - 1).state.id;
    const primary = all.find(({ state }) => state.id >= turn) ?? all[0]!;
    const { state } = primary;
    this.turn = state.id + 1;
    if (!primary.ready || !primary.writable) {
      // A round that leaves out a log earns no rest.
      this.onUse();
      return;
    }
    const { lastDigest: last, buckets } = state;
    const isResumed = last !== undefined && last.sequence !== this.completed.get(state);
    let range = { storeId: buckets[0]!, start: '', end: '' };
    if (isResumed) range = { ...last.digested!, end: '' };
    else if (last === undefined) {
      range.storeId = chosenOf(buckets, this.incarnation - 1 + this.chosen++);
    } else {
      const before = this.groupOf(bucketOf(last.digested!), state).at(-1)!;
      range.storeId = buckets.find((bucket) => bucket > before) ?? buckets[0]!;
    }
    const group = this.groupOf(bucketOf(range), state);
    if (group.at(-1) !== buckets.at(-1)) this.turn = state.id;
    else if (primary === all.at(-1)) this.rest.onRoundEnd(this.host.now);
    // Little may be left of a resumed walk, and a process may not outlive the pause after it.
    this.intervals = isResumed ? 0 : this.intervalsAfter(group);
    this.walk = { state, group, range, step: null, loggedMs: this.host.now };
    this.advance(this.walk);
  }

  /** Logs the next entry of the walk, when the replicas have reported on the last one. */
  private advance(walk: Walk): void {
    const { now, settings, view } = this.host;
    const { state, group, step } = walk;
    const primary = this.primaryOf(group[0]!);
    if (primary?.state !== state) return this.giveUp();
    const patienceMs = Math.max(WHILE_BUSY * settings.digestEveryMs, 4 * settings.digestLimits.ms);
    const isLate = now - walk.loggedMs >= patienceMs;
    if (step?.ballot === primary.ballot) {
      const { replicas = [] } = view.rows[group[0]!] ?? {};
      if (!isLate && !replicas.every((one) => step.reports.has(one))) return;
      const next = this.conclude(walk, step);
      if (next === null) {
        this.completed.set(state, step.sequence);
        this.walk = null;
        return;
      }
      walk.range = next;
    }
    walk.step = null;
    if (!primary.ready || !primary.writable) return isLate ? this.giveUp() : undefined;
    const { ballot, serving } = primary;
    const details = { digested: walk.range };
    const entry = serving.log(EntryKind.Digest, state.version, details, NO_REQUEST, '', null, null);
    walk.step = { sequence: entry.sequence, ballot, reports: new Map() };
    walk.loggedMs = now;
  }

  /** Leaves the rest of the walk to the log's next turn, here or on its next primary. */
  private giveUp(): void {
    this.walk = null;
    this.onUse();
  }

  /** Compares the reports of a step. Returns the range of the next one; null after the last one. */
  private conclude({ group, range }: Walk, { reports }: Step): DigestedRange | null {
    const { self, store } = this.host;
    const { storeId, start } = range;
    const own = reports.get(self);
    if (own === undefined) return range;
    const all = Array.from(reports.values());
    const end = all.reduce((first, one) => earlierEnd(first, one.end), range.end);
    // Equal digests prove the keys up to the earliest end, wherever the others have stopped.
    const isComparable = (one: DigestReport): boolean =>
      one.digest === '' || one.digest === own.digest || (one.end === end && own.end === end);
    if (own.digest !== '' && !all.every(isComparable)) return { storeId, start, end };
    for (const [server, other] of reports) {
      if (server !== self) this.compare(group, { start, end }, own, server, other);
    }
    if (end !== '') return { storeId, start: end, end: '' };
    const hasCausal = group.some((bucket) => store.counts(causalStore(bucket)).records > 0);
    if (isCausalStore(storeId) || !hasCausal) return null;
    return { storeId: causalStore(storeId), start: '', end: '' };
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
  onEntry(state: DigestedLog, { sequence, digested }: Entry): void {
    const { host } = this;
    const { storeId, start, end } = digested!;
    const bucket = bucketOf(digested!);
    const report = (found: Pick<DigestReport, 'digest' | 'end'>): void => {
      if (host.view.rows[bucket]?.replicas.includes(host.self) !== true) return;
      host.peers.sendToPrimary(bucket, { type: 'digestReport', bucket, sequence, ...found });
    };
    const group = this.groupOf(bucket, state);
    const isExact = sequence > state.blurredUpTo && !state.isPartial;
    if (!isExact || this.running >= MOST_RUNNING) return report({ digest: '', end });
    // Causal records may differ between replicas, so only their checksums and number are verified.
    const isCausal = isCausalStore(storeId);
    this.running += 1;
    const token = host.expect((part) => {
      this.running -= 1;
      if (part.type !== 'digested') report({ digest: '', end });
      else report({ digest: isCausal ? '' : part.digests.join(' '), end: part.end });
    });
    const usual = host.settings.digestLimits;
    // A repeated step must reach its end on the slowest replica, also if the range has grown since.
    const limits = end === '' ? usual : { records: Infinity, bytes: Infinity, ms: 2 * usual.ms };
    const storeIds = isCausal ? group.map(causalStore) : group;
    host.outbox.digest(token, storeIds, { purpose: 'scrub', start, end, ...limits });
  }

  onReport(from: Ordinal, report: DigestReport): void {
    const { walk, host } = this;
    const { bucket, sequence, end } = report;
    if (walk?.step?.sequence !== sequence || bucket !== bucketOf(walk.range)) return;
    // A learner that adopted its admission before us had newer records at that entry.
    if (host.view.rows[bucket]?.replicas.includes(from) !== true) return;
    if (!isBefore(walk.range.start, end)) return;
    walk.step.reports.set(from, report);
    this.advance(walk);
  }

  /** Compares the digests that the primary and another replica have of these keys. */
  private compare(
    group: readonly BucketId[],
    keys: KeyRange,
    { digest: own, sequence }: DigestReport,
    server: Ordinal,
    { digest: other }: DigestReport,
  ): void {
    const [ours, theirs] = [own.split(' '), other.split(' ')];
    for (const [at, bucket] of group.entries()) {
      if (!ours[at] || !theirs[at]) continue;
      const name = `${bucket}/${server}`;
      const known = this.different.get(name);
      const differs = ours[at] !== theirs[at];
      const left = differs ? unionOf(keys, known?.keys) : known && restOf(known.keys, keys);
      if (left === undefined) this.different.delete(name);
      else this.different.set(name, { what: { bucket, sequence, server }, ...known, keys: left });
      if ((left === undefined) === (known === undefined)) continue;
      const { self, outbox } = this.host;
      const what = differs ? 'different records' : 'the same records again';
      const detail = `server ${server} and its primary, server ${self}, hold ${what}`;
      outbox.alarm({ kind: differs ? 'differs' : 'agrees', bucket, server, sequence, detail });
    }
  }
}

function bucketOf({ storeId }: DigestedRange): BucketId {
  return isCausalStore(storeId) ? strongStore(storeId) : storeId;
}

/** Picks another item for each `count`, because a round may outlast a process, or a log. */
function chosenOf<Item>(items: readonly Item[], count: number): Item {
  return items[Math.floor(((count * GOLDEN_RATIO) % 1) * items.length)]!;
}

/** Returns the smallest range that has both. */
function unionOf(one: KeyRange, other = one): KeyRange {
  const start: Key = one.start < other.start ? one.start : other.start;
  return { start, end: earlierEnd(one.end, other.end) === one.end ? other.end : one.end };
}

/** Returns the range without the first keys that `equal` has; undefined if none is left. */
function restOf(range: KeyRange, equal: KeyRange): KeyRange | undefined {
  if (equal.start > range.start || !isBefore(range.start, equal.end)) return range;
  if (earlierEnd(range.end, equal.end) === range.end) return undefined;
  return { start: equal.end, end: range.end };
}
