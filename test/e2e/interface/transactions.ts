// The steps of a setr, and updates of several keys.
import { describe, expect, test } from '@jest/globals';

import { DELETE, type Namespace } from '../../../src/client/index.js';
import { codeOf, failureOf, HOUR_MS, hoursOf, type Stage, STRONG } from './stage.js';

export function transactionCases(stage: Stage): void {
  describe.each(STRONG)('%s', (name) => {
    const numbers = (kvs = stage.kvs): Namespace<number> =>
      kvs.namespace(name).json<number>(stage.prefix);
    const valuesOf = async (...keys: string[]) =>
      (await numbers().getr(keys)).map((entry) => entry?.value);

    test('a setr adds, checks and writes, or names the key of the step that fails', async () => {
      const shop = numbers();
      await shop.set('stock', 2);
      const { version: ifVersion } = await shop.set('price', 5);
      const buy = (order: string) =>
        shop.setr([
          { key: 'price', check: true, ifVersion },
          { key: 'closed', check: true, ifAbsent: true },
          { key: 'stock', add: -1, ifNotNegative: true },
          { key: order, value: 5 },
          { key: 'revenue', add: 5, ttlIfNewMs: HOUR_MS },
        ]);
      const refusal = (key: string) => ({ code: 'CONDITION_NOT_MET', outcome: 'not-done', key });
      expect((await buy('first')).sums).toEqual([1, 5]);
      await shop.set('closed', 1);
      expect(await failureOf(buy('early'))).toMatchObject(refusal('closed'));
      await shop.delete('closed');
      expect((await buy('second')).sums).toEqual([0, 10]);
      expect(await failureOf(buy('late'))).toMatchObject(refusal('stock'));
      await shop.setr([
        { key: 'stock', add: 1 },
        { key: 'revenue', value: 0.5, keepTtl: true },
      ]);
      expect(await failureOf(buy('odd'))).toMatchObject({ code: 'CANNOT_ADD', key: 'revenue' });
      const values = await valuesOf('stock', 'first', 'second', 'early', 'late', 'odd');
      expect(values).toEqual([1, 5, 5, undefined, undefined, undefined]);
      expect((await shop.get('price'))?.version).toBe(ifVersion);
      expect(await hoursOf(shop, 'revenue')).toBe(1);
    });

    test('the fields of a step may be inherited', async () => {
      const inheriting = (fields: object) => Object.assign(Object.create(fields), { key: 'stock' });
      const take = inheriting({ add: -1, ifNotNegative: true });
      await numbers().set('stock', 1);
      expect((await numbers().setr([take])).sums).toEqual([0]);
      for (const step of [take, inheriting({ value: 5, ifAbsent: true })]) {
        expect(await codeOf(numbers().setr([step]))).toBe('CONDITION_NOT_MET');
      }
    });

    test('keepTtl keeps the time to live of a key that exists, and creates one that does not', async () => {
      const keys = numbers();
      await keys.set('old', 1, { ttlMs: HOUR_MS });
      for (const key of ['old', 'new']) await keys.set(key, 2, { keepTtl: true });
      expect([await hoursOf(keys, 'old'), await hoursOf(keys, 'new')]).toEqual([1, 0]);
      expect(await valuesOf('old', 'new')).toEqual([2, 2]);
    });

    test('an update writes, deletes and leaves keys, and keeps their times to live', async () => {
      const keys = numbers();
      for (const key of ['a', 'b', 'c']) await keys.set(key, 1, { ttlMs: HOUR_MS });
      const before = await keys.get('c');
      const all = ['a', 'b', 'c', 'new', 'absent'];
      const entries = await keys.update(all, ([a]) => [a! + 1, DELETE, undefined, 7, undefined]);
      const stored = await keys.getr(all);
      expect(entries.map((entry) => entry?.value)).toEqual([2, undefined, 1, 7, undefined]);
      expect(entries.map((one) => one?.version)).toEqual(stored.map((one) => one?.version));
      expect(stored[2]?.version).toBe(before?.version);
      expect([await hoursOf(keys, 'a'), await hoursOf(keys, 'new')]).toEqual([1, 0]);
      await keys.update(['a', 'c'], () => [3, undefined], { ttlMs: 2 * HOUR_MS });
      expect([await hoursOf(keys, 'a'), await hoursOf(keys, 'c')]).toEqual([2, 1]);
      expect(await keys.update(['c', 'b'], () => undefined)).toMatchObject([{ value: 1 }, null]);
      expect(await codeOf(keys.update(['a', 'c'], () => [4]))).toBe('INVALID');
      expect(await codeOf(keys.update(['a', 'a'], () => [4, 4]))).toBe('INVALID');
    });

    test.each([1, undefined])(
      'an update restarts if a key that it only read was %s',
      async (old) => {
        const [keys, other] = [numbers(), numbers(await stage.connect())];
        if (old !== undefined) await keys.set('rate', old);
        const seen: unknown[] = [];
        await keys.update(['rate', 'total'], async ([rate]) => {
          if (seen.push(rate) === 1) await other.set('rate', 2);
          return [undefined, rate ?? 0];
        });
        expect([seen, await valuesOf('total')]).toEqual([[old, 2], [2]]);
      },
    );

    test('steps and updates under a lock fail once it is released', async () => {
      const keys = numbers();
      const under = await keys.lock('lock', { value: 0 });
      const calls = () => [
        keys.setr([{ key: 'n', add: 1 }], { under }),
        keys.update(['n', 'm'], ([n]) => [undefined, n], { under }),
      ];
      await Promise.all(calls());
      await under.release();
      expect(await Promise.all(calls().map(codeOf))).toEqual(['LOCK_LOST', 'LOCK_LOST']);
      expect(await valuesOf('n', 'm')).toEqual([1, 1]);
    });

    test('a slow update of many keys finishes beside fast ones that never pause', async () => {
      const all = Array.from({ length: 8 }, (_, at) => `key-${at}`);
      const plusOne = (values: (number | undefined)[]) => values.map((value = 0) => value + 1);
      const [single, pairs] = [numbers(await stage.connect()), numbers(await stage.connect())];
      let [isDone, added, attempts] = [false, 0, 0];
      const repeat = async (call: () => Promise<unknown>, keys: number) => {
        for (let goesOn = true; goesOn; goesOn = !isDone) await call().then(() => (added += keys));
      };
      const others = Promise.all([
        repeat(() => single.update(all[0]!, (value = 0) => value + 1), 1),
        repeat(() => pairs.update(all.slice(3, 5), plusOne), 2),
      ]);
      const slow = numbers().update(all, async (values) => {
        attempts += 1;
        await new Promise((resolve) => setTimeout(resolve, 30));
        return attempts > 20 ? undefined : plusOne(values);
      });
      await slow.finally(() => (isDone = true));
      await others;
      const sum = (await valuesOf(...all)).reduce((total, value) => total! + value!, 0);
      expect(sum).toBe(added + all.length);
    });
  });

  test('a causal namespace refuses them', async () => {
    const keys = stage.text('causal');
    const calls = [
      keys.setr([{ key: 'n', add: 1 }]),
      keys.update(['a', 'b'], () => ['', '']),
      keys.set('a', '', { keepTtl: true }),
    ];
    expect(await Promise.all(calls.map(codeOf))).toEqual(['INVALID', 'INVALID', 'INVALID']);
  });

  test('a handle of bytes has a prefix, and a scan takes null as its first cursor', async () => {
    const bytes = stage.text('default').bytes('raw/');
    await bytes.set('k', Uint8Array.of(0xff));
    const entries = await bytes.scan({}, { cursor: null }).toArray();
    expect(entries).toMatchObject([{ key: 'k', value: Buffer.of(0xff) }]);
    expect(await stage.kvs.get(`${stage.prefix}raw/k`)).not.toBeNull();
  });
}
