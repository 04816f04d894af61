import { lastOf, raise } from '../../core/common/version-vector.js';
import {
  type CausalRecord,
  causalStore,
  fromStored,
  isCausalStore,
  replaces,
  strongStore,
  toStored,
} from '../../core/protocol/causal-record.js';
import type { BucketId } from '../../core/common/ids.js';
import type { View } from '../../core/view/view.js';
import type { StoredKey } from '../engine/stored-rows.js';
import { moveOf, OPENING_BRACE } from './key-move.js';
import type { StoppedServer } from './stopped-server.js';

/**
 * Moves the keys of causal namespaces. Any holder may have a write that the others lack, so the
 * records of all servers go to all holders of the new bucket, where the last writer wins.
 */
export class CausalMoves {
  constructor(
    private readonly servers: readonly StoppedServer[],
    private readonly view: View,
  ) {}

  /** Copies each misplaced record to its new bucket. Returns the number of values that it added. */
  async copy(): Promise<number> {
    const { servers } = this;
    const clock = Math.max(...servers.map((server) => server.clock));
    let copied = 0;
    for (const server of servers) {
      server.clock = clock;
      await this.eachMisplaced(server, ({ bucket, key }, to) => {
        const record = fromStored(server.store.get(bucket, key)!);
        // A tombstone outlasts the record on every in-sync replica. Another holder may lack the
        // record only because a build with hash tags has put it into another bucket there.
        const from = strongStore(bucket);
        const isInSync = this.view.rows[from]?.replicas.includes(server.ordinal) === true;
        if ((isInSync || !this.wasRemoved(record, from)) && this.add(record, to)) copied += 1;
      });
    }
    return copied;
  }

  /** Deletes the misplaced records. Call it when the copies are durable. */
  async remove(): Promise<void> {
    for (const server of this.servers) {
      await this.eachMisplaced(server, ({ bucket, key }) => server.store.remove(bucket, key));
    }
  }

  private eachMisplaced(
    server: StoppedServer,
    visit: (row: StoredKey, to: BucketId) => void,
  ): Promise<void> {
    const filter = (row: StoredKey): void => {
      const move = isCausalStore(row.bucket) ? moveOf(row, this.view.parameters) : null;
      if (move?.from === row.bucket) visit(row, strongStore(move.to));
    };
    return server.eachKey(filter, this.servers, OPENING_BRACE);
  }

  /** True if a holder has seen the record deleted, and has since removed the tombstone. */
  private wasRemoved(record: CausalRecord, id: BucketId): boolean {
    return this.servers.some((server) => {
      const bucket = server.causalBucket(id);
      return bucket?.hasRemoved(record, this.view) && !bucket.has(record.key, server.store);
    });
  }

  /** Gives the record to all holders of a bucket. Returns true for a value that none had. */
  private add(record: CausalRecord, id: BucketId): boolean {
    const holders = this.servers.flatMap((server) => {
      const bucket = server.causalBucket(id);
      return bucket === null ? [] : { bucket, store: server.store };
    });
    const { key, writer, number } = record;
    const isNew = holders.every(({ bucket, store }) => !bucket.has(key, store));
    const last = Math.max(...holders.map(({ bucket }) => lastOf(bucket.known, writer)));
    for (const { bucket, store } of holders) {
      const held = bucket.get(key, store);
      if (held === null || replaces(record, held)) store.put(causalStore(id), toStored(record));
      // A new holder fetches records only if the version vectors differ. An entry stands for all
      // earlier writes of its server, so it rises only where these are.
      if ((bucket.known.get(writer) ?? 0) === last) raise(bucket.known, writer, number);
    }
    return isNew && record.value !== null;
  }
}
