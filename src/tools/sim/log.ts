import type { Entry } from '../../core/protocol/entry.js';
import type { Epoch, LogId, Sequence } from '../../core/common/ids.js';
import type { ReplicaMeta } from '../../core/protocol/messages.js';
import type { PlaceId } from '../../core/protocol/server-context.js';
import type { LogRecord } from '../../core/protocol/outbox.js';
import type { Clock } from './clock.js';
import type { Prng } from '../checkers/prng.js';

/** Duration of flushes, ms. */
export interface DiskSpeed {
  readonly minFlushMs: number;
  readonly maxFlushMs: number;
  /** Probability that a flush takes a hundred times longer. */
  readonly stall: number;
}

export interface LogCopy {
  readonly start: number;
  readonly records: readonly LogRecord[];
}

interface Waiter {
  readonly position: number;
  readonly action: () => void;
}

interface Indexed {
  readonly position: number;
  readonly entry: Entry;
}

/**
 * The log of one server: a durable part and a volatile tail. Each flush makes the records durable
 * that existed when it began; one runs at a time. A crash keeps all durable records and any part of
 * the rest. A restart does not read the torn record.
 */
export class SimulatedLog {
  /** Position of `records[0]`; positions count records. */
  private start = 0;
  /** For faults: added to each flush, ms. */
  extraMs = 0;
  private records: LogRecord[] = [];
  /** Position after the last durable record. */
  durableEnd = 0;
  private waiters: Waiter[] = [];
  private flushing = false;
  /** Number of crashes. Flushes that began before a crash are ignored after it. */
  private crashes = 0;
  private readonly index = new Map<LogId, Map<Sequence, Indexed>>();
  /** Entries of logs that were dropped or regrouped. */
  private readonly former = new Map<LogId, Map<Sequence, Indexed>>();
  private views: { readonly position: number; readonly epoch: Epoch }[] = [];

  constructor(
    private readonly clock: Clock,
    private readonly random: Prng,
    private readonly speed: DiskSpeed,
  ) {}

  get end(): number {
    return this.start + this.records.length;
  }

  append(record: LogRecord): void {
    this.note(record, this.end);
    this.records.push(record);
    this.flush();
  }

  /** Calls back when everything appended so far is durable, in the order of the calls. */
  whenDurable(action: () => void): void {
    this.waiters.push({ position: this.end, action });
    this.flush();
  }

  /** True if the log was never truncated and no records came with a snapshot. */
  get isWhole(): boolean {
    return this.start === 0 && !this.records.some(({ type }) => type === 'installed');
  }

  /** Returns the last `count` durable records and all later ones. */
  last(count: number): readonly LogRecord[] {
    return this.records.slice(Math.max(0, this.durableEnd - this.start - count));
  }

  /** Visits the retained records from `position` on. */
  replay(position: number, visit: (position: number, record: LogRecord) => void): void {
    for (let at = position; at < this.end; at++) visit(at, this.records[at - this.start]!);
  }

  /**
   * Durable entries of a log from `from` on, at most `limit`; null when they are not retained.
   */
  entriesFrom(log: LogId, from: Sequence, limit: number, isFormer = false): Entry[] | null {
    const entries = (isFormer ? this.former : this.index).get(log);
    if (entries === undefined || entries.size === 0) return null;
    const found: Entry[] = [];
    for (let sequence = from; found.length < limit; sequence++) {
      const held = entries.get(sequence);
      if (held === undefined || held.position >= this.durableEnd) break;
      found.push(held.entry);
    }
    const last = Math.max(...entries.keys());
    return found.length === 0 && from <= last && !entries.has(from) ? null : found;
  }

  /** Returns where a replay onto the state of `metas` and a view of `epoch` must start. */
  replayFrom(metas: ReadonlyMap<PlaceId, ReplicaMeta>, epoch: Epoch): number {
    let first = this.end;
    for (const view of this.views) if (view.epoch > epoch) first = Math.min(first, view.position);
    for (const [log, entries] of this.index) {
      const applied = metas.get(log)?.sequence ?? 0;
      for (const [sequence, { position }] of entries) {
        if (sequence > applied && position < first) first = position;
      }
    }
    return first;
  }

  /** Deletes the records before `position`. */
  truncateBefore(position: number): void {
    if (position <= this.start) return;
    this.records.splice(0, position - this.start);
    this.views = this.views.filter((view) => view.position >= position);
    this.start = position;
    for (const entries of [...this.index.values(), ...this.former.values()]) {
      for (const [sequence, held] of entries)
        if (held.position < position) entries.delete(sequence);
    }
  }

  /** Returns a copy of the durable part. */
  copy(): LogCopy {
    const { start, records, durableEnd } = this;
    return { start, records: records.slice(0, durableEnd - start) };
  }

  /** Replaces the log by an older copy. */
  restore({ start, records }: LogCopy): void {
    this.start = start;
    this.records = [...records];
    this.durableEnd = this.end;
    this.crash();
  }

  /** Loses the volatile tail, as in a crash, and the last `lie` durable records. */
  crash(lie = 0): void {
    this.crashes += 1;
    this.flushing = false;
    this.waiters = [];
    const kept = Math.max(this.start, this.random.whole(this.durableEnd, this.end) - lie);
    this.records.length = kept - this.start;
    this.durableEnd = this.end;
    this.index.clear();
    this.former.clear();
    this.views = [];
    this.replay(this.start, (position, record) => this.note(record, position));
  }

  private flush(): void {
    if (this.flushing || (this.durableEnd === this.end && this.waiters.length === 0)) return;
    this.flushing = true;
    const { random, crashes } = this;
    const { minFlushMs, maxFlushMs, stall } = this.speed;
    const end = this.end;
    let delayMs = this.durableEnd === end ? 0 : random.between(minFlushMs, maxFlushMs);
    if (random.chance(stall)) delayMs *= 100;
    if (this.durableEnd < end) delayMs += this.extraMs;
    this.clock.after(delayMs, () => {
      if (this.crashes !== crashes) return;
      this.flushing = false;
      this.durableEnd = end;
      const ready = this.waiters.filter(({ position }) => position <= end);
      this.waiters = this.waiters.filter(({ position }) => position > end);
      for (const { action } of ready) action();
      this.flush();
    });
  }

  private note(record: LogRecord, position: number): void {
    if (record.type === 'view' || record.type === 'viewDelta') {
      const epoch = record.type === 'view' ? record.view.epoch : record.delta.toEpoch;
      this.views.push({ position, epoch });
      return;
    }
    if (record.type === 'unread' || record.type === 'committed') return;
    // A causal change is in the store when it is logged, so a checkpoint needs no more of it.
    if (record.type === 'causal' || record.type === 'copied' || record.type === 'received') return;
    if (record.type === 'regrouped') {
      for (const log of record.former) this.retire(log);
      return;
    }
    if (record.type !== 'entries' && record.type !== 'cut') {
      this.retire(record.log);
      return;
    }
    let entries = this.index.get(record.log);
    if (entries === undefined) {
      entries = new Map();
      this.index.set(record.log, entries);
    }
    const keep = record.type === 'cut' ? record.sequence : record.run.first - 1;
    for (const sequence of entries.keys()) if (sequence > keep) entries.delete(sequence);
    if (record.type === 'cut') return;
    for (const entry of record.run.entries) entries.set(entry.sequence, { position, entry });
  }

  private retire(log: LogId): void {
    const entries = this.index.get(log) ?? [];
    const kept = this.former.get(log) ?? [];
    this.former.set(log, new Map([...kept, ...entries]));
    this.index.delete(log);
  }
}
