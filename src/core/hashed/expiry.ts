import type { ReplicaState } from '../replication/replica-state.js';
import type { HostWith } from '../protocol/server-context.js';
import type { Key } from '../common/ids.js';
import type { KeyRange } from '../common/ordered.js';
import { isDeleted, isNamed, namespaceOf, RESERVED } from '../view/namespace.js';
import { KEPT_TTL, NO_TTL, type StoredRecord } from '../common/operation.js';
import type { Primary } from '../replication/primary.js';
import { walk } from '../records/scan-pages.js';
import { expiryOf, withExpiry } from '../records/stored-value.js';

/** Deletes that one sweep logs. */
const SWEEP_DELETES = 512;
const AGAIN_MS = 1000;
/** A server does not rest for this time before a sweep. */
const SOON_MS = 500;
/** A sweep splits its section into parts of this many records, or of this share of the log's. */
const SECTION = { records: 1024, share: 1 / 1024 } as const;
/** With more sections, most are empty. They are then found again. */
const MOST_SECTIONS = 4096;

/** The keys from `start` up to the next section, which a sweep reads together. */
interface Section {
  readonly start: Key;
  /** Earliest time at which a value expires, by the wall clock; -Infinity if it is unknown. */
  dueMs: number;
  isSweeping: boolean;
}

/** Returns one section for the default namespace, and one for all others. */
function firstSections(): Section[] {
  return ['', RESERVED].map((start) => ({ start, dueMs: -Infinity, isSweeping: false }));
}

/**
 * Expires hashed values of strong namespaces. The primary compares a deadline with its wall clock,
 * and logs a delete. Once that is committed, no replica has the value, so it cannot come back,
 * whatever the clocks do. Records of deleted namespaces are removed in the same way.
 */
export class Expiry {
  /** In key order. A sweep reads only a section that is due, and not all keys of the log. */
  private sections = firstSections();
  /** The earliest `dueMs` that the last call of `sweep` found. */
  private nextMs = Infinity;
  /** True if the last sweep found more expired values than it could delete. */
  private isBehind = false;
  /** Values that got a deadline while the sweeps were behind, and that no sweep has made up for. */
  private owed = 0;

  constructor(
    private readonly primary: Primary,
    private readonly host: HostWith<'integrity'>,
  ) {}

  /** Returns the stored form of a value. `ttlMs`: 0 for the default of the namespace. */
  stamped(key: Key, value: Uint8Array, ttlMs = 0): Uint8Array {
    return this.livingFor(key, value, this.ttlFor(key, ttlMs));
  }

  private ttlFor(key: Key, ttlMs = 0): number {
    if (ttlMs === NO_TTL) return 0;
    if (ttlMs > 0 && ttlMs !== KEPT_TTL) return ttlMs;
    if (!isNamed(key)) return 0;
    return this.host.view.namespaces.get(namespaceOf(key))?.ttlMs ?? 0;
  }

  /** Like `stamped`, but with 0 the value never expires. */
  livingFor(key: Key, value: Uint8Array, ttlMs: number): Uint8Array {
    const expiresMs = ttlMs > 0 ? this.host.wallMs + ttlMs : 0;
    if (expiresMs > 0) hasten(this.sectionOf(key), expiresMs);
    if (expiresMs > 0 && this.isBehind) this.owed += 1;
    return withExpiry(value, expiresMs);
  }

  /** False if the committed record of the key cannot be due, so that it need not be read. */
  mayBeDue(key: Key): boolean {
    return this.primary.state.expiresInDefault || isNamed(key);
  }

  /** True when the record has expired or its namespace is deleted. */
  isDue(record: StoredRecord): boolean {
    const endMs = this.endOf(record);
    return endMs < Infinity && this.host.wallMs >= endMs;
  }

  /** Remaining lifetime of the record, ms. 0 if it never expires. */
  ttlOf(record: StoredRecord): number {
    const endMs = this.endOf(record);
    return endMs < Infinity ? Math.max(1, endMs - this.host.wallMs) : 0;
  }

  get isDueSoon(): boolean {
    return this.host.wallMs + SOON_MS >= this.nextMs;
  }

  /** Call when a namespace was deleted. All named ones are swept again. */
  wake(): void {
    for (const section of this.sections) if (section.start >= RESERVED) section.dueMs = -Infinity;
  }

  /** Calls `sweep` often enough to delete twice as many values as were written, if they are due. */
  keepPace(sweep: () => void): void {
    for (; this.owed >= SWEEP_DELETES / 2; this.owed -= SWEEP_DELETES / 2) sweep();
  }

  private sectionOf(key: Key): Section {
    const { sections } = this;
    let low = 0;
    let high = sections.length - 1;
    while (low < high) {
      const middle = (low + high + 1) >>> 1;
      if (sections[middle]!.start <= key) low = middle;
      else high = middle - 1;
    }
    return sections[low]!;
  }

  /**
   * Sweeps the section that is most overdue. Returns false if none is due. `end` logs the delete of
   * a record, and returns false if that is not possible now.
   */
  sweep(end: (record: StoredRecord) => boolean): boolean {
    const { primary, host } = this;
    const { expiresInDefault } = primary.state;
    this.nextMs = Infinity;
    if (!expiresInDefault && host.view.namespaces.size === 0) return false;
    if (!primary.holdsLease || !primary.writable) return false;
    if (this.sections.length > MOST_SECTIONS) this.sections = firstSections();
    let most: Section | undefined;
    for (const section of this.sections) {
      if (section.isSweeping || (!expiresInDefault && section.start < RESERVED)) continue;
      if (section.dueMs < (most?.dueMs ?? Infinity)) most = section;
    }
    this.nextMs = most?.dueMs ?? Infinity;
    if (most === undefined || host.wallMs < most.dueMs || host.store.isStarting) return false;
    this.sweepSection(most, end);
    return true;
  }

  private sweepSection(first: Section, end: (record: StoredRecord) => boolean): void {
    const { primary, host, sections } = this;
    const { state: log } = primary;
    const range = { start: first.start, end: sections[sections.indexOf(first) + 1]?.start ?? '' };
    const size = Math.max(SECTION.records, log.counts(host.store).records * SECTION.share);
    let section = first;
    section.isSweeping = true;
    section.dueMs = Math.max(host.wallMs + AGAIN_MS, this.nextLogged(range, log));
    let [next, kept, ended] = [Infinity, 0, 0];
    const finish = (): void => {
      section.isSweeping = false;
      hasten(section, next);
      [next, kept] = [Infinity, 0];
    };
    const page = (records: readonly StoredRecord[]): boolean => {
      if (!primary.holdsLease || !primary.writable) return false;
      for (const record of records) {
        if (kept >= size) {
          const rest = { start: record.key, dueMs: section.dueMs, isSweeping: true };
          sections.splice(sections.indexOf(section) + 1, 0, rest);
          finish();
          section = rest;
        }
        if (this.isDue(record) && ended < SWEEP_DELETES && end(record)) ended += 1;
        else {
          kept += 1;
          next = Math.min(next, this.endOf(record));
        }
      }
      return true;
    };
    walk(host, log.buckets, range, page, (whole) => {
      this.isBehind = ended === SWEEP_DELETES;
      if (!whole) next = -Infinity;
      finish();
    });
  }

  /** Returns the earliest expiry of the logged values that a sweep of the store may miss. */
  private nextLogged({ start, end }: KeyRange, log: ReplicaState): number {
    const { commitPoint, intents, last, prepared } = log;
    let next = Infinity;
    for (const entry of [...prepared.range(commitPoint + 1, last), ...intents.values()]) {
      for (const { key, value } of entry.transaction?.writes ?? [entry]) {
        if (value === null || key < start || (end !== '' && key >= end)) continue;
        next = Math.min(next, this.endOf({ key, value, version: 0 }));
      }
    }
    return next;
  }

  private endOf(record: StoredRecord): number {
    const { key } = record;
    if (isNamed(key) && isDeleted(this.host.view, namespaceOf(key))) return -Infinity;
    const expiresMs = expiryOf(record);
    return expiresMs > 0 ? expiresMs : Infinity;
  }
}

function hasten(section: Section, dueMs: number): void {
  if (dueMs < section.dueMs) section.dueMs = dueMs;
}
