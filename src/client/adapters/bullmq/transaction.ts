import type { Action, Condition, OrderedNamespace, TransactionEntry } from '../../index.js';
import { ABSENT, type Cache, type Known } from './cache.js';
import { hasCode, notMet } from './errors.js';
import type { Span } from './keys.js';
import { jsonIn, storedForm } from './values.js';

/** The option of a job that `withTransaction` sets. BullMQ copies symbols, and JSON omits them. */
export const OWN_WRITES = Symbol.for('kvs.bullmq.transaction');

/** Conditions and steps of the application. */
export interface OwnWrites {
  readonly if?: readonly Condition<string>[] | undefined;
  readonly do: readonly Action<string>[];
}

export type Results = readonly (readonly TransactionEntry<string>[])[];

/** Adds up to `OBSERVER_STEPS` steps to the end of both branches. */
export interface Observer {
  steps(tx: Transaction): Action<string>[];
  /** `results` is null if the answer was lost. */
  take(results: Results | null, revision: number): void;
}

/** What the earlier attempts of a batch have found out. */
export class Attempts {
  conflicts = 0;
  /** True after kvs has refused a transaction, perhaps for its size. */
  isCareful = false;
  /** The numbers that a failed attempt has taken from each counter. */
  readonly reserved = new Map<string, { readonly first: number; readonly count: number }>();

  /**
   * True if the batch leaves its claims to the next one. A claim can lose to other processes again
   * and again, and locks would expire while their renewals and results wait for it.
   */
  get isContended(): boolean {
    return this.conflicts >= 4;
  }
}

/** A new value, a delete, or an `amount` to add. */
interface Write {
  readonly text: string | null;
  readonly ttlMs?: number | undefined;
  readonly amount?: number;
}

/** kvs allows 256 steps and conditions. The receipt needs one. */
const MOST_STEPS = 255;
/** A transaction takes no further work from this size on, which leaves room for any one job. */
const FULL = { steps: 210, characters: 512 * 1024 } as const;
const OBSERVER_STEPS = 4;
const LOADED_KEYS = 256;

/**
 * An optimistic transaction: it collects writes, and each key that it reads becomes a condition.
 * Reads see the earlier writes of the transaction.
 */
export class Transaction {
  private readonly loaded = new Map<string, Known>();
  private readonly seen = new Map<string, Known>();
  private readonly scans = new Map<string, { keys: string[]; revision: number }>();
  private readonly observers = new Set<Observer>();
  // `put` changes these, so that `atomically` can undo it.
  private readonly writes = new Map<string, Write>();
  private readonly cleared = new Map<Span, true>();
  private readonly conditions = new Map<string, Condition<string>>();
  private readonly fetches = new Map<string, { text?: string | null }>();
  private readonly drawn = new Map<string, number>();
  private readonly notes = new Map<string, number>();
  private readonly own = new Map<OwnWrites, true>();
  private undo: (() => void)[] = [];
  private characters = 0;
  private ownSteps = 0;
  /** True if the last operation cannot share a commit with an earlier one. */
  private hasClash = false;

  constructor(
    readonly namespace: OrderedNamespace<string>,
    private readonly cache: Cache,
    readonly attempts: Attempts,
  ) {}

  get isFull(): boolean {
    return this.steps >= FULL.steps || this.characters >= FULL.characters;
  }

  get isOverfull(): boolean {
    return this.hasClash || this.steps > MOST_STEPS;
  }

  get hasWrites(): boolean {
    return this.writes.size + this.cleared.size + this.own.size > 0;
  }

  /** Runs an operation. If it throws, its writes are undone, and its reads stay conditions. */
  async atomically<T>(operation: (tx: Transaction) => T | Promise<T>): Promise<T> {
    this.undo = [];
    try {
      return await operation(this);
    } catch (error) {
      for (const step of this.undo.toReversed()) step();
      throw error;
    }
  }

  /** Reads the keys that are not known yet with few requests. They become no conditions. */
  async load(keys: readonly string[]): Promise<void> {
    const missing = keys.filter((key) => !this.writes.has(key) && !this.known(key));
    for (let size = LOADED_KEYS; missing.length > 0;) {
      try {
        const entries = await this.namespace.getr(missing.slice(0, size));
        for (const [at, key] of missing.splice(0, size).entries()) {
          this.loaded.set(key, knownOf(entries[at]));
          this.cache.set(key, knownOf(entries[at]));
        }
      } catch (error) {
        if (size === 1 || !hasCode(error, 'TOO_LARGE')) throw error;
        size = Math.ceil(Math.min(size, missing.length) / 4);
      }
    }
  }

  async get<T>(key: string): Promise<T | null> {
    let text = this.writes.get(key)?.text;
    if (text === undefined && !this.isCleared(key)) {
      if (!this.known(key)) await this.load([key]);
      const known = this.known(key)!;
      this.seen.set(key, known);
      ({ text } = known);
    }
    return typeof text === 'string' ? (JSON.parse(text) as T) : null;
  }

  /** Like `get`, for a key that is probably absent. It costs a request only if the key exists. */
  guess<T>(key: string): Promise<T | null> {
    const { isCareful, conflicts } = this.attempts;
    if (!isCareful && conflicts < 4 && !this.known(key)) this.loaded.set(key, ABSENT);
    return this.get(key);
  }

  /** Returns the time to live that a key has left, ms; 0 if it is absent. */
  async ttl(key: string): Promise<number> {
    if ((await this.get(key)) === null) return 0;
    return this.writes.get(key)?.ttlMs ?? ((await this.namespace.ttl(key)) || 1);
  }

  /** Returns the keys of a span and the revision at which they were read. It is no condition. */
  async scan(span: Span, limit?: number): Promise<{ keys: string[]; revision: number }> {
    let found = this.scans.get(span.start);
    if (!found) {
      const scan = this.namespace.scan(span, { keysOnly: true, limit });
      found = { keys: (await scan.toArray()).map(({ key }) => key), revision: scan.revision };
      this.scans.set(span.start, found);
    }
    return { ...found, keys: this.overlay(span, found.keys) };
  }

  /** Returns the sorted `keys` of a span as the writes of this transaction leave them. */
  overlay(span: Span, keys: readonly string[]): string[] {
    const left = keys.filter((key) => !this.writes.has(key));
    const { length } = left;
    for (const [key, { text }] of this.writes) if (text !== null && has(span, key)) left.push(key);
    return left.length > length ? left.toSorted() : left;
  }

  /** Reads a key after the writes. The result has no `text` if the answer was lost. */
  fetch(key: string): { readonly text?: string | null } {
    if (!this.fetches.has(key)) this.put(this.fetches, key, {});
    return this.fetches.get(key)!;
  }

  observe(observer: Observer): void {
    this.observers.add(observer);
  }

  /** Adds a condition, or replaces the one of that name. */
  expect(name: string, condition: Condition<string>): void {
    this.put(this.conditions, name, condition);
  }

  /** Counts something that happens in this transaction, and returns the sum. */
  note(name: string, amount = 1): number {
    const sum = (this.notes.get(name) ?? 0) + amount;
    this.put(this.notes, name, sum);
    return sum;
  }

  set(key: string, value: unknown, ttlMs?: number): void {
    const text = JSON.stringify(value);
    this.write(key, { text, ttlMs }, text.length);
  }

  /** Adds a line of JSON to the value that this transaction writes. */
  append(key: string, value: unknown): void {
    const [before, line] = [this.writes.get(key)?.text, JSON.stringify(value)];
    this.write(key, { text: before ? `${before}\n${line}` : line }, line.length);
  }

  /** Adds 1 to a key without reading it. Returns what this transaction has added before. */
  increment(key: string): number {
    const { amount = 0 } = this.writes.get(key) ?? {};
    this.write(key, { text: null, amount: amount + 1 }, 0);
    return amount;
  }

  delete(key: string): void {
    this.write(key, { text: null }, 0);
  }

  /** Deletes a span of any size with one step. */
  clear(span: Span): void {
    for (const key of this.writes.keys()) if (has(span, key)) this.put(this.writes, key, undefined);
    this.put(this.cleared, span, true);
  }

  /**
   * Returns the next number of a counter. The first attempt compares and sets the counter. If it
   * fails, its `else` branch reserves the numbers, so the next one cannot lose to another process.
   */
  async next(key: string): Promise<number> {
    const used = this.drawn.get(key) ?? 0;
    this.put(this.drawn, key, used + 1);
    const reserved = this.attempts.reserved.get(key);
    if (reserved && used < reserved.count) return reserved.first + used;
    const number = ((await this.get<number>(key)) ?? 0) + 1;
    this.set(key, number);
    return number;
  }

  /** Adds the application's conditions and steps. Throws if its conditions have failed. */
  async include(own: OwnWrites): Promise<void> {
    const { if: conditions = [] } = own;
    if (conditions.length > 0) {
      // Conditions would not see the application's earlier writes in the same commit.
      this.hasClash ||= this.own.size > 0;
      const check = { if: conditions, do: [] };
      if (this.attempts.conflicts > 0 && !(await this.namespace.transact(check)).succeeded) {
        throw notMet('an `if` condition of the writes that accompany the jobs is false');
      }
    }
    this.ownSteps += Math.max(conditions.length, own.do.length);
    this.put(this.own, own, true);
  }

  /** Returns the request, and a function that takes in its results; null if they were lost. */
  request(): {
    readonly parts: { if: Condition<string>[]; do: Action<string>[]; else: Action<string>[] };
    take(succeeded: boolean, revision: number, results: Results | null): void;
  } {
    const own = [...this.own.keys()];
    const changes: Action<string>[] = [
      ...Array.from(this.cleared.keys(), (span) => ({ deleteAll: span, previous: false })),
      ...Array.from(this.writes, ([key, write]) => stepOf(key, write)),
      ...own.flatMap((one) => one.do),
    ];
    const { reserved } = this.attempts;
    const lacking = [...this.drawn].filter(([key, n]) => n > (reserved.get(key)?.count ?? 0));
    const reread = this.worthReading();
    const observed = Array.from(this.observers, (one) => [one, one.steps(this)] as const);
    const last = observed.flatMap(([, steps]) => steps);
    const parts = {
      if: [
        ...this.conditions.values(),
        ...Array.from(this.seen, ([key, { version }]) => ({ key, version })),
        ...own.flatMap((one) => one.if ?? []),
      ],
      do: [...changes, ...Array.from(this.fetches.keys(), (get) => ({ get })), ...last],
      else: [
        ...lacking.map(([add, amount]) => ({ add, amount })),
        ...reread.map((get) => ({ get })),
        ...last,
      ],
    };
    const take = (succeeded: boolean, revision: number, results: Results | null): void => {
      let at = succeeded ? changes.length : 0;
      if (succeeded) this.cacheWrites(revision);
      else for (const key of this.seen.keys()) this.cache.delete(key);
      if (results && !succeeded) {
        for (const [key, count] of lacking) {
          reserved.set(key, { first: Number(results[at++]![0]?.value ?? 0) + 1, count });
        }
      }
      for (const key of results ? (succeeded ? this.fetches.keys() : reread) : []) {
        const known = knownOf(results![at++]![0]);
        this.cache.set(key, known);
        if (succeeded) this.fetches.get(key)!.text = known.text;
      }
      for (const [observer, { length }] of observed) {
        observer.take(results && results.slice(at, (at += length)), revision);
      }
    };
    return { parts, take };
  }

  private get steps(): number {
    const changes = this.writes.size + this.cleared.size + this.fetches.size;
    const checks = this.seen.size + this.conditions.size + this.drawn.size;
    return Math.max(changes, checks) + this.ownSteps + this.observers.size * OBSERVER_STEPS;
  }

  /** Returns the keys that a failed attempt reads for the next one. Answers have a size limit. */
  private worthReading(): string[] {
    let left = this.attempts.isCareful ? -1 : FULL.characters;
    const fits = ([, { text }]: [string, Known]): boolean => (left -= text?.length ?? 0) >= 0;
    return [...this.seen].filter(fits).map(([key]) => key);
  }

  private cacheWrites(version: number): void {
    for (const [key, known] of this.seen) {
      if (known === ABSENT || this.isCleared(key)) this.cache.set(key, ABSENT);
    }
    for (const [key, { text, amount }] of this.writes) {
      if (amount === undefined) this.cache.set(key, text === null ? ABSENT : { text, version });
    }
  }

  private known(key: string): Known | undefined {
    const known = this.loaded.get(key) ?? this.cache.get(key);
    if (known) this.loaded.set(key, known);
    return known;
  }

  private isCleared(key: string): boolean {
    for (const span of this.cleared.keys()) if (has(span, key)) return true;
    return false;
  }

  private write(key: string, write: Write, characters: number): void {
    this.characters += key.length + characters;
    this.put(this.writes, key, write);
  }

  private put<K, V>(map: Map<K, V>, key: K, value: V | undefined): void {
    const before = map.get(key);
    this.undo.push(() => (before === undefined ? map.delete(key) : map.set(key, before)));
    if (value === undefined) map.delete(key);
    else map.set(key, value);
  }
}

function has({ start, end }: Span, key: string): boolean {
  return key >= start && key < end;
}

function knownOf(entry: { value: string; version: number } | null | undefined): Known {
  return entry ? { text: jsonIn(entry.value), version: entry.version } : ABSENT;
}

function stepOf(key: string, { text, ttlMs, amount }: Write): Action<string> {
  if (amount !== undefined) return { add: key, amount };
  if (text === null) return { delete: key, previous: false };
  return { set: key, value: storedForm(text), ttlMs, previous: false };
}
