import { type CausalRecord } from '../../core/protocol/causal-record.js';
import { STEPS } from '../../core/common/session-context.js';
import type { Key, Ordinal } from '../../core/common/ids.js';
import { plainKey } from '../../core/view/namespace.js';
import { toText, type Violation } from './history.js';

/** A write as far as a client knows it. */
interface Seen {
  readonly clock: number;
  /** Null if only its clock is known, because the write deleted the key. */
  readonly write: CausalWrite | null;
  /** True for a delete, or if the value was seen to have expired. */
  readonly deletes: boolean;
}

/** The latest write to each key that a session must see. */
type Past = ReadonlyMap<Key, Seen>;

/** One write of one session. */
export interface CausalWrite {
  readonly session: number;
  readonly key: Key;
  /** Unique in a run; null: a delete. */
  readonly value: string | null;
  /** Time to live in ms; 0: unlimited. */
  readonly ttlMs: number;
  /** The writes that its session had seen when it began. */
  readonly past: Past;
  /** Null until the write is answered or read. */
  clock: number | null;
  isAnswered: boolean;
}

/** A copy of a write that a server has logged. */
type Copy = Pick<CausalRecord, 'key' | 'clock' | 'origin' | 'writer' | 'number'>;

/** A value with this TTL outlives the run, ms. */
export const LONG_TTL_MS = 3_600_000;
/** Most that the lifetime of a value may differ from its TTL, ms. */
const END_ERROR_MS = 5000;

/** A violation, unless the missed write was lost with a disk. */
interface Found {
  readonly promise: string;
  readonly key: Key;
  readonly what: string;
  readonly missed: number | null;
}

/** Compares by clock. Writes with equal clocks are ordered, too, but clients do not see how. */
function isOlder(left: Seen, right: Seen): boolean {
  if (left.clock !== right.clock) return left.clock < right.clock;
  return right.deletes && !left.deletes && left.write !== null && left.write === right.write;
}

/**
 * Checks causal consistency (D5; Ahamad et al. 1995; with last-writer-wins, "causal+" of COPS,
 * Lloyd et al. 2011). Happens-before is the order of each session, and from a write to its readers,
 * transitively. A read must return at least the latest write to its key that happened before.
 */
export class CausalHistory {
  private found: Found[] = [];
  /** Copies of writes, by key and clock. */
  private readonly taken = new Map<string, Copy[]>();
  /** For a write that no server logged: the copies of the later writes to which it yielded. */
  private readonly yielded = new Map<string, Copy[]>();
  /** Copies that the disk of their writer has lost. */
  private readonly forgotten = new Set<Copy>();
  /** Their numbers, as `writer/number`, which no other write may get. */
  private readonly spent = new Set<string>();
  readonly writes: CausalWrite[] = [];
  reads = 0;
  /** False once a clock was wrong. A value with a TTL may then end early or late, or return. */
  isTimeRight: () => boolean = () => true;
  private readonly byValue = new Map<string, CausalWrite>();
  private readonly sessions = new Map<number, Map<Key, Seen>>();

  get violations(): Violation[] {
    return this.found.map(({ promise, key, what }) => ({ promise, what, keys: [key] }));
  }

  /** Called when a server logs a write. `wallMs`: the correct time. */
  took(record: CausalRecord, wallMs: number): void {
    const { key: stored, value, clock, expires } = record;
    const key = plainKey(stored);
    const name = nameOf(key, clock);
    const copies = this.taken.get(name) ?? [];
    // A server logs its own write again when a bucket returns to it.
    if (copies.some(({ writer, number }) => writer === record.writer && number === record.number)) {
      return;
    }
    this.taken.set(name, [...copies, record]);
    if (this.spent.has(`${record.writer}/${record.number}`)) {
      this.violated(key, `server ${record.writer} used number ${record.number} twice`);
    }
    const ttlMs = this.byValue.get(toText(value) ?? '')?.ttlMs ?? 0;
    const errorMs = expires / STEPS - wallMs - ttlMs;
    if (!this.isTimeRight() || ttlMs === 0 || Math.abs(errorMs) < END_ERROR_MS) return;
    this.violated(key, `a value with a TTL of ${ttlMs} ms ends ${errorMs.toFixed(0)} ms late`);
  }

  /** Called when a server starts whose disk has lost its writes with numbers above `kept`. */
  forget(server: Ordinal, kept: number, wallMs: number): void {
    // Numbers continue from the time, which is no bound for numbers that are ahead of it.
    const isBound = kept < (wallMs - END_ERROR_MS) * STEPS && this.isTimeRight();
    for (const copy of Array.from(this.taken.values()).flat()) {
      if (copy.writer !== server || copy.number <= kept) continue;
      this.forgotten.add(copy);
      if (isBound) this.spent.add(`${server}/${copy.number}`);
    }
  }

  /** Drops violations whose missed write was lost with all servers that had it, or forgotten. */
  forgive(isLost: (key: Key, writer: Ordinal, number: number) => boolean): void {
    this.found = this.found.filter(({ key, missed }) => {
      const name = missed === null ? '' : nameOf(key, missed);
      const copies = this.taken.get(name) ?? this.yielded.get(name) ?? [];
      const isGone = (copy: Copy): boolean =>
        this.forgotten.has(copy) || isLost(key, copy.writer, copy.number);
      return !copies.some(({ origin }) =>
        copies.filter((copy) => copy.origin === origin).every(isGone),
      );
    });
  }

  begin(session: number, key: Key, value: string | null, ttlMs = 0): CausalWrite {
    const past = new Map(this.sessionOf(session));
    const fresh = { clock: null, isAnswered: false };
    const write: CausalWrite = { session, key, value, ttlMs, past, ...fresh };
    this.writes.push(write);
    if (value !== null) this.byValue.set(value, write);
    return write;
  }

  answered(write: CausalWrite, clock: number): void {
    this.hasClock(write, clock);
    write.isAnswered = true;
    const name = nameOf(write.key, clock);
    if (!this.taken.has(name)) {
      const later = this.taken
        .values()
        .flatMap((copies) => copies)
        .filter((copy) => copy.clock > clock && plainKey(copy.key) === write.key);
      this.yielded.set(name, later.toArray());
    }
    const seen = { clock, write, deletes: write.value === null };
    const before = write.past.get(write.key);
    if (before !== undefined && isOlder(seen, before)) {
      this.violated(write.key, `a write got clock ${clock}, after ${before.clock} was seen`);
    }
    note(this.sessionOf(write.session), write.key, seen);
  }

  /** `clock`: clock of the value or of the tombstone that was read; 0 if there was none. */
  read(session: number, key: Key, value: string | null, clock: number): void {
    this.reads += 1;
    const past = this.sessionOf(session);
    const must = past.get(key);
    if (value === null) {
      this.readNothing(past, key, must, clock);
      return;
    }
    const write = this.byValue.get(value);
    if (write === undefined || write.key !== key) {
      this.violated(key, `session ${session} read ${value}, which nobody wrote there`);
      return;
    }
    this.hasClock(write, clock);
    const seen = { clock, write, deletes: false };
    if (must !== undefined && isOlder(seen, must)) {
      const what = `${value} of clock ${clock}, but had seen, or depended on, clock ${must.clock}`;
      this.violated(
        key,
        `session ${session} read ${what}${must.deletes ? ', a delete' : ''}`,
        must.clock,
      );
    }
    for (const [other, dependency] of write.past) note(past, other, dependency);
    note(past, key, seen);
  }

  /** Checks that all copies of a write have one clock, or it would take effect twice (D4). */
  private hasClock(write: CausalWrite, clock: number): void {
    write.clock ??= clock;
    if (write.clock === clock) return;
    const { key, value } = write;
    const what = `${value ?? 'a delete'} took effect with clock ${write.clock}, and with ${clock}`;
    this.found.push({ promise: 'D4', key, what: `${key}: ${what}`, missed: null });
  }

  /** Reports a read without an answer after the healing. */
  unanswered(key: Key): void {
    this.violated(key, 'not answered although all was healed');
  }

  /** Ends a session. A new one has seen nothing. */
  end(session: number): void {
    this.sessions.delete(session);
  }

  /** `held`: at rest, the write with the highest stamp of each key, equal on all replicas. */
  checkRest(
    held: ReadonlyMap<Key, { readonly clock: number; readonly value: string | null }>,
  ): void {
    for (const { key, value, clock, isAnswered } of this.writes) {
      if (clock === null || !isAnswered) continue;
      const rest = held.get(key);
      if (rest !== undefined && rest.clock >= clock) continue;
      // The tombstone of a later delete may have been dropped.
      if (rest === undefined && (value === null || this.mayBeDeleted(key, clock))) continue;
      const what = value === null ? 'a delete' : value;
      const found = rest === undefined ? 'nothing' : `${rest.value} of clock ${rest.clock}`;
      this.violated(
        key,
        `${what} of clock ${clock} was answered; at rest there is ${found}`,
        clock,
      );
    }
  }

  private readNothing(past: Map<Key, Seen>, key: Key, must: Seen | undefined, clock: number): void {
    const met = this.writes.filter(
      (write) =>
        write.key === key && (write.value === null || write.ttlMs > 0) && write.clock === clock,
    );
    if (must !== undefined && !must.deletes && !this.mayBeDeleted(key, must.clock)) {
      this.violated(key, `nothing was read, but clock ${must.clock} had been seen`, must.clock);
    }
    // An isolated server with a wrong clock may end a value that is still alive elsewhere.
    const isOver =
      must !== undefined &&
      this.mayBeDeleted(key, must.clock, false) &&
      !this.mayReturn(must.write);
    // The expired value must not return.
    if (isOver) note(past, key, { ...must, deletes: true });
    const [only] = met;
    // Two writes may have the same clock, and then the client cannot tell which one it saw.
    const origins = new Set((this.taken.get(nameOf(key, clock)) ?? []).map(({ origin }) => origin));
    if (only === undefined || met.length > 1 || origins.size > 1) return;
    for (const [other, dependency] of only.past) note(past, other, dependency);
    if (only.ttlMs < LONG_TTL_MS && !this.mayReturn(only)) {
      note(past, key, { clock, write: only, deletes: true });
    }
  }

  private mayReturn(write: CausalWrite | null): boolean {
    return write !== null && write.ttlMs > 0 && !this.isTimeRight();
  }

  /**
   * True if a delete with that clock or a later one may exist, or if the value may have expired.
   * `early`: a server with a wrong clock may have ended it, too.
   */
  private mayBeDeleted(key: Key, clock: number, early = !this.isTimeRight()): boolean {
    return this.writes.some(
      (write) =>
        write.key === key &&
        (write.value === null || (write.ttlMs > 0 && (early || write.ttlMs < LONG_TTL_MS))) &&
        (write.clock === null || write.clock >= clock),
    );
  }

  /** `missed`: clock of the write that should have been seen. */
  private violated(key: Key, what: string, missed: number | null = null): void {
    this.found.push({ promise: 'D5', key, what: `${key}: ${what}`, missed });
  }

  private sessionOf(session: number): Map<Key, Seen> {
    let past = this.sessions.get(session);
    if (past === undefined) {
      past = new Map();
      this.sessions.set(session, past);
    }
    return past;
  }
}

function nameOf(key: Key, clock: number): string {
  return `${key}/${clock}`;
}

function note(past: Map<Key, Seen>, key: Key, seen: Seen): void {
  const present = past.get(key);
  if (present === undefined || isOlder(present, seen)) past.set(key, seen);
}
