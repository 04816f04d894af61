import type { BucketId, Epoch, LogId, Ordinal } from '../common/ids.js';
import { causalHalf, isCausalHalf, strongHalf } from '../protocol/causal-record.js';
import type { Release, ReleaseRequest } from '../protocol/messages.js';
import type { ReplicaState } from '../replication/replica-state.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { LogRow, View } from '../view/view.js';

/** A bucket or causal half that this server has, and that its target no longer wants here. */
interface Leaving {
  readonly target: readonly Ordinal[];
  /** The servers that had the bucket together with this one; empty if they are unknown. */
  readonly former: readonly Ordinal[];
  /** See `ReleaseRequest`. Not 0 if the copies become fewer. */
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
      const old = before.rows[bucket];
      if (row === old) continue;
      const { target, replicas } = row;
      for (const half of [bucket, causalHalf(bucket)]) {
        const known = this.leaving.get(half);
        this.leaving.delete(half);
        if (target.includes(self)) continue;
        if (!replicas.includes(self) && store.counts(half).records === 0) continue;
        const former = known?.former ?? formerOf(row, self) ?? formerOf(old, self) ?? [];
        // Otherwise a new copy takes the place of this one: see `CopyCheck.owed`.
        const since = target.length < former.length ? view.epoch : 0;
        // A skipped view may have had another target.
        const isKnown = since === 0 || view.epoch === before.epoch + 1;
        const isSame = isKnown && known !== undefined && isSameSet(known.target, target);
        this.leaving.set(
          half,
          isSame ? known : { target, former, since, awaited: new Set(target) },
        );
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

/**
 * Answers `CopyRelease`. A replica releases another server's copy when it has read its own records
 * where that is due, has repaired their damage, and has asked that server for each lost record.
 */
export class CopyCheck {
  /** Epoch in which each bucket and causal half was last read completely. */
  private readonly readIn = new Map<BucketId, Epoch>();
  /**
   * Buckets and halves that are new to this server, and that no backfill has found intact. A
   * restart forgets them, because a read that each restart repeats could keep a move from ending.
   */
  private readonly owed = new Set<BucketId>();
  /** Buckets and halves to read. Requests share a read, because each passes all rows. */
  private readonly unread = new Set<BucketId>();
  private isReading = false;

  constructor(
    private readonly host: ReplicationContext,
    /** Returns the buckets and causal halves whose repair needs nothing more from that server. */
    private readonly settled: (halves: readonly BucketId[], donor: Ordinal) => readonly BucketId[],
  ) {}

  /** `before`: the view adopted last. */
  adopt(before: View): void {
    const { view, self } = this.host;
    for (const [bucket, old] of before.rows.entries()) {
      const row = view.rows[bucket];
      if (row === old || row?.target.includes(self) !== true) continue;
      const had = [old.target, old.replicas, row.before].some((all) => all.includes(self));
      if (!had) this.owed.add(bucket).add(causalHalf(bucket));
    }
  }

  /** Call at the end of a backfill, which has read all records. */
  onCopied({ buckets, hasLost }: ReplicaState): void {
    for (const half of [...buckets, ...buckets.map(causalHalf)]) {
      if (hasLost) this.owed.add(half);
      else this.owed.delete(half);
    }
  }

  onRequest(from: Ordinal, { since, buckets: asked }: ReleaseRequest): void {
    const { host } = this;
    const { view, self } = host;
    if (view.epoch < since) return;
    const own = asked.filter((half) => rowOfHalf(view, half)?.replicas.includes(self));
    const settled = this.settled(own, from);
    const isRead = (half: BucketId): boolean =>
      !this.owed.has(half) && (this.readIn.get(half) ?? 0) >= since;
    for (const half of settled) if (!isRead(half)) this.unread.add(half);
    this.read();
    const buckets = settled.filter(isRead);
    if (buckets.length === 0) return;
    const answer = (): void => host.outbox.sendAfter(from, { type: 'release', since, buckets });
    // Repairs of strong records are not logged.
    if (host.damaged.length === 0) answer();
    else host.outbox.writeBack(host.expect(answer));
  }

  private read(): void {
    const { host } = this;
    if (this.isReading || this.unread.size === 0) return;
    this.isReading = true;
    const halves = Array.from(this.unread);
    const { epoch } = host.view;
    const isCausal = isCausalHalf(halves[0]!);
    const buckets = halves
      .filter((half) => isCausalHalf(half) === isCausal)
      .toSorted((a, b) => a - b);
    const token = host.expect((completion) => {
      this.isReading = false;
      for (const half of buckets) this.unread.delete(half);
      if (completion.type !== 'digested') return;
      // A digest names only the first damaged records, so it is repeated after their repair.
      const areLost = host.areLost(completion.damage);
      for (const [at, half] of buckets.entries()) {
        if (!areLost && completion.digests[at] === '') continue;
        this.readIn.set(half, epoch);
        this.owed.delete(half);
      }
    });
    host.outbox.digest(token, buckets);
  }
}

function isDue({ ending, target, replicas }: LogRow): boolean {
  return ending === null && target.every((one) => replicas.includes(one));
}

function rowOfHalf({ rows }: View, half: BucketId): LogRow | undefined {
  return rows[isCausalHalf(half) ? strongHalf(half) : half];
}

/** Returns the servers of a log before the running view change, if `server` is among them. */
function formerOf(row: LogRow | undefined, server: Ordinal): readonly Ordinal[] | undefined {
  const servers = row?.before.length === 0 ? row.replicas : row?.before;
  return servers?.includes(server) === true ? servers : undefined;
}

function isSameSet(one: readonly Ordinal[], other: readonly Ordinal[]): boolean {
  return one.length === other.length && one.every((server) => other.includes(server));
}
