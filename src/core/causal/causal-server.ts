// Example: servers 1 and 2 hold a bucket. Both have the version vector {1: 40}, so they know the
// writes of server 1 up to its number 40.
//
// 1. A session sets a key on server 1 (`takes`). The write gets number 41, and `change` logs it.
// 2. `onDurable` puts it into the store, and answers with the context {1: 41}.
// 3. The session reads the key on server 2. The read waits, because {1: 40} lacks the write.
// 4. At its `flush`, server 1 pushes its writes after 40. On server 2, `onPush` stores them and
//    raises the vector to {1: 41}, which answers the read. Server 2 acknowledges with that vector.
//    If server 1 no longer remembers which keys it wrote, the two compare their records instead.
// 5. A view gives the place of server 1 to server 3. `rearrange` notes server 1 as a former holder,
//    because it may have writes that no holder has. Its last push ends that. When all holders know
//    what it knows, and have released its copy, `leave` drops the bucket there.

import { assert } from '../common/assert.js';
import { absorbedIn, hasAll } from '../view/absorption.js';
import { AntiEntropy } from './anti-entropy.js';
import { CausalBucket, latest, metaOf } from './bucket.js';
import { type CausalChange, NO_CAUSAL_CHANGE } from '../protocol/causal-change.js';
import { CausalClock, TIME_ERROR } from './clock.js';
import { Confirmation } from './confirmation.js';
import { ContextProofs } from './context-proofs.js';
import { PeerStarts } from './peer-starts.js';
import { Probes } from './probes.js';
import type { HashKey } from '../common/keyed-hash.js';
import type { Shares } from '../common/shares.js';
import { CausalGossip, holdersOf, mayBeFormer, type Progress } from './gossip.js';
import { Intake } from './intake.js';
import { Tombstones } from './tombstones.js';
import { LearnerAdmission } from './learner-admission.js';
import type {
  BucketMessage,
  CausalAck,
  CausalMark,
  CausalMessage,
  CausalPush,
} from '../protocol/causal-messages.js';
import { causalStore, isLost } from '../protocol/causal-record.js';
import { DamagedBucket } from '../protocol/outbox.js';
import { CausalRepair } from './causal-repair.js';
import { CausalOperations } from './operations.js';
import type { CausalReads } from './reads.js';
import { hasCausal } from '../view/namespace.js';
import { RecordComparison } from './record-comparison.js';
import type { CausalWrites } from './writes.js';
import type { HostWith, PlaceId } from '../protocol/server-context.js';
import type { BucketId, Epoch, Ordinal } from '../common/ids.js';
import type { ReplicaMeta } from '../protocol/messages.js';
import type { Operation } from '../common/operation.js';
import {
  ABSORBED,
  joined,
  lastOf,
  NOTHING_SEEN,
  provisional,
  type Vector,
} from '../common/version-vector.js';
import {
  dropForgotten,
  hasLeft,
  isDraining,
  isGivenUp,
  isUp,
  type LogRow,
  type Member,
  type View,
} from '../view/view.js';

/** Interval at which holders exchange version vectors and look for removable tombstones. */
const TELL_MS = 1000;
/** The marks of a server are shared when it has been down for longer than a restart takes. */
const AWAY_MS = 10_000;

/** The change of a row in a new view. Many buckets share it. */
interface Step {
  readonly row: LogRow;
  readonly old: LogRow | undefined;
  /** In a skipped view a server may have left the bucket, and come back later. */
  readonly skipped: boolean;
  readonly left: readonly Ordinal[];
  /** Holders that certainly had the bucket all the time. */
  readonly stayed: ReadonlySet<Ordinal>;
}

/** State that a server recovers of its causal buckets. */
export interface RecoveredCausal {
  readonly buckets: Map<BucketId, CausalBucket>;
  /** Number of the last write that it accepted. */
  readonly number: number;
  readonly clock: number;
}

/**
 * The causal namespaces of one server (D5). Every replica accepts writes, even alone. Gossip and
 * comparisons make all replicas equal. A read waits for what its session has seen.
 */
export class CausalServer {
  private readonly buckets: Map<BucketId, CausalBucket>;
  private readonly gossip: CausalGossip;
  private readonly sync: RecordComparison;
  private readonly intake: Intake;
  readonly repair: CausalRepair;
  private readonly operations: CausalOperations;
  private readonly writes: CausalWrites;
  /** Highest `upTo` in the marks that the running process of each server has sent. */
  private readonly marked = new Map<Ordinal, number>();
  private readonly clock: CausalClock;
  private readonly reads: CausalReads;
  private readonly tombstones: Tombstones;
  private readonly learners: LearnerAdmission;
  private readonly antiEntropy: AntiEntropy;
  private readonly starts: PeerStarts;
  private readonly probes: Probes;
  private readonly confirmation: Confirmation;
  private readonly proofs: ContextProofs;
  /** Time at which each server was last seen up. */
  private readonly upMs = new Map<Ordinal, number>();
  /** Servers that have left, and whose marks are shared. One that returns is another object. */
  private readonly shared = new WeakSet<Member>();
  private toldMs: number;
  /** Epoch at which a server was last given up. Older vectors of holders may lack its writes. */
  private givenUp: Epoch = 0;
  /** The last epoch that was adopted without the one before it. */
  private skippedTo: Epoch = 0;
  /** Buckets dropped, but not durably yet. Their records are still here. */
  private readonly dropping = new Set<BucketId>();
  /** Buckets removed since the last checkpoint, which still has them. */
  private readonly dropped = new Set<BucketId>();

  constructor(
    private readonly host: HostWith<
      'requests' | 'peers' | 'integrity' | 'parking' | 'quotas' | 'copies'
    >,
    recovered: RecoveredCausal,
    /** Random, and new with each start. Only servers may learn it. */
    private readonly secret: HashKey,
  ) {
    this.buckets = recovered.buckets;
    this.intake = new Intake(host);
    this.clock = new CausalClock(host, recovered.clock);
    this.starts = new PeerStarts(host, secret, (server) => this.onStarted(server));
    this.probes = new Probes(host, this.starts);
    const ask = (bucket: CausalBucket, to: Ordinal): void =>
      this.antiEntropy.tell(bucket, to, true);
    this.confirmation = new Confirmation(host, this.buckets, {
      ask,
      compare: (bucket, holder) => this.sync.start(bucket, holder),
      promote: (bucket) => this.promote(bucket),
    });
    this.proofs = new ContextProofs(host, this.clock, secret, (number) => {
      const mayBeLost = this.writes.isSkipped(number) && !this.confirmation.isComplete;
      return number <= this.writes.number && !mayBeLost;
    });
    this.operations = new CausalOperations(host, this.clock, recovered.number, {
      bucket: (id) => this.bucket(id),
      known: (id) => this.known(id),
      knownByOthers: (id) => this.gossip.knownByOthers(id),
      confirmation: this.confirmation,
      proofs: this.proofs,
      serves: (id, row) => this.serves(id, row),
      intake: this.intake,
      hasRest: (bucket) => this.hasRest(bucket),
      change: (bucket, change, fresh) => this.change(bucket, change, fresh),
      onWritten: (id, number) => {
        const bucket = this.buckets.get(id);
        bucket?.onDurable(number, host.store);
        if (bucket !== undefined) this.takeDamage(bucket);
        this.gossip.touch(id);
      },
    });
    this.reads = this.operations.reads;
    this.writes = this.operations.writes;
    this.toldMs = host.now;
    this.gossip = new CausalGossip(host, this.buckets, this.probes, {
      ask,
      durable: () => this.writes.durable,
      // A higher number would also stand for lost writes that the receiver may lack.
      markable: () => this.writes[this.confirmation.expectsLostWrites ? 'recovered' : 'durable'],
      isConfirmed: (bucket) => this.confirmation.isConfirmed(bucket),
      startsTo: (server) => this.starts.to(server),
      markFor: (server, progress) => this.markFor(server, progress),
    });
    this.learners = new LearnerAdmission(host, this.gossip, this.probes);
    this.sync = new RecordComparison(host, this.starts, this.probes, this.intake, {
      bucketCount: () => this.buckets.size,
      tombstoneFor: (bucket, key) => this.tombstones.standingFor(bucket, key),
      change: (bucket, change) => this.change(bucket, change),
      onSynced: (...synced) => this.onSynced(...synced),
      onPartial: (bucket, from, isWhole) => {
        this.repair.onPartial(bucket, from, isWhole);
        this.reads.retry(bucket.id);
      },
    });
    // A lost record may have hidden a tombstone.
    this.repair = new CausalRepair(host, this.buckets, this.sync, (id) =>
      this.tombstones.search(id),
    );
    this.antiEntropy = new AntiEntropy(
      host,
      this.buckets,
      this.gossip,
      this.sync,
      this.starts,
      this.probes,
      this.intake,
      () => this.givenUp,
    );
    this.tombstones = new Tombstones(host, this.clock, this.buckets, {
      change: (bucket, change) => this.change(bucket, change),
      allKnow: (bucket, vector) => this.gossip.allKnow(bucket, vector),
      allReportedSince: (bucket, epoch) => this.gossip.allReportedSince(bucket, epoch),
      knownByOthers: (bucket) => this.gossip.knownByOthers(bucket),
      isConfirmed: (bucket) => this.confirmation.isConfirmed(bucket),
      onLost: (bucket, key) => {
        this.repair.onDamage(
          new DamagedBucket(
            causalStore(bucket),
            'a damaged record has not been repaired from another replica yet',
            key,
          ),
        );
      },
    });
    for (const bucket of this.buckets.values()) {
      bucket.begin();
      this.proofs.onVector(joined(bucket.known, bucket.marked));
      this.tombstones.search(bucket.id);
      this.gossip.touch(bucket.id);
      this.antiEntropy.suspect(bucket.id);
    }
  }

  /** From now on, writes are forwarded to other replicas. */
  prepareToStop(): void {
    this.operations.isStopping = true;
  }

  /** True while a session could have to wait for a write that only this server has (C1). */
  get isNeeded(): boolean {
    if (!hasCausal(this.host.view)) return false;
    return this.writes.durable < this.writes.number || !this.gossip.isSpread;
  }

  /** During a drain: the holders that may lack writes of the buckets that this server has left. */
  get handsOverTo(): Ordinal[] {
    const { view, self } = this.host;
    if (!isDraining(view.members.get(self)) || !hasCausal(view)) return [];
    const left = Array.from(this.buckets.values()).filter(({ id }) => this.gossip.isLeaving(id));
    return Array.from(new Set(left.flatMap((bucket) => this.gossip.awaited(bucket))));
  }

  /** See `CausalGossip.receivers`. */
  get receivers(): Ordinal[] {
    return this.gossip.receivers;
  }

  /** No write of this server has a higher number. */
  get lastWrite(): number {
    return this.writes.number;
  }

  /** See `CausalOperations.mayRepeat`. */
  mayRepeat(operation: Operation): boolean {
    return this.operations.mayRepeat(operation);
  }

  /** Serves a causal operation, and stops any whose namespace is unknown. Otherwise false. */
  takes(request: number, operation: Operation, bucket: BucketId, row: LogRow): boolean {
    return this.operations.takes(request, operation, bucket, row);
  }

  /**
   * True if this server serves the causal store of the bucket: as a replica, and while the view
   * leader has it out of the in-sync set because other servers do not receive its beacons.
   */
  private serves(id: BucketId, row: LogRow): boolean {
    const { self } = this.host;
    if (this.dropping.has(id)) return false;
    if (row.replicas.includes(self)) return true;
    return row.target.includes(self) && this.isWhole(id);
  }

  onMessage(from: Ordinal, message: CausalMessage): void {
    if ('starts' in message && !this.starts.accepts(from, message.starts)) return;
    if (message.type === 'causalMark') this.onMark(from, message);
    else if (message.type === 'causalProbe') this.probes.onProbe(from, message);
    else this.onBucketMessage(from, message.bucket, message);
    if (message.type !== 'causalAck') return;
    for (const id of message.alike) this.onBucketMessage(from, id, message);
  }

  private onBucketMessage(from: Ordinal, id: BucketId, message: BucketMessage): void {
    const row = this.host.view.rows[id];
    if (row === undefined || isGivenUp(this.host.view, from) || this.dropping.has(id)) return;
    const held = this.buckets.get(id);
    if (message.type === 'causalAck') {
      this.gossip.onAck(from, id, message);
      this.onAck(from, id, message, row);
      this.proofs.onVector(message.known);
      if (message.starts.receiver === this.starts.own) this.confirmation.onAck(from, id, message);
      return;
    }
    // The sender or this server has not adopted the latest view. The sender repeats the message. A
    // server that leaves the bucket still answers comparisons.
    const { type } = message;
    const isShown = held !== undefined && (type === 'causalDigest' || type === 'causalPull');
    if (!isShown && !holdersOf(row).has(this.host.self)) return;
    const bucket = held ?? this.bucket(id);
    switch (message.type) {
      case 'causalPush':
        this.onPush(from, message, bucket, row);
        break;
      case 'causalBehind':
        this.sync.start(bucket, from);
        break;
      case 'causalDigest':
        this.sync.onDigest(from, message, bucket);
        break;
      case 'causalReading':
        this.sync.onReading(from, message);
        break;
      case 'causalStamps':
        this.sync.onStamps(from, message, bucket);
        break;
      case 'causalPull':
        // Its vector holds only for the disk that the comparison began with.
        if (message.starts.receiver === this.starts.own) this.sync.onPull(from, message, bucket);
        break;
      case 'causalRecords':
        this.sync.onRecords(from, message, bucket);
        break;
    }
  }

  private onMark(from: Ordinal, mark: CausalMark): void {
    this.marked.set(from, Math.max(mark.upTo, this.marked.get(from) ?? 0));
    if (mark.asks) this.gossip.markSoon(from);
    this.proofs.onKey(from, mark.key);
    this.proofs.onNumber(from, mark.upTo);
    this.proofs.onNumber(this.host.self, mark.used);
    // What an earlier process acknowledged may not be on this disk.
    if (mark.starts.receiver !== this.starts.own) return;
    this.gossip.onMarkReceived(from, mark.received);
    this.reads.onMark(from, mark);
  }

  private markFor(to: Ordinal, { upTo, underWay, asks }: Progress): CausalMark {
    const { view } = this.host;
    const { isComplete } = this.confirmation;
    const [starts, used] = [this.starts.to(to), this.proofs.usedBy(to)];
    return {
      type: 'causalMark',
      epoch: view.epoch,
      upTo,
      underWay,
      asks: asks || !this.marked.has(to),
      received: this.marked.get(to) ?? 0,
      isConfirmed: isComplete,
      starts,
      used,
      key: this.secret,
    };
  }

  private onStarted(server: Ordinal): void {
    this.marked.delete(server);
    this.gossip.onStarted(server);
    this.sync.stopWith(server);
    for (const id of this.buckets.keys()) this.antiEntropy.suspect(id);
  }

  /** Makes own provisional writes ordinary ones. The other holders then compare their records. */
  private promote(bucket: CausalBucket): void {
    this.change(bucket, { known: new Map([[this.host.self, bucket.ownLast]]) });
    bucket.begin();
    this.gossip.adopt(bucket.id, new Set());
  }

  /** Promotes the provisional writes of servers that are gone, and so will never confirm them. */
  private promoteOrphans(bucket: CausalBucket): void {
    const { view, self } = this.host;
    const row = view.rows[bucket.id];
    if (row === undefined) return;
    for (const server of bucket.provisionalWriters) {
      const isHere = holdersOf(row).has(server) || bucket.former.has(server);
      if (server === self || (isHere && !isGivenUp(view, server))) continue;
      this.change(bucket, { known: new Map([[server, lastOf(bucket.known, server)]]) });
    }
  }

  /** Notes that the bucket has all writes that are left of the removed servers, once it has. */
  private absorb(bucket: CausalBucket): void {
    const { givenUp, host } = this;
    const row = host.view.rows[bucket.id];
    if (absorbedIn(bucket.known) >= givenUp || !row || !holdersOf(row).has(host.self)) return;
    if (this.dropping.has(bucket.id) || bucket.former.size > 0 || bucket.isDamaged) return;
    if (!this.confirmation.isConfirmed(bucket) || !this.gossip.mayAbsorb(bucket, givenUp)) return;
    // A former holder may have more of these writes, and a new holder may not have heard of it.
    const waiting = this.gossip.withFormer(bucket.id);
    for (const holder of waiting) this.antiEntropy.tell(bucket, holder, true);
    if (waiting.length === 0) this.change(bucket, { known: new Map([[ABSORBED, givenUp]]) });
  }

  /** See `Heartbeat.absorbedEpoch`. */
  get absorbedEpoch(): Epoch {
    const { view, self } = this.host;
    if (this.givenUp <= (view.parameters.absorbedEpoch ?? 0) || !hasCausal(view)) return 0;
    let epoch = this.givenUp;
    for (const row of view.logs.values()) {
      if (!holdersOf(row).has(self)) continue;
      for (const id of row.buckets) epoch = Math.min(epoch, absorbedIn(this.known(id)));
    }
    return epoch;
  }

  get shares(): Shares {
    return this.writes.unsafe;
  }

  /** See `CausalGossip.lagsMs`. */
  lagsMs(): Map<Ordinal, number> {
    return this.gossip.lagsMs();
  }

  /** Call when all writes up to `number` are durable here. */
  onDurable(number: number): void {
    this.writes.onDurable(number);
  }

  /** Call at the end of a batch of inputs. */
  flush(): void {
    this.gossip.flush();
    this.antiEntropy.flush();
    this.sync.flush();
    this.probes.flush();
  }

  /** Call when the log records durably that the bucket's causal store is dropped. */
  onDropped(bucket: BucketId): void {
    this.host.store.clear(causalStore(bucket));
    this.dropping.delete(bucket);
    const row = this.host.view.rows[bucket];
    // The bucket may have come back to this server meanwhile.
    if (row !== undefined && holdersOf(row).has(this.host.self)) return;
    this.forget(bucket);
  }

  tick(): void {
    const { now } = this.host;
    this.intake.tick();
    this.clock.tick();
    this.operations.resume();
    this.confirmation.tick();
    this.gossip.tick();
    this.sync.tick();
    this.reads.tick();
    if (now - this.toldMs < TELL_MS) return;
    this.toldMs = now;
    this.leave();
    for (const bucket of hasCausal(this.host.view) ? this.buckets.values() : []) {
      // The replay of the log may have met some.
      this.takeDamage(bucket);
      this.confirmation.consider(bucket, false);
      this.promoteOrphans(bucket);
      this.absorb(bucket);
    }
    this.shareMarks();
    this.repair.tick();
    this.antiEntropy.tick();
    this.tombstones.tick();
  }

  adopt(before: View): void {
    const { view, self } = this.host;
    if (view.epoch > before.epoch + 1) this.skippedTo = view.epoch;
    this.reads.onAdopting();
    this.reads.marks.keepIn(this.buckets, before);
    if (view.namespaces !== before.namespaces) {
      for (const id of this.buckets.keys()) this.tombstones.search(id);
    }
    const [wasCausal, isCausal] = [hasCausal(before), hasCausal(view)];
    // Once for all buckets, because each horizon advances the clock.
    const unseen = Math.max(this.clock.latest, this.clock.time) + TIME_ERROR;
    let step: Step | undefined;
    for (const [id, row] of view.rows.entries()) {
      const old = before.rows[id];
      if (row === old) continue;
      if (!this.buckets.has(id) && !(isCausal && holdersOf(row).has(self))) continue;
      if (step?.row !== row || step.old !== old) step = this.stepOf(row, old, before.epoch);
      this.rearrange(this.bucket(id), step, unseen);
    }
    for (const server of before.members.keys()) {
      if (isUp(before, server) && !isUp(view, server)) this.sync.stopWith(server);
    }
    this.takeGivenUp();
    if (view.parameters.absorbedEpoch !== before.parameters.absorbedEpoch) {
      for (const bucket of this.buckets.values()) bucket.shorten(view);
    }
    if (view.members !== before.members) this.pruneFormer();
    for (const [id, row] of isCausal ? view.rows.entries() : []) {
      if (row === before.rows[id] && wasCausal) continue;
      const bucket = holdersOf(row).has(self) ? this.bucket(id) : this.buckets.get(id);
      if (bucket !== undefined) this.confirmation.consider(bucket, true);
    }
    this.reads.onAdopted();
  }

  /** Adds the marks of servers that stay down to the vectors, so that other holders get them. */
  private shareMarks(): void {
    const { view, now } = this.host;
    for (const [server, member] of view.members) {
      if (isUp(view, server) || !this.upMs.has(server)) this.upMs.set(server, now);
      const isDue = now - this.upMs.get(server)! >= AWAY_MS && !this.shared.has(member);
      if (!isDue || isUp(view, server) || isGivenUp(view, server)) continue;
      // Only the marks of replicas count, so this server adds no further ones.
      if (hasLeft(member)) this.shared.add(member);
      this.reads.marks.keepIn(this.buckets, view);
      for (const bucket of this.buckets.values()) {
        const upTo = bucket.marked.get(server) ?? 0;
        if (upTo <= (bucket.known.get(server) ?? 0)) continue;
        this.change(bucket, { known: new Map([[server, upTo]]) });
      }
    }
  }

  /** Handles servers that were given up. The holders exchange what is left of their writes. */
  private takeGivenUp(): void {
    const { view } = this.host;
    const epochs = Array.from(view.members.values(), ({ givenUp }) => givenUp);
    const newest = Math.max(0, ...epochs);
    if (newest === this.givenUp) return;
    this.givenUp = newest;
    this.gossip.onGivenUp();
    for (const bucket of this.buckets.values()) {
      this.antiEntropy.suspect(bucket.id);
      this.tombstones.reconsider(bucket.id);
      bucket.forgetServers(view);
    }
    dropForgotten(view, this.marked, this.upMs);
    const { antiEntropy, probes, proofs, gossip, reads, starts } = this;
    for (const part of [antiEntropy, probes, proofs, gossip, reads, starts]) part.forgetServers();
  }

  /** Stops waiting for servers that were given up or emptied. */
  private pruneFormer(): void {
    const { host } = this;
    for (const bucket of this.buckets.values()) {
      const row = host.view.rows[bucket.id];
      if (row === undefined || bucket.former.size === 0) continue;
      const former = Array.from(bucket.former).filter((one) => mayBeFormer(one, row, host));
      if (former.length < bucket.former.size) this.change(bucket, { former });
    }
  }

  /** True when all surviving writes of the servers that were given up are here. */
  hasRest(bucket: CausalBucket): boolean {
    if (bucket.former.size === 0 && this.gossip.mayAbsorb(bucket, this.givenUp)) return true;
    this.antiEntropy.suspect(bucket.id);
    return false;
  }

  /** True if the learner knows the former holders, and has what this primary had at that time. */
  isReady(id: BucketId, learner: Ordinal): boolean {
    const bucket = this.buckets.get(id);
    if (bucket === undefined || (bucket.empty && bucket.former.size === 0)) return true;
    if (!this.gossip.isInformed(id, learner)) {
      this.antiEntropy.tell(bucket, learner, true);
      return false;
    }
    const isReady = this.learners.isReady(bucket, learner);
    if (!isReady) this.antiEntropy.suspect(id);
    return isReady;
  }

  /** See `CausalBucket.whole`. */
  isWhole(id: BucketId): boolean {
    return this.buckets.get(id)?.whole === true;
  }

  /** Version vector of the bucket. */
  known(id: BucketId): Vector {
    return this.buckets.get(id)?.known ?? NOTHING_SEEN;
  }

  takeDirty(metas: Map<PlaceId, ReplicaMeta | null>): void {
    const { number } = this.writes;
    const clock = this.clock.latest;
    // Write numbers must continue even if no bucket is left to store them.
    const nothing = { known: [], marked: [], former: [], unsafe: [], horizon: 0, whole: false };
    const none = { ...nothing, number, clock };
    for (const id of this.dropped) metas.set(causalStore(id), metaOf(none));
    this.dropped.clear();
    this.reads.marks.keepIn(this.buckets, this.host.view);
    for (const bucket of this.buckets.values()) {
      if (!bucket.dirty) continue;
      bucket.dirty = false;
      metas.set(causalStore(bucket.id), metaOf(bucket.meta(number, clock)));
    }
  }

  /** See `StorageServer.verify`. */
  verify(): void {
    const { view, self } = this.host;
    for (const row of hasCausal(view) ? view.logs.values() : []) {
      const isAll = !holdersOf(row).has(self) || row.buckets.every((id) => this.buckets.has(id));
      assert(isAll, 'a holder has the state of each of its causal buckets');
    }
    for (const id of this.dropping) {
      assert(this.buckets.has(id), 'a causal bucket is forgotten only after its records');
    }
    for (const bucket of this.buckets.values()) {
      for (const { number } of bucket.taken) {
        assert(number > this.writes.durable, 'a durable causal write is in the store');
        assert(number <= this.writes.number, 'the next causal write gets an unused number');
      }
      const row = view.rows[bucket.id];
      if (row === undefined) continue;
      const holders = holdersOf(row);
      assert(!bucket.whole || holders.has(self), 'a bucket that has left is not whole');
      for (const server of bucket.former) {
        assert(server !== self && !holders.has(server), 'a former holder is a peer that has left');
        assert(!isGivenUp(view, server), 'no bucket waits for a server that was given up');
      }
    }
  }

  private bucket(id: BucketId): CausalBucket {
    return this.buckets.getOrInsertComputed(id, () => new CausalBucket(id, this.host.self));
  }

  /** Begins the repair of the records that writes have found damaged, and may have left lost. */
  private takeDamage({ damage }: CausalBucket): void {
    if (damage.length === 0) return;
    for (const error of damage.splice(0)) {
      this.host.integrity.readAgain(error.bucket);
      this.repair.onDamage(error);
    }
  }

  /** `fresh`: see `CausalBucket.apply`. */
  private change(bucket: CausalBucket, change: Partial<CausalChange>, fresh = false): void {
    const { host } = this;
    const whole: CausalChange = { ...NO_CAUSAL_CHANGE, ...change };
    this.clock.see(latest(0, whole));
    this.proofs.onChange(whole);
    const { ownLast } = bucket;
    for (const record of whole.records) {
      if (isLost(record)) host.integrity.readAgain(causalStore(bucket.id));
    }
    this.intake.onChange(bucket, whole);
    const logged = bucket.apply(whole, host.store, fresh, host.view);
    if (whole.known.size > 1 || whole.known.has(ABSORBED)) bucket.shorten(host.view);
    this.takeDamage(bucket);
    host.outbox.persist({ type: 'causal', bucket: bucket.id, change: logged });
    if (whole.dropped) return;
    if (whole.records.length > 0) this.antiEntropy.onWritten(bucket.id);
    else this.antiEntropy.suspect(bucket.id);
    this.tombstones.onRecords(bucket, whole.records);
    this.reads.onKnown(bucket.id);
    if (fresh) return;
    // Own writes came back, which other holders may lack.
    if (bucket.ownLast > ownLast) this.gossip.touch(bucket.id);
    if (whole.known.size > 0 || whole.former !== null) this.confirmation.check(bucket.id);
  }

  private onPush(from: Ordinal, message: CausalPush, bucket: CausalBucket, row: LogRow): void {
    const { since, upTo, leaving, records, isConfirmed } = message;
    const have = isConfirmed ? (bucket.known.get(from) ?? 0) : lastOf(bucket.known, from);
    // If values are left out, a comparison brings the tombstones of this push and of later ones.
    const isAdmitted = (): boolean => this.intake.admit(bucket, records).length === records.length;
    if (have >= since && (upTo <= have || isAdmitted())) {
      // While our view has the sender as a holder, the answer shows that, and it repeats this.
      const left = leaving && !holdersOf(row).has(from) && bucket.former.has(from);
      const former = left ? Array.from(bucket.former).filter((server) => server !== from) : null;
      if (left) bucket.releasedIn.set(from, this.host.view.epoch);
      if (upTo > have || left) {
        const entry = isConfirmed ? from : provisional(from);
        this.change(bucket, { records, known: new Map([[entry, upTo]]), former });
      }
    }
    this.antiEntropy.answer(bucket, from);
  }

  private onAck(
    from: Ordinal,
    id: BucketId,
    { known, former, epoch, asks }: CausalAck,
    row: LogRow,
  ): void {
    const bucket = this.buckets.get(id);
    const { self } = this.host;
    const holders = holdersOf(row);
    if (!holders.has(self)) {
      // We left the bucket and have nothing for it, unless we lack the newest view.
      const knows = epoch <= this.host.view.epoch;
      if (bucket === undefined && knows && former.includes(self)) {
        this.host.peers.send(from, {
          type: 'causalPush',
          bucket: id,
          since: 0,
          upTo: 0,
          leaving: true,
          records: [],
          isConfirmed: true,
          starts: this.starts.to(from),
        });
      }
      return;
    }
    if (asks) this.antiEntropy.answer(bucket ?? this.bucket(id), from);
    if (bucket === undefined) return;
    if (!hasAll(this.host.view, bucket.known, known)) this.antiEntropy.suspect(id);
    // A server that is new or has skipped views may not have seen which servers left. The vector of
    // the sender counts whatever its row is, so its former holders must count, too.
    const isNew = (server: Ordinal): boolean => mayBeFormer(server, row, this.host);
    // After a release, only a skipped view can hide that the server has returned and left again.
    const hiddenUpTo = Math.min(epoch, this.skippedTo);
    const fresh = former.filter(
      (server) =>
        isNew(server) && !bucket.former.has(server) && !bucket.isReleased(server, hiddenUpTo),
    );
    if (fresh.length > 0) this.change(bucket, { former: [...bucket.former, ...fresh] });
    if (this.givenUp > 0) this.reads.retry(id);
  }

  private onSynced(bucket: CausalBucket, from: Ordinal, isWhole: boolean, isBlank: boolean): void {
    this.repair.onSynced(bucket, from, isWhole);
    this.confirmation.onCompared(bucket.id, from, isBlank);
    this.antiEntropy.sendToAll(bucket);
    // A server that leaves the bucket waits for our vector, to see that nothing is missing.
    const row = this.host.view.rows[bucket.id];
    if (row !== undefined && !holdersOf(row).has(from)) this.antiEntropy.tell(bucket, from);
  }

  private stepOf(row: LogRow, old: LogRow | undefined, oldEpoch: Epoch): Step {
    const holders = holdersOf(row);
    const before = old === undefined ? [] : Array.from(holdersOf(old));
    const skipped = this.host.view.epoch > oldEpoch + 1;
    const left = before.filter((server) => !holders.has(server));
    const stayed = new Set(before.filter((server) => !skipped && holders.has(server)));
    return { row, old, skipped, left, stayed };
  }

  /** `unseen`: a clock later than all tombstones that other servers may have removed. */
  private rearrange(bucket: CausalBucket, step: Step, unseen: number): void {
    const { row, old, skipped, left, stayed } = step;
    const holders = holdersOf(row);
    const former = [...bucket.former, ...left.filter((one) => !bucket.former.has(one))].filter(
      (one) => mayBeFormer(one, row, this.host),
    );
    for (const server of left) bucket.releasedIn.delete(server);
    const same =
      former.length === bucket.former.size && former.every((one) => bucket.former.has(one));
    const whole = this.staysWhole(bucket, row, old);
    const hasGap = skipped && this.mayHaveLeft(row, old);
    const horizon = hasGap && whole ? unseen : 0;
    bucket.missedHolders ||= hasGap;
    if (row.replicas.includes(this.host.self)) bucket.missedHolders = false;
    if (!same || horizon > bucket.horizon || whole !== bucket.whole) {
      this.change(bucket, { former, whole, horizon });
    }
    // A learner that skips views may never see a server that has left, so it needs those writes.
    this.learners.adopt(bucket.id, row, left.length > 0 ? new Set() : stayed);
    this.tombstones.reconsider(bucket.id);
    // A writer that has failed may have reached only some holders.
    this.antiEntropy.suspect(bucket.id);
    // Most views change only the roles of the holders.
    if (left.length === 0 && stayed.size === holders.size) return;
    this.sync.stop(bucket.id);
    this.gossip.adopt(bucket.id, stayed);
    if (!bucket.empty) this.antiEntropy.sendToAll(bucket, left.length > 0 ? undefined : stayed);
  }

  /** See `CausalBucket.whole`. */
  private staysWhole(bucket: CausalBucket, row: LogRow, old: LogRow | undefined): boolean {
    const { self } = this.host;
    if (row.replicas.includes(self)) return true;
    if (!row.target.includes(self)) return false;
    return bucket.whole || old?.replicas.includes(self) === true;
  }

  /**
   * True if the bucket may have left this server and come back in skipped views, while the other
   * holders removed tombstones.
   */
  private mayHaveLeft(row: LogRow, old: LogRow | undefined): boolean {
    return !row.replicas.includes(this.host.self) && row.epoch !== old?.epoch;
  }

  /** Drops buckets that left this server, once their holders have all our writes. */
  private leave(): void {
    const { view, self } = this.host;
    for (const bucket of Array.from(this.buckets.values())) {
      const row = view.rows[bucket.id];
      if (row === undefined || holdersOf(row).has(self)) continue;
      if (bucket.empty && bucket.former.size === 0 && !this.dropping.has(bucket.id)) {
        this.forget(bucket.id);
        continue;
      }
      const isAwaited = this.gossip.awaited(bucket).length > 0;
      if (isAwaited || !this.host.integrity.isReleased(causalStore(bucket.id))) continue;
      this.drop(bucket);
      this.gossip.forget(bucket.id);
      this.tombstones.forget(bucket.id);
      this.antiEntropy.forget(bucket.id);
    }
  }

  /** Forgets a bucket of which nothing is here, or needed. */
  private forget(id: BucketId): void {
    if (this.buckets.get(id)?.dirty) this.dropped.add(id);
    this.buckets.delete(id);
    this.gossip.forget(id);
    this.tombstones.forget(id);
    this.antiEntropy.forget(id);
  }

  private drop(bucket: CausalBucket): void {
    if (this.dropping.has(bucket.id)) return;
    this.dropping.add(bucket.id);
    this.change(bucket, { dropped: true }, true);
    const { outbox, self } = this.host;
    outbox.sendAfter(self, { type: 'causalDropped', bucket: bucket.id });
  }
}
