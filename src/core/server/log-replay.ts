import { hasBucket } from '../view/bucket-spans.js';
import { type KeySpace, ReplicaState } from '../replication/replica-state.js';
import { successorOf } from '../replication/successors.js';
import type { RecoveredCausal } from '../causal/causal-server.js';
import { CausalBucket, latest } from '../causal/bucket.js';
import { type CausalChange, SKIPPED } from '../protocol/causal-change.js';
import { holdersOf, mayBeFormer } from '../causal/gossip.js';
import { Marks } from '../causal/marks.js';
import { strongStore } from '../protocol/causal-record.js';
import { hasCausal } from '../view/namespace.js';
import type { Entry } from '../protocol/entry.js';
import type { BucketId, LogId, Ordinal, Sequence } from '../common/ids.js';
import type { ReplicaMeta } from '../protocol/messages.js';
import { applyUnread } from '../integrity/copy-release.js';
import type { DueReads, LogRecord, StateStore, Successor, Unread } from '../protocol/outbox.js';
import { applyDelta, type View, type ViewDelta } from '../view/view.js';

/** State that a server recovers when it starts. */
export interface Recovered {
  /** Newest view that it had adopted, or null for a new server. */
  readonly view: View | null;
  readonly logs: Map<LogId, ReplicaState>;
  /** Logs that were given up, while the checkpoint may still list them. */
  readonly gone: readonly LogId[];
  readonly causal: RecoveredCausal;
  readonly unread: DueReads;
}

/**
 * A place in the server's log from which on a replicated log begins again. Its earlier records are
 * void, and so is what they and others wrote to these buckets.
 */
export interface Replacement {
  readonly log: LogId;
  readonly position: number;
  readonly buckets: readonly BucketId[];
}

/**
 * Returns the replacements that a record stands for. `checkpointEnd`: the position up to which the
 * checkpoint has all changes but entries that were not committed.
 */
export function replacementsIn(
  position: number,
  record: LogRecord,
  checkpointEnd: number,
): Replacement[] {
  if (record.type === 'installed') {
    return [{ log: record.log, position, buckets: record.meta.buckets }];
  }
  if (record.type === 'dropped') return [{ log: record.log, position, buckets: record.buckets }];
  if (record.type !== 'regrouped' || position >= checkpointEnd) return [];
  // The checkpoint has the successors, and what the former logs wrote.
  return record.former.map((log) => ({ log, position: position + 1, buckets: [] }));
}

/**
 * Rebuilds a server from its last checkpoint and its log, in two passes. The first pass
 * (`replaced`) collects where logs were last replaced by a snapshot, dropped or regrouped: older
 * entries are void and must not touch the records that came later. The second (`replay`) applies
 * what was known to be committed and keeps the rest as prepared. Replay is idempotent, because the
 * store may already hold effects beyond the checkpoint.
 */
export class LogReplay {
  private readonly voidBefore = new Map<LogId, number>();
  /** Position at which the records of each bucket were last replaced or deleted. */
  private readonly clearedAt = new Map<BucketId, number>();
  private readonly commitPoints = new Map<LogId, Sequence>();
  private readonly logs = new Map<LogId, ReplicaState>();
  private readonly causal = new Map<BucketId, CausalBucket>();
  private readonly unread = new Map<BucketId, Unread['due']>();
  /** The store, for records at `position`: what is replaced later stays as it is. */
  private readonly guarded: StateStore;
  private position = 0;
  /**
   * Servers that left each bucket in the replayed views. A view is durable before the changes that
   * it causes in causal buckets. A server that is killed in between must still know whose writes it
   * may lack. A logged hand-over removes the entry, unless the server has left `again` before it:
   * then the hand-over may be that of the earlier time.
   */
  private readonly left = new Map<BucketId, Map<Ordinal, 'once' | 'again'>>();
  /** Number of the last causal write, and latest clock of any. */
  private number = 0;
  private clock = 0;
  private readonly marks: Marks;

  constructor(
    metas: ReadonlyMap<LogId | BucketId, ReplicaMeta>,
    private view: View | null,
    private readonly store: StateStore,
    private readonly self: Ordinal,
    unread: readonly Unread[] = [],
  ) {
    this.marks = new Marks(self);
    for (const one of unread) applyUnread(this.unread, one);
    const isVoid = (bucket: BucketId): boolean => {
      return this.position < (this.clearedAt.get(bucket) ?? 0);
    };
    this.guarded = {
      isSlow: false,
      isStarting: false,
      warm: () => true,
      get: (bucket, key) => store.get(bucket, key),
      peek: (bucket, key, isHead) => store.peek(bucket, key, isHead),
      put: (bucket, record) => (isVoid(bucket) ? 0 : store.put(bucket, record)),
      append: (bucket, record) => {
        if (!isVoid(bucket)) store.append(bucket, record);
      },
      remove: (bucket, key) => {
        if (!isVoid(bucket)) store.remove(bucket, key);
      },
      clear: (bucket) => {
        if (!isVoid(bucket)) store.clear(bucket);
      },
      fingerprint: (bucket, key) => store.fingerprint(bucket, key),
      fingerprintOf: (bucket, record) => store.fingerprintOf(bucket, record),
      counts: (bucket) => store.counts(bucket),
      countsIn: (bucket, namespace) => store.countsIn(bucket, namespace),
      prefetch: (needed) => store.prefetch(needed),
    };
    for (const [id, meta] of metas) {
      const { causal, buckets } = meta;
      if (causal !== null) {
        const bucket: number = id;
        this.number = Math.max(this.number, causal.number);
        this.clock = Math.max(this.clock, causal.clock);
        this.causalBucket(strongStore(bucket)).load(causal, store);
        continue;
      }
      const log: number = id;
      this.fresh(log, buckets).load(meta);
    }
  }

  /** First pass. */
  replaced({ log, position, buckets }: Replacement): void {
    this.voidBefore.set(log, Math.max(position, this.voidBefore.get(log) ?? 0));
    for (const bucket of buckets) {
      this.clearedAt.set(bucket, Math.max(position, this.clearedAt.get(bucket) ?? 0));
    }
  }

  /** Second pass, over the same records. */
  replay(position: number, record: LogRecord): void {
    if (record.type === 'view') {
      if (this.view === null || record.view.epoch > this.view.epoch) this.replayView(record.view);
      return;
    }
    if (record.type === 'viewDelta') {
      this.replayDelta(record.delta);
      return;
    }
    if (record.type === 'causal') {
      this.replayCausal(record.bucket, record.change);
      return;
    }
    if (record.type === 'unread') {
      applyUnread(this.unread, record);
      return;
    }
    this.position = position;
    if (record.type === 'regrouped') {
      this.regroup(record.former, record.successors);
      return;
    }
    if (position < (this.voidBefore.get(record.log) ?? 0)) return;
    switch (record.type) {
      case 'entries': {
        const state = this.stateOf(record.log);
        for (const entry of record.run.entries) this.replayEntry(state, entry, record.commitPoint);
        break;
      }
      case 'cut':
        // The cut may be below the commit point, which was reached later. What came before is void.
        this.stateOf(record.log).cutAfter(record.sequence);
        break;
      case 'committed': {
        const state = this.logs.get(record.log);
        if (state !== undefined) this.commitUpTo(state, record.sequence);
        break;
      }
      case 'installed': {
        const { log, meta } = record;
        const state = this.logs.get(log) ?? this.fresh(log, meta.buckets);
        // The checkpoint may be newer than the snapshot, or belong to an earlier replica.
        if (meta.life !== state.life) state.load(meta);
        break;
      }
      case 'received': {
        const state = this.logs.get(record.log);
        if (state?.isPartial) state.received = { records: record.records, bytes: record.bytes };
        break;
      }
      case 'copied':
        this.logs.get(record.log)?.completeCopy();
        break;
      case 'dropped':
        this.logs.get(record.log)?.load(null);
        for (const bucket of record.buckets) this.guarded.clear(bucket);
        break;
    }
  }

  /** Repeats what `Replicas` did, unless the checkpoint has it. */
  private regroup(former: readonly LogId[], successors: readonly Successor[]): void {
    const isKnown = former.some((log) => this.position < (this.voidBefore.get(log) ?? 0));
    if (isKnown) return;
    const states = former.flatMap((log) => this.logs.get(log) ?? []);
    for (const state of states) if (state.ended) state.commitAll(this.guarded);
    const keySpace = this.keySpace;
    for (const { log, buckets } of successors) {
      const parts = states.filter((state) => state.buckets.some((one) => hasBucket(buckets, one)));
      this.logs.set(log, successorOf(log, buckets, parts, keySpace, 0));
    }
    for (const state of states) state.load(null);
  }

  private get keySpace(): KeySpace {
    return this.view?.parameters ?? { bucketCount: 0, policy: '' };
  }

  private fresh(log: LogId, buckets: readonly BucketId[]): ReplicaState {
    const state = new ReplicaState(log, buckets, this.keySpace);
    this.logs.set(log, state);
    return state;
  }

  /** The view with a log was logged before any record of the log. */
  private stateOf(log: LogId): ReplicaState {
    const known = this.logs.get(log);
    if (known !== undefined) return known;
    const rows = Array.from(this.view?.logs.values() ?? []);
    const named = rows.flatMap((row) => [row, ...(row.ending ?? [])]);
    return this.fresh(log, named.find((one) => one.log === log)?.buckets ?? [0]);
  }

  finish(): Recovered {
    const gone: LogId[] = [];
    for (const [id, state] of this.logs) {
      if (state.empty) {
        this.logs.delete(id);
        gone.push(id);
      }
      state.matched = state.loggedCommit = state.commitPoint;
      state.blurredUpTo = state.last;
      // Never accept an older ballot than that of the last entry.
      state.promised = state.newestBallot;
    }
    const { view, logs, unread, number, clock } = this;
    if (view !== null) {
      this.noteWhoLeft(view);
      this.marks.keepIn(this.causal, view);
    }
    return { view, logs, gone, unread, causal: { buckets: this.causal, number, clock } };
  }

  private replayCausal(id: BucketId, change: CausalChange): void {
    if (change.marked.size > 0) {
      this.marks.replay(change.marked);
      return;
    }
    this.clock = latest(this.clock, change);
    this.number = Math.max(this.number, change.known.get(SKIPPED) ?? 0);
    for (const { writer, number } of change.records) {
      if (writer === this.self && number > this.number) this.number = number;
    }
    const bucket = this.causalBucket(id);
    const left = this.left.get(id);
    for (const server of bucket.former) {
      if (change.former?.includes(server) === false && left?.get(server) === 'once') {
        left.delete(server);
      }
    }
    bucket.apply(change, this.store, false);
  }

  private causalBucket(id: BucketId): CausalBucket {
    return this.causal.getOrInsertComputed(id, () => new CausalBucket(id, this.self));
  }

  private replayDelta(delta: ViewDelta): void {
    if (this.view !== null && delta.toEpoch <= this.view.epoch) return;
    const next = this.view === null ? null : applyDelta(this.view, delta);
    if (next === null) {
      const have = this.view?.epoch ?? 0;
      throw new Error(
        'the write-ahead log in the data directory is incomplete: it lacks a change of the ' +
          `cluster configuration between epochs ${have} and ${delta.toEpoch}`,
      );
    }
    this.replayView(next);
  }

  private replayView(next: View): void {
    const before = this.view;
    this.view = next;
    for (const [log, state] of this.logs) {
      const isAdmitted = next.logs.get(log)?.replicas.includes(this.self);
      if (isAdmitted) state.received = { records: 0, bytes: 0 };
    }
    if (before === null || !hasCausal(next)) return;
    this.marks.keepIn(this.causal, before);
    for (const [id, row] of before.rows.entries()) {
      const follower = next.rows[id];
      if (follower === undefined || follower === row) continue;
      const holders = holdersOf(follower);
      for (const server of holdersOf(row)) {
        if (holders.has(server)) continue;
        const left = this.left.get(id) ?? new Map<Ordinal, 'once' | 'again'>();
        const isAwaited = left.has(server) || this.causal.get(id)?.former.has(server) === true;
        this.left.set(id, left.set(server, isAwaited ? 'again' : 'once'));
      }
    }
  }

  /**
   * Marks servers that left a bucket as former holders. Some may have nothing left to hand on; they
   * report that when they learn that others wait for them.
   */
  private noteWhoLeft(view: View): void {
    for (const [id, servers] of this.left) {
      const row = view.rows[id];
      if (row === undefined) continue;
      if (!holdersOf(row).has(this.self) && (this.causal.get(id)?.empty ?? true)) continue;
      for (const server of servers.keys()) {
        if (!mayBeFormer(server, row, { view, self: this.self })) continue;
        const bucket = this.causalBucket(id);
        bucket.former.add(server);
        bucket.dirty = true;
      }
    }
  }

  private replayEntry(state: ReplicaState, entry: Entry, commitPoint: Sequence): void {
    if (entry.sequence <= state.last + 1) {
      // An entry replaces what was logged from its sequence on, also if the checkpoint has it.
      state.cutAfter(entry.sequence - 1);
      if (entry.sequence > state.commitPoint) state.append(entry);
    }
    this.commitUpTo(state, commitPoint);
  }

  private commitUpTo(state: ReplicaState, commitPoint: Sequence): void {
    const known = Math.max(this.commitPoints.get(state.id) ?? 0, commitPoint);
    this.commitPoints.set(state.id, known);
    while (state.commitPoint < Math.min(known, state.last)) state.commitNext(this.guarded);
  }
}
