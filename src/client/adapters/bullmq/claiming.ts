import { clock, sleep } from '../../../runtime/clock.js';
import { wholeMs } from '../../adapter-parts.js';
import type { Change } from '../../index.js';
import { numberIn } from './arguments.js';
import { Bulk } from './bulk.js';
import { Changes } from './changes.js';
import { hasCode } from './errors.js';
import type { Head } from './head.js';
import {
  asJson,
  byAge,
  type Claim,
  emit,
  isLocked,
  type Job,
  keysOfJob,
  nextSequence,
  readJob,
  toWaiting,
  withClaim,
} from './jobs.js';
import { type Config, countJob, limitedMs, maxedAt } from './limits.js';
import type { Transaction } from './transaction.js';

/** What BullMQ gets: a job and its id, or the wait for the rate limit, or the next due time. */
export type Next = [job: unknown, id: string, limitedMs: number, dueMs: number];

/** What one transaction has found. */
export type Found =
  | { readonly id: string; readonly claim: Claim; readonly record: { text?: string | null } }
  | { readonly limitedMs: number }
  /** The queue is paused, or was at its global concurrency at this revision. */
  | { readonly blockedAt: number }
  | null;

/** The token with which BullMQ takes no lock, and ignores that of a job. */
export const NO_TOKEN = '0';
/** The claims of this share of the lock duration have one lock, which lasts that much longer. */
const LOCK_SHARE = 1 / 16;
/** BullMQ calls again at once after an error, so a claim waits before it reports one, ms. */
const FAILURE_PAUSE_MS = 1000;
/** The wall clock can jump, so a wait for a delayed job reads it at this interval, ms. */
const CLOCK_CHECK_MS = 100;

/** The methods with which a worker waits for jobs, claims them, and holds their locks. */
export class Claiming extends Changes {
  readonly minimumBlockTimeout = 0.001;
  readonly maximumBlockTimeout = 60;
  /** Set if the last claim found nothing: only a change after this revision can alter that. */
  protected idle: { readonly revision: number; readonly isBlocked: boolean } | null = null;
  private ownHead: Head | undefined;
  private start: Promise<void> | undefined;
  private lastLock = { key: '', durationMs: 0, sharedUntilMs: 0 };

  async moveToActive(token: string, name?: string): Promise<Next> {
    try {
      await (this.start ??= this.awaitEarlierJobs());
      return await this.deliver(await this.tryClaim(token, name), token, name);
    } catch (error) {
      await sleep(FAILURE_PAUSE_MS, { signal: this.blocking.signal }).catch(() => undefined);
      throw error;
    }
  }

  async waitForJob(seconds: number): Promise<{ member: string; score: number } | null> {
    const { idle, queue, head } = this;
    const { signal } = this.blocking;
    // With the score 0 BullMQ claims a job now, and with Infinity it does not.
    const answer = () => ({ member: '', score: signal.aborted ? Infinity : 0 });
    if (signal.aborted) await sleep(CLOCK_CHECK_MS);
    if (idle === null || signal.aborted) return answer();
    const { isBlocked, revision: after } = idle;
    const wakes = ({ key, deleted }: Change<string>): boolean =>
      key === queue.config || Boolean(deleted) === key.startsWith(queue.active);

    const stop = new AbortController();
    const end = (): void => stop.abort();
    const isDue = (): boolean => head.dueMs <= Date.now();
    const timers = [clock.setTimeout(end, Math.ceil(seconds * 1000))];
    if (head.dueMs < Infinity)
      timers.push(clock.setInterval(() => isDue() && end(), CLOCK_CHECK_MS));
    signal.addEventListener('abort', end);
    try {
      const options = { after, signal: stop.signal };
      for await (const { changes } of await this.store.namespace.watch(
        queue.wakers(isBlocked),
        options,
      )) {
        if (!isBlocked) head.follow(changes);
        if (changes.some(wakes)) break;
      }
    } catch (error) {
      // The next claim reads the present state.
      if (!stop.signal.aborted && !hasCode(error, 'COMPACTED')) throw error;
    } finally {
      for (const timer of timers) clock.clear(timer);
      signal.removeEventListener('abort', end);
    }
    return answer();
  }

  async extendLock(id: string, token: string, durationMs: number): Promise<number> {
    const keys = [this.queue.claim(id)];
    return Number(await this.run((tx) => this.renew(tx, id, token, durationMs), { keys }));
  }

  async extendLocks(ids: string[], tokens: string[], durationMs: number): Promise<string[]> {
    const done = await Promise.all(
      ids.map((id, at) => this.extendLock(id, tokens[at]!, durationMs)),
    );
    return ids.filter((_, at) => done[at] === 0);
  }

  async moveStalledJobsToWait(): Promise<string[]> {
    try {
      const stalled = await this.requeueStalled();
      await Bulk.recover(this.store, this.queue, this.open.signal).catch((e) => this.report(e));
      return stalled;
    } catch (error) {
      // BullMQ does not wait for this check when it closes a worker.
      if (this.closing) return [];
      throw error;
    }
  }

  /** The store forgets heads, and a worker that always got a new one could never claim a job. */
  protected get head(): Head {
    return (this.ownHead ??= this.store.headOf(this.queue));
  }

  /** Claims the next job in a transaction. Pass the result to `deliver` after the commit. */
  protected async claim(tx: Transaction, token: string, by: string | undefined): Promise<Found> {
    const { queue, head } = this;
    tx.observe(head);
    if (tx.attempts.isContended || !(await head.promoteDue(tx))) return null;
    const config = (await tx.get<Config>(queue.config)) ?? {};
    const most = numberIn(config.max ?? this.settings.limiter?.max);
    const leftMs = most === undefined ? 0 : await limitedMs(tx, queue, most);
    if (leftMs > 0) return { limitedMs: leftMs };
    if (config.paused) return { blockedAt: Infinity };
    const blockedAt = config.concurrency && (await maxedAt(tx, queue, Number(config.concurrency)));
    if (blockedAt) return { blockedAt };
    // Under these limits the claims of all processes conflict anyway, so lanes would gain nothing.
    const id = head.pop(tx, most !== undefined || config.concurrency !== undefined);
    if (id === null) return null;
    if (most !== undefined) {
      // A job that only has to fail does not count.
      await tx.load([id, ...head.nextIds].map((one) => queue.job(one)));
      const durationMs = Number(config.duration ?? this.settings.limiter?.duration);
      if (!(await tx.get<Job>(queue.job(id)))?.deferredFailure)
        await countJob(tx, queue, durationMs);
    }
    const lock = token === NO_TOKEN ? undefined : await this.lock(tx, this.lockMs);
    const claim = { token, lock, sinceMs: Date.now(), sequence: nextSequence(), by };
    tx.set(queue.claim(id), claim);
    emit(tx, queue, 'active', { jobId: id, prev: 'waiting' });
    return { id, claim, record: tx.fetch(queue.job(id)) };
  }

  /** Returns the claimed job. Claims again while there is none, but the queue has work. */
  protected async deliver(first: Found, token: string, by: string | undefined): Promise<Next> {
    for (let found = first; ; found = await this.tryClaim(token, by)) {
      const { head } = this;
      const dueMs = head.dueMs < Infinity ? head.dueMs : 0;
      this.idle = null;
      if (found === null) {
        if (head.hasWork && !this.blocking.signal.aborted) continue;
        if (!head.hasWork) this.idle = { revision: head.revision, isBlocked: false };
        return [null, '', 0, dueMs];
      }
      if ('limitedMs' in found) return [null, '', found.limitedMs, 0];
      if ('blockedAt' in found) {
        const revision = Math.min(found.blockedAt, head.revision);
        if (revision > 0) this.idle = { revision, isBlocked: true };
        return [null, '', 0, dueMs];
      }
      const { id, claim, record } = found;
      const job = record.text
        ? withClaim(JSON.parse(record.text) as Job, claim)
        : await this.confirm(id, token);
      if (job) return [asJson(job), id, 0, 0];
    }
  }

  private get lockMs(): number {
    return this.settings.lockDuration ?? 30_000;
  }

  /** Lets a new worker see the jobs that this process is adding, before it reports `drained`. */
  private awaitEarlierJobs(): Promise<void> {
    return this.waitUntilReady()
      .then(() => this.store.producers.run(() => undefined))
      .catch(() => undefined);
  }

  private tryClaim(token: string, by: string | undefined): Promise<Found> {
    return this.run((tx) => this.claim(tx, token, by), { patience: this.blocking.signal });
  }

  /** Returns a job whose claim got no answer. Null if its lock has expired in the meantime. */
  private confirm(id: string, token: string): Promise<Job | null> {
    return this.run(async (tx) => {
      const isHeld = token === NO_TOKEN || (await this.renew(tx, id, token, this.lockMs));
      return isHeld ? readJob(tx, this.queue, id) : null;
    });
  }

  /** Returns a key that exists for at least this time. No client's clock ends it. */
  private async lock(tx: Transaction, durationMs: number): Promise<string> {
    const { root, id } = this.store;
    const sharedMs = Math.max(Math.ceil(durationMs * LOCK_SHARE), 1);
    if (this.lastLock.durationMs !== durationMs || this.lastLock.sharedUntilMs <= clock.now()) {
      const sharedUntilMs = clock.now() + sharedMs;
      this.lastLock = { key: `${root}lock/${id}-${nextSequence()}`, durationMs, sharedUntilMs };
    }
    const { key } = this.lastLock;
    if ((await tx.guess(key)) === null) tx.set(key, 1, wholeMs(Math.max(durationMs, 0) + sharedMs));
    return key;
  }

  private async renew(tx: Transaction, id: string, token: string, ms: number): Promise<boolean> {
    const key = this.queue.claim(id);
    const claim = await tx.get<Claim>(key);
    if (claim?.token !== token || !(await isLocked(tx, { claim }))) return false;
    tx.set(key, { ...claim, lock: await this.lock(tx, ms) });
    return true;
  }

  private async requeueStalled(): Promise<string[]> {
    const { queue } = this;
    const claims = await this.entries<Claim>(queue.active);
    const locks = [...new Set(claims.flatMap(([, { lock }]) => lock ?? []))];
    const values = await Promise.all(locks.map((lock) => this.value(lock)));
    const held = new Set<string | undefined>(locks.filter((_, at) => values[at] !== null));
    // Each job goes ahead of all others, so the one that was claimed first moves last.
    const ids = claims
      .filter(([, { lock }]) => !held.has(lock))
      .toSorted(([, one], [, other]) => byAge(other, one))
      .map(([id]) => id);
    const moved = await Promise.all(
      ids.map((id) => this.run((tx) => this.requeue(tx, id), { keys: keysOfJob(queue, id) })),
    );
    return ids.filter((_, at) => moved[at]).toReversed();
  }

  private async requeue(tx: Transaction, id: string): Promise<boolean> {
    const { queue } = this;
    const job = await readJob(tx, queue, id);
    if (job?.state !== 'active' || (await isLocked(tx, job))) return false;
    const stalledCounter = (job.stalledCounter ?? 0) + 1;
    const isRepeated = job.repeatJobKey && (await tx.get(queue.scheduler(job.repeatJobKey)));
    const fails = stalledCounter > (this.settings.maxStalledCount ?? 1) && !isRepeated;
    const deferredFailure = fails ? 'job stalled more than allowable limit' : job.deferredFailure;
    await toWaiting(tx, queue, { ...job, stalledCounter, deferredFailure }, 'ahead');
    emit(tx, queue, 'stalled', { jobId: id });
    return true;
  }
}
