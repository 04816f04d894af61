import type { BucketId, Epoch, LogId, Ordinal } from '../common/ids.js';
import { causalStore, isCausalStore, strongStore } from '../protocol/causal-record.js';
import type { Release, ReleaseRequest } from '../protocol/messages.js';
import type { DueReads, Unread } from '../protocol/outbox.js';
import { RecordPass } from '../protocol/record-pass.js';
import type { ReplicaState } from '../replication/replica-state.js';
import type { HostWith } from '../protocol/server-context.js';
import type { LogRow, View } from '../view/view.js';

/** A bucket or causal store that this server has, and that its target no longer wants here. */
interface Leaving {
  readonly target: readonly Ordinal[];
  /** See `ReleaseRequest`. */
  readonly since: Epoch;
  /** Servers of the target that have not released this copy. */
  readonly awaited: Set<Ordinal>;
  /** Awaited servers that have lost records. */
  readonly damaged: Set<Ordinal>;
}

/**
 * A copy is deleted, or leaves a replica set that shrinks, only after each server of the target has
 * *released* it (M2). Being in sync is not enough, because a replica may have damage that no read
 * has met yet. This is the side of the server that leaves; `CopyCheck` is the other one.
 */
export class CopyRelease {
  private readonly leaving = new Map<BucketId, Leaving>();
  private askedMs = -Infinity;

  constructor(private readonly host: HostWith<'peers'>) {}

  isReleased(storeId: BucketId): boolean {
    const isAwaited = (this.leaving.get(storeId)?.awaited.size ?? 0) > 0;
    return !isAwaited || this.host.store.counts(storeId).records === 0;
  }

  /** Logs that are to leave this server, and only wait for their release. */
  get unreleased(): LogId[] {
    return this.logsOf(() => true);
  }

  /** Unreleased logs that wait for nothing but the replacement of lost records. */
  get keptForDamage(): LogId[] {
    const others = new Set(this.logsOf(({ awaited, damaged }) => awaited.size > damaged.size));
    return this.unreleased.filter((log) => !others.has(log));
  }

  private logsOf(isWanted: (copy: Leaving) => boolean): LogId[] {
    const logs = new Set<LogId>();
    for (const [storeId, copy] of this.leaving) {
      const row = rowOfStore(this.host.view, storeId)!;
      if (isWanted(copy) && isDue(row) && !this.isReleased(storeId)) logs.add(row.log);
    }
    return Array.from(logs);
  }

  /** Call before the roles of the host's view are taken. `before`: the view adopted last. */
  adopt(before: View): void {
    const { view, self, store } = this.host;
    for (const [bucket, row] of view.rows.entries()) {
      if (row === before.rows[bucket]) continue;
      const { target, replicas } = row;
      for (const storeId of [bucket, causalStore(bucket)]) {
        const known = this.leaving.get(storeId);
        this.leaving.delete(storeId);
        if (target.includes(self)) continue;
        if (!replicas.includes(self) && store.counts(storeId).records === 0) continue;
        // A skipped view may have had another target.
        const isSame = view.epoch === before.epoch + 1 && known && isSameSet(known.target, target);
        const [awaited, damaged] = [new Set(target), new Set<Ordinal>()];
        this.leaving.set(storeId, isSame ? known : { target, since: view.epoch, awaited, damaged });
      }
    }
    this.askedMs = -Infinity;
    this.tick();
    // The first requests are soon repeated, because a server ignores them until it has this view.
    this.askedMs -= this.host.settings.resendMs - this.host.settings.tickMs;
  }

  tick(): void {
    const { host } = this;
    if (this.leaving.size === 0 || host.now - this.askedMs < host.settings.resendMs) return;
    this.askedMs = host.now;
    const requests = new Map<string, { to: Ordinal; since: Epoch; buckets: BucketId[] }>();
    for (const [storeId, copy] of this.leaving) {
      const row = rowOfStore(host.view, storeId)!;
      if (this.isReleased(storeId)) {
        const isGone =
          !row.replicas.includes(host.self) && host.store.counts(storeId).records === 0;
        if (isGone) this.leaving.delete(storeId);
        continue;
      }
      const { since, awaited } = copy;
      for (const to of isDue(row) ? awaited : []) {
        requests.getOrInsert(`${to} ${since}`, { to, since, buckets: [] }).buckets.push(storeId);
      }
    }
    for (const { to, ...request } of requests.values()) {
      host.peers.send(to, { type: 'releaseRequest', ...request });
    }
  }

  /** Returns true if a copy is released by all servers now. */
  onRelease(from: Ordinal, { since, buckets, damaged }: Release): boolean {
    for (const storeId of damaged) {
      const copy = this.leaving.get(storeId);
      if (copy?.awaited.has(from) === true && since >= copy.since) copy.damaged.add(from);
    }
    let isNews = false;
    for (const storeId of buckets) {
      const copy = this.leaving.get(storeId);
      if (copy === undefined || since < copy.since || !copy.awaited.delete(from)) continue;
      copy.damaged.delete(from);
      isNews ||= copy.awaited.size === 0;
    }
    return isNews;
  }
}

/**
 * Answers `CopyRelease`. A replica releases another server's copy when it has no damage in the
 * bucket, and no read of its own records is due.
 *
 * A read is due if the copies become fewer, if the bucket is new here and no backfill has read it,
 * and after damage. It is one pass. Only that it is due is logged, so a restart repeats it.
 */
export class CopyCheck {
  private readonly due: Map<BucketId, Unread['due']>;
  /** Stores to read. Requests share a pass, as each passes all rows. */
  private readonly wanted = new Set<BucketId>();
  /** Those of the pass under way that have not become due again since; null without a pass. */
  private reading: Set<BucketId> | null = null;
  /** The last two passes while stores are wanted: strong and causal records have one each. */
  private passes: RecordPass[] = [];
  /** Those whose damage a pass has named. The next pass waits for their repair. */
  private readonly searched = new Set<BucketId>();
  /** Buckets whose target has a server only until a move finishes: see `LeavingReplicas`. */
  private readonly extended = new Set<BucketId>();

  constructor(
    private readonly host: HostWith<'integrity'>,
    recovered: DueReads,
    /** Lets repairs use a server that leaves. Returns the stores that they cannot repair. */
    private readonly repairFrom: (donor: Ordinal, storeIds: readonly BucketId[]) => BucketId[],
  ) {
    this.due = new Map(recovered);
  }

  /** The reads that are due, for a checkpoint. */
  get unread(): Unread[] {
    return Array.from(new Set(this.due.values()), (due) => {
      return {
        due,
        storeIds: Array.from(this.due.keys()).filter((one) => this.due.get(one) === due),
      };
    });
  }

  /** Records that were read for the releases that wait, and all that must be; 0 if none waits. */
  get progress(): { recordsChecked: number; recordsToCheck: number } {
    const { passes, wanted, host } = this;
    const recordsChecked = passes.reduce((sum, { records }) => sum + records, 0);
    let left = this.reading === null ? 0 : -passes.at(-1)!.records;
    for (const storeId of wanted) left += host.store.counts(storeId).records;
    return { recordsChecked, recordsToCheck: recordsChecked + Math.max(0, left) };
  }

  /** Call before `view` is logged, so that no crash keeps it without the reads that it causes. */
  foresee(before: View, view: View): void {
    const { self, store } = this.host;
    const [added, fewer]: [BucketId[], BucketId[]] = [[], []];
    for (const [bucket, old] of before.rows.entries()) {
      const row = view.rows[bucket];
      if (row === old) continue;
      const planned = this.plannedCopies(bucket, old, row);
      const storeIds = [bucket, causalStore(bucket)];
      if (row?.target.includes(self) !== true) continue;
      if (!isSameSet(row.target, old.target))
        for (const storeId of storeIds) this.searched.delete(storeId);
      const had = [old.target, old.replicas, row.before].some((all) => all.includes(self));
      // A server that was about to leave may take the place of another one in a set that shrinks.
      const former = old.target.includes(self) ? planned : row.replicas.length;
      if (!had) {
        added.push(bucket);
        // A comparison reads only the heads of the causal records that are left of a former copy.
        const storeId = causalStore(bucket);
        (store.counts(storeId).records > 0 ? fewer : added).push(storeId);
      } else if (row.target.length < former) {
        fewer.push(...storeIds.filter((storeId) => store.counts(storeId).records > 0));
      }
    }
    const fresh = added.filter((storeId) => this.due.get(storeId) !== 'pass');
    this.mark(fresh, 'backfill');
    this.mark(fewer, 'pass');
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
  onCopied({ buckets }: ReplicaState): void {
    const storeIds = [...buckets, ...buckets.map(causalStore)];
    const read = storeIds.filter((storeId) => this.due.get(storeId) === 'backfill');
    this.mark(read, 'none');
  }

  onRequest(from: Ordinal, { since, buckets: asked }: ReleaseRequest): void {
    const { host, due, searched } = this;
    const { view, self } = host;
    if (view.epoch < since) return;
    const own = asked.filter((storeId) => rowOfStore(view, storeId)?.replicas.includes(self));
    const unrepaired = new Set(host.integrity.damaged);
    const buckets: BucketId[] = [];
    for (const storeId of own) {
      if (!unrepaired.has(storeId)) searched.delete(storeId);
      if (!unrepaired.has(storeId) && !due.has(storeId)) buckets.push(storeId);
      else if (!searched.has(storeId)) this.wanted.add(storeId);
    }
    const damaged = this.repairFrom(from, own).filter((storeId) => searched.has(storeId));
    this.read();
    if (buckets.length + damaged.length === 0) return;
    host.outbox.sendAfter(from, { type: 'release', since, buckets, damaged });
  }

  mark(all: readonly BucketId[], due: Unread['due']): void {
    for (const storeId of all) this.reading?.delete(storeId);
    const storeIds = all.filter((storeId) => (this.due.get(storeId) ?? 'none') !== due);
    if (storeIds.length === 0) return;
    applyUnread(this.due, { storeIds, due });
    this.host.outbox.persist({ type: 'unread', storeIds, due });
  }

  private read(): void {
    const { host, wanted } = this;
    const [first] = wanted;
    if (this.reading !== null || first === undefined) return;
    const storeIds = Array.from(wanted)
      .filter((storeId) => isCausalStore(storeId) === isCausalStore(first))
      .toSorted((a, b) => a - b);
    const reading = (this.reading = new Set(storeIds));
    const pass = new RecordPass(host, storeIds, 'release');
    this.passes = [...this.passes.slice(-1), pass];
    pass.run((intact) => {
      this.reading = null;
      for (const storeId of storeIds) wanted.delete(storeId);
      if (wanted.size === 0) this.passes = [];
      // The pass may have seen repairs that are not durable yet.
      const unrepaired = new Set(host.integrity.damaged);
      for (const storeId of storeIds) if (unrepaired.has(storeId)) this.searched.add(storeId);
      const read = Array.from(intact).filter((one) => reading.has(one) && !unrepaired.has(one));
      this.mark(read, 'none');
      this.read();
    });
  }
}

/** Applies a log record. A running server and the replay of its log both use it. */
export function applyUnread(all: Map<BucketId, Unread['due']>, { storeIds, due }: Unread): void {
  for (const storeId of storeIds) {
    if (due === 'none') all.delete(storeId);
    else all.set(storeId, due);
  }
}

function isExtended(old: LogRow, { target, before }: LogRow): boolean {
  const isAppended = target.slice(0, -1).join() === old.target.join();
  return isAppended && target.length > before.length && before.includes(target.at(-1)!);
}

function isDue({ ending, target, replicas }: LogRow): boolean {
  return ending === null && target.every((one) => replicas.includes(one));
}

function rowOfStore({ rows }: View, storeId: BucketId): LogRow | undefined {
  return rows[isCausalStore(storeId) ? strongStore(storeId) : storeId];
}

function isSameSet(one: readonly Ordinal[], other: readonly Ordinal[]): boolean {
  return one.length === other.length && one.every((server) => other.includes(server));
}
