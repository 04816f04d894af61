import type { CausalBucket } from './bucket.js';
import type { CausalAck, CausalMark, Starts } from '../protocol/causal-messages.js';
import { hasCausal } from '../view/namespace.js';
import type { ServerContext } from '../protocol/server-context.js';
import type { BucketId, Epoch, Ordinal } from '../common/ids.js';
import { DEFAULT_BUCKETS } from '../common/limits.js';
import { covers, joined, lastOf, NOTHING_SEEN, type Vector } from '../common/version-vector.js';
import { type LogRow, isGivenUp, isUp } from '../view/view.js';

/** Maximum number of records in one message, and of their bytes. */
const PUSH_RECORDS = 512;
const PUSH_BYTES = 512 * 1024;
/** An unanswered message is resent after a pause that doubles each time up to this limit, … */
const PAUSE_CAP_MS = 400;
/** … but is never shorter than twice the usual answer time of a server, up to this limit. */
const SLOW_CAP_MS = 2000;
/** Minimum number of records that a server applies per ms. Until then a batch is not lost. */
const TAKEN_PER_MS = 10;
/** An unchanged mark is repeated after this time, because it may get lost. */
const MARK_AGAIN_MS = 500;
/** Maximum number of buckets with writes under way in a mark. With more, none is sent. */
const MOST_UNDER_WAY = 2 * DEFAULT_BUCKETS;
/** Marks follow a batch at once only up to this number of open buckets. */
const MOST_OPEN = 512;
const NOTHING_UNDER_WAY: ReadonlyMap<BucketId, number> = new Map();

/** State of another holder of a bucket. */
interface Peer {
  /** Our writes up to this one are durable there; -1 before the first answer. */
  acked: number;
  sent: number;
  sentMs: number;
  /** The number of the last push to it. */
  push: number;
  pauseMs: number;
  /** Messages in a row that were not answered in time. */
  lost: number;
  known: Vector;
  /** Epoch of its view when it sent `known`. */
  epoch: Epoch;
  /** View in which it became a holder, or a later one. Older answers are void. */
  readonly sinceEpoch: Epoch;
  /** True when it has adopted our leaving, and has all that we had for the bucket. */
  released: boolean;
  /** An own write that it had not acknowledged at a tick, and the time of that tick. */
  owed: number;
  owedMs: number;
}

/** The last batch of pushes to one server. */
interface Batch {
  /** Buckets whose push is not acknowledged. */
  readonly buckets: Set<BucketId>;
  sentMs: number;
  records: number;
}

/** The causal half of the server, as gossip uses it. */
interface Callbacks {
  /** Own writes up to this number are durable. */
  durable(): number;
  /** Highest number that a mark may name now. */
  markable(): number;
  /** See `Confirmation.isConfirmed`. */
  isConfirmed(bucket: CausalBucket): boolean;
  startsTo(server: Ordinal): Starts;
  markFor(server: Ordinal, upTo: number, underWay: ReadonlyMap<BucketId, number>): CausalMark;
}

function owes({ owed, acked }: Peer): boolean {
  return owed > Math.max(0, acked);
}

/** Returns the servers that hold a bucket, or are about to, by a row of the view. */
export function holdersOf({ replicas, target }: LogRow): Set<Ordinal> {
  return new Set([...replicas, ...target]);
}

/**
 * Sends the writes of this server to the other holders, and repeats them until each holder has
 * acknowledged. There is no queue. Writes are numbered, so the last acknowledged number shows what
 * a holder lacks, even after a restart.
 */
export class CausalGossip {
  private readonly peers = new Map<BucketId, Map<Ordinal, Peer>>();
  /** Buckets with writes that a holder has not acknowledged. */
  private readonly open = new Set<BucketId>();
  /** Open buckets with writes that were not even sent. */
  private readonly fresh = new Set<BucketId>();
  /** Recent answer time of each server, ms. It rises at once and falls slowly. */
  private readonly delays = new Map<Ordinal, number>();
  private readonly neighbours = new Map<BucketId, { row: LogRow; others: readonly Ordinal[] }>();
  /**
   * One batch for each server at a time (as Nagle's algorithm, RFC 896), and at most one in
   * `gossipPaceMs`. A single write leaves at once. Later ones share a message, and a flush of the
   * receiver's disk.
   */
  private readonly batches = new Map<Ordinal, Batch>();
  private lastPush = 0;
  /** Time for which a flush was requested. */
  private backMs = -Infinity;
  /** Last mark sent to each server. */
  private readonly marked = new Map<Ordinal, { epoch: number; upTo: number; atMs: number }>();

  constructor(
    private readonly host: Pick<
      ServerContext,
      'self' | 'view' | 'now' | 'store' | 'settings' | 'send' | 'outbox'
    >,
    private readonly buckets: ReadonlyMap<BucketId, CausalBucket>,
    private readonly callbacks: Callbacks,
  ) {}

  /** Call when the server has started again. Its disk may lack what it had acknowledged. */
  onStarted(server: Ordinal): void {
    for (const [id, peers] of this.peers) {
      if ((peers.get(server)?.acked ?? -1) < 0) continue;
      peers.delete(server);
      this.touch(id);
    }
    this.batches.delete(server);
    this.markSoon(server);
  }

  /** Call when a server was given up. No acknowledgement of it is needed any more. */
  onGivenUp(): void {
    this.neighbours.clear();
  }

  /** Call when new writes are durable, the holders have changed, or the process began. */
  touch(bucket: BucketId): void {
    this.open.add(bucket);
    this.fresh.add(bucket);
  }

  /** True when every holder has acknowledged all our writes in the bucket. */
  isDrained(bucket: CausalBucket): boolean {
    return this.others(bucket.id).every((other) =>
      this.isDone(bucket, this.peer(bucket.id, other)),
    );
  }

  /** True when all servers that are up have our durable writes, and were sent a mark for them. */
  get isSpread(): boolean {
    const { view } = this.host;
    const upTo = this.callbacks.markable();
    for (const [server, mark] of this.marked) {
      if (isUp(view, server) && (mark.upTo !== upTo || mark.epoch !== view.epoch)) return false;
    }
    return Array.from(this.open).every((id) => {
      const last = this.buckets.get(id)?.ownLast ?? 0;
      const has = (other: Ordinal): boolean => Math.max(0, this.peer(id, other).acked) >= last;
      return this.others(id).every((other) => !isUp(view, other) || has(other));
    });
  }

  /** True when the vector of every holder covers `vector`. */
  allKnow(bucket: BucketId, vector: Vector): boolean {
    return this.others(bucket).every((other) => covers(this.peer(bucket, other).known, vector));
  }

  knownBy(bucket: BucketId, server: Ordinal): Vector {
    return this.peers.get(bucket)?.get(server)?.known ?? NOTHING_SEEN;
  }

  /** True when every holder has sent its vector in that view, or a later one. */
  allToldIn(bucket: BucketId, epoch: Epoch): boolean {
    return this.others(bucket).every((other) => this.toldIn(bucket, other) >= epoch);
  }

  /** Newest view in which the server sent its vector. */
  toldIn(bucket: BucketId, server: Ordinal): Epoch {
    return this.peers.get(bucket)?.get(server)?.epoch ?? 0;
  }

  /** Union of the vectors of all other holders. */
  knownByOthers(bucket: BucketId): Vector {
    return this.others(bucket).reduce(
      (all, other) => joined(all, this.knownBy(bucket, other)),
      NOTHING_SEEN,
    );
  }

  onAck(from: Ordinal, message: CausalAck): void {
    const { bucket: id, known, epoch, bucketEpoch, former, push } = message;
    const bucket = this.buckets.get(id);
    const row = this.host.view.rows[id];
    if (bucket === undefined || row === undefined || !holdersOf(row).has(from)) return;
    const peer = this.peer(id, from);
    if (epoch < peer.sinceEpoch) return;
    // An acknowledgement of fewer writes also ends the batch.
    this.batches.get(from)?.buckets.delete(id);
    peer.known = known;
    peer.epoch = epoch;
    const { self } = this.host;
    const acked = this.callbacks.isConfirmed(bucket) ? (known.get(self) ?? 0) : lastOf(known, self);
    if (acked < peer.acked) return;
    if (peer.lost === 0 && acked > peer.acked) this.timed(from, this.host.now - peer.sentMs);
    const isLate = bucketEpoch < row.epoch || former.includes(self);
    const isAll = acked >= bucket.ownLast && covers(known, bucket.known);
    peer.released = this.isLeaving(id) && isAll && !isLate;
    const first = peer.acked < 0;
    peer.acked = acked;
    if (first || peer.sent < acked) peer.sent = acked;
    if (peer.lost > 0) this.onBack(from, push);
    peer.lost = 0;
    peer.pauseMs = this.host.settings.resendMs;
    if (peer.sent < bucket.ownLast) this.fresh.add(id);
  }

  /**
   * Call when a silent server answers again. All that it lacks is sent now, without waiting for the
   * pause of each bucket. Because a link keeps the order, pushes before the answered one are lost,
   * and later ones will be answered.
   */
  private onBack(server: Ordinal, answered: number): void {
    for (const id of this.open) {
      const peer = this.peers.get(id)?.get(server);
      if (peer === undefined || peer.lost === 0 || peer.push > answered) continue;
      peer.lost = 0;
      peer.pauseMs = this.host.settings.resendMs;
      peer.sent = peer.acked;
      this.fresh.add(id);
    }
  }

  /** Call at the end of a batch. Sends new writes that are durable. */
  flush(): void {
    if (this.fresh.size === 0) return;
    const busy = this.busy();
    const told = new Set<Ordinal>();
    for (const id of this.fresh) {
      const bucket = this.buckets.get(id);
      const last = Math.min(bucket?.ownLast ?? 0, this.callbacks.durable());
      let more = false;
      for (const other of bucket === undefined ? [] : this.others(id)) {
        const peer = this.peer(id, other);
        // A silent server gets nothing more before it answers.
        if (peer.sent >= last || peer.lost > 0) continue;
        if (!busy.has(other)) {
          this.push(bucket!, other, peer);
          told.add(other);
        } else this.comeBack(other);
        more ||= peer.sent < last;
      }
      if (!more) this.fresh.delete(id);
    }
    // With many open buckets, the next tick sends the marks.
    if (told.size > 0 && this.open.size <= MOST_OPEN) this.mark(told);
  }

  tick(): void {
    const { now } = this.host;
    const busy = this.busy();
    for (const id of this.open) {
      const bucket = this.buckets.get(id);
      if (bucket === undefined || this.isDrained(bucket)) {
        this.open.delete(id);
        continue;
      }
      for (const other of this.others(id)) {
        const peer = this.peer(id, other);
        if (!owes(peer)) {
          peer.owed = bucket.ownLast;
          peer.owedMs = now;
        }
        if (this.isDone(bucket, peer) || now - peer.sentMs < this.pauseOf(id, other, peer))
          continue;
        const waits = peer.lost === 0 && peer.sent === peer.acked && this.fresh.has(id);
        if (waits && busy.has(other)) continue;
        peer.pauseMs = Math.min(peer.pauseMs * 2, PAUSE_CAP_MS);
        peer.sent = peer.acked;
        peer.lost += 1;
        this.push(bucket, other, peer);
        this.showRest(bucket, other, peer);
      }
    }
    this.mark(this.host.view.members.keys());
  }

  /** Returns for each other holder the least age of the oldest own write that it lacks, ms. */
  lagsMs(): Map<Ordinal, number> {
    const lags = new Map<Ordinal, number>();
    for (const [id, peers] of this.peers) {
      for (const other of this.others(id)) {
        const peer = peers.get(other);
        const ms = peer !== undefined && owes(peer) ? this.host.now - peer.owedMs : 0;
        lags.set(other, Math.max(ms, lags.get(other) ?? 0));
      }
    }
    return lags;
  }

  /** Time that an answer may take, ms. */
  private pauseOf(bucket: BucketId, from: Ordinal, { pauseMs, lost }: Peer): number {
    if (lost > 1) return pauseMs;
    const batch = this.batches.get(from);
    const busyMs = batch?.buckets.has(bucket) === true ? batch.records / TAKEN_PER_MS : 0;
    return Math.max(pauseMs, 2 * (this.delays.get(from) ?? 0)) + busyMs;
  }

  /**
   * Call when the view changed. Forgets servers that left, and queries new ones. `before` has the
   * holders that stayed. A server that left and came back is a new one.
   */
  adopt(bucket: BucketId, before: ReadonlySet<Ordinal>): void {
    this.stopCounting(bucket);
    const others = new Set(this.others(bucket));
    const peers = this.peers.get(bucket);
    for (const server of peers?.keys() ?? []) {
      if (!others.has(server) || !before.has(server)) peers?.delete(server);
    }
    this.touch(bucket);
  }

  forget(bucket: BucketId): void {
    this.stopCounting(bucket);
    this.peers.delete(bucket);
    this.neighbours.delete(bucket);
    this.open.delete(bucket);
    this.fresh.delete(bucket);
  }

  /** Requests a flush for the time when `gossipPaceMs` is over, in case no other input comes. */
  private comeBack(to: Ordinal): void {
    const { now, outbox, settings } = this.host;
    const dueMs = (this.batches.get(to)?.sentMs ?? -Infinity) + settings.gossipPaceMs;
    if (dueMs <= now || this.backMs > now) return;
    this.backMs = dueMs;
    outbox.flushIn(Math.ceil(dueMs - now));
  }

  /** Returns servers that may still acknowledge the last batch, or have just received one. */
  private busy(): Set<Ordinal> {
    const { now, settings } = this.host;
    const busy = new Set<Ordinal>();
    for (const [server, { buckets, sentMs, records }] of this.batches) {
      const unansweredMs = settings.resendMs + records / TAKEN_PER_MS;
      const wait = buckets.size > 0 ? unansweredMs : settings.gossipPaceMs;
      if (now - sentMs < wait) busy.add(server);
    }
    return busy;
  }

  private stopCounting(bucket: BucketId): void {
    for (const { buckets } of this.batches.values()) buckets.delete(bucket);
  }

  private timed(server: Ordinal, ms: number): void {
    const before = this.delays.get(server) ?? 0;
    this.delays.set(server, Math.min(SLOW_CAP_MS / 2, Math.max(ms, before * 0.95)));
  }

  private isDone(bucket: CausalBucket, { acked, released }: Peer): boolean {
    return this.isLeaving(bucket.id) ? released : acked >= bucket.ownLast;
  }

  private isLeaving(bucket: BucketId): boolean {
    const row = this.host.view.rows[bucket];
    return row !== undefined && !holdersOf(row).has(this.host.self);
  }

  private push(bucket: CausalBucket, to: Ordinal, peer: Peer): void {
    const { host } = this;
    peer.sentMs = host.now;
    const durable = Math.min(bucket.ownLast, this.callbacks.durable());
    const leaving = this.isLeaving(bucket.id);
    // A holder that has not answered yet gets an empty push, and answers with its vector.
    const since = peer.sent < 0 ? durable : peer.sent;
    // A link keeps the order, so earlier pushes may only be unanswered. One record is enough to get
    // an answer, and the rest follows then.
    const most = peer.lost > 0 ? 1 : PUSH_RECORDS;
    const own = bucket.ownSince(since, { records: most, bytes: PUSH_BYTES }, host.store);
    if (own === null) {
      peer.sent = durable;
      this.batches.get(to)?.buckets.delete(bucket.id);
      host.send(to, { type: 'causalBehind', bucket: bucket.id });
      return;
    }
    peer.sent = own.upTo;
    if (own.upTo < durable) this.fresh.add(bucket.id);
    // The next write is not durable yet.
    if (own.upTo === since && peer.acked >= since && !leaving) return;
    // A repeated push does not hold back a batch.
    if (peer.lost > 0) this.batches.get(to)?.buckets.delete(bucket.id);
    else if (own.upTo > since) {
      const batch = this.batches.get(to) ?? { buckets: new Set(), sentMs: host.now, records: 0 };
      this.batches.set(to, batch);
      if (batch.sentMs !== host.now) batch.records = 0;
      batch.buckets.add(bucket.id);
      batch.sentMs = host.now;
      batch.records += own.records.length;
    }
    const ends = leaving && own.upTo >= bucket.ownLast && covers(peer.known, bucket.known);
    this.lastPush += 1;
    peer.push = this.lastPush;
    const [isConfirmed, starts] = [this.callbacks.isConfirmed(bucket), this.callbacks.startsTo(to)];
    const { upTo, records } = own;
    host.send(to, {
      type: 'causalPush',
      bucket: bucket.id,
      since,
      upTo,
      leaving: ends,
      records,
      push: peer.push,
      isConfirmed,
      starts,
    });
  }

  /**
   * Before this server drops a bucket that it left, the holders must also have the writes of other
   * servers, which may be gone for ever. Usually they have them already.
   */
  private showRest(bucket: CausalBucket, to: Ordinal, { known }: Peer): void {
    if (!this.isLeaving(bucket.id) || covers(known, bucket.known)) return;
    this.host.send(to, { type: 'causalBehind', bucket: bucket.id });
  }

  /** Call when the server waits for a mark, because it needs our clock. */
  markSoon(server: Ordinal): void {
    this.marked.delete(server);
  }

  /** Sends marks. One number covers all buckets, except those with writes still under way. */
  private mark(servers: Iterable<Ordinal>): void {
    const { host } = this;
    const { epoch } = host.view;
    const upTo = this.callbacks.markable();
    if (upTo === 0 && !hasCausal(host.view)) return;
    const all = new Set(servers);
    const underWay = this.allUnderWay(upTo, all);
    for (const server of all) {
      const own = underWay.get(server) ?? NOTHING_UNDER_WAY;
      if (server === host.self || own.size > MOST_UNDER_WAY) continue;
      const told = this.marked.get(server);
      const isNews = told?.upTo !== upTo || told.epoch !== epoch;
      if (!isNews && host.now - told.atMs < MARK_AGAIN_MS) continue;
      this.marked.set(server, { epoch, upTo, atMs: host.now });
      host.send(server, this.callbacks.markFor(server, upTo, own));
    }
  }

  /**
   * Returns for each server the last unacknowledged own write of each bucket. Learners are not
   * counted, because marks begin anew when one is admitted.
   */
  private allUnderWay(
    upTo: number,
    servers: ReadonlySet<Ordinal>,
  ): Map<Ordinal, Map<BucketId, number>> {
    const all = new Map<Ordinal, Map<BucketId, number>>();
    for (const id of this.open) {
      const bucket = this.buckets.get(id);
      const replicas = this.host.view.rows[id]?.replicas ?? [];
      if (bucket === undefined) continue;
      const last = bucket.ownLastUpTo(upTo);
      for (const other of replicas) {
        if (!servers.has(other) || other === this.host.self) continue;
        if (this.peer(id, other).acked >= last) continue;
        const own = all.get(other) ?? new Map<BucketId, number>();
        all.set(other, own);
        if (own.size <= MOST_UNDER_WAY) own.set(id, last);
      }
    }
    return all;
  }

  private others(bucket: BucketId): readonly Ordinal[] {
    const row = this.host.view.rows[bucket];
    if (row === undefined) return [];
    const known = this.neighbours.get(bucket);
    if (known?.row === row) return known.others;
    const { self, view } = this.host;
    const others = Array.from(holdersOf(row)).filter(
      (server) => server !== self && !isGivenUp(view, server),
    );
    this.neighbours.set(bucket, { row, others });
    return others;
  }

  private peer(bucket: BucketId, server: Ordinal): Peer {
    let peers = this.peers.get(bucket);
    if (peers === undefined) {
      peers = new Map();
      this.peers.set(bucket, peers);
    }
    let peer = peers.get(server);
    if (peer === undefined) {
      const { resendMs } = this.host.settings;
      peer = {
        acked: -1,
        sent: -1,
        sentMs: -Infinity,
        push: 0,
        pauseMs: resendMs,
        lost: 0,
        known: NOTHING_SEEN,
        epoch: 0,
        sinceEpoch: this.host.view.epoch,
        released: false,
        owed: 0,
        owedMs: 0,
      };
      peers.set(server, peer);
    }
    return peer;
  }
}
