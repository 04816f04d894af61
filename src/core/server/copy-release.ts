import type { BucketId, Epoch, Key, LogId, Ordinal } from '../common/ids.js';
import { causalHalf, isCausalHalf, strongHalf } from '../protocol/causal-record.js';
import type { Release, ReleaseRequest } from '../protocol/messages.js';
import type { Unread } from '../protocol/outbox.js';
import type { ReplicaState } from '../replication/replica-state.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { LogRow, View } from '../view/view.js';
import type { Recovered } from './log-replay.js';

/** A bucket or causal half that this server has, and that its target no longer wants here. */
interface Leaving {
  readonly target: readonly Ordinal[];
  /** See `ReleaseRequest`. */
  readonly since: Epoch;
  /** Servers of the target that have not released this copy. */
  readonly awaited: Set<Ordinal>;
}

/**
 * A copy is deleted, or leaves a replica set that shrinks, only after each server of the target has
 * *released* it (M2). Being in sync is not enough, because a replica may have damage that no read
 * has met yet. This is the side of the server that leaves; `CopyCheck` is the other one.
 */
export class CopyRelease {
  private readonly leaving = new Map<BucketId, Leaving>();
  private askedMs = -Infinity;

  constructor(private readonly host: ReplicationContext) {}

  isReleased(half: BucketId): boolean {
    const isAwaited = (this.leaving.get(half)?.awaited.size ?? 0) > 0;
    return !isAwaited || this.host.store.counts(half).records === 0;
  }

  /** Logs that are to leave this server, and only wait for their release. */
  get unreleased(): LogId[] {
    const logs = new Set<LogId>();
    for (const half of this.leaving.keys()) {
      const row = rowOfHalf(this.host.view, half)!;
      if (isDue(row) && !this.isReleased(half)) logs.add(row.log);
    }
    return Array.from(logs);
  }

  /** Call before the roles of the host's view are taken. `before`: the view adopted last. */
  adopt(before: View): void {
    const { view, self, store } = this.host;
    for (const [bucket, row] of view.rows.entries()) {
      if (row === before.rows[bucket]) continue;
      const { target, replicas } = row;
      for (const half of [bucket, causalHalf(bucket)]) {
        const known = this.leaving.get(half);
        this.leaving.delete(half);
        if (target.includes(self)) continue;
        if (!replicas.includes(self) && store.counts(half).records === 0) continue;
        // A skipped view may have had another target.
        const isSame = view.epoch === before.epoch + 1 && known && isSameSet(known.target, target);
        const awaited = new Set(target);
        this.leaving.set(half, isSame ? known : { target, since: view.epoch, awaited });
      }
    }
    this.askedMs = -Infinity;
    this.tick();
  }

  tick(): void {
    const { host } = this;
    if (this.leaving.size === 0 || host.now - this.askedMs < host.settings.resendMs) return;
    this.askedMs = host.now;
    const requests = new Map<string, { to: Ordinal; since: Epoch; buckets: BucketId[] }>();
    for (const [half, copy] of this.leaving) {
      const row = rowOfHalf(host.view, half)!;
      if (this.isReleased(half)) {
        const isGone = !row.replicas.includes(host.self) && host.store.counts(half).records === 0;
        if (isGone) this.leaving.delete(half);
        continue;
      }
      const { since, awaited } = copy;
      for (const to of isDue(row) ? awaited : []) {
        const request = requests.get(`${to} ${since}`) ?? { to, since, buckets: [] };
        requests.set(`${to} ${since}`, request);
        request.buckets.push(half);
      }
    }
    for (const { to, ...request } of requests.values()) {
      host.send(to, { type: 'releaseRequest', ...request });
    }
  }

  /** Returns true if a copy is released by all servers now. */
  onRelease(from: Ordinal, { since, buckets }: Release): boolean {
    let isNews = false;
    for (const half of buckets) {
      const copy = this.leaving.get(half);
      if (copy === undefined || since < copy.since || !copy.awaited.delete(from)) continue;
      isNews ||= copy.awaited.size === 0;
    }
    return isNews;
  }
}

/** The read of a bucket or causal half that a release waits for. */
interface DueRead {
  /** The records before this key are read and repaired. It is logged. */
  start: Key;
  /** The next `start`, as soon as the repairs are durable; null: the end. */
  reached?: Key | null;
  /** True if a restart has interrupted it. */
  readonly isResumed: boolean;
  /** See `Unread`. */
  readonly isForNewCopy: boolean;
}

/** The `start` of a read whose first pass has begun. No key is before it. */
const BEGUN = '\0';

/** Size of one step of a resumed read, in multiples of `chunkBytes`. */
const STEP_CHUNKS = 1024;

/**
 * Answers `CopyRelease`. A replica releases another server's copy when it has read its own records
 * where that is due, has repaired their damage, and has asked that server for each lost record.
 *
 * A read is due if the copies become fewer, or if the bucket is new here and no backfill has found
 * it intact. The first attempt is one pass, which also finds rows that have vanished. If a
 * restart interrupts it, it goes on in logged steps, so that it ends despite further ones (M1).
 */
export class CopyCheck {
  private readonly due = new Map<BucketId, DueRead>();
  /** Buckets and halves to read. Requests share a read, because each passes all rows. */
  private readonly wanted = new Set<BucketId>();
  private isReading = false;
  /** Buckets whose target has a server only until a move ends: see `LeavingReplicas`. */
  private readonly extended = new Set<BucketId>();

  constructor(
    private readonly host: ReplicationContext,
    recovered: Recovered['unread'],
    /** Returns the buckets and causal halves whose repair needs nothing more from that server. */
    private readonly settled: (halves: readonly BucketId[], donor: Ordinal) => readonly BucketId[],
  ) {
    for (const [half, read] of recovered)
      this.due.set(half, { ...read, isResumed: read.start !== '' });
  }

  /** The reads that are due, for a checkpoint. */
  get unread(): Unread[] {
    return this.grouped(Array.from(this.due, ([half, { start }]) => [half, start]));
  }

  /** Call before `view` is logged, so that no crash keeps it without the reads that it causes. */
  foresee(before: View, view: View): void {
    const { self, store } = this.host;
    const [added, fewer, ended]: [BucketId[], BucketId[], BucketId[]] = [[], [], []];
    for (const [bucket, old] of before.rows.entries()) {
      const row = view.rows[bucket];
      if (row === old) continue;
      const planned = this.plannedCopies(bucket, old, row);
      const halves = [bucket, causalHalf(bucket)];
      if (row?.target.includes(self) !== true) {
        if (row?.replicas.includes(self) !== true) ended.push(...halves);
        continue;
      }
      const had = [old.target, old.replicas, row.before].some((all) => all.includes(self));
      // A server that was about to leave may take the place of another one in a set that shrinks.
      const former = old.target.includes(self) ? planned : row.replicas.length;
      if (!had) added.push(...halves);
      else if (row.target.length < former) {
        fewer.push(...halves.filter((half) => store.counts(half).records > 0));
      }
    }
    this.end(ended);
    this.begin(added, true);
    this.begin(fewer, false);
  }

  /** Returns the number of copies that the plan had in `old`, and notes if `row` is extended. */
  private plannedCopies(bucket: BucketId, old: LogRow, row: LogRow | undefined): number {
    const copies = old.target.length - Number(this.extended.has(bucket));
    if (row?.target.join() !== old.target.join()) {
      if (row !== undefined && isExtended(old, row)) this.extended.add(bucket);
      else this.extended.delete(bucket);
    }
    // This also holds if the extension came before a restart, or in a skipped view.
    return Math.min(copies, old.before.length || Infinity);
  }

  /** Call at the end of a backfill, which has read all records. */
  onCopied({ buckets, hasLost }: ReplicaState): void {
    const halves = [...buckets, ...buckets.map(causalHalf)];
    const fewer = new Set(halves.filter((half) => this.due.get(half)?.isForNewCopy === false));
    const others = halves.filter((half) => !fewer.has(half));
    if (hasLost) {
      this.begin(others, true);
      this.begin(Array.from(fewer), false);
    } else this.end(others);
  }

  onRequest(from: Ordinal, { since, buckets: asked }: ReleaseRequest): void {
    const { host } = this;
    const { view, self } = host;
    if (view.epoch < since) return;
    const own = asked.filter((half) => rowOfHalf(view, half)?.replicas.includes(self));
    const settled = this.settled(own, from);
    const steps = settled.flatMap((half): Step[] => {
      const reached = this.due.get(half)?.reached;
      return reached === undefined ? [] : [[half, reached]];
    });
    const answer = (): void => {
      // A read may have begun again meanwhile.
      this.advance(steps.filter(([half, reached]) => this.due.get(half)?.reached === reached));
      for (const half of settled) if (this.due.has(half)) this.wanted.add(half);
      this.read();
      const buckets = settled.filter((half) => !this.due.has(half));
      if (buckets.length > 0) host.outbox.sendAfter(from, { type: 'release', since, buckets });
    };
    // Repairs of strong records are not logged.
    if (host.damaged.length === 0) answer();
    else if (settled.length > 0) host.outbox.writeBack(host.expect(answer));
  }

  private begin(halves: readonly BucketId[], isForNewCopy: boolean): void {
    for (const half of halves) this.due.set(half, { start: '', isResumed: false, isForNewCopy });
    this.advance(halves.map((half) => [half, '']));
  }

  private end(halves: readonly BucketId[]): void {
    this.advance(halves.filter((half) => this.due.has(half)).map((half) => [half, null]));
  }

  private advance(steps: readonly Step[]): void {
    for (const [half, start] of steps) {
      if (start === null) this.due.delete(half);
      else Object.assign(this.due.get(half)!, { start, reached: undefined });
    }
    for (const unread of this.grouped(steps))
      this.host.outbox.persist({ type: 'unread', ...unread });
  }

  private read(): void {
    const { host } = this;
    if (this.isReading) return;
    const all = Array.from(this.wanted).filter((half) => {
      const read = this.due.get(half);
      if (read === undefined || read.reached !== undefined) this.wanted.delete(half);
      return this.wanted.has(half);
    });
    if (all.length === 0) return;
    this.isReading = true;
    const { isResumed } = this.due.get(all[0]!)!;
    const halves = all
      .filter((half) => isCausalHalf(half) === isCausalHalf(all[0]!))
      .filter((half) => this.due.get(half)!.isResumed === isResumed)
      .toSorted((a, b) => a - b);
    const reads = halves.map((half) => this.due.get(half)!);
    this.advance(halves.filter((_, at) => reads[at]!.start === '').map((half) => [half, BEGUN]));
    const token = host.expect((completion) => {
      this.isReading = false;
      for (const half of halves) this.wanted.delete(half);
      if (completion.type !== 'digested') return;
      const { damage, digests, next = null } = completion;
      // A digest names only the first damaged records, so it is repeated after their repair.
      const areLost = host.areLost(damage);
      for (const [at, read] of reads.entries()) {
        const isFurther = next === null || next > read.start;
        if (isFurther && (areLost || digests[at] !== '')) read.reached = next;
      }
    });
    const start = reads.map((read) => read.start).reduce((a, b) => (a < b ? a : b));
    const step = { start, bytes: STEP_CHUNKS * host.settings.chunkBytes };
    host.outbox.digest(token, halves, { isAwaited: true, ...(isResumed && { step }) });
  }

  private grouped(steps: readonly Step[]): Unread[] {
    const groups = new Map<string, Unread & { halves: BucketId[] }>();
    for (const [half, start] of steps) {
      const isForNewCopy = this.due.get(half)?.isForNewCopy ?? false;
      const name = JSON.stringify([start, isForNewCopy]);
      if (!groups.has(name)) groups.set(name, { halves: [], start, isForNewCopy });
      groups.get(name)!.halves.push(half);
    }
    return Array.from(groups.values());
  }
}

/** A bucket or causal half, and its new `Unread.start`. */
type Step = readonly [half: BucketId, start: Key | null];

function isExtended(old: LogRow, { target, before }: LogRow): boolean {
  const isAppended = target.slice(0, -1).join() === old.target.join();
  return isAppended && target.length > before.length && before.includes(target.at(-1)!);
}

function isDue({ ending, target, replicas }: LogRow): boolean {
  return ending === null && target.every((one) => replicas.includes(one));
}

function rowOfHalf({ rows }: View, half: BucketId): LogRow | undefined {
  return rows[isCausalHalf(half) ? strongHalf(half) : half];
}

function isSameSet(one: readonly Ordinal[], other: readonly Ordinal[]): boolean {
  return one.length === other.length && one.every((server) => other.includes(server));
}
