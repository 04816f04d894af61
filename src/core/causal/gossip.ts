import { hasAll, mayAbsorb } from '../view/absorption.js';
import type { CausalBucket } from './bucket.js';
import type { CausalAck, CausalMark, Starts } from '../protocol/causal-messages.js';
import { hasCausal } from '../view/namespace.js';
import { neighboursOf } from '../view/neighbours.js';
import type { Environment, HostWith } from '../protocol/server-context.js';
import type { BucketId, Epoch, Ordinal } from '../common/ids.js';
import type { Probes } from './probes.js';
import { joined, lastOf, NOTHING_SEEN, type Vector } from '../common/version-vector.js';
import { dropForgotten, isGivenUp, isUp, type LogRow, remainingMembers } from '../view/view.js';

/** Maximum number of records in one message, and of their bytes. */
const PUSH_RECORDS = 512;
const PUSH_BYTES = 512 * 1024;
/** A batch ends with the push that reaches this number of records, or of bytes. */
const BATCH_RECORDS = 4096;
const BATCH_BYTES = 4 * 1024 * 1024;
/** Number of messages in a batch. Longer bursts would delay the replicated logs on the link. */
const BATCH_MESSAGES = 256;
/** A push without effect is repeated after a pause that doubles each time up to this limit. */
const PAUSE_CAP_MS = 1600;
/** An unchanged mark is repeated after this time, because it may get lost. */
const MARK_AGAIN_MS = 500;
/** Bound of the own writes that all buckets together remember for holders that lack them. */
const REMEMBERED_BYTES = 128 * 1024 * 1024;

/** State of another holder of a bucket. */
interface Peer {
  /** Our writes up to this one are durable there; -1 before the first answer. */
  acked: number;
  sent: number;
  /** Start of the wait for `acked` to rise. Further pushes do not restart it (RFC 6298, §5). */
  unackedMs: number;
  pauseMs: number;
  known: Vector;
  /** Epoch of its view when it sent `known`. */
  epoch: Epoch;
  /** True if it waited for a former holder then. */
  hasFormer: boolean;
  /** Epoch of its view when it last sent its vector without a request for ours. */
  answeredEpoch: Epoch;
  /** View in which it became a holder, or a later one. Older answers are void. */
  readonly sinceEpoch: Epoch;
  /** True when it has adopted our leaving, and has all that we had for the bucket. */
  released: boolean;
  /** An own write that it had not acknowledged at a tick, and the time of that tick. */
  owed: number;
  owedMs: number;
}

/**
 * Gossip to one server: one batch at a time (as Nagle's algorithm, RFC 896), and at most one in
 * `gossipPaceMs`. A single write leaves at once. Later ones share a flush of the receiver's disk.
 */
interface Link {
  /** Buckets with writes that the server may not have acknowledged. */
  readonly open: Set<BucketId>;
  /** Open buckets that wait for a batch, oldest first. */
  readonly fresh: Set<BucketId>;
  /** Buckets of the last batch that are not acknowledged. */
  readonly batch: Set<BucketId>;
  /** Time and size of the last batch. */
  sentMs: number;
  messages: number;
  records: number;
  bytes: number;
}

/** The causal store of the server, as gossip uses it. */
interface Callbacks {
  /** Own writes up to this number are durable. */
  durable(): number;
  /** Highest number that a mark may name now. */
  markable(): number;
  /** See `Confirmation.isConfirmed`. */
  isConfirmed(bucket: CausalBucket): boolean;
  /** Requests the vector of a holder. */
  ask(bucket: CausalBucket, holder: Ordinal): void;
  startsTo(server: Ordinal): Starts;
  markFor(server: Ordinal, progress: Progress): CausalMark;
}

/** The part of a mark that gossip decides. */
export type Progress = Pick<CausalMark, 'upTo' | 'underWay' | 'asks'>;

type Viewer = Pick<Environment, 'view' | 'self'>;

function owes({ owed, acked }: Peer): boolean {
  return owed > Math.max(0, acked);
}

const holders = new WeakMap<LogRow, ReadonlySet<Ordinal>>();

/** Returns the servers that hold a bucket, or are about to, by a row of the view. */
export function holdersOf(row: LogRow): ReadonlySet<Ordinal> {
  let all = holders.get(row);
  if (all === undefined) holders.set(row, (all = new Set([...row.replicas, ...row.target])));
  return all;
}

/** Returns the other holders of a bucket that are not given up. */
export function otherHolders({ self, view }: Environment, id: BucketId): Ordinal[] {
  const row = view.rows[id];
  const all = row === undefined ? [] : Array.from(holdersOf(row));
  return all.filter((one) => one !== self && !isGivenUp(view, one));
}

/**
 * True if the view shows that `self` needs no write from the server. A learner may have come after
 * the hand-over, so it has those writes only when it is admitted.
 */
export function hasHandedOver(server: Ordinal, row: LogRow, { view, self }: Viewer): boolean {
  if (view.members.get(server)?.emptied === undefined) return false;
  return row.replicas.includes(self) || !row.target.includes(self);
}

/** True if the server may be in `CausalBucket.former`. */
export function mayBeFormer(server: Ordinal, row: LogRow, viewer: Viewer): boolean {
  const { view, self } = viewer;
  if (server === self || !view.members.has(server) || holdersOf(row).has(server)) return false;
  return !isGivenUp(view, server) && !hasHandedOver(server, row, viewer);
}

/**
 * Sends the writes of this server to the other holders, and repeats them until each holder has
 * acknowledged. There is no queue. Writes are numbered, so the last acknowledged number shows what
 * a holder lacks, even after a restart.
 */
export class CausalGossip {
  private readonly peers = new Map<BucketId, Map<Ordinal, Peer>>();
  private readonly links = new Map<Ordinal, Link>();
  private neighbours = new WeakMap<LogRow, readonly Ordinal[]>();
  /** Time of the last search for pushes to repeat. */
  private searchedMs = -Infinity;
  /** Time for which a flush was requested. */
  private backMs = -Infinity;
  /** Last mark sent to each server. */
  private readonly marked = new Map<Ordinal, { epoch: number; upTo: number; atMs: number }>();
  /** Last `CausalMark.received` from the running process of each server. */
  private readonly received = new Map<Ordinal, number>();

  constructor(
    private readonly host: HostWith<'peers'>,
    private readonly buckets: ReadonlyMap<BucketId, CausalBucket>,
    private readonly probes: Probes,
    private readonly callbacks: Callbacks,
  ) {}

  /** Call when the server has started again. Its disk may lack what it had acknowledged. */
  onStarted(server: Ordinal): void {
    for (const [id, peers] of this.peers) {
      if ((peers.get(server)?.acked ?? -1) < 0) continue;
      peers.delete(server);
      this.touch(id);
    }
    this.links.get(server)?.batch.clear();
    this.received.delete(server);
    this.markSoon(server);
  }

  /** Call when a server was given up. No acknowledgement of it is needed any more. */
  onGivenUp(): void {
    this.neighbours = new WeakMap();
    this.links.clear();
    for (const id of this.buckets.keys()) this.touch(id);
  }

  forgetServers(): void {
    dropForgotten(this.host.view, this.marked, this.received);
  }

  /** Call when new writes are durable, the holders have changed, or the process began. */
  touch(bucket: BucketId): void {
    for (const other of this.others(bucket)) {
      const { open, fresh } = this.link(other);
      open.add(bucket);
      fresh.add(bucket);
    }
  }

  /** Returns the holders that have not acknowledged all that we have to send them. */
  awaited(bucket: CausalBucket): Ordinal[] {
    return this.others(bucket.id).filter((one) => !this.isDone(bucket, this.peer(bucket.id, one)));
  }

  /** Servers that may lack own writes. They may hold buckets that this server has left. */
  get receivers(): Ordinal[] {
    return Array.from(this.links).flatMap(([server, { open }]) => (open.size > 0 ? [server] : []));
  }

  /** True when all servers that are up have our durable writes, and were sent a mark for them. */
  get isSpread(): boolean {
    const { view, self } = this.host;
    const upTo = this.callbacks.markable();
    const neighbours = neighboursOf(view, self);
    for (const [server, mark] of this.marked) {
      const isOld = mark.upTo !== upTo || (mark.epoch !== view.epoch && neighbours.has(server));
      if (isOld && isUp(view, server)) return false;
    }
    return this.links.entries().every(([server, { open }]) => {
      const has = (id: BucketId): boolean => {
        const { acked, released } = this.peer(id, server);
        // Marks do not count in a bucket that this server has left.
        if (this.isLeaving(id)) return released;
        return Math.max(0, acked) >= (this.buckets.get(id)?.ownLast ?? 0);
      };
      return !isUp(view, server) || open.values().every(has);
    });
  }

  /** True when the vector of every holder covers `vector`. */
  allKnow(bucket: BucketId, vector: Vector): boolean {
    return this.others(bucket).every((other) =>
      hasAll(this.host.view, this.peer(bucket, other).known, vector),
    );
  }

  knownBy(bucket: BucketId, server: Ordinal): Vector {
    return this.peers.get(bucket)?.get(server)?.known ?? NOTHING_SEEN;
  }

  /** True when every holder has sent its vector in that view, or a later one. */
  allReportedSince(bucket: BucketId, epoch: Epoch): boolean {
    return this.others(bucket).every((other) => this.reportedEpoch(bucket, other) >= epoch);
  }

  /** True if the bucket has all that the holders have of the servers removed up to `epoch`. */
  mayAbsorb({ id, known }: CausalBucket, epoch: Epoch): boolean {
    const { view } = this.host;
    return this.others(id).every((other) => {
      const told = this.reportedEpoch(id, other);
      const isCurrent = told >= epoch && told <= view.epoch;
      return isCurrent && mayAbsorb(view, known, this.knownBy(id, other), epoch);
    });
  }

  /** Returns the other holders that waited for a former one when they sent their vector. */
  withFormer(bucket: BucketId): Ordinal[] {
    return this.others(bucket).filter((other) => this.peer(bucket, other).hasFormer);
  }

  /** Newest view in which the server sent its vector. */
  reportedEpoch(bucket: BucketId, server: Ordinal): Epoch {
    return this.peers.get(bucket)?.get(server)?.epoch ?? 0;
  }

  /** True if the learner has received our former holders. Until then it requests our vector. */
  isInformed(bucket: BucketId, learner: Ordinal): boolean {
    return this.peer(bucket, learner).answeredEpoch >= this.host.view.rows[bucket]!.epoch;
  }

  /** True if this server is a learner, and has not received the former holders of that holder. */
  awaitsFormer(bucket: BucketId, holder: Ordinal): boolean {
    const row = this.host.view.rows[bucket];
    if (row === undefined || row.replicas.includes(this.host.self)) return false;
    const areHolders = row.target.includes(this.host.self) && holdersOf(row).has(holder);
    return areHolders && this.reportedEpoch(bucket, holder) === 0;
  }

  /** Union of the vectors of all other holders. */
  knownByOthers(bucket: BucketId): Vector {
    return this.others(bucket).reduce(
      (all, other) => joined(all, this.knownBy(bucket, other)),
      NOTHING_SEEN,
    );
  }

  onAck(from: Ordinal, id: BucketId, message: CausalAck): void {
    const { known, epoch, bucketEpoch, former } = message;
    const bucket = this.buckets.get(id);
    const row = this.host.view.rows[id];
    if (bucket === undefined || row === undefined || !holdersOf(row).has(from)) return;
    const peer = this.peer(id, from);
    const link = this.link(from);
    // An acknowledgement of fewer writes also completes the batch.
    link.batch.delete(id);
    if (epoch < peer.sinceEpoch) return;
    peer.known = known;
    peer.epoch = epoch;
    peer.hasFormer = former.length > 0;
    if (!message.asks) peer.answeredEpoch = epoch;
    const { self } = this.host;
    const acked = this.callbacks.isConfirmed(bucket) ? (known.get(self) ?? 0) : lastOf(known, self);
    if (acked < peer.acked) return;
    if (acked > peer.acked) {
      peer.pauseMs = this.host.settings.resendMs;
      peer.unackedMs = this.host.now;
    }
    const isLate = bucketEpoch < row.epoch || former.includes(self);
    const isAll = acked >= bucket.ownLast && hasAll(this.host.view, known, bucket.known);
    // A newer view may have a learner that came before the holder had our writes.
    peer.released = this.isLeaving(id) && isAll && !isLate && epoch <= this.host.view.epoch;
    const first = peer.acked < 0;
    peer.acked = acked;
    if (first || peer.sent < acked) peer.sent = acked;
    if (this.isDone(bucket, peer)) link.open.delete(id);
    else if (!isGivenUp(this.host.view, from)) link.open.add(id);
    if (peer.sent < bucket.ownLast) link.fresh.add(id);
  }

  /** Call at the end of a batch of inputs. Sends new writes that are durable. */
  flush(): void {
    for (const [to, link] of this.links) {
      if (link.fresh.size === 0 || link.batch.size > 0) continue;
      const dueMs = link.sentMs + this.host.settings.gossipPaceMs;
      if (dueMs > this.host.now) this.comeBack(dueMs);
      else this.sendBatch(to, link);
    }
  }

  private sendBatch(to: Ordinal, link: Link): void {
    link.messages = 0;
    link.records = 0;
    link.bytes = 0;
    for (const id of link.fresh) {
      if (link.records >= BATCH_RECORDS || link.bytes >= BATCH_BYTES) break;
      if (link.messages >= BATCH_MESSAGES) break;
      link.fresh.delete(id);
      const bucket = this.buckets.get(id);
      if (bucket === undefined || !link.open.has(id)) continue;
      if (this.push(bucket, to, link)) link.batch.add(id);
    }
    if (link.messages === 0) return;
    link.sentMs = this.host.now;
    this.mark(to);
  }

  tick(): void {
    const { now, settings, view } = this.host;
    if (now - this.searchedMs >= settings.resendMs / 2) {
      this.searchedMs = now;
      for (const [to, link] of this.links) this.repeatLost(to, link);
      this.forgetWrites();
    }
    if (this.callbacks.markable() === 0 && !hasCausal(view)) return;
    for (const { ordinal } of remainingMembers(view)) this.mark(ordinal);
  }

  /** Forgets the writes that every holder has acknowledged, and the oldest beyond the bound. */
  private forgetWrites(): void {
    let bytes = 0;
    for (const [id, bucket] of this.buckets) {
      if (bucket.rememberedBytes === 0) continue;
      const peers = this.peers.get(id);
      bucket.forgetUpTo(Math.min(...this.others(id).map((one) => peers?.get(one)?.acked ?? 0)));
      bytes += bucket.rememberedBytes;
    }
    if (bytes <= REMEMBERED_BYTES) return;
    // A bucket whose holders keep up has few writes, and needs them for its next push.
    const fewBytes = REMEMBERED_BYTES / (2 * this.buckets.size);
    for (const bucket of this.buckets.values()) {
      if (bucket.rememberedBytes > fewBytes) bucket.forgetOlderHalf();
    }
  }

  /** Queues the buckets again whose last push was lost, or had no effect. */
  private repeatLost(to: Ordinal, { open, fresh, batch }: Link): void {
    const { now, settings } = this.host;
    for (const id of open) {
      const [bucket, peer] = [this.buckets.get(id), this.peer(id, to)];
      if (bucket === undefined || this.isDone(bucket, peer)) {
        open.delete(id);
        batch.delete(id);
        continue;
      }
      if (!owes(peer)) {
        peer.owed = bucket.ownLast;
        peer.owedMs = now;
      }
      if (fresh.has(id) && !batch.has(id) && peer.sent === peer.acked) continue;
      const pauseMs = batch.has(id) ? settings.resendMs : peer.pauseMs;
      if (now - peer.unackedMs < pauseMs || !this.probes.hasPassed(to, peer.unackedMs)) continue;
      peer.pauseMs = Math.min(peer.pauseMs * 2, PAUSE_CAP_MS);
      peer.sent = peer.acked;
      batch.delete(id);
      fresh.add(id);
      this.showRest(bucket, to, peer);
    }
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

  /**
   * Call when the view changed. Forgets servers that left, and queries new ones. `before` has the
   * holders that stayed. A server that left and came back is a new one.
   */
  adopt(bucket: BucketId, before: ReadonlySet<Ordinal>): void {
    this.stopCounting(bucket);
    const others = new Set(this.others(bucket));
    const peers = this.peers.get(bucket);
    for (const [server, peer] of peers ?? []) {
      // A server that holds the bucket again may take writes that the release did not cover.
      peer.released &&= this.isLeaving(bucket);
      if (!others.has(server) || !before.has(server)) peers?.delete(server);
    }
    this.touch(bucket);
  }

  forget(bucket: BucketId): void {
    this.stopCounting(bucket);
    this.peers.delete(bucket);
  }

  /** Requests a flush for the time when `gossipPaceMs` is over, in case no other input comes. */
  private comeBack(dueMs: number): void {
    const { now, outbox } = this.host;
    if (this.backMs > now) return;
    this.backMs = dueMs;
    outbox.flushIn(Math.ceil(dueMs - now));
  }

  private stopCounting(bucket: BucketId): void {
    for (const { open, fresh, batch } of this.links.values()) {
      for (const set of [open, fresh, batch]) set.delete(bucket);
    }
  }

  private isDone(bucket: CausalBucket, { acked, released }: Peer): boolean {
    return this.isLeaving(bucket.id) ? released : acked >= bucket.ownLast;
  }

  isLeaving(bucket: BucketId): boolean {
    const row = this.host.view.rows[bucket];
    return row !== undefined && !holdersOf(row).has(this.host.self);
  }

  /** Sends the next writes, if any. Returns true if an acknowledgement is expected. */
  private push(bucket: CausalBucket, to: Ordinal, link: Link): boolean {
    const { host } = this;
    const peer = this.peer(bucket.id, to);
    const leaving = this.isLeaving(bucket.id);
    if (leaving ? peer.released : peer.sent >= bucket.ownLast) return false;
    if (peer.sent < 0 && !leaving) {
      peer.unackedMs = host.now;
      this.callbacks.ask(bucket, to);
      return true;
    }
    const durable = Math.min(bucket.ownLast, this.callbacks.durable());
    const since = peer.sent < 0 ? durable : peer.sent;
    // A server with a full disk may have dropped the last push. It fetches what it can store.
    const isRepeated = peer.pauseMs > host.settings.resendMs && since < durable;
    const most = { records: PUSH_RECORDS, bytes: PUSH_BYTES };
    const own =
      isRepeated && host.diskSpace.isFull(to) ? null : bucket.ownSince(since, most, host.store);
    // The next write is not durable yet.
    if (own?.upTo === since && !leaving) return false;
    if (peer.sent === peer.acked) peer.unackedMs = host.now;
    peer.sent = own?.upTo ?? durable;
    link.messages += 1;
    if (own === null) {
      host.peers.send(to, { type: 'causalBehind', bucket: bucket.id });
      return false;
    }
    link.records += own.records.length;
    link.bytes += own.bytes;
    const ends =
      leaving && own.upTo >= bucket.ownLast && hasAll(this.host.view, peer.known, bucket.known);
    const [isConfirmed, starts] = [this.callbacks.isConfirmed(bucket), this.callbacks.startsTo(to)];
    const { upTo, records } = own;
    host.peers.send(to, {
      type: 'causalPush',
      bucket: bucket.id,
      since,
      upTo,
      leaving: ends,
      records,
      isConfirmed,
      starts,
    });
    return true;
  }

  /**
   * Before this server drops a bucket that it left, the holders must also have the writes of other
   * servers, which may be gone for ever. Usually they have them already.
   */
  private showRest(bucket: CausalBucket, to: Ordinal, { known }: Peer): void {
    if (!this.isLeaving(bucket.id) || hasAll(this.host.view, known, bucket.known)) return;
    this.host.peers.send(to, { type: 'causalBehind', bucket: bucket.id });
  }

  /** Call when the server waits for a mark. */
  markSoon(server: Ordinal): void {
    this.marked.delete(server);
  }

  onMarkReceived(server: Ordinal, upTo: number): void {
    this.received.set(server, upTo);
  }

  /**
   * Sends a mark. One number covers all buckets, except those with writes still under way. A server
   * without a common bucket needs it only to verify contexts (`ContextProofs`), so it gets each
   * number until it has acknowledged that, and nothing while this server is idle.
   */
  mark(server: Ordinal): void {
    const { host } = this;
    if (server === host.self) return;
    const { epoch } = host.view;
    const upTo = this.callbacks.markable();
    const told = this.marked.get(server);
    const isDistant = !neighboursOf(host.view, host.self).has(server);
    const isRepeated = told?.upTo === upTo;
    if (isDistant && isRepeated && (this.received.get(server) ?? -1) >= upTo) return;
    if (told && (isDistant || told.epoch === epoch) && host.now - told.atMs < MARK_AGAIN_MS) {
      // A mark would not count before the buckets that wait for a batch have arrived.
      if (isRepeated || (this.links.get(server)?.fresh.size ?? 0) > 0) return;
    }
    this.marked.set(server, { epoch, upTo, atMs: host.now });
    const progress = { upTo, underWay: this.underWay(server, upTo), asks: isDistant && isRepeated };
    host.peers.send(server, this.callbacks.markFor(server, progress));
  }

  /**
   * Returns the last own write of each bucket that the server has not acknowledged. Learners are
   * not counted, because marks begin again when one is admitted.
   */
  private underWay(server: Ordinal, upTo: number): Map<BucketId, number> {
    const writes = new Map<BucketId, number>();
    for (const id of this.links.get(server)?.open ?? []) {
      if (this.host.view.rows[id]?.replicas.includes(server) !== true) continue;
      const last = this.buckets.get(id)?.ownLastUpTo(upTo) ?? 0;
      if (last > Math.max(0, this.peer(id, server).acked)) writes.set(id, last);
    }
    return writes;
  }

  private link(server: Ordinal): Link {
    let link = this.links.get(server);
    if (link === undefined) {
      link = {
        open: new Set(),
        fresh: new Set(),
        batch: new Set(),
        sentMs: -Infinity,
        messages: 0,
        records: 0,
        bytes: 0,
      };
      this.links.set(server, link);
    }
    return link;
  }

  private others(bucket: BucketId): readonly Ordinal[] {
    const row = this.host.view.rows[bucket];
    if (row === undefined) return [];
    const known = this.neighbours.get(row);
    if (known !== undefined) return known;
    const { self, view } = this.host;
    const others = Array.from(holdersOf(row)).filter(
      (server) => server !== self && !isGivenUp(view, server),
    );
    this.neighbours.set(row, others);
    return others;
  }

  private peer(bucket: BucketId, server: Ordinal): Peer {
    const peers = this.peers.getOrInsertComputed(bucket, () => new Map());
    let peer = peers.get(server);
    if (peer === undefined) {
      const { resendMs } = this.host.settings;
      peer = {
        acked: -1,
        sent: -1,
        unackedMs: -Infinity,
        pauseMs: resendMs,
        known: NOTHING_SEEN,
        epoch: 0,
        sinceEpoch: this.host.view.epoch,
        hasFormer: false,
        answeredEpoch: 0,
        released: false,
        owed: 0,
        owedMs: 0,
      };
      peers.set(server, peer);
    }
    return peer;
  }
}
