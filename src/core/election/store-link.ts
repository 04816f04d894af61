import { assert } from '../common/assert.js';
import { NO_RECORD, type StoreRecord } from './record.js';

/** Most calls without a result. The next call waits for one of them. */
const MOST_CALLS = 32;
/** Times as multiples of `storeMs`. */
const AFTER = { retry: 0.25, refresh: 0.5, away: 2.5 } as const;
/** A challenge is the same record with this and a number of servers after its stamp. */
const CHALLENGE = '?';
/** Share of `usualMs` that is remembered after each further answer. */
const DECAY = 0.9;

/** A record as it was read. */
export interface Found {
  /** Null if the store has no value. */
  readonly version: string | null;
  readonly record: StoreRecord;
}

/** Calls to the view store. Each must finish with one result, which names its number. */
export interface StoreCalls {
  read(call: number): void;
  write(call: number, expected: string | null, record: StoreRecord): void;
}

/**
 * `stored`: the wanted record is in the store · `same`: the known record still is ·
 * `replaced`: another record is · `nothing`: the result proves none of these
 */
export type Learned = 'stored' | 'same' | 'replaced' | 'nothing';

/**
 * Keeps a copy of the stored record, and replaces it by compare-and-set.
 *
 * A write that fails or has no answer may still take effect, at any later time. So it is never
 * taken for a failure: reads decide, by its stamp. Every write on top of one version expects that
 * version, so at most one of them takes effect. Calls overlap, because a store that elects its own
 * leader may never answer a call, but answers the next one.
 */
export class StoreLink {
  record = NO_RECORD;
  /** False until the first read has succeeded. */
  isKnown = false;
  /** The record that is to replace `record`. */
  wanted: StoreRecord | null = null;
  /** Number of the last call. */
  calls = 0;
  /** When the store last answered. */
  answeredMs = -Infinity;
  /** Since when the store is known to have a challenge of `record`; Infinity if it has none. */
  challengedMs = Infinity;
  /** The longest recent wait that occurred twice in a row, so one outage does not count. */
  usualMs = 0;
  private lastWaitMs = 0;
  private version: string | null = null;
  /** Calls up to this number began before `record` was known, and may return an older one. */
  private knownAt = 0;
  /** Number of the first call that wrote `wanted`. */
  private wantedAt = 0;
  /** Since when a record has been wanted. */
  private wantedMs = 0;
  private writes = 0;
  private open = 0;
  private calledMs = -Infinity;
  private wroteMs = -Infinity;
  /** Since when a read or a write is outstanding; Infinity if none is. */
  private waitingMs = Infinity;
  private failure = '';
  private isRefused = false;

  constructor(
    private readonly ownId: string,
    private readonly storeMs: number,
    private readonly store: StoreCalls,
  ) {}

  /** Number of servers that the stored challenge names; Infinity if there is none. */
  get challengers(): number {
    return Number(this.record.stamp.split(CHALLENGE)[1] ?? Infinity);
  }

  /** Time for which a read or a write has been outstanding, ms. */
  waitedMs(now: number): number {
    return Math.max(0, now - this.waitingMs);
  }

  /** Why the store counts as away; '' if it does not. */
  problem(now: number): string {
    if (!this.isRefused && this.waitedMs(now) < AFTER.away * this.storeMs) return '';
    return this.failure || 'the view store does not answer';
  }

  tick(now: number): void {
    const pause = this.waitingMs === Infinity ? AFTER.refresh : AFTER.retry;
    if (now - this.calledMs >= pause * this.storeMs) this.read(now);
  }

  read(now: number): void {
    if (this.begin(now)) this.store.read(this.calls);
  }

  /** Reads, unless a call is outstanding. */
  refresh(now: number): void {
    if (this.waitingMs === Infinity) this.read(now);
  }

  /** Begins to store a record. A formerly wanted one may take effect in its place. */
  write(record: StoreRecord, now: number): void {
    assert(this.isKnown, 'a record is replaced only after it was read');
    if (this.wanted === null) this.wantedMs = now;
    this.writes += 1;
    this.wanted = { ...record, stamp: `${this.ownId}/${this.writes}` };
    this.wantedAt = this.calls + 1;
    this.send(this.wanted, now);
  }

  /** Asks the active view leader to write the record again. Call it until a read shows that. */
  challenge(servers: number, now: number): void {
    if (this.challengedMs < Infinity || now - this.wroteMs < this.storeMs) return;
    // An attempt during an outage would delay the one after it.
    if (this.answeredMs <= this.wroteMs) return;
    this.send({ ...this.record, stamp: this.record.stamp + CHALLENGE + servers }, now);
  }

  /** Stops repeating the wanted write. It may still take effect. */
  withdraw(): void {
    this.wanted = null;
  }

  onRead(call: number, { version, record }: Found, now: number): Learned {
    this.open -= 1;
    if (call <= this.knownAt) return 'nothing';
    const { wanted } = this;
    if (record.stamp.startsWith(this.record.stamp + CHALLENGE)) {
      this.adopt(version, { ...this.record, stamp: record.stamp }, now);
      // The wanted write cannot take effect any more, so it is repeated at once.
      if (wanted !== null) [this.wroteMs, this.wantedMs] = [-Infinity, now];
    }
    // A restored store may use a version again, so the stamp is compared, too.
    if (!this.isKnown || version !== this.version || record.stamp !== this.record.stamp) {
      const { stamp } = record;
      const isWanted = wanted !== null && wanted.stamp === stamp.split(CHALLENGE)[0];
      this.learn(version, isWanted ? { ...wanted, stamp } : record, now);
      return isWanted ? 'stored' : 'replaced';
    }
    if (wanted === null) {
      this.settle(now);
      return 'same';
    }
    // Only the write is outstanding now. The times of a slow read and a slow write must not add up.
    this.waitingMs = Math.max(this.waitingMs, this.wantedMs);
    if (now - this.wroteMs >= AFTER.retry * this.storeMs) this.send(wanted, now);
    return 'nothing';
  }

  /** `version`: null if the comparison failed, possibly because an earlier attempt succeeded. */
  onWritten(call: number, version: string | null, now: number): Learned {
    this.open -= 1;
    if (call <= this.knownAt) return 'nothing';
    if (version === null || this.wanted === null || call < this.wantedAt) {
      this.read(now);
      return 'nothing';
    }
    this.learn(version, this.wanted, now);
    return 'stored';
  }

  /** `isRefusal`: the store has answered, and will refuse again until an operator acts. */
  onFailed(call: number, why: string, isRefusal: boolean): void {
    this.open -= 1;
    if (call <= this.knownAt || this.waitingMs === Infinity) return;
    this.failure = why;
    this.isRefused ||= isRefusal;
  }

  private send(record: StoreRecord, now: number): void {
    if (!this.begin(now)) return;
    this.wroteMs = now;
    this.store.write(this.calls, this.version, record);
  }

  private begin(now: number): boolean {
    this.waitingMs = Math.min(this.waitingMs, now);
    if (this.open >= MOST_CALLS) return false;
    this.open += 1;
    this.calls += 1;
    this.calledMs = now;
    return true;
  }

  private learn(version: string | null, record: StoreRecord, now: number): void {
    this.adopt(version, record, now);
    this.wanted = null;
    this.settle(now);
  }

  private adopt(version: string | null, record: StoreRecord, now: number): void {
    this.isKnown = true;
    this.version = version;
    this.record = record;
    this.knownAt = this.calls;
    this.challengedMs = record.stamp.includes(CHALLENGE) ? now : Infinity;
  }

  private settle(now: number): void {
    const waitedMs = this.waitedMs(now);
    this.usualMs = Math.max(this.usualMs * DECAY, Math.min(waitedMs, this.lastWaitMs));
    this.lastWaitMs = waitedMs;
    this.answeredMs = now;
    this.waitingMs = Infinity;
    this.failure = '';
    this.isRefused = false;
  }
}
