import { randomBytes } from 'node:crypto';

import { Code } from '../../../core/common/codes.js';
import { backoffMs } from '../../../runtime/backoff.js';
import { clock, sleep } from '../../../runtime/clock.js';
import { KvsError } from '../../../runtime/kvs-error.js';
import type { Condition, OrderedNamespace } from '../../index.js';
import type { Cache } from './cache.js';
import { isOutage, isOutOfSpace, isTransient, mayHaveCommitted } from './errors.js';
import { Attempts, Transaction } from './transaction.js';

/** Reads and writes through a transaction. It may run several times, so it has no other effects. */
export type Operation<T> = (tx: Transaction) => T | Promise<T>;

/**
 * The part of the reserve beyond a quota or a full disk that an operation may use, in percent.
 * Finished jobs can fill the part of the workers, so the removal of jobs has a larger one.
 */
export const Reserve = { None: 0, Work: 50, Removal: 100 } as const;
export type Reserve = (typeof Reserve)[keyof typeof Reserve];

export interface RunOptions {
  /** Default: `None`. */
  readonly reserve?: Reserve;
  /** Called again and again while the operation waits for space, or long for kvs. */
  readonly onWait?: ((error: KvsError) => void) | undefined;
  /** The operation waits through outages until this is aborted. Default: it fails like a call. */
  readonly patience?: AbortSignal | undefined;
  /** Keys that it will read. One request reads those of all operations of a batch. */
  readonly keys?: readonly string[];
  /** The size of the data that it holds. */
  readonly bytes?: number;
}

/** What a batcher needs of its store. */
export interface Storage {
  readonly namespace: OrderedNamespace<string>;
  readonly root: string;
  readonly cache: Cache;
  ready(): Promise<void>;
}

interface Pending extends RunOptions {
  readonly operation: Operation<unknown>;
  readonly bytes: number;
  readonly reserve: Reserve;
  readonly sinceMs: number;
  resolve(value: unknown): void;
  reject(error: unknown): void;
}

type Outcome = { readonly value: unknown } | { readonly error: unknown };

export const OUTAGE_PAUSE_MS = { least: 25, most: 400 } as const;
const CONFLICT_PAUSE_MS = { least: 1, most: 50 } as const;
const CONFLICTS_WITHOUT_PAUSE = 8;
const MOST_BYTES = 256 * 1024 * 1024;
const OPERATION_BYTES = 512;
const MOST_IN_BATCH = 200;
/** Commits of a batch that may get lost before its impatient operations fail. */
const MOST_LOST = 3;
/** A removal waits this long for the history to free space, ms. */
const SPACE_WAIT_MS = 30_000;
/** A failover is shorter than this, and is not reported, ms. */
const QUIET_MS = 10_000;
/** A receipt is trusted for half of this time, ms. */
const RECEIPT_TTL_MS = 2 * 3_600_000;

/**
 * Commits operations in their order, as many in one transaction as fit. Each takes effect at most
 * once: a commit writes a receipt, which shows whether it took effect if its answer is lost.
 */
export class Batcher {
  private readonly queue = new Set<Pending>();
  private bytes = 0;
  private isRunning = false;
  private receipt = { key: '', version: 0 };
  private commits = 0;

  constructor(private readonly storage: Storage) {
    this.replaceReceipt();
  }

  run<T>(operation: Operation<T>, options: RunOptions = {}): Promise<T> {
    const bytes = OPERATION_BYTES + (options.bytes ?? 0);
    if (this.bytes + bytes > MOST_BYTES) {
      const why =
        '256 MiB of job operations are already queued in this process, so this operation ' +
        'was not started';
      return Promise.reject(KvsError.ofCode(Code.Overloaded, why, 'await earlier calls first'));
    }
    this.bytes += bytes;
    return new Promise<T>((resolve, reject) => {
      const [reserve, sinceMs] = [options.reserve ?? Reserve.None, clock.now()];
      this.queue.add({ ...options, bytes, reserve, sinceMs, operation, resolve, reject });
      if (!this.isRunning) void this.drain();
    });
  }

  private async drain(): Promise<void> {
    this.isRunning = true;
    for (let failures = 0; this.queue.size > 0;) {
      // The callers of the last batch make their next calls first.
      await new Promise<void>((resolve) => clock.setImmediate(resolve));
      try {
        await this.storage.ready();
        await this.runBatch();
        failures = 0;
      } catch (error) {
        // The first operation was refused for lack of space. A larger reserve may still have some.
        const [first] = this.queue;
        const most = isOutOfSpace(error) ? first?.reserve : undefined;
        const affected = this.queue.values().filter(({ reserve }) => reserve <= (most ?? reserve));
        this.fail(affected, error, isOutage(error) ? error : null);
        if (this.queue.size > 0) await sleep(backoffMs(failures++, OUTAGE_PAUSE_MS));
      }
    }
    this.isRunning = false;
  }

  /** Settles the first operations. If it throws, those that are left have had no effect. */
  private async runBatch(): Promise<void> {
    const { namespace, cache } = this.storage;
    const attempts = new Attempts();
    // Later calls do not join a retry, which uses what was read before them.
    let batch: Pending[] = [];
    for (const pending of this.queue) {
      const isAlike = pending.reserve === (batch[0] ?? pending).reserve;
      if (!isAlike || batch.push(pending) === MOST_IN_BATCH) break;
    }
    for (let lost = 0; batch.length > 0; batch = batch.filter((one) => this.queue.has(one))) {
      const tx = new Transaction(namespace, cache, attempts);
      const outcomes = await this.build(tx, batch);
      const isTooMany = tx.isOverfull && outcomes.length > 1;
      batch = batch.slice(0, outcomes.length - Number(isTooMany));
      if (isTooMany) continue;
      const result = await this.commit(tx, batch).catch((error: unknown) => {
        if (isOutage(error)) throw error;
        // A refusal must reach only the operation that caused it.
        if (batch.length === 1 && attempts.isCareful) this.fail(batch, error);
        batch = batch.slice(0, Math.ceil(batch.length / 2));
        attempts.isCareful = true;
      });
      if (result === 'committed') {
        for (const [at, pending] of batch.entries()) this.settle(pending, outcomes[at]!);
      } else if (result === 'lost' && ++lost === MOST_LOST) {
        throw KvsError.ofCode(
          Code.Unavailable,
          `kvs did not answer ${lost} attempts to save changes to jobs; they were not saved`,
        );
      } else if (result === 'conflict' && ++attempts.conflicts > CONFLICTS_WITHOUT_PAUSE) {
        await sleep(backoffMs(attempts.conflicts - CONFLICTS_WITHOUT_PAUSE, CONFLICT_PAUSE_MS));
      }
    }
  }

  /** Runs operations until the transaction is full. */
  private async build(tx: Transaction, batch: readonly Pending[]): Promise<Outcome[]> {
    await tx.load(batch.flatMap(({ keys = [] }) => keys)).catch((error: unknown) => {
      // Otherwise the operation with the wrong key gets the error when it reads that key.
      if (isTransient(error)) throw error;
    });
    const outcomes: Outcome[] = [];
    for (const { operation } of batch) {
      try {
        outcomes.push({ value: await tx.atomically(operation) });
      } catch (error) {
        if (isTransient(error)) throw error;
        outcomes.push({ error });
      }
      if (tx.isFull || tx.isOverfull) break;
    }
    return outcomes;
  }

  /** `lost`: the answer was lost, and the commit has no effect or its operations have failed. */
  private async commit(
    tx: Transaction,
    batch: readonly Pending[],
  ): Promise<'committed' | 'conflict' | 'lost'> {
    const { parts, take } = tx.request();
    const { hasWrites } = tx;
    if (parts.if.length + parts.do.length === 0) return 'committed';
    const [name, sentMs] = [String(++this.commits), clock.wallMs()];
    if (hasWrites) {
      parts.if.push(this.unchangedReceipt());
      parts.do.push({ set: this.receipt.key, value: name, ttlMs: RECEIPT_TTL_MS, previous: false });
    }
    let answer;
    try {
      answer = await this.storage.namespace.transact({
        ...parts,
        reservePercent: batch[0]!.reserve,
      });
    } catch (error) {
      if (!mayHaveCommitted(error)) throw error;
      const version = hasWrites ? await this.findOutcome(name, sentMs, batch, error) : 0;
      take(version > 0, version, null);
      return version > 0 ? 'committed' : 'lost';
    }
    const { succeeded, version, results } = answer;
    if (succeeded && hasWrites) this.receipt.version = version;
    take(succeeded, version, results);
    return succeeded ? 'committed' : 'conflict';
  }

  /**
   * Returns the revision of a commit whose answer was lost. If it had no effect, this changes
   * the receipt so that it never can, and returns 0. It also returns 0 after failing the batch.
   */
  private async findOutcome(
    name: string,
    sentMs: number,
    batch: readonly Pending[],
    unknown: KvsError,
  ): Promise<number> {
    const { key } = this.receipt;
    const fence = {
      if: [this.unchangedReceipt()],
      do: [{ set: key, value: '0', ttlMs: RECEIPT_TTL_MS }],
      else: [{ get: key }],
      reservePercent: Reserve.Removal,
    };
    for (let failures = 0; batch.some((one) => this.queue.has(one)); failures += 1) {
      try {
        const { succeeded, version, results } = await this.storage.namespace.transact(fence);
        if (clock.wallMs() - sentMs > RECEIPT_TTL_MS / 2) break;
        const receipt = succeeded ? { value: '0', version } : results[0]![0]!;
        this.receipt.version = receipt.version;
        return receipt.value === name ? receipt.version : 0;
      } catch (error) {
        if (!isOutage(error)) break;
        this.fail(batch, unknown, error);
        const why = `the call was not sent, because an earlier one got no answer: ${error.message}`;
        this.fail(this.queue, KvsError.ofCode(Code.Unavailable, why), error);
        await sleep(backoffMs(failures, OUTAGE_PAUSE_MS), { ref: this.queue.size > 0 });
      }
    }
    this.fail(batch, unknown);
    this.replaceReceipt();
    return 0;
  }

  /** Also holds if the receipt has expired. */
  private unchangedReceipt(): Condition<string> {
    return { key: this.receipt.key, version: { less: this.receipt.version + 1 } };
  }

  private replaceReceipt(): void {
    const key = `${this.storage.root}receipt/${randomBytes(12).toString('base64url')}`;
    this.receipt = { key, version: 0 };
  }

  /** Fails operations, apart from those that wait through `outage`. */
  private fail(
    operations: Iterable<Pending>,
    error: unknown,
    outage: KvsError | null = null,
  ): void {
    for (const pending of operations) {
      if (outage === null || !waitsThrough(pending, outage)) this.settle(pending, { error });
      else if (isOutOfSpace(outage) || clock.now() - pending.sinceMs >= QUIET_MS) {
        pending.onWait?.(outage);
      }
    }
  }

  private settle(pending: Pending, outcome: Outcome): void {
    if (!this.queue.delete(pending)) return;
    this.bytes -= pending.bytes;
    if ('error' in outcome) pending.reject(outcome.error);
    else pending.resolve(outcome.value);
  }
}

/** An operation without a reserve never waits for space, because removals would wait behind it. */
function waitsThrough({ patience, reserve, sinceMs }: Pending, outage: KvsError): boolean {
  const isPatient = patience?.aborted === false;
  if (outage.retryable) return isPatient;
  if (isPatient) return reserve !== Reserve.None;
  return reserve === Reserve.Removal && clock.now() - sinceMs < SPACE_WAIT_MS;
}
