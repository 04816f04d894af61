import { CODES } from '../../core/common/codes.js';
import { LABELS } from '../../core/common/operation-kinds.js';
import type { Key, Ordinal } from '../../core/common/ids.js';
import { isWrite, type Operation } from '../../core/common/operation.js';
import { awaitedBy } from '../../core/server/diagnosis.js';
import type { StorageServer } from '../../core/server/storage-server.js';
import { plainKey } from '../../core/view/namespace.js';
import type { Logger } from '../../runtime/logger.js';
import { fromBinary } from '../../wire/binary.js';
import type { SlowOperation } from '../../wire/gen/kvs/v1/activity.js';
import { namespaceNameOf, operationIndex, type ServedRequest, WATCH } from './request.js';

/** An operation that takes this time is logged, ms. */
const SLOW_MS = 250;
/** Least time between two lines. A line has the slowest operation since the one before, ms. */
const LINE_MS = 10_000;
/** The list has the `LISTED` slowest operations of this period and the one before, ms. */
const PERIOD_MS = 300_000;
const LISTED = 20;
/** Faster operations are not listed, ms. */
const LEAST_MS = 1;
/** Most open requests whose step is noted at each tick. */
const SAMPLED = 64;
/** The last `STALLS` stalls of the event loop are kept that took at least `STALL_MS`. */
const STALLS = 64;
const STALL_MS = 5;

const FLUSH = 'flushing the log to the disk';
const EVENT_LOOP = 'the event loop was busy or stalled';
const STORE = 'reading the store';
const OTHER_LOGS = 'waiting for the primaries of other keys';

/** A time in which the event loop did not run. `isFlush`: it waited for a flush. */
interface Stall {
  readonly fromMs: number;
  readonly toMs: number;
  readonly isFlush: boolean;
}

type Listed = Omit<SlowOperation, 'ageMs'> & { readonly endedMs: number };

/**
 * Logs and lists slow operations, with the step that took most of their time. The steps come from
 * sampling: each tick notes what the oldest open requests wait for, so fast ones cost nothing.
 */
export class SlowOperations {
  /** Number of operations that took `SLOW_MS` or more. */
  count = 0;
  /** `add` ignores operations that were not slower than this, ms. */
  leastMs = LEAST_MS;
  /** When the next tick is due. */
  private dueMs = Infinity;
  private readonly sampled = new Map<number, ServedRequest>();
  /** Requests from `first` on and before `end` arrived between the last two ticks. */
  private recent = { first: 1, end: 1 };
  private readonly stalls: Stall[] = [];
  /** Each slowest first. */
  private present: Listed[] = [];
  private former: Listed[] = [];
  private periodMs = -Infinity;
  /** The slowest operation since the last line, and the number of slow ones. */
  private unlogged: { slowest: Listed; count: number } | null = null;
  private loggedMs = -Infinity;

  constructor(
    private readonly machine: StorageServer,
    private readonly log: Logger,
  ) {}

  /** `source`: the server whose message completed the request; this one for a flush; 0: neither. */
  add(request: ServedRequest, now: number, source: Ordinal): void {
    const ms = now - request.arrivedMs;
    const { present, unlogged } = this;
    const isListed = ms > (present[LISTED - 1]?.durationMs ?? 0);
    const isSlow = ms >= SLOW_MS;
    if (isSlow) this.count += 1;
    if (isSlow && unlogged !== null) unlogged.count += 1;
    const isSlowest = isSlow && ms > (unlogged?.slowest.durationMs ?? 0);
    if (!isListed && !isSlowest) return;
    const listed = this.described(request, now, source);
    if (isSlowest) this.unlogged = { slowest: listed, count: unlogged?.count ?? 1 };
    this.present = slowestOf([...present, listed]);
    this.leastMs = Math.min(SLOW_MS, this.present[LISTED - 1]?.durationMs ?? LEAST_MS);
  }

  /** Call after a flush for which the event loop waited. */
  onBlockingFlush(now: number, ms: number): void {
    this.addStall({ fromMs: now - ms, toMs: now, isFlush: true });
  }

  /** Call when the next tick is scheduled. */
  expectTick(dueMs: number): void {
    this.dueMs = dueMs;
  }

  /**
   * `open` returns a request that is not answered; `end` is the number of the next one.
   * `intervalMs`: the time since the last tick, without the delay of this one.
   */
  tick(
    open: (request: number) => ServedRequest | undefined,
    end: number,
    now: number,
    intervalMs: number,
  ): void {
    const { sampled, recent } = this;
    this.addStall({ fromMs: this.dueMs, toMs: now, isFlush: false });
    this.dueMs = Infinity;
    for (const number of sampled.keys()) if (open(number) === undefined) sampled.delete(number);
    for (let number = recent.first; number < recent.end && sampled.size < SAMPLED; number += 1) {
      const request = open(number);
      if (request === undefined || operationIndex(request.operation) === WATCH) continue;
      sampled.set(number, request);
    }
    this.recent = { first: recent.end, end };
    if (sampled.size > 0) this.sample(intervalMs);
    if (now - this.loggedMs >= LINE_MS) this.writeLine(now);
    if (now - this.periodMs < PERIOD_MS) return;
    [this.former, this.present] = [this.present, []];
    this.leastMs = LEAST_MS;
    this.periodMs = now;
  }

  list(now: number): SlowOperation[] {
    return slowestOf([...this.former, ...this.present]).map(({ endedMs, ...one }) => {
      return { ...one, ageMs: now - endedMs };
    });
  }

  private sample(ms: number): void {
    const parked = this.machine.parking.reasonsOf(this.sampled);
    for (const [number, request] of this.sampled) {
      const reason = parked.get(number);
      const step = reason === undefined ? this.stepOf(request) : `waiting, because ${reason}`;
      request.steps ??= new Map();
      addTo(request.steps, step, ms);
    }
  }

  private stepOf({ operation, forwardedTo }: ServedRequest): string {
    if (forwardedTo !== 0) return this.forwarded(forwardedTo);
    const awaited = awaitedBy(this.machine, operation);
    if (typeof awaited === 'number') return this.replica(awaited);
    return awaited === 'store' ? STORE : OTHER_LOGS;
  }

  /** Returns the step of a request that was not sampled: the one that finished last. */
  private lastStepOf({ operation, forwardedTo }: ServedRequest, source: Ordinal): string {
    if (forwardedTo !== 0) return this.forwarded(forwardedTo);
    return source !== 0 && isWrite(operation) ? this.replica(source) : 'executing the operation';
  }

  private slowestStepOf(request: ServedRequest, now: number, source: Ordinal): string {
    const { arrivedMs } = request;
    let [stalledMs, flushedMs] = [0, 0];
    // The stall that has just ended has had no tick yet.
    const stalls = [...this.stalls, { fromMs: this.dueMs, toMs: now, isFlush: false }];
    for (const { fromMs, toMs, isFlush } of stalls) {
      const ms = Math.max(0, toMs - Math.max(fromMs, arrivedMs));
      if (isFlush) flushedMs += ms;
      else stalledMs += ms;
    }
    const restMs = now - arrivedMs - Math.max(stalledMs, flushedMs);
    const steps = new Map(request.steps ?? [[this.lastStepOf(request, source), restMs]]);
    addTo(steps, FLUSH, flushedMs);
    addTo(steps, EVENT_LOOP, stalledMs - flushedMs);
    return steps.entries().reduce((most, one) => (one[1] > most[1] ? one : most))[0];
  }

  private described(request: ServedRequest, now: number, source: Ordinal): Listed {
    const { operation, code, arrivedMs } = request;
    return {
      endedMs: now,
      durationMs: now - arrivedMs,
      operation: LABELS[operationIndex(operation)]!,
      namespace: namespaceNameOf(operation, this.machine.view),
      key: fromBinary(firstKeyOf(operation)),
      user: operation.identity,
      code: CODES[code].name,
      step: this.slowestStepOf(request, now, source),
    };
  }

  private writeLine(now: number): void {
    if (this.unlogged === null) return;
    const { slowest, count } = this.unlogged;
    const { operation, namespace, user, code, durationMs, step, key } = slowest;
    this.unlogged = null;
    this.loggedMs = now;
    const fields = {
      namespace,
      code,
      ...(user !== '' && { user }),
      ...(this.log.isLevelEnabled('debug') && { key: key.toString() }),
    };
    const others = count > 1 ? `; ${count - 1} more took over ${SLOW_MS} ms` : '';
    const what = `${operation} took ${Math.round(durationMs)} ms`;
    this.log.info(fields, `slow operation: ${what}; slowest step: ${step}${others}`);
  }

  private addStall(stall: Stall): void {
    if (stall.toMs - stall.fromMs < STALL_MS) return;
    if (this.stalls.push(stall) > STALLS) this.stalls.shift();
  }

  private forwarded(server: Ordinal): string {
    return `forwarded to ${this.addressOf(server)}`;
  }

  private replica(server: Ordinal): string {
    return server === this.machine.self ? FLUSH : `waiting for replica ${this.addressOf(server)}`;
  }

  private addressOf(server: Ordinal): string {
    return this.machine.view.members.get(server)?.address ?? `server ${server}`;
  }
}

function slowestOf(all: readonly Listed[]): Listed[] {
  return all.toSorted((left, right) => right.durationMs - left.durationMs).slice(0, LISTED);
}

function addTo(steps: Map<string, number>, step: string, ms: number): void {
  steps.set(step, (steps.get(step) ?? 0) + ms);
}

function firstKeyOf({ key, ordered }: Operation): Key {
  const [part] = ordered?.type === 'transact' ? ordered.success : [ordered];
  if (part === null) return plainKey(key);
  if (part === undefined) return '';
  if ('key' in part) return part.key;
  return 'range' in part ? part.range.start : '';
}
