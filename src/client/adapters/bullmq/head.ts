import { clock } from '../../../runtime/clock.js';
import type { Action, Change } from '../../index.js';
import { keysOfJob, placeOf, readJob, toWaiting } from './jobs.js';
import {
  below,
  type Keys,
  POSITION_DIGITS,
  PRIORITY_DIGITS,
  type Span,
  TIME_DIGITS,
} from './keys.js';
import type { Observer, Results, Transaction } from './transaction.js';

const LANES = 8;
/** Processes share the lanes while their commits alternate within this time, ms. */
const SHARED_MS = 250;
/** Most claims that one commit is expected to make. */
const MOST_WIDTH = 40;
/** Lanes advance unevenly, so a process reads more than one width for each lane. */
const SHARED_WIDTHS = 1.5 * LANES;
const MOST_PROMOTED = 32;
/** As in Redis, a claim follows at most this number of promotions, even if more jobs are due. */
const PROMOTED_BEFORE_CLAIM = 1000;

/**
 * The first jobs of a queue, as the last commit of this process saw them. Each commit of a worker
 * reads them for the next one, so a claim needs one round trip. Conditions make it fail if its job
 * is gone, or if another job has come before it.
 *
 * Busy processes would all choose the same jobs, and all but one would fail. So each commit that
 * claims takes a turn from a counter. While other processes take turns, too, the next commit claims
 * only jobs whose position is in the lane of its turn.
 */
export class Head implements Observer {
  /** The revision at which the fields were true; 0: nothing is known. */
  revision = 0;
  /** The time of the first delayed job, ms. */
  dueMs = Infinity;
  /** True if the last commit left no waiting or active job, until a caller resets it. */
  isDrained = false;
  /** The version of each of the first keys of the waiting index, in their order. */
  private waiting = new Map<string, number>();
  /** True if more jobs may wait behind them. */
  private isCut = false;
  private limit = 0;
  private width = 1;
  private turn = { number: NaN, atMs: 0 };
  private sharedUntilMs = 0;
  /** Jobs that were promoted in a row of commits that left further due jobs. */
  private promoted = 0;

  constructor(private readonly keys: Keys) {}

  /** True if a claim may succeed. */
  get hasWork(): boolean {
    return this.revision === 0 || this.waiting.size > 0 || this.dueMs <= Date.now();
  }

  /** The ids of the jobs that the next commit will probably claim. */
  get nextIds(): string[] {
    return [...this.waiting.keys()].slice(0, this.width).map((key) => this.keys.idIn(key));
  }

  steps(tx: Transaction): Action<string>[] {
    const { keys } = this;
    this.width = Math.min(Math.max(tx.note(`wanted ${keys.name}`, 0), this.width - 1), MOST_WIDTH);
    const isBehind = tx.note(`behind ${keys.name}`, 0) > 0;
    this.promoted = isBehind ? this.promoted + tx.note(`promoted ${keys.name}`, 0) : 0;
    this.limit = (this.width + 1) * (this.isShared ? SHARED_WIDTHS : 1);
    return [
      { read: { prefix: keys.waiting }, limit: this.limit },
      { read: { prefix: keys.index('delayed') }, limit: 1 },
      { read: { prefix: keys.active }, limit: 1 },
      ...(tx.note(`taken ${keys.name}`, 0) > 0 ? [{ add: keys.counter('turn') }] : []),
    ];
  }

  take(results: Results | null, revision: number): void {
    const [waiting = [], [delayed] = [], active = [], turn] = results ?? [];
    this.revision = results ? revision : 0;
    this.waiting = new Map(waiting.map(({ key, version }) => [key, version]));
    this.isCut = waiting.length >= this.limit;
    this.dueMs = delayed ? this.dueIn(delayed.key) : Infinity;
    this.isDrained = results !== null && waiting.length + active.length === 0;
    if (results === null) this.turn = { number: NaN, atMs: 0 };
    if (turn === undefined) return;
    const [number, atMs] = [Number(turn[0]?.value ?? 0), clock.now()];
    const isBusy = number > this.turn.number + 1 && atMs - this.turn.atMs < SHARED_MS;
    if (isBusy) this.sharedUntilMs = atMs + SHARED_MS;
    this.turn = { number, atMs };
  }

  /** Takes in a transaction from a watch that began at or before `revision`. */
  follow(changes: readonly Change<string>[]): void {
    const { version: revision = 0 } = changes[0] ?? {};
    if (this.isCut || this.revision === 0 || revision <= this.revision) return;
    const waiting = new Map(this.waiting);
    for (const { key, version, deleted } of changes) {
      if (deleted) waiting.delete(key);
      else if (key.startsWith(this.keys.waiting)) waiting.set(key, version);
      else if (key !== this.keys.config) this.dueMs = Math.min(this.dueMs, this.dueIn(key));
    }
    this.waiting = new Map([...waiting].toSorted(([one], [other]) => (one < other ? -1 : 1)));
    this.revision = revision;
  }

  /**
   * Moves the delayed jobs that are due to the waiting ones, once in a transaction. Returns false
   * if the next commit must move more before a job is claimed, because they may come before it.
   */
  async promoteDue(tx: Transaction): Promise<boolean> {
    const { name } = this.keys;
    tx.observe(this);
    if (tx.note(`looked ${name}`) === 1) {
      const due = this.keys.before('delayed', Date.now() + 1);
      if (this.dueMs > Date.now()) this.requireNoNewKey(tx, due.start, due.end);
      else if (!(await this.promote(tx, due)) && this.promoted < PROMOTED_BEFORE_CLAIM) {
        tx.note(`behind ${name}`);
      }
    }
    return tx.note(`behind ${name}`, 0) === 0;
  }

  /**
   * Takes a job out of the waiting index, and returns its id. Null: this commit knows no more.
   * `isFirst`: the job must be the first one, whatever its lane.
   */
  pop(tx: Transaction, isFirst: boolean): string | null {
    const { keys } = this;
    tx.note(`wanted ${keys.name}`);
    const key = this.choose(tx, isFirst);
    if (key === undefined) return null;
    tx.note(`taken ${keys.name}`);
    const version = this.waiting.get(key);
    if (version !== undefined) tx.expect(key, { key, version });
    this.requireNoNewKey(tx, keys.waiting, key);
    tx.delete(key);
    return keys.idIn(key);
  }

  private get isShared(): boolean {
    return clock.now() < this.sharedUntilMs;
  }

  /** Promotes as many jobs as fit into the transaction. Returns true if those were all. */
  private async promote(tx: Transaction, due: Span): Promise<boolean> {
    const { keys } = this;
    const places = (await tx.scan(due, MOST_PROMOTED)).keys;
    await tx.load(places.flatMap((place) => keysOfJob(keys, keys.idIn(place))));
    for (const place of places) {
      if (tx.isFull) return false;
      tx.note(`promoted ${keys.name}`);
      const job = await readJob(tx, keys, keys.idIn(place));
      if (job && placeOf(keys, job) === place) await toWaiting(tx, keys, { ...job, delay: 0 });
      else tx.delete(place);
    }
    return places.length < MOST_PROMOTED;
  }

  private choose(tx: Transaction, isFirst: boolean): string | undefined {
    const known = [...this.waiting.keys()];
    const last = this.isCut ? known.at(-1) : undefined;
    const span = { ...below(this.keys.waiting), ...(last && { end: last }) };
    const left = tx.overlay(span, known);
    const [first] = left;
    if (first === undefined || isFirst || !this.isShared) return first;
    const { length } = this.keys.waiting;
    const [priority, end] = [first.slice(0, length + PRIORITY_DIGITS), length + POSITION_DIGITS];
    const isOwn = (key: string): boolean =>
      Number(key.slice(end - 3, end)) % LANES === this.turn.number % LANES &&
      key.startsWith(priority);
    // If the lane has run out in a long queue, the next commit brings another one.
    const waits = last?.startsWith(priority) === true && known.some(isOwn);
    return left.find(isOwn) ?? (waits ? undefined : first);
  }

  /** A retry needs no such condition, because its keys were read after its calls began. */
  private requireNoNewKey(tx: Transaction, start: string, end: string): void {
    if (tx.attempts.conflicts > 0) return;
    tx.expect(start, { start, end, version: { less: this.revision + 1 } });
  }

  private dueIn(key: string): number {
    const { length } = this.keys.index('delayed');
    return Number(key.slice(length, length + TIME_DIGITS));
  }
}
