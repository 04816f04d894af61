import { Buffer } from 'node:buffer';

import { ballotEpoch, type BucketId, type Key } from '../../core/common/ids.js';
import type { StoredRecord } from '../../core/common/operation.js';
import { isCausalStore } from '../../core/protocol/causal-record.js';
import { committedWrites } from '../../core/protocol/entry.js';
import type { ReplicaState } from '../../core/replication/replica-state.js';
import { hasBucket } from '../../core/view/bucket-spans.js';
import type { LogRow, View } from '../../core/view/view.js';
import type { StoredKey } from '../engine/stored-rows.js';
import { type KeyMove, moveOf, OPENING_BRACE } from './key-move.js';
import { NotMigrated } from './placement-check.js';
import type { StoppedServer } from './stopped-server.js';

/** One server's replica of a log. */
interface Replica {
  readonly server: StoppedServer;
  readonly state: ReplicaState;
}

/**
 * Moves the keys of hashed namespaces. The replicas of a stopped cluster may differ, and none can
 * catch up from entries that assume the former buckets. So the keys are moved between the most
 * complete replicas of the logs, the *sources*, and the other replicas are made equal to those.
 */
export class HashedMoves {
  private readonly sources = new Map<LogRow, Replica>();

  constructor(
    private readonly servers: readonly StoppedServer[],
    private readonly view: View,
  ) {
    for (const row of view.logs.values()) this.sources.set(row, chooseSource(servers, row));
  }

  /** Ends the transactions that are in doubt, because their writes assume the former buckets. */
  resolveIntents(): void {
    for (const server of this.servers) {
      for (const state of server.state.logs.values()) {
        const store = server.replay.storeOf(state);
        for (const [name, intent] of state.intents) {
          const coordinator = this.sourceOf(intent.transaction!.coordinatorBucket);
          // Without a decision, the transaction has aborted.
          const versions = coordinator.state.decisions.get(name)?.transaction?.group?.versions;
          for (const { key, value, version } of committedWrites(intent, versions ?? [])) {
            if (value === null) store.remove(state.bucketOf(key), key);
            else store.put(state.bucketOf(key), { key, value, version });
          }
        }
        state.intents.clear();
      }
    }
  }

  /**
   * Copies each misplaced record to the source of its new bucket, and returns their number. A
   * record that is there already stays, because a build with hash tags has written it later.
   */
  async copy(): Promise<number> {
    let copied = 0;
    for (const server of this.servers) {
      const visit = ({ bucket, key }: StoredKey): void => {
        const move = isCausalStore(bucket) ? null : moveOf({ bucket, key }, this.view.parameters);
        if (move === null) return;
        const { store } = this.sourceOf(move.to).server;
        const record = store.get(move.to, key) ? undefined : this.recordOf(key, move);
        if (record === undefined) return;
        store.put(move.to, record);
        copied += 1;
      };
      await server.eachKey(visit, this.servers, OPENING_BRACE);
    }
    return copied;
  }

  /**
   * Returns the newest record of a key that the source of its new bucket lacks. A build with hash
   * tags may have replayed a write of the former log into the new bucket, on the replicas of that
   * log. It has then deleted the row on those that do not hold the new bucket.
   */
  private recordOf(key: Key, { from, to }: KeyMove): StoredRecord | undefined {
    const { server: former } = this.sourceOf(from);
    const holders = this.servers.filter((one) => one === former || this.isHeld(one, to));
    const strays = holders.flatMap((one) => {
      return this.isBehind(one, to) ? [] : (one.store.get(to, key) ?? []);
    });
    return strays[0] ?? former.store.get(from, key);
  }

  private isHeld({ state }: StoppedServer, bucket: BucketId): boolean {
    return state.logs.has(this.view.rows[bucket]?.log ?? -1);
  }

  /** Deletes the misplaced records, and gives each replica the records and state of its source. */
  async align(): Promise<void> {
    const { servers, view } = this;
    for (const server of servers) {
      await server.eachKey(({ bucket, key }) => {
        if (isCausalStore(bucket)) return;
        const isMisplaced = moveOf({ bucket, key }, view.parameters)?.from === bucket;
        if (isMisplaced || !this.isHeld(server, bucket)) return server.store.remove(bucket, key);
        const source = this.sourceOf(bucket).server;
        if (source !== server) {
          if (source.store.get(bucket, key) === undefined) server.store.remove(bucket, key);
          return;
        }
        for (const other of servers.filter((one) => one !== server && this.isHeld(one, bucket))) {
          const record = server.store.get(bucket, key)!;
          if (!isEqual(record, other.store.get(bucket, key))) other.store.put(bucket, record);
        }
      }, servers);
    }
    // A key's versions must continue to rise in its new log, and its expiry must be found there.
    const states = Array.from(this.sources.values(), ({ state }) => state);
    const version = states.reduce((highest, state) => Math.max(highest, state.version), 0);
    const expires = states.some((state) => state.expiresInDefault);
    for (const { logs } of servers.map(({ state }) => state)) {
      for (const [log, state] of logs) {
        const row = view.logs.get(log);
        if (row === undefined) {
          logs.delete(log);
          continue;
        }
        const { backfill: _, ...meta } = this.sources.get(row)!.state.meta();
        state.load({ ...meta, version, life: 0, ...(expires && { expiresInDefault: true }) });
      }
    }
  }

  private sourceOf(bucket: BucketId): Replica {
    return this.sources.get(this.view.rows[bucket]!)!;
  }

  /** True if the server may have an outdated copy of the bucket. */
  private isBehind({ state: { logs, view }, ordinal }: StoppedServer, bucket: BucketId): boolean {
    const { state: source } = this.sourceOf(bucket);
    const own = logs.values().find(({ buckets }) => hasBucket(buckets, bucket));
    // A learner keeps its former records before its copy begins.
    if (own === undefined) return view?.rows[bucket]?.target.includes(ordinal) === true;
    return own.id !== source.id || own.isPartial || compare(own, source) !== 0;
  }
}

/**
 * Returns the most complete replica of a log. A repeated run chooses the same one, or one that was
 * made equal to it. Throws NotMigrated if there is none, or the log is being split or merged.
 */
export function chooseSource(servers: readonly StoppedServer[], row: LogRow): Replica {
  const isInSync = ({ ordinal }: StoppedServer): boolean => row.replicas.includes(ordinal);
  const [source] = servers
    .flatMap((server) => {
      const state = server.state.logs.get(row.log);
      if (state === undefined || state.isPartial) return [];
      const isValid = state.exact && ballotEpoch(state.newestBallot) >= row.founded;
      return isInSync(server) || isValid ? { server, state } : [];
    })
    .toSorted((a, b) => compare(b.state, a.state) || a.server.ordinal - b.server.ordinal);
  const lacksLog = servers.some((one) => isInSync(one) && !one.state.logs.has(row.log));
  if (source !== undefined && row.ending === null && !lacksLog) return source;
  throw new NotMigrated(
    `the cluster was stopped while bucket ${row.buckets[0]} was being moved; no data was changed`,
    'start it with the former version, wait until `kvs-client status` shows `health ok` and no ' +
      'move, stop it, and repeat this command',
  );
}

/** Orders replicas by how complete they are (Raft, §5.4.1). */
function compare(left: ReplicaState, right: ReplicaState): number {
  return left.newestBallot - right.newestBallot || left.last - right.last;
}

function isEqual(left: StoredRecord, right: StoredRecord | undefined): boolean {
  return left.version === right?.version && Buffer.compare(left.value, right.value) === 0;
}
