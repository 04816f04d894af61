import { Code } from '../../core/common/codes.js';
import { type Namespace, namespaceNamed } from '../../core/view/namespace.js';
import { backoffMs } from '../../runtime/backoff.js';
import { clock, sleep } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { CallOptions } from '../api/calls.js';
import type { Connection } from '../connection.js';
import { HashedStore } from './hashed-store.js';
import { OrderedStore } from '../ordered/ordered-store.js';
import { abortedError, assertNotAborted, onAbort, closedError } from '../signals.js';
import { unknownNamespace } from '../unknown-namespace.js';
import type { Store } from './store.js';

/** Pause between two attempts to get the first view, ms. */
const AGAIN_MS = { least: 100, most: 200 } as const;

/** A call that waits for its namespace. */
interface Waiter {
  begin(store: Store): void;
  fail(error: unknown): void;
}

/** The stores of a connection: one for each namespace, so that its leases share their requests. */
export class Stores {
  private readonly byNumber = new Map<number, Store>();
  /** What the names mean in the present view. */
  private readonly byName = new Map<string, Store>();
  /** By name, in the order of the calls. */
  private readonly waiters = new Map<string, Set<Waiter>>();
  /** Why the last attempt to get the first view failed. */
  private failure: KvsError | null = null;

  constructor(readonly connection: Connection) {
    const { views, onClosed } = connection;
    views.identity.onReplaced = () => this.byNumber.forEach(endLeases);
    onClosed.add(() => {
      this.byNumber.forEach(endLeases);
      for (const all of this.waiters.values()) for (const one of all) one.fail(closedError());
    });
    views.watch(({ namespaces }) => {
      this.byName.clear();
      for (const [number, store] of this.byNumber) {
        if (number === 0 || namespaces.get(number)?.deleted === false) continue;
        endLeases(store);
        this.byNumber.delete(number);
      }
    });
  }

  /** Returns the store of a name if the view has it, and no earlier call waits for it. */
  known(name: string): Store | null {
    if (this.waiters.has(name)) return null;
    const store = this.byName.get(name);
    if (store !== undefined) return store;
    const { checked: view } = this.connection.views;
    const space = view === null ? undefined : namespaceNamed(view, name);
    if (space === undefined) return null;
    this.byName.set(name, this.of(space));
    return this.of(space);
  }

  /** Waits for the store of a name, and runs `use`. Calls begin in the order of their arrival. */
  when<T>(
    name: string,
    { signal, timeoutMs = this.connection.timeoutMs }: CallOptions,
    use: (store: Store) => Promise<T>,
  ): Promise<T> {
    assertNotAborted(signal);
    const { events } = this.connection;
    const isFirst = !this.waiters.has(name);
    const all = this.waiters.get(name) ?? new Set<Waiter>();
    return new Promise((resolve, reject) => {
      const leave = (): void => {
        all.delete(waiter);
        clock.clear(timer);
        stopListening();
      };
      const waiter: Waiter = {
        begin: (store) => {
          leave();
          resolve(new Promise((begun) => begun(use(store))));
        },
        fail: (error) => {
          leave();
          // Each call gets an error with its own stack.
          const isOwn = error instanceof KvsError;
          reject(isOwn ? new KvsError(error.code, error.message, error.hint, error) : error);
        },
      };
      const timer = clock.setTimeout(() => waiter.fail(this.lateError(name)), timeoutMs);
      const stopListening = onAbort(signal, () => waiter.fail(abortedError(signal!)));
      this.waiters.set(name, all.add(waiter));
      const { outage } = events;
      if (outage !== null) clock.setImmediate(() => all.has(waiter) && waiter.fail(outage));
      if (isFirst) void this.serve(name, all);
    });
  }

  private async serve(name: string, all: ReadonlySet<Waiter>): Promise<void> {
    const { views, events } = this.connection;
    for (let retries = 0; all.size > 0; retries += 1) {
      try {
        await views.current(0);
        const store = this.of(await views.namespace(name));
        for (const waiter of all) waiter.begin(store);
      } catch (error) {
        if (error instanceof KvsError && error.retryable) {
          this.failure = error;
          if (events.outage !== null) for (const waiter of all) waiter.fail(error);
          await sleep(backoffMs(retries, AGAIN_MS), { ref: false });
        } else for (const waiter of all) waiter.fail(error);
      }
    }
    this.waiters.delete(name);
  }

  private lateError(name: string): KvsError {
    if (this.connection.views.checked === null) {
      return this.failure ?? KvsError.ofCode(Code.Unavailable, 'the cluster has not answered yet');
    }
    return unknownNamespace(name, this.connection.views.checked.parameters.partial);
  }

  private of(space: Namespace): Store {
    const Kind = space.history === undefined ? HashedStore : OrderedStore;
    return this.byNumber.getOrInsertComputed(space.number, () => new Kind(this.connection, space));
  }
}

function endLeases(store: Store): void {
  if (store instanceof OrderedStore) store.endLeases();
}
