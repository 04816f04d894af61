import { hasAll } from '../view/absorption.js';
import type { CausalBucket } from './bucket.js';
import { type CausalGossip, holdersOf } from './gossip.js';
import type { Intake } from './intake.js';
import type { CausalAck } from '../protocol/causal-messages.js';
import type { RecordComparison } from './record-comparison.js';
import type { PeerStarts } from './peer-starts.js';
import type { Probes } from './probes.js';
import type { Environment } from '../protocol/server-context.js';
import type { BucketId, Epoch, Ordinal } from '../common/ids.js';
import type { Vector } from '../common/version-vector.js';
import { dropForgotten, isGivenUp, isUp } from '../view/view.js';

/** Number of written buckets that are checked in a tick. Gossip nearly always suffices for them. */
const WRITTEN_PER_TICK = 128;
/** Number of messages with vectors that are under way to one server, apart from answers. */
const WINDOW = 128;

/** Buckets whose vectors are to be sent, oldest first, and whether they request an answer. */
type Queue = Map<BucketId, boolean>;

/**
 * Finds holders of a causal bucket whose version vectors differ, sends them the vector of this
 * server, and compares records where gossip does not bring what is missing (D5).
 */
export class AntiEntropy {
  /** Buckets with a holder whose vector may differ from ours. */
  private readonly uneven = new Set<BucketId>();
  /** Buckets that lack writes here, with their vectors at the last check. */
  private readonly lacking = new Map<BucketId, Vector>();
  /** Buckets that were written since their last check, oldest first. */
  private readonly written = new Set<BucketId>();
  private readonly answers = new Map<Ordinal, Queue>();
  private readonly unsent = new Map<Ordinal, Queue>();
  /** Time at which each server was sent its last window. */
  private readonly sentMs = new Map<Ordinal, number>();

  constructor(
    private readonly host: Pick<Environment, 'self' | 'now' | 'view' | 'outbox'>,
    private readonly buckets: ReadonlyMap<BucketId, CausalBucket>,
    private readonly gossip: CausalGossip,
    private readonly sync: RecordComparison,
    private readonly starts: PeerStarts,
    private readonly probes: Probes,
    private readonly intake: Intake,
    /** Epoch at which a server was last given up. Older vectors of holders may lack its writes. */
    private readonly givenUp: () => Epoch,
  ) {}

  /** Marks a bucket that may differ between its holders. */
  suspect(bucket: BucketId): void {
    this.uneven.add(bucket);
  }

  onWritten(bucket: BucketId): void {
    this.written.add(bucket);
  }

  forget(bucket: BucketId): void {
    this.uneven.delete(bucket);
    this.lacking.delete(bucket);
    for (const queue of [...this.answers.values(), ...this.unsent.values()]) queue.delete(bucket);
  }

  forgetServers(): void {
    dropForgotten(this.host.view, this.answers, this.sentMs);
  }

  /** Call about once a second. */
  tick(): void {
    for (const id of Array.from(this.written).slice(0, WRITTEN_PER_TICK)) {
      this.written.delete(id);
      this.suspect(id);
    }
    for (const id of Array.from(this.uneven)) this.even(id);
  }

  /** Sends the version vector of the bucket when the server has handled the earlier ones. */
  tell({ id }: CausalBucket, to: Ordinal, asks = false): void {
    const queue = queueOf(this.unsent, to);
    if (queue.get(id) !== true) queue.set(id, asks);
  }

  /** Sends the version vector of the bucket with the next `flush`. */
  answer({ id }: CausalBucket, to: Ordinal): void {
    queueOf(this.answers, to).set(id, false);
  }

  /** Call at the end of a batch of inputs. */
  flush(): void {
    const { now, view } = this.host;
    for (const [to, queue] of this.answers) if (queue.size > 0) this.send(to, queue, Infinity);
    for (const [to, queue] of this.unsent) {
      if (queue.size === 0 || isGivenUp(view, to)) this.unsent.delete(to);
      else if (this.probes.hasPassed(to, this.sentMs.get(to) ?? -Infinity)) {
        this.send(to, queue, WINDOW);
        this.sentMs.set(to, now);
        this.probes.probe(to);
      }
    }
  }

  /** Buckets that were never written share a message. */
  private send(to: Ordinal, queue: Queue, mostMessages: number): void {
    const { view, outbox } = this.host;
    const groups = new Map<string, BucketId[]>();
    const acks: CausalAck[] = [];
    for (const [id, wantsAnswer] of queue) {
      if (acks.length >= mostMessages) break;
      queue.delete(id);
      const asks = wantsAnswer || this.gossip.awaitsFormer(id, to);
      const { known, former } = this.buckets.get(id)!;
      const bucketEpoch = view.rows[id]?.epoch ?? 0;
      const alike: BucketId[] = [];
      if (known.size === 0) {
        const state = [bucketEpoch, asks, ...former].join();
        if (groups.get(state)?.push(id) !== undefined) continue;
        groups.set(state, alike);
      }
      acks.push({
        type: 'causalAck',
        bucket: id,
        alike,
        known: new Map(known),
        epoch: view.epoch,
        bucketEpoch,
        former: Array.from(former),
        asks,
        starts: this.starts.to(to),
      });
    }
    for (const ack of acks) outbox.sendAfter(to, ack);
  }

  sendToAll(bucket: CausalBucket, except?: ReadonlySet<Ordinal>): void {
    const row = this.host.view.rows[bucket.id];
    if (row === undefined) return;
    for (const server of holdersOf(row)) {
      if (server !== this.host.self && except?.has(server) !== true) this.tell(bucket, server);
    }
  }

  /**
   * Sends our vector to holders that may lack writes, and compares records with a holder that has
   * more than gossip has brought here.
   */
  private even(id: BucketId): void {
    const { self, view } = this.host;
    const bucket = this.buckets.get(id);
    const row = view.rows[id];
    if (bucket === undefined || row === undefined || !holdersOf(row).has(self)) {
      this.uneven.delete(id);
      return;
    }
    let even = true;
    const lacks: Ordinal[] = [];
    for (const server of holdersOf(row)) {
      if (server === self || isGivenUp(view, server)) continue;
      const known = this.gossip.knownBy(id, server);
      if (
        !hasAll(this.host.view, known, bucket.known) ||
        this.gossip.reportedEpoch(id, server) < this.givenUp()
      ) {
        even = false;
        this.tell(bucket, server, true);
      }
      if (!hasAll(this.host.view, bucket.known, known)) {
        even = false;
        lacks.push(server);
      }
    }
    this.fetch(bucket, lacks);
    for (const server of bucket.former) {
      even = false;
      this.tell(bucket, server);
    }
    if (even) this.uneven.delete(id);
  }

  /** Compares with a holder that has more writes, unless some arrived since the last check. */
  private fetch(bucket: CausalBucket, from: readonly Ordinal[]): void {
    const before = this.lacking.get(bucket.id);
    if (from.length === 0) this.lacking.delete(bucket.id);
    else this.lacking.set(bucket.id, new Map(bucket.known));
    if (from.length === 0 || before === undefined || !hasAll(this.host.view, before, bucket.known))
      return;
    const up = from.filter((server) => isUp(this.host.view, server));
    const next = this.intake.nextOf(bucket.id, up);
    if (next !== undefined) this.sync.start(bucket, next);
  }
}

function queueOf(queues: Map<Ordinal, Queue>, server: Ordinal): Queue {
  return queues.getOrInsertComputed(server, () => new Map());
}
