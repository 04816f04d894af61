import type { Buffer } from 'node:buffer';

import type { ReplicaMeta } from '../../core/protocol/messages.js';
import type { Unread } from '../../core/protocol/outbox.js';
import type { PlaceId } from '../../core/protocol/server-context.js';
import type { View } from '../../core/view/view.js';
import { encodeView } from '../../wire/convert-view.js';
import { ByteWriter, readNumber } from '../codec/bytes.js';
import {
  decodeMeta,
  decodeStoredView,
  decodeUnread,
  encodeMeta,
  encodeUnread,
} from '../codec/record-codec.js';
import type { DatabaseBatch, Database } from './open.js';
import {
  ALL_METAS,
  BORN_KEY,
  decodeBytes,
  encodeBytes,
  LOG_END_KEY,
  metaKey,
  placeOf,
  REPLAY_KEY,
  SHRUNK_KEY,
  UNREAD_KEY,
  VIEW_KEY,
} from './rows.js';

/** Metas that a checkpoint encodes in one turn of the event loop. */
const METAS_AT_ONCE = 256;

/**
 * The last checkpoint without the records: the states of the replicated logs, the view, and how the
 * engine and the server's log belong together.
 */
export class Checkpoint {
  /** Size of each state in the engine, once it was loaded or written. */
  private readonly sizes = new Map<PlaceId | 'view', number>();

  constructor(private readonly database: Database) {}

  /** Size of the states and the view in the engine. */
  get bytes(): number {
    return this.sizes.values().reduce((sum, size) => sum + size, 0);
  }

  /** Puts a new checkpoint into a batch, and returns it with its size. */
  async prepare(
    metas: ReadonlyMap<PlaceId, ReplicaMeta | null>,
    view: View | null,
    replayFrom: number,
    logEnd: number,
    unread: readonly Unread[],
  ): Promise<{ readonly batch: DatabaseBatch; readonly bytes: number }> {
    const batch = this.database.batch();
    let bytes = 0;
    const put = (key: Buffer, row: Buffer): number => {
      batch.put(key, row);
      bytes += row.length;
      return row.length;
    };
    let rows = 0;
    for (const [place, meta] of metas) {
      const key = metaKey(place);
      if (meta === null) {
        batch.del(key);
        this.sizes.delete(place);
      } else this.sizes.set(place, put(key, encodeBytes(key, encodeMeta(meta))));
      if (++rows % METAS_AT_ONCE === 0) await new Promise(setImmediate);
    }
    const state = new ByteWriter();
    state.number(replayFrom);
    state.number(logEnd);
    put(REPLAY_KEY, encodeBytes(REPLAY_KEY, state.written()));
    if (unread.length === 0) batch.del(UNREAD_KEY);
    else put(UNREAD_KEY, encodeBytes(UNREAD_KEY, encodeUnread(unread)));
    if (view !== null)
      this.sizes.set('view', put(VIEW_KEY, encodeBytes(VIEW_KEY, encodeView(view))));
    return { batch, bytes };
  }

  async loadMetas(): Promise<Map<PlaceId, ReplicaMeta>> {
    const metas = new Map<PlaceId, ReplicaMeta>();
    for await (const [key, row] of this.database.iterator(ALL_METAS)) {
      this.sizes.set(placeOf(key), row.length);
      metas.set(placeOf(key), decodeMeta(decodeBytes(key, row)));
    }
    return metas;
  }

  loadView(): View | null {
    const row = this.database.getSync(VIEW_KEY);
    if (row === undefined) return null;
    this.sizes.set('view', row.length);
    return decodeStoredView(decodeBytes(VIEW_KEY, row));
  }

  loadUnread(): Unread[] {
    const row = this.database.getSync(UNREAD_KEY);
    return row === undefined ? [] : decodeUnread(decodeBytes(UNREAD_KEY, row));
  }

  /** Returns the start of the replay as of the last checkpoint; 0 if there was none. */
  loadReplayFrom(): number {
    const row = this.database.getSync(REPLAY_KEY);
    return row === undefined ? 0 : readNumber(decodeBytes(REPLAY_KEY, row));
  }

  /** End of the log when the last checkpoint was made; 0 if there was none. */
  get end(): number {
    const row = this.database.getSync(REPLAY_KEY);
    if (row === undefined) return 0;
    const state = decodeBytes(REPLAY_KEY, row);
    return readNumber(state, state.length - 8);
  }

  /** False if this start, or an earlier one that was refused, has created the engine. */
  get isKnown(): boolean {
    return [BORN_KEY, REPLAY_KEY].some((key) => this.database.getSync(key) !== undefined);
  }

  /** Records that the engine belongs to its log, before the first checkpoint. */
  async makeKnown(): Promise<void> {
    if (this.isKnown) return;
    const row = encodeBytes(BORN_KEY, new Uint8Array());
    await this.database.commit(this.database.batch().put(BORN_KEY, row));
  }

  /** See `SHRUNK_KEY`. */
  get hasShrunk(): boolean {
    return this.database.getSync(SHRUNK_KEY) !== undefined;
  }

  setShrunk(hasShrunk: boolean): Promise<void> {
    const batch = this.database.batch();
    const row = encodeBytes(SHRUNK_KEY, new Uint8Array());
    return this.database.commit(hasShrunk ? batch.put(SHRUNK_KEY, row) : batch.del(SHRUNK_KEY));
  }

  /** Returns the position that the log must reach; 0 if nothing depends on it. */
  loadLogEnd(): number {
    const ends = [REPLAY_KEY, LOG_END_KEY].map((key) => {
      const row = this.database.getSync(key);
      const state = row === undefined ? null : decodeBytes(key, row);
      return state === null ? 0 : readNumber(state, state.length - 8);
    });
    return Math.max(...ends);
  }
}
