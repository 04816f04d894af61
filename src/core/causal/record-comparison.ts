import type { CausalBucket } from './bucket.js';
import type { CausalChange, Gone } from '../protocol/causal-change.js';
import { holdersOf } from './gossip.js';
import type {
  CausalDigest,
  CausalMessage,
  CausalPull,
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
  causalHalf,
  type CausalRecord,
  isLater,
  isLost,
  isSameWrite,
  toStored,
} from '../protocol/causal-record.js';
import type { PeerStarts } from './peer-starts.js';
import { SharedWalks } from './shared-walks.js';
import type { Probes } from './probes.js';
import type { ServerContext } from '../protocol/server-context.js';
import type { BucketId, Epoch, Key, Ordinal } from '../common/ids.js';
import { RESERVED } from '../view/namespace.js';
import { covers, NOTHING_SEEN, type Vector } from '../common/version-vector.js';
import { isGivenUp } from '../view/view.js';

/** Bytes of records in one message. The last record may exceed them. */
const PART_BYTES = 512 * 1024;
/**
 * Attempts to send a message before the comparison is given up. The pause doubles after each one,
 * because an answer needs flushes on both servers, and a new comparison ignores a late answer.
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
  /** First answer of the other server, with its version vector at that time. */
  theirs: CausalStamps | null;
  /** Highest horizon that the other server has sent. */
  horizon: number;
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
  readonly given: Key[];
  /** Writes that the other server holds, and that we have seen and removed. */
  readonly gone: KeyStamp[];
  /** Number of items done in each list, including the part under way. */
  wantedTo: number;
  givenTo: number;
  goneTo: number;
}

/** The causal half of the server, as the comparison uses it. */
interface Callbacks {
  /** Number of buckets on this server. */
  bucketCount(): number;
  change(bucket: CausalBucket, change: Partial<CausalChange>): void;
  /**
   * Call when the bucket has all that the other server had. `isWhole`: that server knew all that
   * this one knew. `isBlank`: its vector was empty.
   */
  onSynced(bucket: CausalBucket, from: Ordinal, isWhole: boolean, isBlank: boolean): void;
  /** Call if a server that has left has a record of a lost key, which may be outdated. */
  onUnproven(bucket: CausalBucket, from: Ordinal, key: Key): void;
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
  private startsLeft = STARTS_PER_TICK;
  private readonly walks: SharedWalks;
  private lastRound: number;

  constructor(
    private readonly host: Pick<
      ServerContext,
      'now' | 'view' | 'store' | 'outbox' | 'settings' | 'expect'
    >,
    private readonly starts: PeerStarts,
    private readonly probes: Probes,
    private readonly callbacks: Callbacks,
  ) {
    // Answers to the previous process of this server must not fit a round of this one.
    this.lastRound = starts.own;
    this.walks = new SharedWalks(host);
  }

  /** Call at the end of a batch of inputs, so that its reads share a pass. */
  flush(): void {
    for (const [bucket, round] of this.unstarted) {
      if (this.startsLeft === 0) break;
      this.startsLeft -= 1;
      this.unstarted.delete(bucket);
      this.compareNext(round, bucket);
    }
    this.walks.flush();
    if (this.waiting.size === 0) return;
    const parts = new Map<Ordinal, number>();
    for (const { asked, with: server } of this.rounds.values()) {
      if (asked?.type === 'causalPull') parts.set(server, (parts.get(server) ?? 0) + 1);
    }
    for (const [round, bucket] of this.waiting) {
      const count = parts.get(round.with) ?? 0;
      if (count >= MOST_PARTS) continue;
      this.waiting.delete(round);
      if (this.rounds.get(bucket.id) !== round) continue;
      parts.set(round.with, count + 1);
      this.pull(round, round.work!, bucket);
    }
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
    if (this.rounds.has(bucket.id)) return;
    this.lastRound += 1;
    const round: Round = {
      with: from,
      round: this.lastRound,
      known: bucket.stored(),
      theirs: null,
      horizon: 0,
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
    for (const [bucket, round] of this.rounds) {
      const pauseMs = settings.resendMs * 2 ** (round.attempts - 1);
      if (round.asked === null || now - round.sentMs < pauseMs) continue;
      if (round.attempts >= ATTEMPTS) this.rounds.delete(bucket);
      else if (this.probes.hasPassed(round.with, round.sentMs)) this.ask(round, round.asked);
      else if (now - round.sentMs >= patienceMs) this.stopWith(round.with);
    }
  }

  onDigest(from: Ordinal, message: CausalDigest, bucket: CausalBucket): void {
    const { after, end, round } = message;
    const { horizon } = bucket;
    const known = bucket.isHurt ? NOTHING_SEEN : bucket.stored();
    const former = Array.from(bucket.former);
    const { host } = this;
    this.answeredMs.set(bucket.id, host.now);
    readRange(this.walks, bucket.id, after, end, this.rangeBytes(after), (range) => {
      if (range === null) return;
      const own = digestsOf(range.stamps, Math.max(1, message.leaves.length));
      const isWhole = range.end === end;
      const differs = own.map((digest, leaf) => !isWhole || digest !== message.leaves[leaf]);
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

  onStamps(from: Ordinal, message: CausalStamps, bucket: CausalBucket): void {
    const round = this.roundOf(from, message);
    const range = round?.range ?? null;
    if (round === null || range === null || message.after !== round.after) return;
    round.range = null;
    round.theirs ??= message;
    round.horizon = Math.max(round.horizon, message.horizon);
    const { end, horizon } = message;
    round.rest = rangeAfter(range, end);
    const work = this.workOf(message, bucket);
    const leaves = new Set(message.leaves);
    const theirs = new Set(message.stamps.map(({ key }) => key));
    const gone: Gone[] = [];
    for (const { key } of range.stamps) {
      if (end !== '' && key > end) break;
      if (!leaves.has(leafOf(key, leavesFor(range))) || theirs.has(key)) continue;
      const held = bucket.get(key, this.host.store);
      if (held === null) continue;
      // A server that lacks writes which this one has seen is no proof that the key was deleted.
      const isProof = !isLost(held) || covers(message.known, round.known);
      // They saw this write or a later one, and then removed a tombstone that all had seen.
      const isKnown = held.number <= (message.known.get(held.writer) ?? 0);
      if (isProof && isKnown && held.clock <= message.horizon) gone.push(held);
      else work.given.push(key);
    }
    if (gone.length > 0) this.callbacks.change(bucket, { gone, horizon });
    round.work = work;
    const isEqual = work.wanted.length + work.given.length + work.gone.length === 0;
    // The last part is always sent, because it carries our version vector.
    if (isEqual && end !== '') this.goOn(round, bucket.id, end);
    else this.pullSoon(round, bucket);
  }

  onPull(from: Ordinal, message: CausalPull, bucket: CausalBucket): void {
    const { known, horizon, wanted, round, part, gone } = message;
    const records = this.withoutOutdated(message.records, from, bucket);
    const { host } = this;
    if (records.length > 0 || gone.length > 0 || known !== null) {
      this.callbacks.change(bucket, { records, gone, known: known ?? NOTHING_SEEN, horizon });
    }
    const found = recordsOf(bucket, wanted, host.store, PART_BYTES);
    const answer: CausalRecords = {
      type: 'causalRecords',
      bucket: bucket.id,
      round,
      part,
      keys: found.keys,
      records: found.records,
    };
    host.outbox.sendAfter(from, answer);
  }

  onRecords(from: Ordinal, message: CausalRecords, bucket: CausalBucket): void {
    const round = this.roundOf(from, message);
    const work = round?.work ?? null;
    const theirs = round?.theirs ?? null;
    if (round === null || work === null || theirs === null || message.part !== round.part) return;
    if (this.waiting.has(round)) return;
    const isWhole = covers(theirs.known, round.known);
    const records = isWhole ? message.records : this.withoutOutdated(message.records, from, bucket);
    work.wantedTo += message.keys;
    const isDone = work.wantedTo >= work.wanted.length && isShown(work);
    if (!isDone || work.end !== '') {
      if (records.length > 0) this.callbacks.change(bucket, { records });
      round.part += 1;
      if (isDone) this.goOn(round, bucket.id, work.end);
      else this.pullSoon(round, bucket);
      return;
    }
    // A server that left the bucket may not have learned which others have left for good.
    const { view } = this.host;
    const row = view.rows[bucket.id];
    const isFormer = (server: Ordinal): boolean =>
      row !== undefined &&
      view.members.has(server) &&
      !holdersOf(row).has(server) &&
      !isGivenUp(view, server);
    const isHolder = row?.replicas.includes(from) === true;
    const named = theirs.former.filter((server) => !bucket.isReleased(server, round.epoch));
    const all = new Set([...bucket.former, ...named]);
    const former = isHolder ? [...all].filter(isFormer) : null;
    const { horizon } = round;
    this.callbacks.change(bucket, { records, known: theirs.known, horizon, former });
    this.rounds.delete(bucket.id);
    this.callbacks.onSynced(bucket, from, isWhole, theirs.known.size === 0);
  }

  /** A server that has left the bucket may have an earlier write of a key that is lost here. */
  private withoutOutdated(
    records: readonly CausalRecord[],
    from: Ordinal,
    bucket: CausalBucket,
  ): readonly CausalRecord[] {
    const { view, store } = this.host;
    const row = view.rows[bucket.id];
    if (row === undefined || holdersOf(row).has(from)) return records;
    return records.filter((record) => {
      const held = bucket.knows(record) ? bucket.get(record.key, store) : null;
      if (held === null || !isLost(held)) return true;
      if (store.fingerprintOf(causalHalf(bucket.id), toStored(record)) === held.ended) return true;
      if (!isLost(record)) this.callbacks.onUnproven(bucket, from, record.key);
      return false;
    });
  }

  /** Returns the differences among the records of the other server. */
  private workOf({ stamps, end }: CausalStamps, bucket: CausalBucket): Work {
    const work: Work = {
      end,
      wanted: [],
      given: [],
      gone: [],
      wantedTo: 0,
      givenTo: 0,
      goneTo: 0,
    };
    for (const stamp of stamps) {
      const { key, writer, number } = stamp;
      const held = bucket.get(key, this.host.store);
      // Its server lost the record, and looks for it itself.
      if (held === null && isLost(stamp) && bucket.whole) continue;
      if (held === null) {
        if (!isLost(stamp) && bucket.hasRemoved(stamp)) work.gone.push(stamp);
        else work.wanted.push(key);
      } else if (isSameWrite(stamp, held)) {
        if (isLost(held) || (writer === held.writer && number === held.number)) continue;
        // Two copies of one write. Both ends keep the same one when they have both.
        work.wanted.push(key);
        work.given.push(key);
      } else if (isLater(stamp, held)) work.wanted.push(key);
      else work.given.push(key);
    }
    return work;
  }

  private goOn(round: Round, bucket: BucketId, after: Key): void {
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
    if (round.rest !== null) compare(round.rest);
    else readRange(this.walks, bucket, after, '', this.rangeBytes(after), compare);
  }

  private pull(round: Round, work: Work, bucket: CausalBucket): void {
    const { store, settings } = this.host;
    const { wanted, given, gone, wantedTo, givenTo, goneTo, end } = work;
    const { chunkBytes } = settings;
    const next = given.slice(givenTo);
    const { records, keys: taken } = recordsOf(bucket, next, store, PART_BYTES);
    work.givenTo += taken;
    const dropped = portionOf(gone, goneTo, chunkBytes, ({ key }) => stampBytes(key));
    work.goneTo += dropped.length;
    const shown = bucket.isHurt ? NOTHING_SEEN : round.known;
    const known = end === '' && isShown(work) ? shown : null;
    const keys = portionOf(wanted, wantedTo, chunkBytes, stampBytes);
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
      records,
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
