import { NOBODY, type BucketId, type Key, type Ordinal } from '../common/ids.js';
import { recordHash } from '../common/keyed-hash.js';
import type { StoredRecord } from '../common/operation.js';
import type { CopyPage, CopyPosition, CopyRequest } from '../protocol/messages.js';
import {
  type CopiedRecord,
  copiedRecord,
  DamagedBucket,
  damageMark,
  endOfPage,
  fingerprintIn,
} from '../protocol/outbox.js';
import { isBefore } from '../records/range-lists.js';
import { rowOf } from '../view/log-layout.js';
import { isMoveTo } from '../view/slow-members.js';
import { isNewTo, isUp, type LogRow, movesWait, protocolOf } from '../view/view.js';
import type { CatchUpReceiver } from './catch-up-receiver.js';
import { hasWritten, PAGE_RECORDS } from './donor.js';
import type { ReplicaState } from './replica-state.js';
import type { LogHostWith } from './replication-context.js';
import { LEARNED_AT_ONCE, applyCommitted } from './secondary.js';

/** Pages fetched from one donor (an in-sync replica that serves a copy) before the next is used. */
const PAGES_IN_TURN = 32;
/**
 * After this many consecutive failed requests, a scan that copies several logs is split into one
 * scan for each log.
 */
const MOST_FAILURES = 6;
/**
 * A learner fetches records in requests that grow while their answers arrive within `withinMs`.
 * Sizes are multiples of `mostChunkBytes`. All running requests together ask for at most `most`
 * (8 MiB by default). An answer is split into about `pages` pages of at most `ofPage`.
 */
const GROWTH = { most: 32, pages: 4, ofPage: 4, withinMs: 100 } as const;
/**
 * Longest wait for the pages of a request, ms. The learner applies no log entries meanwhile, so
 * they pile up in memory.
 */
const MOST_PATIENCE_MS = 10_000;

/** From this protocol version on, a donor may send rows as it has stored them. */
const ROWS_PROTOCOL = 2;

/** A page whose `records` include those of its `rows`. */
interface OpenedPage extends CopyPage {
  readonly records: readonly CopiedRecord[];
}

/** A learner's replica: it is not in sync yet, and catches up. */
export interface Learning {
  readonly state: ReplicaState;
  readonly learner: CatchUpReceiver;
}

/** A learner's request for pages of records, whose last page has not been applied yet. */
interface Pending {
  readonly id: number;
  readonly donor: Ordinal;
  readonly sentMs: number;
  readonly positions: readonly CopyPosition[];
  /**
   * Number of hashes of local records in the request. The donor omits the records that match them.
   */
  readonly hashes: number;
  /** Pages that arrived out of order, by their start key. */
  readonly ahead: Map<Key, CopyPage>;
  /** Number of pages that may still arrive. */
  left: number;
}

/**
 * One scan in key order that copies the records of several logs at once. These logs have the same
 * replicas, hash their keys over the same range of buckets (pool), and are copied up to the same
 * key (cursor).
 */
class Pass {
  /**
   * For each log, the id of the snapshot that its copy began with. If a log receives a new
   * snapshot, its id no longer matches, and this scan is aborted.
   */
  readonly lives: readonly number[];
  readonly byBucket = new Map<BucketId, ReplicaState>();
  /**
   * Keys and hashes of the local records from the cursor up to `end`; null until they are read. The
   * replica that we copy from omits the records whose hashes match. If a log entry has changed a
   * record since it was hashed, that record is at worst sent needlessly.
   */
  own: { keys: Key[]; hashes: number[]; readonly end: Key } | null = null;
  pending: Pending | null = null;
  /**
   * The last received page: its end key, and its records that were damaged on the sender. Null once
   * these are handled, and the copy has advanced to that key.
   */
  reached: { readonly end: Key; damage: readonly DamagedBucket[] } | null = null;
  /**
   * The end of a page that had a damaged row, until the cursor has passed it. Meanwhile the donor
   * sends records, which it verifies, so that it finds and repairs its damage.
   */
  doubtedUpTo: Key | null = null;
  waitsForDisk = false;
  /** Round-robin index of the donor, the in-sync replica from which pages are requested. */
  turn = 0;
  pages = 0;
  failures = 0;
  /** No request is sent before this time, monotonic ms. */
  retryMs = -Infinity;
  /**
   * Timeout for a page, ms, adapted to the observed delay. The setting `resendMs` is its lower
   * bound.
   */
  patienceMs = 0;
  /** Size of the next request, in chunks. It grows while pages arrive quickly. */
  growth = 1;

  constructor(
    readonly parts: readonly Learning[],
    readonly seed: number,
  ) {
    if (parts.every(({ learner }) => learner.beganEmpty))
      this.own = { keys: [], hashes: [], end: '' };
    this.lives = parts.map(({ state }) => state.life);
    for (const { state } of parts) for (const one of state.buckets) this.byBucket.set(one, state);
  }

  /** Size of the next page, in chunks. */
  get pageGrowth(): number {
    return Math.max(1, Math.min(GROWTH.ofPage, this.growth / GROWTH.pages));
  }

  get first(): ReplicaState {
    return this.parts[0]!.state;
  }
}

/**
 * Brings the records of this server's partial copies up to date, both when it joins and when it
 * returns (M1; docs/decisions/0039). The learner follows the live log, and meanwhile fetches pages
 * in key order from any in-sync replica, the donor. It sends the hashes of its own records, and
 * gets the difference. The donor answers a request with several pages, so both servers work in
 * parallel.
 *
 * Invariant: each record before `ReplicaState.cursor` is at least as new as the learner's commit
 * point. A page preserves this, because the donor has applied at least as much as the learner,
 * which applies nothing until the last page. An entry preserves it, because it contains results,
 * not computations. So the copy is exact once the cursor is at the end and the learner has caught
 * up.
 *
 * A record that is damaged on the donor is stored as damaged. The cursor passes it only after
 * `Repair` has fetched it or has tried all replicas, because these may then delete theirs (M2).
 */
export class Backfill {
  private readonly passes = new Set<Pass>();
  /**
   * A new scan is delayed briefly, so that more logs can share it. This is when the delay began,
   * monotonic ms.
   */
  private gatheredMs = Infinity;

  constructor(
    private readonly host: LogHostWith<
      'peers' | 'integrity' | 'applier' | 'running' | 'causal' | 'throttle' | 'copies'
    >,
    private readonly learning: ReadonlySet<Learning>,
    /** Returns a random number that clients cannot predict, and that differs after each restart. */
    private readonly draw: () => number,
    private readonly onCopied: (state: ReplicaState) => void,
  ) {}

  tick(): void {
    if (this.learning.size === 0 && this.passes.size === 0) return;
    const { now, settings } = this.host;
    for (const pass of this.passes) {
      if (!this.continues(pass)) continue;
      this.moveCursor(pass);
      if (pass.pending === null) continue;
      const { sentMs, donor } = pass.pending;
      const patienceMs = Math.min(MOST_PATIENCE_MS, Math.max(settings.resendMs, pass.patienceMs));
      if (now - sentMs < patienceMs && this.donorsOf(pass).includes(donor)) continue;
      pass.patienceMs = 2 * patienceMs;
      this.fail(pass);
    }
    this.gather();
    this.advanceAll();
  }

  onPage(from: Ordinal, page: CopyPage): void {
    const pass = this.passes.values().find(({ pending }) => pending?.id === page.id);
    if (pass?.pending?.donor !== from || !this.continues(pass)) return;
    if (this.lacksSpace(pass)) return this.release(pass);
    const { pending, first } = pass;
    const { ahead } = pending;
    // A resent request is answered twice, perhaps with different page boundaries. So a page is
    // applied only if it starts exactly at the cursor.
    const isDue = page.start === first.cursor;
    if (isDue || (page.start > first.cursor! && ahead.size + 1 < pending.left)) {
      ahead.set(page.start, page);
    }
    while (pass.pending === pending && ahead.has(first.cursor!)) {
      const next = ahead.get(first.cursor!)!;
      ahead.delete(next.start);
      this.take(pass, pending, next);
    }
    this.advanceAll();
  }

  /** Validates and applies the page that starts where the copy has got to. */
  private take(pass: Pass, pending: Pending, received: CopyPage): void {
    // `matches` has a flag for each hash in the request, set if the sender has an equal record.
    // Drops the flags for the records that earlier pages have covered.
    const matches = received.matches.subarray(pending.hashes - pass.own!.keys.length);
    const tookMs = this.host.now - pending.sentMs;
    pass.patienceMs = Math.max(pass.patienceMs, 4 * tookMs);
    if (received.isRefused || !this.isTimely(pass)) return this.fail(pass);
    const rows = this.host.store.recordsIn(received.rows);
    if (rows === null) {
      if (pass.doubtedUpTo !== null) return this.fail(pass);
      pass.doubtedUpTo = received.end;
      return this.release(pass);
    }
    const records = received.records.map((one) =>
      copiedRecord(pass.first.bucketInPool(one.key), one),
    );
    const page = { ...received, matches, records: rows.concat(records) };
    if (!this.isWhole(pass, page)) return this.fail(pass);
    this.apply(pass, page, rows.length);
    pending.left -= 1;
    if (!page.hasNext || pending.left === 0 || pass.own === null || page.damaged.length > 0) {
      const growth = pass.growth * Math.min(2, GROWTH.withinMs / tookMs);
      pass.growth = Math.max(1, Math.min(GROWTH.most, growth));
      pass.patienceMs = 4 * tookMs;
      this.release(pass);
    }
    this.moveCursor(pass);
  }

  /**
   * Starts scans (passes) for the incomplete copies that have none. Logs with the same replicas and
   * cursor share one.
   */
  private gather(): void {
    const { now, settings } = this.host;
    const taken = new Set(Array.from(this.passes).flatMap(({ parts }) => parts));
    const free = Array.from(this.learning).filter((one) => !taken.has(one));
    const due = free.filter(({ state, learner }) => state.isPartial && !learner.busy);
    this.gatheredMs = due.length === 0 ? Infinity : Math.min(this.gatheredMs, now);
    if (due.length < free.length && now - this.gatheredMs < settings.resendMs) return;
    const groups = new Map<string, Learning[]>();
    for (const one of due) {
      const name = `${this.sourceOf(one.state)}/${one.state.cursor}`;
      groups.set(name, [...(groups.get(name) ?? []), one]);
    }
    for (const parts of groups.values()) this.passes.add(new Pass(parts, this.draw()));
  }

  /**
   * Returns a grouping key that is equal for logs that can be copied from one replica in one scan.
   */
  private sourceOf(state: ReplicaState): string {
    const row = this.rowOf(state);
    const kind = `${this.isMove(state)}/${isNewTo(row, this.host.self)}`;
    return `${state.pool}/${kind}/${row.replicas.toSorted((a, b) => a - b).join()}`;
  }

  /**
   * Returns true if the scan is still valid: this server is still a learner of all its logs, none
   * got a new snapshot, and they still share their replicas. Otherwise ends the scan, which could
   * not resume later, because the caller drops the data that it has just received.
   */
  private continues(pass: Pass): boolean {
    if (!this.passes.has(pass)) return false;
    const fits = pass.parts.every((part, at) => {
      if (!this.learning.has(part) || part.state.life !== pass.lives[at]) return false;
      return at === 0 || this.sourceOf(part.state) === this.sourceOf(pass.first);
    });
    if (!fits) this.end(pass);
    return fits;
  }

  /** Sends the next request of each scan that may continue. */
  advanceAll(): void {
    const { now, view, diskSpace, self, settings, throttle, copies } = this.host;
    if (diskSpace.isFull(self) || copies.mustWait) return;
    const idle = Array.from(this.passes).filter((one) => !one.pending && !one.waitsForDisk);
    let running = this.passes.size - idle.length;
    for (const pass of idle) {
      if (running >= settings.transfersAtOnce) return;
      if (now < pass.retryMs || pass.reached !== null || !this.continues(pass)) continue;
      if (this.lacksSpace(pass)) continue;
      if (this.isMove(pass.first) && (movesWait(view) || throttle.left < 0)) continue;
      if (pass.own === null) this.readOwn(pass);
      else if (!this.request(pass)) continue;
      running += 1;
      // Moves the scan to the back of the queue, so that one that keeps failing does not hold up
      // the others.
      this.passes.delete(pass);
      this.passes.add(pass);
    }
  }

  /**
   * True if the disk is nearly full and a rebalance has newly assigned these logs to this server.
   * The copy then pauses and drops the pages in flight, to leave the remaining space to
   * clients (M4).
   */
  private lacksSpace(pass: Pass): boolean {
    return this.host.diskSpace.isTight && isNewTo(this.rowOf(pass.first), this.host.self);
  }

  private readOwn(pass: Pass): void {
    const { host } = this;
    const range = { start: pass.first.cursor!, end: '' };
    pass.waitsForDisk = true;
    const token = host.expect((completion) => {
      pass.waitsForDisk = false;
      if (completion.type !== 'scanned') return;
      const keys = completion.records.map(({ key }) => key);
      const hashes = completion.records.map((record) => recordHash(pass.seed, record));
      pass.own = { keys, hashes, end: endOfPage(completion, range) };
      this.advanceAll();
    });
    const bytes = Math.round(pass.pageGrowth * host.throttle.mostChunkBytes);
    const limits = {
      records: PAGE_RECORDS,
      bytes,
      isBulk: true,
      passesDamage: true,
      mayWait: true,
    };
    host.outbox.scan(token, { buckets: Array.from(pass.byBucket.keys()), ...range, ...limits });
  }

  /**
   * Requests the next pages of records. Returns false if no in-sync replica is up, or if committed
   * entries must be applied first.
   */
  private request(pass: Pass): boolean {
    const { host } = this;
    const states = pass.parts.map(({ state }) => state);
    const donors = this.donorsOf(pass);
    const donor = donors[pass.turn % donors.length] ?? NOBODY;
    for (const state of states) applyCommitted(state, host, LEARNED_AT_ONCE);
    if (donor === NOBODY || states.some((one) => one.commitPoint < one.knownCommitted))
      return false;
    const positions = states.map((state) => {
      const { id: log, commitPoint: sequence, commitBallot: ballot } = state;
      state.awaitsPage = true;
      return { log, founded: this.rowOf(state).founded, sequence, ballot };
    });
    const id = this.draw();
    const { first, seed } = pass;
    const { hashes, end } = pass.own!;
    const sizes = this.sizesOf(pass);
    const left = Math.max(1, Math.floor(sizes.totalBytes / sizes.bytes));
    const pages = { hashes: hashes.length, ahead: new Map(), left };
    pass.pending = { id, donor, sentMs: host.now, positions, ...pages };
    const range = { start: first.cursor!, end, buckets: [], keys: [], fingerprints: [] };
    const mayLoad = hashes.length === 0 && pass.doubtedUpTo === null;
    const takesRows = mayLoad && protocolOf(host.view) >= ROWS_PROTOCOL;
    const request = { id, positions, ...range, ...sizes, seed, hashes, takesRows };
    host.peers.send(donor, { type: 'copyRequest', ...request });
    return true;
  }

  private sizesOf(pass: Pass): Pick<CopyRequest, 'bytes' | 'totalBytes'> {
    const { throttle, view } = this.host;
    const isMove = this.isMove(pass.first);
    const isLimited = isMove && view.parameters.rebalanceRateBytes > 0;
    const bytes = isLimited
      ? throttle.chunkBytes(view.parameters)
      : Math.round(pass.pageGrowth * throttle.mostChunkBytes);
    const shared = Math.min(pass.growth, GROWTH.most / this.passes.size) * throttle.mostChunkBytes;
    const allowed = isMove ? throttle.requestBytes(view.parameters) : Infinity;
    return { bytes, totalBytes: Math.round(Math.min(shared, allowed)) };
  }

  /**
   * Returns the replicas to copy from: those in sync and up. The primary comes last, because it has
   * the most work.
   */
  private donorsOf(pass: Pass): Ordinal[] {
    return this.rowOf(pass.first)
      .replicas.filter((server) => isUp(this.host.view, server))
      .toReversed();
  }

  /** True if no entry was applied since the request, so the page overwrites no newer record. */
  private isTimely({ parts, pending }: Pass): boolean {
    return parts.every(({ state }, at) => state.commitPoint === pending!.positions[at]!.sequence);
  }

  /**
   * True if the page lies within the requested range, and applying it leaves as many records there
   * as its sender has (V4).
   */
  private isWhole(pass: Pass, page: OpenedPage): boolean {
    const { own, first, byBucket } = pass;
    const { end, records, matches, total } = page;
    const start = first.cursor!;
    if (end !== own!.end && !(start < end && isBefore(end, own!.end))) return false;
    const kept = own!.keys.filter((key, at) => matches[at] === 1 && isBefore(key, end));
    const isWanted = (key: Key, bucket = first.bucketInPool(key)): boolean =>
      key >= start && isBefore(key, end) && byBucket.has(bucket);
    // If a damaged record's key is outside the requested range, the key itself is corrupt, so some
    // record of the range may be missing from the page. Rejects the page if another replica can be
    // asked.
    if (page.damaged.some(({ key }) => !isWanted(key)) && this.donorsOf(pass).length > 1)
      return false;
    // A record that is damaged on the sender would overwrite our own copy with a damage marker, so
    // the other replicas are tried first. One may have the record intact, or a checksum that proves
    // our copy right.
    const wouldReplace = (mark: StoredRecord): boolean =>
      own!.keys.includes(mark.key) && !this.hasOwn(pass, mark);
    if (pass.failures < this.donorsOf(pass).length - 1 && page.damaged.some(wouldReplace)) {
      return false;
    }
    if (kept.length + records.length !== total) return false;
    return records.every(({ key, bucket }) => isWanted(key, bucket));
  }

  /**
   * True if this server has an intact copy of a record that is damaged on the replica that it
   * copies from.
   */
  private hasOwn({ first }: Pass, mark: StoredRecord): boolean {
    return hasWritten(this.host.store, first.bucketInPool(mark.key), mark.key, fingerprintIn(mark));
  }

  /** `rows`: number of the records that came as rows. */
  private apply(pass: Pass, { end, records, matches, damaged }: OpenedPage, rows: number): void {
    const { store, throttle, view, outbox } = this.host;
    const { first, byBucket } = pass;
    const own = pass.own!;
    const covered = own.keys.filter((key) => isBefore(key, end));
    const gone = new Set(covered.filter((_, at) => matches[at] !== 1));
    const loadedRows = Math.min(rows, store.load(pass.seed, records));
    let bytes = 0;
    for (const record of records) {
      const { received } = byBucket.get(record.bucket)!;
      const size = record.key.length + record.valueBytes;
      if (gone.size > 0) gone.delete(record.key);
      received.records += 1;
      received.bytes += size;
      bytes += size;
    }
    const damage: DamagedBucket[] = [];
    for (const mark of damaged) {
      const { key } = mark;
      const bucket = first.bucketInPool(key);
      // Ignores a damaged record whose key is outside this page or these buckets, because the key
      // itself is corrupt.
      if (!byBucket.has(bucket) || key < first.cursor! || !isBefore(key, end)) continue;
      gone.delete(key);
      if (this.hasOwn(pass, mark)) continue;
      store.put(bucket, damageMark(key, fingerprintIn(mark)));
      damage.push(
        new DamagedBucket(
          bucket,
          'a record was damaged on the server from which it was copied',
          key,
        ),
      );
    }
    pass.reached = { end, damage };
    for (const key of gone) store.remove(first.bucketInPool(key), key);
    own.keys = own.keys.slice(covered.length);
    own.hashes = own.hashes.slice(covered.length);
    if (end === own.end) pass.own = null;
    if (pass.doubtedUpTo !== null && !isBefore(end, pass.doubtedUpTo)) pass.doubtedUpTo = null;
    for (const { state, learner } of pass.parts) {
      learner.pages += 1;
      // Persists the count of received records now, because after a crash the count would otherwise
      // fall back to its value at the last checkpoint (V4).
      if (bytes > 0) outbox.persist({ type: 'received', log: state.id, ...state.received });
    }
    pass.failures = 0;
    pass.pages += 1;
    if (pass.pages % PAGES_IN_TURN === 0) {
      pass.turn = (pass.pages / PAGES_IN_TURN) % Math.max(1, this.donorsOf(pass).length - 1);
    }
    if (this.isMove(first)) throttle.charge(bytes, records.length, view.parameters, loadedRows);
    this.host.copies.onStored(bytes, records.length + gone.size);
  }

  /**
   * Advances the cursor (the key up to which the copy is complete) to the end of the last page,
   * unless records of that page are still being repaired.
   */
  private moveCursor(pass: Pass): void {
    const { reached } = pass;
    if (reached === null) return;
    const { integrity } = this.host;
    reached.damage = reached.damage.filter((one) => integrity.note(one).outlook === 'repairing');
    if (reached.damage.length > 0) return;
    pass.reached = null;
    for (const { state } of pass.parts) {
      // The cursor is not persisted here. The next checkpoint stores it, after it has flushed the
      // records.
      if (reached.end !== '') state.cursor = reached.end;
      state.dirty = true;
    }
    if (reached.end === '') this.finish(pass);
  }

  /**
   * Marks the copies as complete, but only after their records are flushed, because copied records
   * are not in the write-ahead log.
   */
  private finish(pass: Pass): void {
    const { host } = this;
    pass.waitsForDisk = true;
    host.store.endCopy(Array.from(pass.byBucket.keys()));
    const token = host.expect(() => {
      if (!this.continues(pass)) return;
      this.end(pass);
      for (const { state, learner } of pass.parts) {
        state.completeCopy();
        this.onCopied(state);
        host.outbox.persist({ type: 'copied', log: state.id });
        learner.report(host);
      }
    });
    host.outbox.writeBack(token);
  }

  /**
   * Handles a failed request: switches to the next replica to copy from, and backs off when all
   * have failed.
   */
  private fail(pass: Pass): void {
    const { now, settings } = this.host;
    this.release(pass);
    pass.growth = 1;
    pass.turn += 1;
    pass.failures += 1;
    if (pass.failures > this.donorsOf(pass).length) pass.retryMs = now + settings.resendMs;
    if (pass.failures < MOST_FAILURES || pass.parts.length === 1) return;
    this.end(pass);
    for (const part of pass.parts) this.passes.add(new Pass([part], this.draw()));
  }

  private end(pass: Pass): void {
    this.release(pass);
    this.passes.delete(pass);
  }

  /** Stops waiting for pages, so that committed entries can be applied again. */
  private release(pass: Pass): void {
    pass.pending = null;
    for (const { state } of pass.parts) {
      state.awaitsPage = false;
      if (state.commitPoint < state.committed) this.host.applier.applyLater(state);
    }
  }

  private isMove(state: ReplicaState): boolean {
    return isMoveTo(this.host.view, this.rowOf(state), this.host.self);
  }

  private rowOf({ id }: ReplicaState): LogRow {
    return rowOf(this.host.running, id)!;
  }
}
