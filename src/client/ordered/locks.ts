import { BYTES, check, checkCount } from '../arguments.js';
import { holdersOf, Lock, type LockSpace } from './lock.js';
import { HOLDERS, LOCK_OPTIONS, OBSERVE_OPTIONS, SEMAPHORE_OPTIONS } from './ordered-arguments.js';
import type { LockOptions, OrderedValue, WaitOptions } from './ordered-types.js';
import type { Bytes } from '../types.js';

/** Locks, which are keys of an ordered namespace. */
export abstract class Locks {
  /** Returns the ordered namespace that has the locks. */
  protected abstract lockSpace(): Promise<LockSpace>;

  /**
   * Waits for a lock, in the order of arrival, and keeps it until it is released.
   *
   * @example
   * await using lock = await kvs.lock('reports/daily', { waitMs: 30_000 });
   */
  async lock(name: Bytes, options: LockOptions = {}): Promise<Lock> {
    checkCount(arguments.length, 2);
    check('name', name, BYTES);
    check('options', options, LOCK_OPTIONS);
    return Lock.take(await this.lockSpace(), name, options);
  }

  /** Waits for one of `holders` places, as `lock` does. All processes must name the same number. */
  async semaphore(name: Bytes, holders: number, options: WaitOptions = {}): Promise<Lock> {
    checkCount(arguments.length, 3);
    check('name', name, BYTES);
    check('holders', holders, HOLDERS);
    check('options', options, SEMAPHORE_OPTIONS);
    return Lock.take(await this.lockSpace(), name, { ...options, holders });
  }

  /** Waits for the lock `name`, as `lock` does. While it is held, `observe` shows the value. */
  async campaign(name: Bytes, value: Bytes, options: LockOptions = {}): Promise<Lock> {
    checkCount(arguments.length, 3);
    check('name', name, BYTES);
    check('value', value, BYTES);
    check('options', options, LOCK_OPTIONS);
    return Lock.take(await this.lockSpace(), name, options, value);
  }

  /** Yields the value of each holder of a lock, from the present one on; null while it is free. */
  async *observe(
    name: Bytes,
    options: { readonly signal?: AbortSignal } = {},
  ): AsyncGenerator<OrderedValue | null> {
    checkCount(arguments.length, 2);
    check('name', name, BYTES);
    check('options', options, OBSERVE_OPTIONS);
    yield* holdersOf(await this.lockSpace(), name, options);
  }
}
