import { CausalBucket, metaOf } from '../../core/causal/bucket.js';
import { holdersOf } from '../../core/causal/gossip.js';
import type { BucketId, Ordinal } from '../../core/common/ids.js';
import { causalStore } from '../../core/protocol/causal-record.js';
import type { ReplicaMeta } from '../../core/protocol/messages.js';
import type { PlaceId } from '../../core/protocol/server-context.js';
import type { Recovered } from '../../core/server/log-replay.js';
import type { Engine } from '../engine/engine.js';
import type { StoredKey } from '../engine/stored-rows.js';
import type { Storage } from '../storage.js';
import { FormerReplay, type Writer } from './former-replay.js';

/** A pass over the keys waits for the engines when one has this number of bytes in memory. */
const OVERLAY_BYTES = 32 * 1024 * 1024;

/** The data of a server that does not run, with all entries of its log applied. */
export class StoppedServer {
  readonly store: Engine;
  readonly ordinal: Ordinal;
  /** No causal record here has a later clock. */
  clock: number;
  /** The places that the last checkpoint has. */
  private places: PlaceId[];

  private constructor(
    readonly storage: Storage,
    readonly replay: FormerReplay,
    readonly state: Recovered,
  ) {
    this.store = storage.store;
    this.ordinal = storage.identity.ordinal;
    this.clock = state.causal.clock;
    this.places = Array.from(storage.metas.keys());
  }

  /** `writer` receives the writes of the replay. */
  static async replayed(storage: Storage, writer: Writer): Promise<StoppedServer> {
    const replay = new FormerReplay(storage, writer);
    return new StoppedServer(storage, replay, await replay.run());
  }

  /** Returns the state of a causal bucket; null if this server does not hold it. */
  causalBucket(id: BucketId): CausalBucket | null {
    const { view, causal } = this.state;
    const row = view?.rows[id];
    const isHolder = row !== undefined && holdersOf(row).has(this.ordinal);
    if (!isHolder && (causal.buckets.get(id)?.empty ?? true)) return null;
    return causal.buckets.getOrInsertComputed(id, () => new CausalBucket(id, this.ordinal));
  }

  /** Visits the keys that are stored at the call. `visit` may write to the stores of `written`. */
  async eachKey(
    visit: (row: StoredKey) => void,
    written: readonly StoppedServer[] = [this],
    byte?: number,
  ): Promise<void> {
    for await (const rows of this.store.storedKeys(byte)) {
      for (const row of rows) {
        visit(row);
        for (const { store } of written) {
          if (store.overlayBytes > OVERLAY_BYTES) await store.settled();
        }
      }
    }
  }

  /** Makes the records durable, then the state, and deletes the write-ahead log. */
  async save(view = this.state.view): Promise<void> {
    const { logs, causal, unread } = this.state;
    const metas = new Map<PlaceId, ReplicaMeta | null>(this.places.map((place) => [place, null]));
    for (const [log, state] of logs) metas.set(log, state.meta());
    for (const [id, bucket] of causal.buckets) {
      metas.set(causalStore(id), metaOf(bucket.meta(causal.number, this.clock)));
    }
    const due = Array.from(unread, ([storeId, read]) => ({ storeIds: [storeId], due: read }));
    await this.storage.replaceLog(metas, view, due);
    this.places = Array.from(metas.keys());
  }
}
