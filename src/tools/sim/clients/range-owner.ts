import { Code } from '../../../core/common/codes.js';
import { bucketInPool } from '../../../core/view/key-location.js';
import type { BucketId, Key } from '../../../core/common/ids.js';
import { ConditionKind } from '../../../core/common/operation.js';
import { OperationKind } from '../../../core/common/operation-kinds.js';
import { toBytes, toText } from '../../checkers/history.js';
import { CLIENTS } from '../network.js';
import { LONG_MS, Owner, type Steps } from './owner.js';

const KEYS = ['own/a', 'own/b', 'own/c', 'own/d', 'own/e'];

/** A key that exists. */
interface Held {
  readonly value: string;
  readonly hasTtl: boolean;
}

/** The only writer of a range of keys in `default`, which it expires, counts and clears. */
export class RangeOwner extends Owner {
  protected readonly node = CLIENTS + 250;
  private readonly keys = new Map<Key, Held>();

  protected *work(): Steps {
    const { random, isOver } = this;
    while (!isOver() && this.violations.length === 0) {
      const key = random.pick(KEYS);
      const draw = random.real();
      if (draw < 0.3) yield* this.write(KEYS.filter((one) => one === key || random.chance(0.5)));
      else if (draw < 0.5)
        yield* this.clear(random.pick(['own/', key]), random.pick(['own0', 'own/d']));
      else if (draw < 0.6) yield* this.expire(key, random.pick([0, LONG_MS]));
      else if (draw < 0.65) yield* this.expireBySetR(key);
      else if (draw < 0.75) yield* this.race(key);
      else if (draw < 0.85)
        yield* this.count(random.pick(['own/', key]), random.pick(['own0', 'own/d']));
      else yield* this.check(key);
    }
    for (const key of KEYS) yield* this.check(key);
  }

  /** Sets and deletes keys in one transaction. */
  private *write(keys: readonly Key[]): Steps {
    const { random } = this;
    const value = `own:${this.sequence}`;
    const writes = keys.map((key) => {
      const plain = { key, value: null, condition: ConditionKind.None, ifVersion: 0 };
      if (random.chance(0.2)) return plain;
      return { ...plain, value: toBytes(value), ...(random.chance(0.5) && { ttlMs: LONG_MS }) };
    });
    const { code, count } = yield { kind: OperationKind.SetR, key: keys[0]!, writes };
    if (code !== Code.Ok) return;
    let deleted = 0;
    for (const write of writes) {
      if (write.value !== null) this.keys.set(write.key, { value, hasTtl: 'ttlMs' in write });
      else if (this.keys.delete(write.key)) deleted += 1;
    }
    if (count !== deleted) this.violated(`a setr counted ${count} of ${deleted} deleted keys`);
  }

  private *clear(start: Key, end: Key): Steps {
    const left = new Set<BucketId>(Array(this.world.settings.view.bucketCount).keys());
    let counted = 0;
    for (const bucket of left) {
      for (let hasMore = true; hasMore;) {
        const { count, more, log } = yield { kind: OperationKind.Clear, key: start, end, bucket };
        counted += count;
        hasMore = more;
        if (!more) for (const one of this.world.bucketsOf.get(log) ?? []) left.delete(one);
      }
    }
    const deleted = KEYS.filter((key) => key >= start && key < end && this.keys.delete(key)).length;
    if (counted !== deleted) this.violated(`a clear counted ${counted} of ${deleted} keys`);
  }

  /** Counts the keys of a range in one log. */
  private *count(start: Key, end: Key): Steps {
    const { bucketsOf, settings } = this.world;
    const bucket = bucketInPool(this.random.pick(KEYS), settings.view);
    const step = yield { kind: OperationKind.Count, key: start, end, bucket };
    const { count, log, more, records } = step;
    const { length } = Array.from(this.keys.keys())
      .filter((key) => key >= start && key < end && (!more || key <= records[0]!.key))
      .filter((key) => bucketsOf.get(log)?.includes(bucketInPool(key, settings.view)));
    if (count !== length) this.violated(`a count found ${count} of ${length} keys`, 'D1');
  }

  /** Expires a key in the way in which the library does under a lock. */
  private *expireBySetR(key: Key): Steps {
    const held = this.keys.get(key);
    if (held === undefined) return;
    const condition = ConditionKind.KeepsValue;
    const writes = [{ key, value: toBytes(''), condition, ifVersion: 0, ttlMs: LONG_MS }];
    const { code } = yield { kind: OperationKind.SetR, key, writes };
    if (code === Code.Ok) this.keys.set(key, { ...held, hasTtl: true });
  }

  private *expire(key: Key, ttlMs: number): Steps {
    const held = this.keys.get(key);
    const { found } = yield { kind: OperationKind.Expire, key, ttlMs };
    if (found !== (held !== undefined)) this.violated(`an expire of ${key} answered ${found}`);
    if (held !== undefined) this.keys.set(key, { ...held, hasTtl: ttlMs > 0 });
  }

  /** Gives a key a short time to live and removes that again, which may be too late. */
  private *race(key: Key): Steps {
    const { clock } = this.world;
    const ttlMs = this.random.whole(1, 60);
    const begunMs = clock.now;
    yield* this.expire(key, ttlMs);
    const held = this.keys.get(key);
    if (held === undefined) return;
    const read = yield { kind: OperationKind.Get, key };
    const { found } = yield { kind: OperationKind.Expire, key };
    if (found && !read.found) this.violated(`an expire brought ${key} back`);
    const isEarly = clock.now - begunMs < ttlMs - this.world.expiryErrorMs;
    if (!found && isEarly) this.violated(`${key} expired early`);
    if (found) this.keys.set(key, { ...held, hasTtl: false });
    else this.keys.delete(key);
  }

  private *check(key: Key): Steps {
    const { found, value, ttlMs } = yield { kind: OperationKind.Get, key };
    const seen = JSON.stringify(found ? { value: toText(value), hasTtl: ttlMs > 0 } : null);
    const wanted = JSON.stringify(this.keys.get(key) ?? null);
    if (seen !== wanted) this.violated(`${key} is ${seen} instead of ${wanted}`);
  }
}
