import { hasAll, hasWrites, isAhead } from '../view/absorption.js';
import type { CausalBucket } from './bucket.js';
import type { CausalChange, Gone } from '../protocol/causal-change.js';
import { mayBeFormer } from './gossip.js';
import type { Intake } from './intake.js';
import type {
  CausalDigest,
  CausalMessage,
  CausalPull,
  CausalReading,
  CausalRecords,
  CausalStamps,
  KeyStamp,
} from '../protocol/causal-messages.js';
import {
  digestsOf,
  leafOf,
  leavesFor,
  portionOf,
  type RangeStamps,
  rangeAfter,
  readRange,
  recordsOf,
  stampBytes,
} from './key-range.js';
import {
  type CausalRecord,
  isLater,
  isLost,
  isSameWrite,
  recordWireBytes,
} from '../protocol/causal-record.js';
import { hasSeenLoss, intactOf } from './lost-record.js';
import type { PeerStarts } from './peer-starts.js';
import { SharedWalks } from './shared-walks.js';
import type { Probes } from './probes.js';
import type { HostWith } from '../protocol/server-context.js';
import type { BucketId, Epoch, Key, Ordinal } from '../common/ids.js';
import { RESERVED } from '../view/namespace.js';
import { NOTHING_SEEN, type Vector } from '../common/version-vector.js';

/** Bytes of records in one message. The last record may exceed them. */
const PART_BYTES = 512 * 1024;
/** Keys of a part without values. Each needs a read of the store. */
const PART_TOMBSTONES = 64;
/**
 * Attempts to send a message before the comparison is given up. The pause doubles after each one,
 * because an answer needs flushes on both servers, and a new comparison ignores a late answer. The
 * last attempt is repeated while the other server reports that it reads, which has no time limit.
 */
const ATTEMPTS = 5;
/** Comparisons that begin between two ticks, so that thousands do not stall the server. */
const STARTS_PER_TICK = 32;
/** Number of parts under way with one server. Further ones wait. */
const MOST_PARTS = 64;
/** The ranges of all running comparisons share this many times `chunkBytes` of stamps. */
const MOST_CHUNKS = 64;

/** A comparison that this server began. */
interface Round {
  readonly with: Ordinal;
  readonly round: number;
  /** Epoch of this server's view when the comparison began. */
  readonly epoch: Epoch;
  /** Version vector of the store when the first records were read. */
  readonly known: Vector;
  /** False if the bucket was damaged at that time. The other server then gets no vector. */
  readonly showsKnown: boolean;
  /** First answer of the other server, with its version vector at that time. */
  theirs: CausalStamps | null;
  /** Highest horizon that the other server has sent. */
  horizon: number;
  /** True once this server has left out values of the other one. It then adopts no vector. */
  isPartial: boolean;
  /** True once the other server has left out values. It then gets no values or vector. */
  isRefused: boolean;
  /** Last key that has been compared. */
  after: Key;
  range: RangeStamps | null;
  /**
   * The part of the last range that the other server has not compared. Reading it again could take
   * a pass over all other buckets for each range, while this one is nearly empty.
   */
  rest: RangeStamps | null;
  work: Work | null;
  part: number;
  asked: CausalMessage | null;
  sentMs: number;
  attempts: number;
}

/** Differences of one range that are to be exchanged. */
interface Work {
  /** Last key of the range, or '' for the end of the bucket. */
  readonly end: Key;
  readonly wanted: Key[];
  /** Number of the first wanted keys, which repair damage here. A full disk takes their values. */
  readonly repairs: number;
  readonly given: Key[];
  /** Writes that the other server holds, and that we have seen and removed. */
  readonly gone: KeyStamp[];
  /** Wanted keys that are lost here. */
  readonly lost: Set<Key>;
  /** Number of items done in each list, including the part under way. */
  wantedTo: number;
  givenTo: number;
  goneTo: number;
}

/** The causal store of the server, as the comparison uses it. */
interface Callbacks {
  /** Number of buckets on this server. */
  bucketCount(): number;
  /** See `Tombstones.standingFor`. */
  tombstoneFor(bucket: CausalBucket, key: Key): CausalRecord | null;
  change(bucket: CausalBucket, change: Partial<CausalChange>): void;
  /**
   * Call when the bucket has all that the other server had. `isWhole`: that server knew all that
   * this one knew. `isBlank`: its vector was empty.
   */
  onSynced(bucket: CausalBucket, from: Ordinal, isWhole: boolean, isBlank: boolean): void;
  /** Call when a comparison has finished in which values were left out here. */
  onPartial(bucket: CausalBucket, from: Ordinal, isWhole: boolean): void;
}

/**
 * Compares the records of two servers and exchanges what differs, one range of keys after the
 * other: digests first, then stamps, then records (as Merkle trees in Dynamo, DeCandia et al. 2007,
 * §4.7, with the version vectors of both ends). For a write that only one end holds, the vector of
 * the other end shows whether that end never saw it, or removed it. Only the former is copied, so
 * no deleted value comes back. No message and no list grows with the bucket.
 */
export class RecordComparison {
  private readonly rounds = new Map<BucketId, Round>();
  /** Rounds whose next part is not sent yet, oldest first. */
  private readonly waiting = new Map<Round, CausalBucket>();
  /** Rounds that have not read their first range, oldest first. */
  private readonly unstarted = new Map<BucketId, Round>();
  /** Buckets that other servers compare with this one, and the time of their last digest. */
  private readonly answeredMs = new Map<BucketId, number>();
  /** The digest that is being answered, at most one for each server and bucket. */
  private readonly reading = new Map<string, CausalDigest>();
  private startsLeft = STARTS_PER_TICK;
  /** Stamps are in the heads of values. Only damaged buckets are read whole, to find more. */
  private readonly heads: SharedWalks;
  private readonly wholes: SharedWalks;
  private lastRound: number;

  constructor(
    private readonly host: Pick<
      HostWith<'copies'>,
      'now' | 'self' | 'view' | 'store' | 'outbox' | 'settings' | 'expect' | 'copies'
    >,
    private readonly starts: PeerStarts,
    private readonly probes: Probes,
    private readonly intake: Intake,
    private readonly callbacks: Callbacks,
  ) {
    // Answers to the previous process of this server must not fit a round of this one.
    this.lastRound = starts.own;
    this.heads = new SharedWalks(host, true);
    this.wholes = new SharedWalks(host);
  }

  /** Call at the end of a batch of inputs, so that its reads share a pass. */
  flush(): void {
    for (const [bucket, round] of this.unstarted) {
      if (this.startsLeft === 0) break;
      this.startsLeft -= 1;
      this.unstarted.delete(bucket);
      this.compareNext(round, bucket);
    }
    this.heads.flush();
    this.wholes.flush();
    if (this.waiting.size === 0 || this.host.copies.mustWait) return;
    const parts = new Map<Ordinal, number>();
    for (const { asked, with: server } of this.rounds.values()) {
      if (asked?.type === 'causalPull') parts.set(server, (parts.get(server) ?? 0) + 1);
    }
    for (const [round, bucket] of this.waiting) {
      const count = parts.get(round.with) ?? 0;
      if (count >= MOST_PARTS || this.mustQueue(round, bucket.id, count)) continue;
      this.waiting.delete(round);
      if (this.rounds.get(bucket.id) !== round) continue;
      parts.set(round.with, count + 1);
      this.pull(round, round.work!, bucket);
    }
  }

  /**
   * True if a learner has enough parts under way with the round's server. It fetches whole buckets,
   * and a lack of disk space stops only the parts that it has not requested yet (M4).
   */
  private mustQueue({ work }: Round, bucket: BucketId, underWay: number): boolean {
    const { view, self, settings } = this.host;
    if (underWay < settings.transfersAtOnce || work!.wantedTo >= work!.wanted.length) return false;
    return view.rows[bucket]?.replicas.includes(self) === false;
  }

  /** The first range is small, because comparisons of all other buckets may be about to begin. */
  private rangeBytes(after: Key): number {
    const running = after === RESERVED ? Infinity : this.rounds.size + this.answeredMs.size;
    const shares = Math.min(running, this.callbacks.bucketCount());
    return this.host.settings.chunkBytes * Math.min(1, MOST_CHUNKS / shares);
  }

  private pullSoon(round: Round, bucket: CausalBucket): void {
    round.asked = null;
    this.waiting.set(round, bucket);
  }

  /** Fetches what we lack from `from`, and sends it what it lacks. */
  start(bucket: CausalBucket, from: Ordinal): void {
    if (this.rounds.has(bucket.id) || this.intake.pauses(bucket.id, from)) return;
    if (this.intake.waitsForSpace(bucket.id)) return;
    this.lastRound += 1;
    const round: Round = {
      with: from,
      round: this.lastRound,
      known: bucket.stored(),
      showsKnown: !bucket.isDamaged,
      theirs: null,
      horizon: 0,
      isPartial: false,
      isRefused: false,
      after: RESERVED,
      range: null,
      rest: null,
      work: null,
      part: 0,
      asked: null,
      sentMs: this.host.now,
      attempts: 0,
      epoch: this.host.view.epoch,
    };
    this.rounds.set(bucket.id, round);
    this.unstarted.set(bucket.id, round);
  }

  stop(bucket: BucketId): void {
    this.rounds.delete(bucket);
    this.unstarted.delete(bucket);
  }

  /** Stops all comparisons with the server. */
  stopWith(server: Ordinal): void {
    for (const [bucket, round] of this.rounds) if (round.with === server) this.stop(bucket);
  }

  tick(): void {
    const { now, settings } = this.host;
    const patienceMs = settings.resendMs * 2 ** ATTEMPTS;
    this.startsLeft = STARTS_PER_TICK;
    for (const [bucket, atMs] of this.answeredMs) {
      if (now - atMs >= patienceMs) this.answeredMs.delete(bucket);
    }
    for (const bucket of this.rounds.keys())
      if (this.intake.waitsForSpace(bucket)) this.stop(bucket);
    for (const [bucket, round] of this.rounds) {
      const pauseMs = settings.resendMs * 2 ** (round.attempts - 1);
      if (round.asked === null || now - round.sentMs < pauseMs) continue;
      if (!this.probes.hasPassed(round.with, round.sentMs)) {
        if (now - round.sentMs >= patienceMs) this.stopWith(round.with);
      } else if (round.attempts >= ATTEMPTS) this.rounds.delete(bucket);
      else this.ask(round, round.asked);
    }
  }

  onDigest(from: Ordinal, message: CausalDigest, bucket: CausalBucket): void {
    const { after, end, round } = message;
    const { horizon } = bucket;
    const known = bucket.isDamaged ? NOTHING_SEEN : bucket.stored();
    const former = Array.from(bucket.former);
    const { host } = this;
    this.answeredMs.set(bucket.id, host.now);
    const name = `${from}/${bucket.id}`;
    const present = this.reading.get(name);
    if (present?.round === round && present.after === after) {
      host.outbox.sendAfter(from, { type: 'causalReading', bucket: bucket.id, round });
      return;
    }
    this.reading.set(name, message);
    const walks = bucket.isDamaged ? this.wholes : this.heads;
    readRange(walks, bucket.id, after, end, this.rangeBytes(after), (range) => {
      if (this.reading.get(name) !== message) return;
      this.reading.delete(name);
      if (range === null) return;
      const own = digestsOf(range.stamps, Math.max(1, message.leaves.length));
      const isWhole = range.end === end;
      const differs = own.map((digest, leaf) => !isWhole || digest !== message.leaves[leaf]);
      // The stamps of lost records do not show what these stand for, or hide.
      for (const { key } of range.stamps.filter(isLost)) differs[leafOf(key, own.length)] = true;
      const leaves = differs.flatMap((isDifferent, leaf) => (isDifferent ? [leaf] : []));
      const stamps = range.stamps.filter(({ key }) => differs[leafOf(key, own.length)]);
      const { id } = bucket;
      host.outbox.sendAfter(from, {
        type: 'causalStamps',
        bucket: id,
        round,
        after,
        end: range.end,
        known,
        horizon,
        former,
        leaves,
        stamps,
      });
    });
  }

  onReading(from: Ordinal, message: CausalReading): void {
    const round = this.roundOf(from, message);
    if (round !== null) round.attempts = Math.min(round.attempts, ATTEMPTS - 1);
  }

  onStamps(from: Ordinal, message: CausalStamps, bucket: CausalBucket): void {
    const round = this.roundOf(from, message);
    const range = round?.range ?? null;
    if (round === null || range === null || message.after !== round.after) return;
    // The request is repeated, and the view is on its way.
    if (isAhead(message.known, this.host.view)) return;
    round.range = null;
    round.theirs ??= message;
    round.horizon = Math.max(round.horizon, message.horizon);
    const { end, horizon } = message;
    round.rest = rangeAfter(range, end);
    const work = this.workOf(message, bucket);
    const leaves = new Set(message.leaves);
    const theirs = new Set(message.stamps.map(({ key }) => key));
    const gone: Gone[] = [];
    const records: CausalRecord[] = [];
    for (const { key } of range.stamps) {
      if (end !== '' && key > end) break;
      if (!leaves.has(leafOf(key, leavesFor(range))) || theirs.has(key)) continue;
      const held = bucket.get(key, this.host.store);
      if (held === null) continue;
      if (isLost(held)) {
        // Only a server that had the damaged write proves that the key was deleted.
        if (!hasSeenLoss(this.host.view, message.known, held)) {
          work.given.push(key);
          continue;
        }
        gone.push(held);
      }
      const intact = intactOf(held);
      if (intact === null) continue;
      if (intact !== held) records.push(intact);
      // They saw this write or a later one, and then removed a tombstone that all had seen.
      const isKnown = hasWrites(this.host.view, message.known, intact.writer, intact.number);
      if (isKnown && intact.clock <= message.horizon) gone.push(intact);
      else work.given.push(key);
    }
    if (gone.length > 0) this.callbacks.change(bucket, { records, gone, horizon });
    round.work = work;
    const isEqual = work.wanted.length + work.given.length + work.gone.length === 0;
    // The last part is always sent, because it carries our version vector.
    if (isEqual && end !== '') this.proceed(round, bucket.id, end);
    else this.pullSoon(round, bucket);
  }

  onPull(from: Ordinal, message: CausalPull, bucket: CausalBucket): void {
    const { horizon, wanted, round, part, gone, wantsNoValues } = message;
    if (isAhead(message.known ?? NOTHING_SEEN, this.host.view)) return;
    const admitted = this.intake.admit(bucket, message.records);
    const isRefused = admitted.length < message.records.length;
    const records = admitted.filter((record) => this.isNews(record, bucket));
    // A server with a full disk repeats its comparisons, which must not fill the log here.
    const isRepeated =
      wantsNoValues && hasAll(this.host.view, bucket.known, message.known ?? NOTHING_SEEN);
    const known = isRefused || isRepeated ? null : message.known;
    const { host } = this;
    if (records.length > 0 || gone.length > 0 || known !== null) {
      this.callbacks.change(bucket, { records, gone, known: known ?? NOTHING_SEEN, horizon });
    }
    const found = this.partOf(bucket, wanted, wantsNoValues);
    const answer: CausalRecords = {
      type: 'causalRecords',
      bucket: bucket.id,
      round,
      part,
      keys: found.keys,
      records: found.records,
      isRefused,
    };
    host.outbox.sendAfter(from, answer);
  }

  onRecords(from: Ordinal, message: CausalRecords, bucket: CausalBucket): void {
    const round = this.roundOf(from, message);
    const work = round?.work ?? null;
    const theirs = round?.theirs ?? null;
    if (round === null || work === null || theirs === null || message.part !== round.part) return;
    if (this.waiting.has(round)) return;
    if (this.intake.waitsForSpace(bucket.id)) return this.stop(bucket.id);
    const isWhole = hasAll(this.host.view, theirs.known, round.known);
    const change = this.changeBy(this.admit(round, message, bucket), theirs.known, work, bucket);
    const bytes = change.records.reduce((sum, record) => sum + recordWireBytes(record), 0);
    this.host.copies.onStored(bytes, change.records.length);
    round.isRefused ||= message.isRefused;
    work.wantedTo += message.keys;
    const isDone = work.wantedTo >= work.wanted.length && isShown(work);
    if (!isDone || work.end !== '') {
      if (change.records.length > 0) this.callbacks.change(bucket, change);
      round.part += 1;
      if (isDone) this.proceed(round, bucket.id, work.end);
      else this.pullSoon(round, bucket);
      return;
    }
    this.intake.onCompared(bucket.id, from, round.isPartial);
    if (round.isPartial) {
      if (change.records.length > 0) this.callbacks.change(bucket, change);
      this.rounds.delete(bucket.id);
      this.callbacks.onPartial(bucket, from, isWhole);
      return;
    }
    // A server that left the bucket may not have learned which others have left for good.
    const { view } = this.host;
    const row = view.rows[bucket.id];
    const isFormer = (server: Ordinal): boolean =>
      row !== undefined && mayBeFormer(server, row, this.host);
    const isHolder = row?.replicas.includes(from) === true;
    const named = theirs.former.filter((server) => !bucket.isReleased(server, round.epoch));
    const all = new Set([...bucket.former, ...named]);
    const former = isHolder ? [...all].filter(isFormer) : null;
    const { horizon } = round;
    this.callbacks.change(bucket, { ...change, known: theirs.known, horizon, former });
    this.rounds.delete(bucket.id);
    this.callbacks.onSynced(bucket, from, isWhole, theirs.known.size === 0);
  }

  /** Returns the records of the first keys. `skipsValues`: only the tombstones among them. */
  private partOf(
    bucket: CausalBucket,
    keys: readonly Key[],
    skipsValues: boolean,
  ): ReturnType<typeof recordsOf> {
    return recordsOf(skipsValues ? keys.slice(0, PART_TOMBSTONES) : keys, PART_BYTES, (key) =>
      skipsValues ? this.callbacks.tombstoneFor(bucket, key) : bucket.get(key, this.host.store),
    );
  }

  /** Returns the part without the values that a full disk leaves out, at either end. */
  private admit(round: Round, message: CausalRecords, bucket: CausalBucket): CausalRecords {
    const { asked } = round;
    const records = this.intake.admit(bucket, message.records);
    const wantedNoValues = asked?.type === 'causalPull' && asked.wantsNoValues;
    round.isPartial ||= records.length < (wantedNoValues ? message.keys : message.records.length);
    return { ...message, records };
  }

  /** False for a lost record of another server, if this one has applied all that it stands for. */
  private isNews(record: CausalRecord, bucket: CausalBucket): boolean {
    if (!isLost(record) || !hasSeenLoss(this.host.view, bucket.known, record)) return true;
    return bucket.isDamaged && bucket.get(record.key, this.host.store) === null;
  }

  /**
   * Returns the records to merge, and the losses that they repair. `known`: the sender's vector.
   */
  private changeBy(
    { records: sent }: CausalRecords,
    known: Vector,
    { lost }: Work,
    bucket: CausalBucket,
  ): Pick<CausalChange, 'records' | 'gone'> {
    // A loss comes only with a vector. A server that shows none is still asking other holders.
    const records = sent.filter(
      (record) => !isLost(record) || (known.size > 0 && this.isNews(record, bucket)),
    );
    const gone: Gone[] = [];
    if (lost.size === 0) return { records, gone };
    const lostThere = new Set(sent.filter(isLost).map(({ key }) => key));
    for (const { key } of sent) {
      const held = lost.has(key) && !lostThere.has(key) ? bucket.get(key, this.host.store) : null;
      if (held === null || !isLost(held) || !hasSeenLoss(this.host.view, known, held)) continue;
      gone.push(held);
      // A replay may find a row that does not hide this write.
      const hidden = intactOf(held);
      if (hidden !== null) records.push(hidden);
    }
    return { records, gone };
  }

  /** Returns the differences among the records of the other server. */
  private workOf({ stamps, end }: CausalStamps, bucket: CausalBucket): Work {
    const work: Work = {
      end,
      wanted: [],
      repairs: 0,
      given: [],
      gone: [],
      lost: new Set(),
      wantedTo: 0,
      givenTo: 0,
      goneTo: 0,
    };
    const repairs: Key[] = [];
    for (const stamp of stamps) {
      const { key, writer, number } = stamp;
      const held = bucket.get(key, this.host.store);
      if (held === null) {
        if (!isLost(stamp) && bucket.hasRemoved(stamp, this.host.view)) work.gone.push(stamp);
        else (bucket.isRepairedBy(stamp, this.host) ? repairs : work.wanted).push(key);
      } else if (isLost(stamp) || isLost(held)) {
        // The order is unknown, so both ends merge both.
        (isLost(held) ? repairs : work.wanted).push(key);
        work.given.push(key);
        if (isLost(held)) work.lost.add(key);
      } else if (isSameWrite(stamp, held)) {
        if (writer === held.writer && number === held.number) continue;
        // Two copies of one write. Both ends keep the same one when they have both.
        work.wanted.push(key);
        work.given.push(key);
      } else if (isLater(stamp, held)) work.wanted.push(key);
      else work.given.push(key);
    }
    return { ...work, wanted: [...repairs, ...work.wanted], repairs: repairs.length };
  }

  private proceed(round: Round, bucket: BucketId, after: Key): void {
    round.after = after;
    round.work = null;
    this.compareNext(round, bucket);
  }

  private compareNext(round: Round, bucket: BucketId): void {
    const { after } = round;
    round.asked = null;
    const compare = (range: RangeStamps | null): void => {
      if (this.rounds.get(bucket) !== round) return;
      if (range === null) {
        this.stop(bucket);
        return;
      }
      round.range = range;
      round.attempts = 0;
      const leaves = digestsOf(range.stamps, leavesFor(range));
      this.ask(round, {
        type: 'causalDigest',
        bucket,
        round: round.round,
        after,
        end: range.end,
        leaves,
      });
    };
    const walks = round.showsKnown ? this.heads : this.wholes;
    if (round.rest !== null) compare(round.rest);
    else readRange(walks, bucket, after, '', this.rangeBytes(after), compare);
  }

  private pull(round: Round, work: Work, bucket: CausalBucket): void {
    const { settings } = this.host;
    const { wanted, given, gone, wantedTo, givenTo, goneTo, end } = work;
    const { chunkBytes } = settings;
    const next = given.slice(givenTo);
    const { records, keys: taken } = this.partOf(bucket, next, round.isRefused);
    work.givenTo += taken;
    const dropped = portionOf(gone, goneTo, chunkBytes, ({ key }) => stampBytes(key));
    work.goneTo += dropped.length;
    const shown = round.showsKnown ? round.known : NOTHING_SEEN;
    const known = end === '' && isShown(work) && !round.isRefused ? shown : null;
    const { isClosed } = this.intake;
    const isRepair = isClosed && wantedTo < work.repairs;
    const due = isRepair ? wanted.slice(0, work.repairs) : wanted;
    const keys = portionOf(due, wantedTo, chunkBytes, stampBytes);
    round.attempts = 0;
    const { id, horizon } = bucket;
    const { round: number, part } = round;
    const starts = this.starts.to(round.with);
    const pull: CausalPull = {
      type: 'causalPull',
      bucket: id,
      round: number,
      part,
      wanted: keys,
      wantsNoValues: isClosed && !isRepair,
      records: round.showsKnown ? records : records.filter((record) => !isLost(record)),
      known,
      horizon,
      gone: dropped,
      starts,
    };
    this.ask(round, pull);
  }

  private ask(round: Round, message: CausalMessage): void {
    round.asked = message;
    round.sentMs = this.host.now;
    round.attempts += 1;
    this.host.outbox.sendAfter(round.with, message);
  }

  private roundOf(
    from: Ordinal,
    { bucket, round: number }: { readonly bucket: BucketId; readonly round: number },
  ): Round | null {
    const round = this.rounds.get(bucket);
    return round?.with === from && round.round === number ? round : null;
  }
}

/** True when all records and removals that the other server lacks were sent. */
function isShown({ given, givenTo, gone, goneTo }: Work): boolean {
  return givenTo >= given.length && goneTo >= gone.length;
}
