import { EventEmitter } from 'node:events';

import type { WorkerOptions } from 'bullmq';

import { backoffMs } from '../../../runtime/backoff.js';
import { clock, sleep, type Timer } from '../../../runtime/clock.js';
import type { OrderedNamespace } from '../../index.js';
import { needNumber } from './arguments.js';
import { type Operation, OUTAGE_PAUSE_MS, Reserve, type RunOptions } from './batcher.js';
import { Bulk, type BulkOptions } from './bulk.js';
import { hasCode, isTransient } from './errors.js';
import { nextSequence } from './jobs.js';
import { Keys } from './keys.js';
import type { Store } from './store.js';
import type { Task, TaskResult } from './tasks.js';
import type { Transaction } from './transaction.js';
import { parsed } from './values.js';

/** The options of a queue or a worker. */
export type Settings = Partial<Omit<WorkerOptions, 'connection'>>;

/** A dead worker is listed for this time, ms. */
const LISTED_MS = 30_000;
const UNLIST_TIMEOUT_MS = 1000;
/** A worker that cannot work emits the reason at this interval, ms. */
const COMPLAINT_MS = 10_000;

const ignore = (): void => undefined;

/**
 * The base of the backend of one queue, worker or listener: its names, its calls and its end. The
 * other subjects extend it in turn: `Queries`, `Changes`, `Claiming`, `Finishing` and `Backend`.
 */
export class Lifecycle extends EventEmitter {
  readonly qualifiedName: string;
  /** BullMQ's keys of Redis. */
  readonly keys = {};
  closing: Promise<void> | undefined;
  protected readonly queue: Keys;
  /** Aborted by `close`. */
  protected readonly open = new AbortController();
  /** Aborted to end the wait for a job or an event. */
  protected blocking = new AbortController();
  /** Resolves when all changes that were begun have ended. */
  private changes: Promise<void> = Promise.resolve();
  private listing: { readonly key: string; readonly timer: Timer } | undefined;
  private listed: Promise<unknown> | undefined;
  private complainedMs = -Infinity;

  constructor(
    protected readonly store: Store,
    name: string,
    protected readonly settings: Settings,
    private readonly isWorker: boolean,
  ) {
    super();
    if (settings.limiter?.max) {
      needNumber('limiter.max', settings.limiter.max);
      needNumber('limiter.duration', settings.limiter.duration);
    }
    this.qualifiedName = `${settings.prefix ?? 'bull'}:${name}`;
    this.queue = new Keys(store.root, this.qualifiedName);
    if (isWorker) this.list(this.clientName(settings.name ? `:w:${settings.name}` : ''));
  }

  async waitUntilReady(): Promise<void> {
    await this.store.ready();
    await this.listed;
  }

  close(force = false): Promise<void> {
    return (this.closing ??= (async () => {
      this.open.abort();
      await this.disconnect();
      if (!force) await this.changes;
      this.emit('close');
    })());
  }

  /** Ends the waits. The client belongs to the application, and stays open. */
  async disconnect(): Promise<void> {
    const { listing, store } = this;
    this.blocking.abort();
    if (listing === undefined) return;
    this.listing = undefined;
    clock.clear(listing.timer);
    await store.namespace.delete(listing.key, { timeoutMs: UNLIST_TIMEOUT_MS }).catch(ignore);
  }

  async disconnectBlocking(): Promise<void> {
    this.blocking.abort();
  }

  async reconnectBlocking(): Promise<void> {
    if (this.blocking.signal.aborted && !this.closing) this.blocking = new AbortController();
  }

  toKey(type: string): string {
    return `${this.qualifiedName}:${type}`;
  }

  /** BullMQ splits the list of clients at white space. */
  clientName(suffix = ''): string {
    return (this.qualifiedName + suffix).replaceAll(/\s/g, encodeURIComponent);
  }

  /** Prefixes and ids may have colons, so the own prefix is tried first. */
  parseNodeKey(key: string): { prefix: string; queueName: string; id: string } {
    const { prefix: own = 'bull' } = this.settings;
    const prefix = key.startsWith(`${own}:`) ? own : key.split(':').slice(0, -2).join(':');
    const [queueName = '', ...id] = key.slice(prefix.length + 1).split(':');
    return { prefix, queueName, id: id.join(':') };
  }

  /** Makes `getWorkers` or `getQueueEvents` report this name. A renewal repairs a failed write. */
  protected list(name: string): void {
    if (this.listing || this.closing) return;
    const { store } = this;
    const key = `${this.queue.clients}${store.id}-${nextSequence()}`;
    const renew = (tx: Transaction): void => this.listing && tx.set(key, name, LISTED_MS);
    const write = (): Promise<void> => store.producers.run(renew, { reserve: Reserve.Work });
    const timer = clock.setInterval(() => void write().catch(ignore), LISTED_MS / 3).unref();
    this.listing = { key, timer };
    this.listed = write().catch(ignore);
  }

  /** A worker waits through outages, because a failed call would make it run a job again. */
  private get patience(): AbortSignal | undefined {
    return this.isWorker ? this.open.signal : undefined;
  }

  protected run<T>(operation: Operation<T>, options?: RunOptions): Promise<T> {
    const { store, patience, onWait } = this;
    if (!this.isWorker) return this.track(store.producers.run(operation, options));
    const ofWorker = { patience, onWait, ...options, reserve: Reserve.Work };
    return this.track(store.workers.run(operation, ofWorker));
  }

  /** Like `run`, for what must also work when finished jobs have filled the workers' reserve. */
  protected runInReserve<T>(operation: Operation<T>): Promise<T> {
    return this.run(operation, { reserve: Reserve.Removal });
  }

  /** Carries out all tasks or none. */
  protected perform(
    tasks: readonly Task[] | AsyncIterable<Task>,
    options?: BulkOptions,
  ): Promise<TaskResult[]> {
    return this.track(new Bulk(this.store, this.queue, this.open.signal).perform(tasks, options));
  }

  /** Runs reads after the changes that were begun before. */
  protected async read<T>(
    reads: (namespace: OrderedNamespace<string>) => Promise<T>,
    patience = this.patience,
  ): Promise<T> {
    await this.changes;
    for (let failures = 0; ; failures += 1) {
      try {
        await this.store.ready();
        return await reads(this.store.namespace);
      } catch (error) {
        const waits = isTransient(error) && patience?.aborted === false;
        if (!waits && !(hasCode(error, 'COMPACTED') && failures < 3)) throw error;
        await sleep(backoffMs(failures, OUTAGE_PAUSE_MS));
      }
    }
  }

  /** Returns the value of a key. */
  protected async value<T>(key: string): Promise<T | null> {
    const entry = await this.read((namespace) => namespace.get(key));
    return entry && parsed<T>(entry.value);
  }

  /** Returns the keys below a prefix, without it, and their values. */
  protected async entries<T>(prefix: string): Promise<[string, T][]> {
    const entries = await this.read((namespace) => namespace.scan({ prefix }).toArray());
    return entries.map(({ key, value }) => [key.slice(prefix.length), parsed<T>(value)]);
  }

  /** Reports the failure of work in the background, unless its next round will repair it. */
  protected report(error: unknown): void {
    if (this.closing || isTransient(error) || hasCode(error, 'COMPACTED')) return;
    if (this.listenerCount('error') > 0) this.emit('error', error);
  }

  private readonly onWait = (error: Error): void => {
    if (this.closing || clock.now() - this.complainedMs < COMPLAINT_MS) return;
    this.complainedMs = clock.now();
    this.emit('error', error);
  };

  protected track<T>(change: Promise<T>): Promise<T> {
    const { changes } = this;
    const earlier = (): Promise<void> => changes;
    this.changes = change.then(earlier, earlier);
    return change;
  }
}
