import type { BucketId, Epoch, Key, LogId, Ordinal } from '../common/ids.js';
import { causalHalf, isCausalHalf, strongHalf } from '../protocol/causal-record.js';
import type { Release, ReleaseRequest } from '../protocol/messages.js';
import { type Completion, MOST_DAMAGED, type Unread } from '../protocol/outbox.js';
import type { ReplicaState } from '../replication/replica-state.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { LogRow, View } from '../view/view.js';
import { applyUnread, type DueRead, startFor } from './due-read.js';
import type { Recovered } from './log-replay.js';

/** A bucket or causal half that this server has, and that its target no longer wants here. */
interface Leaving {
  readonly target: readonly Ordinal[];
  /** See `ReleaseRequest`. */
  readonly since: Epoch;
  /** Servers of the target that have not released this copy. */
  readonly awaited: Set<Ordinal>;
  /** Awaited servers that have a lost key whose record here may be the current one. */
  readonly doubting: Set<Ordinal>;
}

/** What the buckets and causal halves of a replica need from a server that leaves. */
export interface Needs {
  /** Their repair needs nothing more from it. */
  readonly settled: BucketId[];
  /** See `Release.unproven`. */
  readonly unproven: BucketId[];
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
    return this.logsOf(() => true);
  }

  /** Unreleased logs that stay until their lost keys are written or deleted. */
  get unproven(): LogId[] {
    return this.logsOf(({ doubting }) => doubting.size > 0);
  }

  private logsOf(isWanted: (copy: Leaving) => boolean): LogId[] {
    const logs = new Set<LogId>();
    for (const [half, copy] of this.leaving) {
      const row = rowOfHalf(this.host.view, half)!;
      if (isWanted(copy) && isDue(row) && !this.isReleased(half)) logs.add(row.log);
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
        const [awaited, doubting] = [new Set(target), new Set<Ordinal>()];
        this.leaving.set(half, isSame ? known : { target, since: view.epoch, awaited, doubting });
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
  onRelease(from: Ordinal, { since, buckets, unproven }: Release): boolean {
    for (const half of unproven) {
      const copy = this.leaving.get(half);
      if (copy?.awaited.has(from) === true && since >= copy.since) copy.doubting.add(from);
    }
    let isNews = false;
    for (const half of buckets) {
      const copy = this.leaving.get(half);
      if (copy === undefined || since < copy.since || !copy.awaited.delete(from)) continue;
      copy.doubting.delete(from);
      isNews ||= copy.awaited.size === 0;
    }
    return isNews;
  }
}

/** Keys that were read in this life of the server. Each of their records is intact or lost. */
interface Span {
  readonly start: Key;
  /** The first key after them; null: there is none. */
  readonly next: Key | null;
}

/** The `start` of a read whose first pass has begun. No key is before it. */
const BEGUN = '\0';

/** Size of one step of a resumed read, in multiples of `chunkBytes`. */
const STEP_CHUNKS = 1024;
/** Reads that are kept for a bucket, because leaving servers may be at different keys. */
const MOST_SPANS = 8;

/**
 * Answers `CopyRelease`. A replica releases another server's copy when it has read its own records
 * where that is due, has repaired their damage, and has asked that server for each lost record.
 *
 * A read is due if the copies become fewer, if the bucket is new here and no backfill has found it
 * intact, and from each damaged key on. The first attempt is one pass. If a restart interrupts it,
 * it continues in logged steps, so that it ends despite further ones (M1).
 *
 * Invariant: a lost key for which a server has not answered is not before `startFor` that server.
 * So a restart and the bound of lost keys may forget the key, because the read finds it again.
 */
export class CopyCheck {
  private readonly due: Map<BucketId, DueRead>;
  /** Buckets and halves whose read a restart has interrupted. */
  private readonly resumed = new Set<BucketId>();
  /** The latest reads of each, newest first. They are logged when their repairs are durable. */
  private readonly spans = new Map<BucketId, readonly Span[]>();
  /** Buckets and halves to read, and from where. Requests share a read, as each passes all rows. */
  private readonly wanted = new Map<BucketId, Key>();
  private isReading = false;
  /** Buckets and halves of the read under way that have not begun again since. */
  private readonly reading = new Set<BucketId>();
  /** Buckets whose target has a server only until a move ends: see `LeavingReplicas`. */
  private readonly extended = new Set<BucketId>();

  constructor(
    private readonly host: ReplicationContext,
    recovered: Recovered['unread'],
    private readonly needsOf: (halves: readonly BucketId[], donor: Ordinal) => Needs,
  ) {
    this.due = new Map(recovered);
    for (const [half, { start }] of recovered) if (start !== '') this.resumed.add(half);
  }

  /** The reads that are due, for a checkpoint. */
  get unread(): Unread[] {
    const all = Array.from(this.due);
    const ofDonors = all.flatMap(([half, { donors }]) => {
      return Array.from(donors, ([donor, start]): Step => ({ half, start, donor }));
    });
    return this.grouped([...all.map(([half, { start }]) => ({ half, start })), ...ofDonors]);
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
      if (!had) {
        added.push(bucket);
        // A comparison reads only the heads of the causal records that are left of a former copy.
        const half = causalHalf(bucket);
        (store.counts(half).records > 0 ? fewer : added).push(half);
      } else if (row.target.length < former) {
        fewer.push(...halves.filter((half) => store.counts(half).records > 0));
      }
    }
    this.forgetDonors(before, view);
    this.end(ended);
    this.begin(added, true);
    this.begin(fewer, false);
  }

  /** A server that returns to a bucket gets another copy, for which its answers do not hold. */
  private forgetDonors(before: View, view: View): void {
    const steps = Array.from(this.due).flatMap(([half, { donors }]) => {
      const isWanted = (one: View, donor: Ordinal): boolean =>
        rowOfHalf(one, half)?.target.includes(donor) === true;
      return Array.from(donors.keys())
        .filter((one) => !view.members.has(one) || (isWanted(view, one) && !isWanted(before, one)))
        .map((donor): Step => ({ half, start: '', donor }));
    });
    this.advance(steps);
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

  /** See `ServerContext.readAgain`. */
  readAgain(half: BucketId, damaged: Key, answered?: ReadonlySet<Ordinal>): void {
    const { view, self } = this.host;
    const { replicas = [], target = [] } = rowOfHalf(view, half) ?? {};
    if (!replicas.includes(self) && !target.includes(self)) return;
    const key = damaged || BEGUN;
    if (this.spanOver(half, key) !== undefined) this.spans.delete(half);
    const read = this.due.get(half);
    const start = read === undefined || key < read.start ? key : read.start;
    // A backfill does not return to a key that it has passed.
    const isForNewCopy = read?.isForNewCopy === true && answered === undefined;
    const isSame = start === read?.start && isForNewCopy === read.isForNewCopy;
    const steps: Step[] = isSame ? [] : [{ half, start, isForNewCopy }];
    for (const [donor, own] of read?.donors ?? []) {
      const hasPassed = own === null || own > key;
      if (hasPassed && answered?.has(donor) === false) steps.push({ half, start: key, donor });
    }
    this.advance(steps);
  }

  onRequest(from: Ordinal, { since, buckets: asked }: ReleaseRequest): void {
    const { host } = this;
    const { view, self } = host;
    if (view.epoch < since) return;
    const own = asked.filter((half) => rowOfHalf(view, half)?.replicas.includes(self));
    const { settled, unproven } = this.needsOf(own, from);
    if (unproven.length > 0) host.send(from, { type: 'release', since, buckets: [], unproven });
    const spans = settled.map((half) => this.spans.get(half));
    const answer = (): void => {
      // A read may have begun again meanwhile.
      const read = settled.filter((half, at) => this.spans.get(half) === spans[at]);
      const damaged = new Set(host.damaged);
      this.advance(read.flatMap((half) => this.stepOf(half, from, damaged.has(half)) ?? []));
      const buckets: BucketId[] = [];
      for (const half of settled) {
        const start = startFor(this.due.get(half), from);
        if (start === null) buckets.push(half);
        else if (this.spanOver(half, start) === undefined) this.wanted.set(half, start || BEGUN);
      }
      this.read();
      if (buckets.length === 0) return;
      host.outbox.sendAfter(from, { type: 'release', since, buckets, unproven: [] });
    };
    // Repairs of strong records are not logged.
    if (host.damaged.length === 0) answer();
    else if (settled.length > 0) host.outbox.writeBack(host.expect(answer));
  }

  /** Returns the progress that the latest read makes, once `donor` has answered for lost keys. */
  private stepOf(half: BucketId, donor: Ordinal, isDamaged: boolean): Step | undefined {
    const read = this.due.get(half);
    if (read === undefined) return undefined;
    const common = isDamaged ? undefined : this.spanOver(half, read.start);
    if (common !== undefined) return { half, start: common.next };
    const own = this.spanOver(half, startFor(read, donor));
    return own && { half, start: own.next, donor };
  }

  private spanOver(half: BucketId, key: Key | null): Span | undefined {
    if (key === null) return undefined;
    return this.spans
      .get(half)
      ?.find(({ start, next }) => start <= key && (next === null || key < next));
  }

  private begin(halves: readonly BucketId[], isForNewCopy: boolean): void {
    this.advance(halves.map((half) => ({ half, start: '', isForNewCopy })));
    for (const half of halves) this.forget(half);
  }

  private end(halves: readonly BucketId[]): void {
    this.advance(halves.filter((one) => this.due.has(one)).map((half) => ({ half, start: null })));
  }

  private forget(half: BucketId): void {
    for (const one of [this.resumed, this.spans, this.wanted, this.reading]) one.delete(half);
  }

  private advance(steps: readonly Step[]): void {
    for (const unread of this.grouped(steps)) {
      applyUnread(this.due, unread);
      this.host.outbox.persist({ type: 'unread', ...unread });
    }
    for (const { half } of steps) if (!this.due.has(half)) this.forget(half);
  }

  private read(): void {
    const { host, wanted, reading } = this;
    const [first] = wanted.keys();
    if (this.isReading || first === undefined) return;
    this.isReading = true;
    const kindOf = (half: BucketId): 'pass' | 'first step' | 'later step' => {
      if (wanted.get(half)! > BEGUN) return 'later step';
      return this.resumed.has(half) ? 'first step' : 'pass';
    };
    const kind = kindOf(first);
    const halves = Array.from(wanted.keys())
      .filter((half) => isCausalHalf(half) === isCausalHalf(first) && kindOf(half) === kind)
      .toSorted((a, b) => a - b);
    const start = halves.map((half) => wanted.get(half)!).reduce((a, b) => (a < b ? a : b));
    const fresh = halves.filter((half) => this.due.get(half)!.start === '');
    this.advance(fresh.map((half) => ({ half, start: BEGUN })));
    for (const half of halves) reading.add(half);
    const token = host.expect((completion) => {
      if (completion.type === 'digested') this.onRead(halves, start, completion);
      for (const half of halves) wanted.delete(half);
      reading.clear();
      this.isReading = false;
    });
    const step = { start, bytes: STEP_CHUNKS * host.settings.chunkBytes };
    host.outbox.digest(token, halves, { isAwaited: true, ...(kind !== 'pass' && { step }) });
  }

  /** A read that has found damage is repeated, until all records that it names are lost. */
  private onRead(halves: readonly BucketId[], start: Key, digested: Digested): void {
    const { damage = [], digests, next = null } = digested;
    const areLost = this.host.areLost(damage);
    const last = damage[MOST_DAMAGED - 1]?.key;
    const named = last === undefined ? next : `${last}\0`;
    for (const [at, half] of halves.entries()) {
      if (!this.reading.has(half)) continue;
      if (digests[at] === '' && !areLost) continue;
      const span = { start, next: digests[at] === '' ? named : next };
      this.spans.set(half, [span, ...(this.spans.get(half) ?? [])].slice(0, MOST_SPANS));
    }
  }

  /** Returns the log records of these steps. Equal ones share a record. */
  private grouped(steps: readonly Step[]): Unread[] {
    const groups = new Map<string, Unread & { halves: BucketId[] }>();
    for (const { half, ...step } of steps) {
      const unread = { isForNewCopy: this.due.get(half)?.isForNewCopy ?? false, ...step };
      const name = JSON.stringify(unread);
      if (!groups.has(name)) groups.set(name, { halves: [], ...unread });
      groups.get(name)!.halves.push(half);
    }
    return Array.from(groups.values());
  }
}

/** A change of the read of one bucket or causal half. */
interface Step extends Pick<Unread, 'start' | 'donor'> {
  readonly half: BucketId;
  /** Absent: it stays as it is. */
  readonly isForNewCopy?: boolean;
}

type Digested = Extract<Completion, { type: 'digested' }>;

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
