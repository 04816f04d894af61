import { clock } from '../runtime/clock.js';
import { Code } from '../core/common/codes.js';
import { sumOf, toDecimal } from '../core/common/decimal.js';
import type { Key } from '../core/common/ids.js';
import {
  type ConditionalWrite,
  ConditionKind,
  KEPT_TTL,
  type Result,
} from '../core/common/operation.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { Lock } from './ordered/lock.js';
import { lockIn, type Transactions } from './transactions.js';
import type { Bytes, Deleted, Location, Sum } from './types.js';
import type { ViewSource } from './view-source.js';

/** The client whose keys are written. */
interface Keys {
  /** Gets a stored key. */
  read(key: Key): Promise<Result>;
  locate(key: Bytes): Promise<Location>;
}

/** Writes of single hashed keys under a lock, as transactions of the key and the lock. */
export class LockedWrites {
  constructor(
    private readonly client: Keys,
    private readonly transactions: Transactions,
    private readonly views: ViewSource,
    private readonly timeoutMs: number,
  ) {}

  /**
   * Returns the first part of a transaction that depends on the lock. Throws if the namespace of
   * the lock was deleted, or is in another cluster (I1).
   */
  async partOf(lock: Lock): Promise<ConditionalWrite> {
    const { origin } = lock;
    const hint = 'take a lock in the cluster of the keys';
    origin.assertCluster(this.views.clusterId, 'the lock', hint);
    const { number } = await this.views.numbered(origin.namespace);
    return lockIn(number, lock);
  }

  /** `key`: as the caller names the key of the change. */
  async write(key: Bytes, change: ConditionalWrite, lock: Lock): Promise<Deleted> {
    const { bucket, primary: server } = await this.client.locate(key);
    const done = await this.transactions.commit([change], await this.partOf(lock));
    const { version, epoch, deleted } = done;
    return { version, epoch, previous: change.ifVersion, deleted: deleted > 0, bucket, server };
  }

  /** Returns false if the stored key is absent. `ttlMs`: 0 removes the time to live. */
  async expire(key: Key, ttlMs: number, lock: Lock): Promise<boolean> {
    const { KeepsValue: condition } = ConditionKind;
    const change = { key, value: new Uint8Array(0), condition, ifVersion: 0, ttlMs };
    try {
      await this.transactions.commit([change], await this.partOf(lock));
      return true;
    } catch (error) {
      if (error instanceof KvsError && error.code === 'CONDITION_NOT_MET') return false;
      throw error;
    }
  }

  /**
   * Adds to the value that it reads, and begins again if another write came between. `ttlMs`: that
   * of a new key, which is the default of the namespace if the caller named none.
   */
  add(key: Bytes, name: Key, amount: number, ttlMs: number, lock: Lock): Promise<Sum> {
    return untilUndisturbed(this.timeoutMs, async () => {
      const read = await this.client.read(name);
      const before = read.found ? read : null;
      const value = checkedSum(before?.value ?? null, amount);
      const condition = before === null ? ConditionKind.IfAbsent : ConditionKind.IfVersion;
      const change = {
        key: name,
        value: toDecimal(value),
        condition,
        ifVersion: before?.version ?? 0,
        ttlMs: before === null ? ttlMs : KEPT_TTL,
      };
      const { version, epoch, bucket, server } = await this.write(key, change, lock);
      return { value, version, ttlMs: before?.ttlMs ?? ttlMs, epoch, bucket, server };
    });
  }
}

/** Repeats a read and a conditional write while other writes come between. Throws CONFLICT. */
async function untilUndisturbed<T>(timeoutMs: number, attempt: () => Promise<T>): Promise<T> {
  const endMs = clock.now() + timeoutMs;
  do {
    try {
      return await attempt();
    } catch (error) {
      if (!(error instanceof KvsError && error.code === 'CONDITION_NOT_MET')) throw error;
    }
  } while (clock.now() < endMs);
  const hint = 'nothing was changed; try again, or keep the key in the namespace of the lock';
  throw KvsError.ofCode(Code.Conflict, 'other writes came between each read and its write', hint);
}

/** Returns the sum of a value and a number; null counts as 0. Throws CANNOT_ADD. */
export function checkedSum(value: Uint8Array | null, amount: number): number {
  const sum = sumOf(value, amount);
  if (typeof sum === 'string') throw KvsError.ofCode(Code.CannotAdd, sum);
  return sum;
}
