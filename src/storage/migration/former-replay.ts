import type { BucketId, Key } from '../../core/common/ids.js';
import { isCausalStore } from '../../core/protocol/causal-record.js';
import type { LogRecord, StateStore } from '../../core/protocol/outbox.js';
import type { PlaceId } from '../../core/protocol/server-context.js';
import type { ReplicaState } from '../../core/replication/replica-state.js';
import { LogReplay, type Recovered } from '../../core/server/log-replay.js';
import { hasBucket } from '../../core/view/bucket-spans.js';
import { type LogRow, NO_VIEW } from '../../core/view/view.js';
import type { Storage } from '../storage.js';
import { moveOf } from './key-move.js';

export type Writer = Pick<StateStore, 'put' | 'append' | 'remove' | 'clear'>;

/** A writer for a replay that must change nothing. */
export const NO_WRITES: Writer = {
  put: () => 0,
  append: () => undefined,
  remove: () => undefined,
  clear: () => undefined,
};

/**
 * Replays a write-ahead log that builds with and without hash tags may have written. An entry names
 * no bucket. If its log has the bucket of the key's tag, the write goes there, and removes the row
 * from the key's former bucket in that log. Otherwise only a build without hash tags can have
 * logged it, and it goes to the former bucket.
 */
export class FormerReplay {
  /** The buckets of each log that the checkpoint or the replayed records name. */
  private readonly bucketsOf = new Map<PlaceId, readonly BucketId[]>();
  /** Position at which each bucket was last replaced. `LogReplay` would check the wrong bucket. */
  private readonly clearedAt = new Map<BucketId, number>();
  private position = 0;
  /** The buckets of the log whose entries are being applied. */
  private buckets: readonly BucketId[] = [];
  /** Known from the first view on, which precedes all writes. */
  hashing = NO_VIEW.parameters;
  private readonly store: StateStore;

  /** `writer` receives all writes. Reads go to the engine of `storage`. */
  constructor(
    private readonly storage: Storage,
    private readonly writer: Writer,
  ) {
    const { store } = storage;
    this.store = {
      isSlow: false,
      isStarting: false,
      warm: () => true,
      prefetch: () => undefined,
      get: (bucket, key) => store.get(bucket, key),
      peek: (bucket, key, isHead) => store.peek(bucket, key, isHead),
      fingerprint: (bucket, key) => store.fingerprint(bucket, key),
      fingerprintOf: (bucket, record) => store.fingerprintOf(bucket, record),
      counts: (bucket) => store.counts(bucket),
      countsIn: (bucket, namespace) => store.countsIn(bucket, namespace),
      put: (bucket, record) => {
        const place = this.placeOf(bucket, record.key);
        return this.isVoid(place) ? 0 : writer.put(place, record);
      },
      append: (bucket, record) => {
        if (!this.isVoid(bucket)) writer.append(bucket, record);
      },
      remove: (bucket, key) => {
        const place = this.placeOf(bucket, key);
        if (!this.isVoid(place)) writer.remove(place, key);
      },
      clear: (bucket) => {
        if (!this.isVoid(bucket)) writer.clear(bucket);
      },
    };
  }

  /** Applies all entries, also those that are not known to be committed. Call it once. */
  async run(): Promise<Recovered> {
    const { storage } = this;
    const { metas, view, identity, store } = storage;
    for (const [log, { buckets }] of metas) this.bucketsOf.set(log, buckets);
    if (view !== null) this.note({ type: 'view', view });
    const unread = store.saved.loadUnread();
    const replay = new LogReplay(metas, view, this.store, identity.ordinal, unread);
    for (const one of await storage.replacements()) {
      replay.replaced({ ...one, buckets: [] });
      for (const bucket of one.buckets) this.clearedAt.set(bucket, one.position);
    }
    await storage.replay((position, record) => {
      this.position = position;
      this.note(record);
      replay.replay(position, record);
    });
    this.position = Infinity;
    const recovered = replay.finish();
    for (const state of recovered.logs.values()) state.commitAll(this.storeOf(state));
    return recovered;
  }

  /** Returns the store for further writes of a replica. It is valid until the next call. */
  storeOf(state: ReplicaState): StateStore {
    this.buckets = state.buckets;
    return this.store;
  }

  private note(record: LogRecord): void {
    const { bucketsOf } = this;
    if (record.type === 'view') {
      this.hashing = record.view.parameters;
      this.noteRows(record.view.logs.values());
    } else if (record.type === 'viewDelta') this.noteRows(record.delta.rows);
    else if ('log' in record) this.buckets = bucketsOf.get(record.log) ?? [];
    else if (record.type === 'regrouped') {
      const buckets = record.former.flatMap((log) => bucketsOf.get(log) ?? []);
      this.buckets = buckets.toSorted((left, right) => left - right);
    }
  }

  private noteRows(rows: Iterable<LogRow>): void {
    for (const row of rows) {
      for (const { log, buckets } of [row, ...(row.ending ?? [])]) this.bucketsOf.set(log, buckets);
    }
  }

  private isVoid(bucket: BucketId): boolean {
    return this.position < (this.clearedAt.get(bucket) ?? 0);
  }

  /** Returns the bucket for a write, and removes the row that it replaces in another one. */
  private placeOf(bucket: BucketId, key: Key): BucketId {
    // A causal change names its bucket.
    const move = isCausalStore(bucket) ? null : moveOf({ bucket, key }, this.hashing);
    if (move === null) return bucket;
    const { from, to } = move;
    if (!hasBucket(this.buckets, to)) return from;
    if (hasBucket(this.buckets, from) && !this.isVoid(from)) this.writer.remove(from, key);
    return to;
  }
}
