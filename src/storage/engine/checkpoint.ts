import type { Buffer } from 'node:buffer';

import type { ReplicaMeta } from '../../core/protocol/messages.js';
import type { PlaceId } from '../../core/protocol/server-context.js';
import type { View } from '../../core/view/view.js';
import { ByteWriter, readNumber } from '../codec/bytes.js';
import {
  decodeMeta,
  decodeStoredView,
  encodeMeta,
  encodeStoredView,
} from '../codec/record-codec.js';
import { StorageError } from '../storage-error.js';
import type { Database } from './open.js';
import {
  ALL_METAS,
  BORN_KEY,
  decodeBytes,
  encodeBytes,
  LOG_END_KEY,
  metaKey,
  placeOf,
  REPLAY_KEY,
  VIEW_KEY,
} from './rows.js';

/** Metas that a checkpoint encodes in one turn of the event loop. */
const METAS_AT_ONCE = 256;

/** Size of the row with the start of the replay and the end of the log. */
const STATE_BYTES = 16;
const ROWS_IN_LOG =
  'An earlier kvs was killed here and left data in a form that this kvs does not read. Nothing ' +
  'was changed. Start the earlier kvs once and stop it with SIGTERM, then start this one.';

/**
 * The last checkpoint without the records: the states of the replicated logs, the view, and how the
 * engine and the server's log belong together.
 */
export class Checkpoint {
  constructor(private readonly database: Database) {}

  /** Puts a new checkpoint into a batch, and returns it with its size. */
  async prepare(
    metas: ReadonlyMap<PlaceId, ReplicaMeta | null>,
    view: View | null,
    replayFrom: number,
    logEnd: number,
  ): Promise<{ readonly batch: ReturnType<Database['batch']>; readonly bytes: number }> {
    const batch = this.database.batch();
    let bytes = 0;
    const put = (key: Buffer, row: Buffer): void => {
      batch.put(key, row);
      bytes += row.length;
    };
    let rows = 0;
    for (const [place, meta] of metas) {
      const key = metaKey(place);
      if (meta === null) batch.del(key);
      else put(key, encodeBytes(key, encodeMeta(meta)));
      if (++rows % METAS_AT_ONCE === 0) await new Promise(setImmediate);
    }
    const state = new ByteWriter();
    state.number(replayFrom);
    state.number(logEnd);
    put(REPLAY_KEY, encodeBytes(REPLAY_KEY, state.written()));
    if (view !== null) put(VIEW_KEY, encodeBytes(VIEW_KEY, encodeStoredView(view)));
    return { batch, bytes };
  }

  async loadMetas(view: View | null): Promise<Map<PlaceId, ReplicaMeta>> {
    const metas = new Map<PlaceId, ReplicaMeta>();
    for await (const [key, row] of this.database.iterator(ALL_METAS)) {
      const place: number = placeOf(key);
      const meta = decodeMeta(decodeBytes(key, row));
      // Earlier builds did not store the buckets of a log.
      const buckets = meta.buckets.length > 0 ? meta.buckets : view?.logs.get(place)?.buckets;
      metas.set(place, { ...meta, buckets: buckets ?? [] });
    }
    return metas;
  }

  loadView(): View | null {
    const row = this.database.getSync(VIEW_KEY);
    if (row === undefined) return null;
    return decodeStoredView(decodeBytes(VIEW_KEY, row));
  }

  /**
   * Returns the start of the replay as of the last checkpoint; 0 if there was none. Throws
   * StorageError if an earlier kvs left rows in the log that it did not write here.
   */
  loadReplayFrom(): number {
    const row = this.database.getSync(REPLAY_KEY);
    if (row === undefined) return 0;
    const state = decodeBytes(REPLAY_KEY, row);
    if (state.length > STATE_BYTES) throw new StorageError('UNKNOWN_FORMAT', ROWS_IN_LOG);
    return readNumber(state);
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
    await this.database.put(BORN_KEY, encodeBytes(BORN_KEY, new Uint8Array()), { sync: true });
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
