import { assert } from '../common/assert.js';
import type { BucketId, Epoch, Key, LogId, Ordinal } from '../common/ids.js';
import { sizeOf, type StoredRecord } from '../common/operation.js';
import { describeRecord } from '../ordered/rows.js';
import type { CopyPage } from '../protocol/messages.js';
import {
  type Alarm,
  DamagedBucket,
  damageMark,
  fingerprintIn,
  type Outlook,
} from '../protocol/outbox.js';
import { RecordPass } from '../protocol/record-pass.js';
import { isBlock } from '../records/history-block.js';
import type { ReplicaState } from '../replication/replica-state.js';
import type { LogHostWith } from '../replication/replication-context.js';
import { dropForgotten, isUp, type LogRow } from '../view/view.js';

/*
 * Example. Servers 1, 2 and 3 hold a bucket. The keys a, b and c are damaged on 1, and c on all.
 *
 *   onDamage     Reads on 1 meet the three keys, and are parked. The keys are `waiting`.
 *   askForKeys   They become the `batch`. At commit point 40, server 1 requests them from 2.
 *   onPage       The page of 2 has a and b as of entry 40, and names c as damaged.
 *                Before the next `flush`, entry 41 commits, which writes b.
 *   installKeys  Installs a, but not b, which is in `written`. Both reads are answered.
 *   askForKeys   Requests c from 3, which has no intact copy either.
 *   giveUp       c is `lost`, so its read fails with DAMAGED. It is requested again every 5 s.
 *   tick         After a write has replaced c, and the store is durable, the alarm ends.
 */

/** Keys of one request. The donor reads them on its event loop. */
const BATCH_KEYS = 64;
/** Most keys that wait in one bucket, and most lost keys. Others are found again by their reads. */
const MOST_KEYS = 65_536;
/** Every 5 s, the replicas are asked again for up to 256 lost keys. */
const AGAIN = { ms: 5000, keys: 256 } as const;
/** Least time between two comparisons of a bucket, ms, because its operations wait meanwhile. */
const COMPARISON_PAUSE_MS = 60_000;
/** Longest wait for a page, ms. */
const MOST_PATIENCE_MS = 10_000;

export interface RepairCallbacks {
  /** Returns the log if it is held here. */
  heldLog(log: LogId): ReplicaState | undefined;
  /** Returns a request id that no other start of this server has used. */
  draw(): number;
}

/** The repairs of one bucket. */
class Work {
  /** Damaged keys that wait for the next batch. */
  readonly waiting = new Set<Key>();
  /** The keys that are being fetched. True: an in-sync replica has no such key. */
  readonly batch = new Map<Key, boolean>();
  /** Donors that were asked for the batch in `epoch` of the row. */
  readonly asked = new Set<Ordinal>();
  epoch: Epoch = 0;
  /** Set while rows may have vanished: the next key to compare with each donor; null at the end. */
  cursors: Map<Ordinal, Key | null> | null = null;
  /**
   * Rows with a damaged key. They stay until the comparison finishes, so that a restart finds them.
   */
  readonly strays = new Set<Key>();
  /** Number of failed requests. It selects the donor, and the time to wait for a page. */
  failures = 0;
  /** No request is sent before this time, monotonic ms. */
  retryMs = -Infinity;

  constructor(readonly bucket: BucketId) {}
}

/** A key of which no donor had a copy in this epoch of its row. */
interface Loss {
  readonly bucket: BucketId;
  readonly epoch: Epoch;
}

/** A request whose page is not installed yet. */
interface Fetch {
  readonly id: number;
  readonly work: Work;
  readonly donor: Ordinal;
  /** Ascending. Empty for a page of a comparison. */
  readonly keys: readonly Key[];
  /** `ReplicaState.written` since the request. */
  readonly written: ReadonlySet<Key>;
  readonly untilMs: number;
  page: CopyPage | null;
}

/**
 * Replaces damaged records of strong namespaces by the copies of other replicas (D7, M2;
 * docs/decisions/0017). The replica keeps its role and all other records.
 *
 * 1. A fetched record is installed only if it is the one that the log has at the commit point here.
 *    This replica asks at position P. The donor has applied P, and names a position Q that its
 *    records are not beyond. The page is installed at a position R >= Q, without the keys that an
 *    entry in (P, R] has written. The other keys have the same record from P to R. A server
 *    that does not follow the log sends a record only if it has the damaged one's fingerprint.
 * 2. An intact record is never deleted, and never replaced by an older one.
 * 3. A key is *lost* only after every in-sync replica that is up has answered without a copy, in
 *    the present epoch of its row. It then fails, until a write replaces it or a copy appears.
 * 4. Only the read that a release waits for is logged (`CopyCheck`). After a crash, that read,
 *    operations and the scrub find the remaining damage again.
 */
export class Repair {
  private readonly works = new Map<BucketId, Work>();
  /** Lost keys, the one that was asked for last at the end. */
  private readonly lost = new Map<Key, Loss>();
  /** When each server last asked to give up a copy, monotonic ms. Meanwhile it is a donor. */
  private readonly leavingMs = new Map<Ordinal, number>();
  /** Requests in a row that each donor outside of a replica set has failed. */
  private readonly misses = new Map<Ordinal, number>();
  /** Buckets with an alarm that is not resolved. */
  readonly alarmed = new Set<BucketId>();
  private readonly fetches = new Map<ReplicaState, Fetch>();
  /** When the last comparison of each bucket finished, monotonic ms. */
  private readonly comparedMs = new Map<BucketId, number>();
  /** Buckets whose repairs are being written to the disk; null if there are none. */
  private repaired: Set<BucketId> | null = null;
  private askedAgainMs = -Infinity;
  /** Epoch of the view in which the lost keys were last checked for a new row. */
  private viewEpoch: Epoch = 0;
  /** True if operations that wait for a repair may continue. */
  private hasNews = false;

  constructor(
    private readonly host: LogHostWith<'peers' | 'integrity' | 'parking' | 'running' | 'throttle'>,
    private readonly callbacks: RepairCallbacks,
    private readonly scrub: { searchNear(bucket: BucketId): void },
  ) {}

  get isIdle(): boolean {
    return this.works.size === 0;
  }

  /** True while another replica may have the only intact copy of a record that is damaged here. */
  get needsOthers(): boolean {
    const isOpen = (work: Work): boolean =>
      this.stateOf(work.bucket) !== undefined && this.hasDonors(work) && this.isFetching(work);
    return this.repaired !== null || this.works.values().some(isOpen);
  }

  /** Makes a server that leaves a donor. Returns the buckets that no donor could repair. */
  repairFrom(donor: Ordinal): Set<BucketId> {
    this.leavingMs.set(donor, this.host.now);
    const lost = new Set(Array.from(this.lost.values(), ({ bucket }) => bucket));
    for (const work of this.works.values()) {
      if (this.isFetching(work)) lost.delete(work.bucket);
      else if (work.cursors !== null) lost.add(work.bucket);
    }
    return lost;
  }

  forgetServers(): void {
    dropForgotten(this.host.view, this.leavingMs, this.misses);
  }

  private hasDonors({ bucket }: Work): boolean {
    return this.others(this.rowOf(bucket)?.replicas ?? []).length > 0;
  }

  /** True if a comparison runs, or a key waits that is not known to be lost. */
  private isFetching(work: Work): boolean {
    const { bucket, waiting, batch, cursors } = work;
    if (cursors !== null && this.hasDonors(work)) return true;
    const epoch = this.rowOf(bucket)?.epoch;
    for (const keys of [waiting, batch.keys()]) {
      for (const key of keys) if (this.lost.get(key)?.epoch !== epoch) return true;
    }
    return false;
  }

  /** True if rows of one of the buckets may have vanished here, so that absence proves nothing. */
  mayLackRows(buckets: readonly BucketId[]): boolean {
    return buckets.some((one) => Boolean(this.works.get(one)?.cursors));
  }

  /** See `Integrity.isLost`. */
  isLost(key: Key, isHead = false): boolean {
    const lost = this.lost.size === 0 ? undefined : this.lost.get(key);
    if (lost === undefined || lost.epoch !== this.rowOf(lost.bucket)?.epoch) return false;
    return this.own(lost.bucket, key, isHead) === 'damaged';
  }

  /** Begins the repair, unless it is under way. */
  onDamage({ bucket, key, message }: DamagedBucket): Outlook {
    if (!this.alarmed.has(bucket)) this.alarm('damaged', bucket, message);
    this.alarmed.add(bucket);
    this.host.integrity.readAgain(bucket);
    this.repaired?.delete(bucket);
    if (key === undefined) {
      const isAlone = (this.rowOf(bucket)?.replicas.length ?? 0) < 2;
      return this.compare(bucket) && !isAlone ? 'repairing' : 'lost';
    }
    if (this.isLost(key)) return 'lost';
    const own = this.own(bucket, key);
    if (own !== 'damaged') {
      // A write has replaced the record, or the store has a copy in memory, which is written back.
      if (own !== undefined) this.host.store.put(bucket, own);
      return 'replaced';
    }
    const { waiting, batch, strays } = this.workFor(bucket);
    const isKnown = strays.has(key) || waiting.has(key) || batch.has(key);
    if (isKnown || waiting.size >= MOST_KEYS) return 'repairing';
    waiting.add(key);
    if (!this.lost.has(key)) this.scrub.searchNear(bucket);
    return 'repairing';
  }

  /** Call when the records of the bucket are deleted here. */
  onForgotten(bucket: BucketId): void {
    this.works.delete(bucket);
    for (const [key, one] of this.lost) if (one.bucket === bucket) this.lost.delete(key);
  }

  onPage(from: Ordinal, page: CopyPage): void {
    for (const [state, fetch] of this.fetches) {
      if (fetch.id !== page.id || fetch.donor !== from) continue;
      const isWhole = !page.isRefused && page.records.length === page.total;
      if (isWhole) fetch.page = page;
      else this.fail(state, fetch);
    }
  }

  tick(): void {
    const { now, view } = this.host;
    if (this.alarmed.size === 0) return;
    const { lost } = this;
    // A replica may have returned.
    for (const [key, { bucket, epoch }] of view.epoch === this.viewEpoch ? [] : lost) {
      if (epoch !== this.rowOf(bucket)?.epoch) this.workFor(bucket).waiting.add(key);
    }
    this.viewEpoch = view.epoch;
    if (lost.size > 0 && now - this.askedAgainMs < AGAIN.ms) return;
    this.askedAgainMs = now;
    for (const [key, { bucket }] of Array.from(lost).slice(0, AGAIN.keys)) {
      this.workFor(bucket).waiting.add(key);
    }
    const open = new Set([...this.works.keys(), ...Array.from(lost.values(), (one) => one.bucket)]);
    const repaired = new Set(Array.from(this.alarmed).filter((bucket) => !open.has(bucket)));
    if (repaired.size === 0 || this.repaired !== null) return;
    this.repaired = repaired;
    // The donors may be dropped once the damage is no longer reported (M2).
    const token = this.host.expect(() => {
      this.repaired = null;
      for (const bucket of repaired) {
        this.alarmed.delete(bucket);
        this.alarm('repaired', bucket, 'the damaged records are replaced');
      }
    });
    this.host.outbox.writeBack(token);
  }

  /** Call at the end of a batch of inputs. */
  flush(): void {
    const { host, fetches, works } = this;
    if (works.size === 0 && fetches.size === 0) return;
    for (const [state, fetch] of fetches) {
      const { work, written, page } = fetch;
      const isVoid = state.written !== written || works.get(work.bucket) !== work;
      if (isVoid || this.stateOf(work.bucket) !== state) this.end(state);
      else if (page !== null && state.commitPoint >= page.sequence) {
        this.end(state);
        if (fetch.keys.length > 0) this.installKeys(fetch, page);
        else this.installPage(fetch, page);
      } else if (host.now >= fetch.untilMs) this.fail(state, fetch);
    }
    for (const work of Array.from(works.values())) {
      const state = this.stateOf(work.bucket);
      if (fetches.size >= host.settings.transfersAtOnce) break;
      if (state === undefined || fetches.has(state) || host.now < work.retryMs) continue;
      // Buckets take turns.
      works.delete(work.bucket);
      works.set(work.bucket, work);
      if (!this.askForKeys(work, state) && !this.askForPage(work, state)) works.delete(work.bucket);
    }
    if (!this.hasNews) return;
    this.hasNews = false;
    host.parking.retryAll();
  }

  /** See `StorageServer.verify`. */
  verify(): void {
    const { alarmed, repaired } = this;
    for (const { bucket } of [...this.works.values(), ...this.lost.values()]) {
      assert(alarmed.has(bucket), 'damage is reported, so that no other copy is released');
      assert(!repaired?.has(bucket), 'an alarm ends only when no damage is left');
    }
    for (const { batch, strays, cursors } of this.works.values()) {
      assert(batch.size <= BATCH_KEYS, 'a batch of damaged keys fits into one request');
      assert(strays.size === 0 || cursors !== null, 'a damaged key causes a comparison');
    }
    for (const [state, { work, donor, keys, written }] of this.fetches) {
      // Null makes the request void.
      assert((state.written ?? written) === written, 'a repair sees the writes since its request');
      const isOfBatch = keys.every((key) => work.batch.has(key)) && !work.asked.has(donor);
      const isWanted = keys.length > 0 ? isOfBatch : work.cursors !== null;
      assert(isWanted, 'a repair requests its batch from a new donor, or compares');
    }
  }

  /** Returns false if the bucket was just compared, so that no replica has the missing rows. */
  private compare(bucket: BucketId): boolean {
    const sinceMs = this.host.now - (this.comparedMs.get(bucket) ?? -Infinity);
    if (sinceMs >= COMPARISON_PAUSE_MS && !this.mayLackRows([bucket])) {
      this.workFor(bucket).cursors = new Map();
    }
    return this.mayLackRows([bucket]);
  }

  /** Requests the batch from its next donor. Returns false if no key waits. */
  private askForKeys(work: Work, state: ReplicaState): boolean {
    const { bucket, waiting, batch, asked } = work;
    const row = this.rowOf(bucket)!;
    if (batch.size === 0 || work.epoch !== row.epoch) {
      asked.clear();
      work.epoch = row.epoch;
      for (const key of waiting) {
        if (batch.size >= BATCH_KEYS) break;
        waiting.delete(key);
        batch.set(key, false);
      }
      this.dropReplaced(work);
    }
    // A learner may be a replica that was slow or away, and still has all records.
    const { replicas, target, before } = row;
    const all = new Set([...replicas, ...target, ...before]);
    for (const [one, atMs] of this.leavingMs) if (this.host.now - atMs < AGAIN.ms) all.add(one);
    const donors = this.others(Array.from(all));
    const left = donors.filter((one) => !asked.has(one));
    if (batch.size > 0 && left.length > 0) {
      if (this.host.diskSpace.isClosed(this.host.self)) return true;
      const keys = Array.from(batch.keys()).toSorted();
      this.request(work, state, left[work.failures % left.length]!, keys, '');
      return true;
    }
    this.giveUp(work, row);
    if (waiting.size > 0) this.host.outbox.flushIn(0);
    return waiting.size > 0;
  }

  private installKeys({ work, donor, keys, written }: Fetch, page: CopyPage): void {
    const { bucket, batch, waiting } = work;
    if (!this.host.diskSpace.admits(this.host.self, sizeOf(page.records))) return;
    const isInSync = this.rowOf(bucket)!.replicas.includes(donor);
    const copies = new Map(page.records.map((record) => [record.key, record]));
    const damaged = new Set(page.damaged.map(({ key }) => key));
    for (const key of keys) {
      const copy = copies.get(key);
      if (written.has(key) || (page.end !== '' && key >= page.end)) {
        // A block of the history stays damaged when an entry appends to it.
        batch.delete(key);
        waiting.add(key);
      } else if (copy !== undefined) this.install(bucket, copy);
      else if (isInSync && !damaged.has(key)) batch.set(key, true);
    }
    work.asked.add(donor);
    this.misses.delete(donor);
    this.dropReplaced(work);
  }

  /** Takes the keys out of the batch that are not damaged any more. */
  private dropReplaced({ bucket, batch }: Work): void {
    for (const key of batch.keys()) {
      if (this.own(bucket, key) === 'damaged') continue;
      batch.delete(key);
      this.lost.delete(key);
      this.hasNews = true;
    }
  }

  /** Abandons a batch of which no donor has a copy. */
  private giveUp(work: Work, { epoch }: LogRow): void {
    const { bucket, batch } = work;
    const { lost, host } = this;
    this.dropReplaced(work);
    for (const [key, isAbsent] of batch) {
      this.hasNews ||= !this.isLost(key);
      const isKnown = lost.delete(key);
      if (isAbsent) {
        // The damage is in the key, so the row has vanished under its real one.
        work.strays.add(key);
        work.cursors ??= new Map();
        continue;
      }
      lost.set(key, { bucket, epoch });
      if (isKnown) continue;
      this.alarm('lost', bucket, lossOf(describeRecord(key, host.view)), key);
      if (lost.size > MOST_KEYS) lost.delete(lost.keys().next().value!);
    }
    batch.clear();
  }

  /** Requests the next page of the comparison. Returns false if there is none to make. */
  private askForPage(work: Work, state: ReplicaState): boolean {
    const { host } = this;
    const { bucket, cursors } = work;
    if (cursors === null) return false;
    const donors = this.others(this.rowOf(bucket)!.replicas);
    if (donors.length === 0 || state.isPartial) return true;
    // A comparison writes every record of the bucket again.
    if (host.diskSpace.isClosed(host.self)) return true;
    const left = donors.filter((one) => cursors.get(one) !== null);
    const donor = left[work.failures % left.length];
    if (donor !== undefined) {
      this.request(work, state, donor, [], cursors.get(donor) ?? '');
      return true;
    }
    for (const key of work.strays) {
      if (this.own(bucket, key) !== 'damaged') continue;
      host.store.remove(bucket, key);
      this.onChanged(bucket, key);
    }
    this.hasNews = true;
    this.comparedMs.set(bucket, Infinity);
    new RecordPass(host, [bucket], 'recount').run(() => this.comparedMs.set(bucket, host.now));
    return false;
  }

  private installPage({ work, donor, written }: Fetch, page: CopyPage): void {
    const { bucket } = work;
    if (!this.host.diskSpace.admits(this.host.self, sizeOf(page.records))) return;
    let next = page.end === '' ? null : page.end;
    for (const record of page.records) {
      const { key } = record;
      if (!written.has(key)) this.install(bucket, record);
      // An append to a block that has vanished leaves only its end.
      else if (isBlock(key) && (next === null || key < next) && !this.hasStart(bucket, record)) {
        next = key;
      }
    }
    for (const mark of page.damaged) {
      const { key } = mark;
      if (written.has(key) || this.own(bucket, key) !== undefined) continue;
      this.host.store.put(bucket, damageMark(key, fingerprintIn(mark)));
      this.onChanged(bucket, key);
      work.waiting.add(key);
    }
    work.cursors!.set(donor, next);
  }

  /** True if the own block has all of the copy, or was removed from the history. */
  private hasStart(bucket: BucketId, { key, value }: StoredRecord): boolean {
    const own = this.own(bucket, key);
    if (typeof own !== 'object') return own === undefined;
    return value.every((byte, at) => own.value[at] === byte);
  }

  /** Writes an intact record again, because the store may have it only in memory. */
  private install(bucket: BucketId, copy: StoredRecord): void {
    const own = this.own(bucket, copy.key);
    this.host.store.put(bucket, typeof own === 'object' && !isBehind(own, copy) ? own : copy);
    if (typeof own !== 'object' || isBehind(own, copy)) this.onChanged(bucket, copy.key);
  }

  private onChanged(bucket: BucketId, key: Key): void {
    const row = this.rowOf(bucket);
    if (row !== undefined) this.callbacks.heldLog(row.log)?.derivedOf(key)?.drop();
  }

  private request(work: Work, state: ReplicaState, donor: Ordinal, keys: Key[], start: Key): void {
    // A second request would replace the keys that were written since the first one.
    assert(!this.fetches.has(state), 'a log has one request for a repair at a time');
    const { host } = this;
    const { id: log, commitPoint: sequence, commitBallot: ballot } = state;
    const positions = [{ log, founded: this.rowOf(work.bucket)!.founded, sequence, ballot }];
    const id = this.callbacks.draw();
    const written = (state.written = new Set());
    const patienceMs = Math.min(
      MOST_PATIENCE_MS,
      host.settings.resendMs * 2 ** (work.failures + (this.misses.get(donor) ?? 0) + 1),
    );
    const untilMs = host.now + patienceMs;
    this.fetches.set(state, { id, work, donor, keys, written, untilMs, page: null });
    const fingerprints = keys.map((key) => host.store.fingerprint(work.bucket, key));
    const range = { buckets: [work.bucket], keys, fingerprints, start, end: '' };
    const rest = { bytes: host.throttle.mostChunkBytes, totalBytes: 0, seed: 0, hashes: [] };
    host.peers.send(donor, {
      type: 'copyRequest',
      id,
      positions,
      ...range,
      ...rest,
      takesRows: false,
    });
  }

  private fail(state: ReplicaState, { work, donor }: Fetch): void {
    const { now, settings } = this.host;
    this.end(state);
    // A learner may never be able to answer.
    if (this.rowOf(work.bucket)?.replicas.includes(donor) === false) {
      work.asked.add(donor);
      this.misses.set(donor, (this.misses.get(donor) ?? 0) + 1);
    } else {
      work.failures += 1;
      work.retryMs = now + settings.resendMs;
    }
  }

  private end(state: ReplicaState): void {
    state.written = null;
    this.fetches.delete(state);
  }

  private own(bucket: BucketId, key: Key, isHead = false): StoredRecord | 'damaged' | undefined {
    const { store } = this.host;
    try {
      return isHead ? store.peek(bucket, key, true) : store.get(bucket, key);
    } catch (error) {
      if (error instanceof DamagedBucket) return 'damaged';
      throw error;
    }
  }

  private others(servers: readonly Ordinal[]): Ordinal[] {
    const { self, view } = this.host;
    return servers.filter((one) => one !== self && isUp(view, one));
  }

  /** Returns the replica that has the bucket, if it follows the log. */
  private stateOf(bucket: BucketId): ReplicaState | undefined {
    const row = this.rowOf(bucket);
    const { self } = this.host;
    if (!row?.replicas.includes(self) && !row?.target.includes(self)) return undefined;
    const state = this.callbacks.heldLog(row.log);
    return state?.verified === true ? state : undefined;
  }

  private rowOf(bucket: BucketId): LogRow | undefined {
    return this.host.running.rows[bucket];
  }

  private workFor(bucket: BucketId): Work {
    return this.works.getOrInsertComputed(bucket, () => new Work(bucket));
  }

  private alarm(kind: Alarm['kind'], bucket: BucketId, detail: string, key?: Key): void {
    const { self: server, outbox } = this.host;
    outbox.alarm({ kind, bucket, server, sequence: 0, detail, ...(key !== undefined && { key }) });
  }
}

/** Returns the sentence for something that is lost. */
export function lossOf(what: string): string {
  return `${what} is damaged, and no replica that is up has an intact copy`;
}

/** A block of the history that lacks its beginning has the version of the whole one. */
function isBehind(own: StoredRecord, copy: StoredRecord): boolean {
  if (own.version !== copy.version) return own.version < copy.version;
  return isBlock(own.key) && own.value.length < copy.value.length;
}
