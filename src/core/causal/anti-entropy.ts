import type { CausalBucket } from './bucket.js';
import { type CausalGossip, holdersOf } from './gossip.js';
import type { CausalAck } from '../protocol/causal-messages.js';
import type { RecordComparison } from './record-comparison.js';
import type { PeerStarts } from './peer-starts.js';
import type { ServerContext } from '../protocol/server-context.js';
import type { BucketId, Epoch, Ordinal } from '../common/ids.js';
import { covers, type Vector } from '../common/version-vector.js';
import { type LogRow, isGivenUp, isUp } from '../view/view.js';

/**
 * Finds holders of a causal bucket whose version vectors differ, sends them the vector of this
 * server, and compares records where gossip does not bring what is missing (D5).
 */
export class AntiEntropy {
  /** Buckets with a holder whose vector may differ from ours. */
  private readonly uneven = new Set<BucketId>();
  /** Buckets that lack writes here, with their vectors at the last check. */
  private readonly lacking = new Map<BucketId, Vector>();

  constructor(
    private readonly host: Pick<ServerContext, 'self' | 'view' | 'outbox'>,
    private readonly buckets: ReadonlyMap<BucketId, CausalBucket>,
    private readonly gossip: CausalGossip,
    private readonly sync: RecordComparison,
    private readonly starts: PeerStarts,
    /** Epoch at which a server was last given up. Older vectors of holders may lack its writes. */
    private readonly givenUp: () => Epoch,
  ) {}

  /** Marks a bucket that may differ between its holders. */
  suspect(bucket: BucketId): void {
    this.uneven.add(bucket);
  }

  forget(bucket: BucketId): void {
    this.uneven.delete(bucket);
    this.lacking.delete(bucket);
  }

  /** Call about once a second. */
  tick(): void {
    for (const id of Array.from(this.uneven)) this.even(id);
  }

  /** Sends the version vector of the bucket. `push`: the push that it acknowledges. */
  tell(
    bucket: CausalBucket,
    to: Ordinal,
    { epoch }: Pick<LogRow, 'epoch'>,
    asks = false,
    push = 0,
  ): void {
    const former = Array.from(bucket.former);
    const known = new Map(bucket.known);
    const { view, outbox } = this.host;
    const starts = this.starts.to(to);
    const ack: CausalAck = {
      type: 'causalAck',
      bucket: bucket.id,
      known,
      epoch: view.epoch,
      bucketEpoch: epoch,
      former,
      asks,
      push,
      starts,
    };
    outbox.sendAfter(to, ack);
  }

  tellAll(bucket: CausalBucket): void {
    const row = this.host.view.rows[bucket.id];
    if (row === undefined) return;
    for (const server of holdersOf(row)) {
      if (server !== this.host.self) this.tell(bucket, server, row);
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
      if (!covers(known, bucket.known) || this.gossip.toldIn(id, server) < this.givenUp()) {
        even = false;
        this.tell(bucket, server, row, true);
      }
      if (!covers(bucket.known, known)) {
        even = false;
        lacks.push(server);
      }
    }
    this.fetch(bucket, lacks);
    for (const server of bucket.former) {
      even = false;
      this.tell(bucket, server, row);
    }
    if (even) this.uneven.delete(id);
  }

  /** Compares with a holder that has more writes, unless some arrived since the last check. */
  private fetch(bucket: CausalBucket, from: readonly Ordinal[]): void {
    const before = this.lacking.get(bucket.id);
    if (from.length === 0) this.lacking.delete(bucket.id);
    else this.lacking.set(bucket.id, new Map(bucket.known));
    if (from.length === 0 || before === undefined || !covers(before, bucket.known)) return;
    const up = from.find((server) => isUp(this.host.view, server));
    if (up !== undefined) this.sync.start(bucket, up);
  }
}
