import type { Key } from '../core/common/ids.js';
import type { Result } from '../core/common/operation.js';
import { bucketOf } from '../core/view/key-location.js';
import { keyIn } from '../core/view/namespace.js';
import { clock } from '../runtime/clock.js';
import type { Origin } from './api/entries.js';
import { DELETE } from './api/namespace.js';
import { refuse, refused } from './arguments.js';
import type { HandleFormat } from './handle-format.js';
import { untilAborted } from './signals.js';
import type { FoundKey, KeyOptions, Store } from './store/store.js';
import { alone } from './store/turns.js';
import { readAndWrite, readAndWriteAll } from './store/updates.js';

/**
 * Longest time that later calls on a key wait for the callback of an `update`, ms. Without a limit,
 * a callback that awaits such a call would deadlock.
 */
const CHANGE_MS = 250;
const RESULT = 'the result of the function `change`';

/** The function of an `update`. For several keys it takes and returns an array. */
export type Change = (before: unknown) => unknown;

/** One call of `update` on a handle: it passes values between the store and the function. */
export class Update {
  constructor(
    private readonly format: HandleFormat,
    private readonly change: Change,
    private readonly options: KeyOptions,
  ) {}

  /** Returns the entry that the key has afterwards, or null. */
  ofKey(store: Store, key: Key, foundOf: (result: Result) => FoundKey): Promise<object | null> {
    const { format, options } = this;
    return alone(store, [key], options, (own, left, giveWay) =>
      readAndWrite(own, key, left, async (result, write) => {
        const before = foundOf(result);
        const wanted = await this.run(result.found ? this.valueOf(before) : undefined, giveWay);
        const value = this.encoded(wanted, RESULT);
        if (value === undefined) return result.found ? format.entry(before) : null;
        const version = await write(value, options.ttlMs);
        return value && format.entry({ ...before, value, version });
      }),
    );
  }

  /** Returns the entry that each key has afterwards, or null. */
  ofKeys(store: Store, keys: readonly Key[]): Promise<(object | null)[]> {
    const { format, options } = this;
    return alone(store, keys, options, (own, left, giveWay) =>
      readAndWriteAll(own, keys, left, async (before, write) => {
        const old = before.map((found) => found && this.valueOf(found));
        const values = this.encodedAll(await this.run(old, giveWay), keys.length);
        const version = values.some((value) => value !== undefined) ? await write(values) : 0;
        return keys.map((key, at) => {
          const [value, found] = [values[at], before[at]];
          if (value === undefined) return found === undefined ? null : format.entry(found);
          const origin = found?.origin ?? originOf(store, key);
          return value && format.entry({ key, value, version, origin, ttlMs: 0, lineage: null });
        });
      }),
    );
  }

  /** Returns a copy, because the function may modify its argument and then write nothing. */
  private valueOf({ key, value }: FoundKey): unknown {
    return this.format.decode(Buffer.from(value), key);
  }

  private run(before: unknown, giveWay: () => void): Promise<unknown> {
    const { change, options } = this;
    const changed = untilAborted(Promise.resolve(change(before)), options.signal);
    const timer = clock.setTimeout(giveWay, CHANGE_MS);
    return changed.finally(() => clock.clear(timer));
  }

  private encoded(wanted: unknown, name: string): Uint8Array | null | undefined {
    if (wanted === undefined) return undefined;
    return wanted === DELETE ? null : this.format.encode(wanted, name);
  }

  private encodedAll(wanted: unknown, count: number): (Uint8Array | null | undefined)[] {
    if (wanted === undefined) return [];
    const accepted = `an array with one element for each of the ${count} keys, or undefined`;
    if (!Array.isArray(wanted)) refuse(RESULT, refused(wanted, accepted));
    if (wanted.length !== count) {
      refuse(RESULT, { path: '', is: `has ${wanted.length} elements`, accepted });
    }
    return Array.from(wanted, (one, at) => this.encoded(one, `element ${at} of ${RESULT}`));
  }
}

function originOf({ connection, space }: Store, key: Key): Origin {
  const view = connection.views.view!;
  const bucket = bucketOf(keyIn(space.number, key), view);
  return connection.originOf(view.epoch, bucket, view.rows[bucket]?.replicas[0] ?? 0);
}
