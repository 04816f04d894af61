import { assert } from '../common/assert.js';
import type { ReplicaState } from './replica-state.js';
import { keepCommitted } from './lineage.js';
import type { ReplicationContext } from './replication-context.js';
import type { Epoch, Ordinal } from '../common/ids.js';
import type { StoredRecord } from '../common/operation.js';
import type { ReplicaMeta, LearnProbe, SnapshotChunk } from '../protocol/messages.js';
import { wholeOf } from '../protocol/meta-pieces.js';

/**
 * The receiving end of a catch-up. A replica that is not in sync reports what it holds, then
 * receives log entries (through `secondary.ts`) or a snapshot. It has no other role before the view
 * leader has admitted it.
 *
 * A snapshot overwrites local records, so a stray chunk would be fatal. A chunk must have the
 * transfer number of the last answer to a probe. Each serves once.
 */
export class CatchUpReceiver {
  private offered = 0;
  private from: Ordinal = 0;
  /** Received pieces of the state other than records. See `piecesOf`. */
  private pieces: ReplicaMeta[] = [];
  private phase: 'idle' | 'voiding' | 'installing' = 'idle';
  /** Number of chunks given to the store, and of those that it has made durable. */
  private asked = 0;
  private done = 0;
  /** Records of the last installed snapshot, and the view change in which it was installed. */
  private taken = 0;
  private takenIn: Epoch = 0;

  constructor(private readonly state: ReplicaState) {}

  /** True while the records here are an incomplete snapshot, which nothing else may touch. */
  get busy(): boolean {
    return this.phase !== 'idle';
  }

  onProbe(from: Ordinal, message: LearnProbe, transfer: number, host: ReplicationContext): void {
    const { id, commitPoint, commitBallot, last } = this.state;
    this.promise(message.ballot);
    // Otherwise the log does not say durably yet that the former copy is void: see `onVoided`.
    if (this.state.empty && this.phase !== 'voiding') this.clear(host);
    this.phase = 'idle';
    this.offered = transfer;
    this.from = from;
    const taken = this.takenIn === host.view.change.number ? this.taken : 0;
    host.outbox.sendAfter(from, {
      type: 'learnState',
      log: id,
      ballot: message.ballot,
      commitPoint,
      commitBallot,
      transfer,
      taken,
      last,
    });
  }

  onChunk(message: SnapshotChunk, host: ReplicationContext): void {
    if (message.transfer !== this.offered) return;
    this.promise(message.ballot);
    if (this.phase === 'idle' && message.index === 0) this.begin(message, host);
    if (this.phase !== 'installing') return;
    if (message.index < this.done) this.acknowledge(message, host);
    if (message.index !== this.asked) return;
    this.asked += 1;
    if (message.index === 0) this.pieces = [];
    if (message.meta !== null) this.pieces.push(message.meta);
    const token = host.expect(() => this.onIngested(message, host));
    const parts = new Map(this.state.buckets.map((bucket) => [bucket, [] as StoredRecord[]]));
    // Records of other buckets are missed when the records are counted.
    for (const record of message.records) parts.get(this.state.bucketOf(record.key))?.push(record);
    assert(this.state.empty, 'a log is void before a snapshot overwrites its records');
    host.outbox.ingest(token, parts, message.index === 0);
  }

  /** Call when the old state is durably void. Writes the first chunk, which was held back. */
  onVoided(message: SnapshotChunk, host: ReplicationContext): void {
    this.clear(host);
    if (this.phase !== 'voiding' || message.transfer !== this.offered) return;
    this.phase = 'installing';
    this.onChunk(message, host);
  }

  /**
   * Handles the first chunk. The local log of this bucket must be durably void before the store is
   * overwritten. Otherwise a crash in between would leave the old log with new records.
   */
  private begin(message: SnapshotChunk, host: ReplicationContext): void {
    const { state } = this;
    this.asked = 0;
    this.done = 0;
    if (state.empty) {
      // The store may hold a part of an earlier, aborted snapshot.
      this.clear(host);
      this.phase = 'installing';
      return;
    }
    this.phase = 'voiding';
    keepCommitted(state, state.knownCommitted, host.outbox);
    state.load(null);
    this.taken = 0;
    host.outbox.persist({ type: 'dropped', log: state.id, buckets: state.buckets });
    host.outbox.sendAfter(host.self, message);
  }

  /** Removes what an aborted snapshot left, because the bucket begins here with an empty log. */
  discard(host: ReplicationContext): void {
    this.end();
    this.clear(host);
  }

  /** Ends the transfer, so that a chunk still being written cannot bring the bucket back. */
  end(): void {
    this.phase = 'idle';
    this.offered = 0;
  }

  private clear(host: ReplicationContext): void {
    for (const bucket of this.state.buckets) {
      if (host.store.counts(bucket).records > 0) host.store.clear(bucket);
    }
  }

  private onIngested(message: SnapshotChunk, host: ReplicationContext): void {
    if (this.phase !== 'installing' || message.transfer !== this.offered) return;
    this.done += 1;
    if (!message.last) {
      this.acknowledge(message, host);
      return;
    }
    const meta = wholeOf(this.pieces);
    if (meta === null || meta.intents.some(({ sequence }) => sequence > meta.sequence)) return;
    this.phase = 'idle';
    this.offered = 0;
    this.pieces = [];
    // If records are missing, the state stays void and the sender begins anew.
    const { records } = this.state.counts(host.store);
    if (!this.isWhole(message, records)) {
      this.acknowledge(message, host, records);
      return;
    }
    const { buckets } = this.state;
    const installed = { ...meta, buckets, life: message.transfer };
    this.state.load(installed);
    this.state.clock.hear(host.now);
    host.outbox.persist({ type: 'installed', log: this.state.id, meta: installed });
    const { log, ballot, transfer, index } = message;
    this.taken = records;
    this.takenIn = host.view.change.number;
    host.outbox.sendAfter(this.from, {
      type: 'snapshotAck',
      log,
      ballot,
      transfer,
      index,
      taken: records,
      delayMs: delayOf(host),
    });
  }

  /** True when the store holds as many records as were sent. */
  private isWhole({ total }: SnapshotChunk, records: number): boolean {
    return records === total;
  }

  private acknowledge(message: SnapshotChunk, host: ReplicationContext, taken = 0): void {
    const { log, ballot, transfer, index } = message;
    host.send(this.from, {
      type: 'snapshotAck',
      log,
      ballot,
      transfer,
      index,
      taken,
      delayMs: delayOf(host),
    });
  }

  private promise(ballot: number): void {
    if (ballot <= this.state.promised) return;
    this.state.promised = ballot;
    this.state.matched = this.state.commitPoint;
  }
}

function delayOf({ throttle }: ReplicationContext): number {
  return Math.round(throttle.delay.ms);
}
