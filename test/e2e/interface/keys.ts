// Reads and writes of named keys.
import { describe, expect, test } from '@jest/globals';

import { DELETE, type Namespace, type WriteOptions } from '../../../src/client/index.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import {
  ALL,
  codeOf,
  expectRead,
  failureOf,
  HOUR_MS,
  hoursOf,
  type Stage,
  STRONG,
  until,
} from './stage.js';

const NUMBER = expect.any(Number);
const ORIGIN = { epoch: NUMBER, bucket: NUMBER, server: expect.stringContaining(':') };

export function keyCases(stage: Stage): void {
  describe.each(ALL)('%s', (name) => {
    test('set, get and delete report the real version', async () => {
      const keys = stage.text(name);
      expect(await keys.get('a')).toBeNull();
      const first = await keys.set('a', '1');
      const { version } = await keys.set('a', '');
      expect(first).toStrictEqual({ version: NUMBER });
      expect([first.version > 0, version > first.version]).toEqual([true, true]);
      await expectRead(name, () => keys.get('a'), { key: 'a', value: '', version, origin: ORIGIN });
      const deleted = await keys.delete('a');
      expect(deleted).toStrictEqual({
        deleted: name === 'causal' ? expect.any(Boolean) : true,
        version: NUMBER,
      });
      expect(deleted.version).toBeGreaterThan(version);
      await expectRead(name, () => keys.get('a'), null);
      const absent = await keys.delete('never');
      expect([absent.deleted, absent.version > 0]).toEqual([false, true]);
    });

    test('keys and values are any bytes up to their limits', async () => {
      const space = stage.kvs.namespace(name);
      const key = Buffer.alloc(4096, 0xff).fill(stage.prefix, 0, stage.prefix.length);
      const value = Buffer.alloc(LIMITS.valueBytes, '\0\xff', 'latin1');
      await space.set(new Uint8Array(key), value);
      const read = async () => {
        const entry = await space.get(key);
        return [key.equals(entry?.key as Buffer), entry?.value.equals(value)];
      };
      await expectRead(name, read, [true, true]);
      const refused = [
        space.set(Buffer.concat([key, Buffer.alloc(1)]), ''),
        space.set(key, Buffer.alloc(LIMITS.valueBytes + 1)),
        space.set('', ''),
        space.get(''),
      ];
      const codes = ['TOO_LARGE', 'TOO_LARGE', 'INVALID', 'INVALID'];
      expect(await Promise.all(refused.map(codeOf))).toEqual(codes);
      await space.delete(key);
    });

    test('prefixes nest, and handles convert values', async () => {
      const text = stage.text(name);
      const users = text.json('user/');
      for (const value of [{ name: 'Zoë' }, null, 0, '']) {
        await users.set('é', value);
        await expectRead(name, () => users.get('é'), expect.objectContaining({ key: 'é', value }));
      }
      const bytes = stage.kvs.namespace(name);
      const stored = async () => (await bytes.get(`${stage.prefix}user/é`))?.value;
      await expectRead(name, stored, Buffer.from('""'));
      await bytes.set(`${stage.prefix}user/bad`, Buffer.from([0xff]));
      await expectRead(name, () => codeOf(users.get('bad')), 'UNDECODABLE');
      await expectRead(name, () => codeOf(text.get('user/bad')), 'UNDECODABLE');
      expect(await codeOf(users.set('a', undefined))).toBe('INVALID');
    });

    test('a key expires after its time to live, which a set replaces', async () => {
      const keys = stage.text(name);
      await keys.set('long', '1', { ttlMs: HOUR_MS });
      await keys.set('replaced', '1', { ttlMs: HOUR_MS });
      await keys.set('replaced', '2');
      await keys.set('brief', '1', { ttlMs: 20 });
      await until('the key to expire', async () => (await keys.get('brief')) === null);
      const hours = () => Promise.all(['long', 'replaced', 'brief'].map((k) => hoursOf(keys, k)));
      await expectRead(name, hours, [1, 0, null]);
      await expectRead(name, () => keys.count(), 2);
    });
  });

  describe.each(STRONG)('%s', (name) => {
    /** A lock changes how a write is carried out, and must not change its result. */
    function testWrites(
      title: string,
      run: (keys: Namespace<string>, options: WriteOptions) => Promise<void>,
    ): void {
      test(`${title}, without a lock`, () => run(stage.text(name), {}));
      test(`${title}, under a lock`, () => {
        const keys = stage.text(name);
        return keys.withLock('lock', (under) => run(keys, { under }));
      });
    }

    testWrites('conditions hold or change nothing', async (keys, options) => {
      const { version } = await keys.set('a', '1', { ...options, ifAbsent: true });
      const unmet = [
        keys.set('a', '2', { ...options, ifAbsent: true, ttlMs: 1 }),
        keys.set('a', '2', { ...options, ifVersion: 0 }),
        keys.set('a', '2', { ...options, ifVersion: version + 1 }),
        keys.set('b', '2', { ...options, ifVersion: version }),
        keys.delete('a', { ...options, ifVersion: version + 1 }),
        keys.delete('a', { ...options, ifAbsent: true }),
      ];
      const refusal = { code: 'CONDITION_NOT_MET', outcome: 'not-done', retryable: false };
      expect(await Promise.all(unmet.map(failureOf))).toMatchObject(unmet.map(() => refusal));
      expect(await keys.get('a', { confirm: true })).toMatchObject({ value: '1', version });
      const next = await keys.set('a', '2', { ...options, ifVersion: version, ttlMs: HOUR_MS });
      expect([(await keys.get('a'))?.version, await hoursOf(keys, 'a')]).toEqual([next.version, 1]);
      const deleted = await keys.delete('a', { ...options, ifVersion: next.version });
      expect(deleted).toStrictEqual({ deleted: true, version: NUMBER });
      expect(deleted.version).toBeGreaterThan(next.version);
      const again = await keys.delete('a', options);
      expect([again.deleted, again.version >= deleted.version]).toEqual([false, true]);
    });

    testWrites('setr writes all or none, and getr answers each element', async (keys, options) => {
      const old = await keys.set('old', '0');
      const writes = [
        { key: 'a', value: '1', ifAbsent: true },
        { key: 'b', value: '2', ttlMs: HOUR_MS },
        { key: 'old', delete: true, ifVersion: old.version },
      ] as const;
      const unmet = keys.setr([...writes, { key: 'c', value: '', ifVersion: 1 }], options);
      expect([await codeOf(unmet), await keys.count()]).toEqual(['CONDITION_NOT_MET', 1]);
      const written = await keys.setr(writes, options);
      expect(written).toStrictEqual({ version: NUMBER, sums: [] });
      const a = { key: 'a', value: '1', version: written.version, origin: ORIGIN };
      const b = { ...a, key: 'b', value: '2' };
      expect(await keys.getr(['b', 'old', 'a', 'b'])).toStrictEqual([b, null, a, b]);
      expect([await hoursOf(keys, 'a'), await hoursOf(keys, 'b')]).toEqual([0, 1]);
      expect([await keys.getr([]), await codeOf(keys.setr([], options))]).toEqual([[], 'INVALID']);
      expect(await codeOf(keys.setr([writes[1], writes[1]], options))).toBe('INVALID');
    });

    testWrites('a refused setr names the condition that failed', async (keys, options) => {
      const writes = ['anna', 'bärbel'].map((key) => ({ key, value: '1' }));
      const { version } = await keys.setr(writes);
      const met = { key: 'anna', value: '2', ifVersion: version };
      for (const [unmet, why] of [
        [{ key: 'bärbel', ifVersion: version + 1 }, `has version ${version}, not ${version + 1}`],
        [{ key: 'bärbel', ifAbsent: true }, `exists, with version ${version}`],
        [{ key: 'carl', ifVersion: version }, 'does not exist'],
      ] as const) {
        const refused = keys.setr([met, { ...unmet, value: '2' }], options);
        await expect(refused).rejects.toThrow(`${unmet.key}" ${why}`);
      }
    });

    testWrites('setr and getr take 256 keys, with any options', async (keys, options) => {
      const names = Array.from({ length: 257 }, (_, at) => String(at));
      const writes = names.map((key) => ({ key, value: key, ifAbsent: true }));
      const refused = [keys.setr(writes, options), keys.getr(names)];
      expect(await Promise.all(refused.map(codeOf))).toEqual(['TOO_LARGE', 'TOO_LARGE']);
      await keys.setr(writes.slice(1), options);
      expect((await keys.getr(names.slice(1))).map((one) => one?.value)).toEqual(names.slice(1));
    });

    testWrites('add returns the sum, its version and the time left', async (keys, options) => {
      const first = await keys.add('n', undefined, { ...options, ttlIfNewMs: HOUR_MS });
      const second = await keys.add('n', -3, { ...options, ttlIfNewMs: 5 * HOUR_MS });
      expect([first, second].map(({ ttlMs }) => Math.ceil(ttlMs / HOUR_MS))).toEqual([1, 1]);
      expect([first.value, second.value]).toEqual([1, -2]);
      expect(await keys.get('n')).toMatchObject({ value: '-2', version: second.version });
      const lasting = await keys.add('m', 0, options);
      expect(lasting).toStrictEqual({
        value: 0,
        version: (await keys.get('m'))?.version,
        ttlMs: 0,
      });
      await keys.set('text', 'one');
      const refused = [keys.add('text', 1, options), keys.add('n', 1 - 2 ** 53, options)];
      expect(await Promise.all(refused.map(codeOf))).toEqual(['CANNOT_ADD', 'CANNOT_ADD']);
      await keys.add('window', 5, { ...options, ttlIfNewMs: 20 });
      await until('the window to end', async () => (await keys.ttl('window')) === null);
      expect(await keys.add('window', 1, options)).toMatchObject({ value: 1, ttlMs: 0 });
    });

    testWrites('add with ifNotNegative stops at 0, and creates nothing', async (keys, options) => {
      const take = () => keys.add('n', -1, { ...options, ifNotNegative: true, ttlIfNewMs: 1 });
      expect([await codeOf(take()), await keys.get('n')]).toEqual(['CONDITION_NOT_MET', null]);
      await keys.add('n', 3, { ...options, ifNotNegative: true, ttlIfNewMs: HOUR_MS });
      const ends = [1, 2, 3, 4].map(() =>
        take().then(
          ({ value }) => value,
          ({ code }) => code,
        ),
      );
      expect(await Promise.all(ends)).toEqual([2, 1, 0, 'CONDITION_NOT_MET']);
      expect([(await keys.get('n'))?.value, await hoursOf(keys, 'n')]).toEqual(['0', 1]);
    });

    testWrites('expire keeps the value, and creates nothing', async (keys, options) => {
      const { version } = await keys.set('a', 'kept');
      expect([await keys.expire('a', HOUR_MS, options), await hoursOf(keys, 'a')]).toEqual([
        true,
        1,
      ]);
      expect([await keys.expire('a', null, options), await keys.ttl('a')]).toEqual([true, 0]);
      const entry = (await keys.get('a'))!;
      expect([entry.value, entry.version > version]).toEqual(['kept', true]);
      await keys.expire('a', 1, options);
      await until('the key to expire', async () => (await keys.get('a')) === null);
      expect([await keys.expire('a', HOUR_MS, options), await keys.count()]).toEqual([false, 0]);
    });

    testWrites('update keeps the time to live, declines and deletes', async (keys, options) => {
      const append = (old = ''): string => `${old}x`;
      expect(await keys.update('a', () => undefined, options)).toBeNull();
      await keys.update('a', append, { ...options, ttlMs: HOUR_MS });
      const entry = await keys.update('a', append, options);
      expect(entry).toStrictEqual({ key: 'a', value: 'xx', version: NUMBER, origin: ORIGIN });
      expect([await keys.get('a'), await hoursOf(keys, 'a')]).toEqual([entry, 1]);
      expect(await keys.update('a', () => undefined, options)).toEqual(entry);
      await keys.update('a', append, { ...options, ttlMs: 2 * HOUR_MS });
      expect(await hoursOf(keys, 'a')).toBe(2);
      const own = new Error('of the caller');
      await expect(keys.update('a', () => Promise.reject(own), options)).rejects.toBe(own);
      expect([await keys.update('a', () => DELETE, options), await keys.count()]).toEqual([
        null,
        0,
      ]);
    });

    test('updates and adds of two clients lose no change', async () => {
      const handles = [stage.kvs, await stage.connect()].map((one) =>
        stage.text(name, one).json<number>(),
      );
      const calls = Array.from({ length: 10 }, () => handles)
        .flat()
        .flatMap((keys) => [
          keys.update('updated', (n = 0) => Promise.resolve(n + 1)),
          keys.add('added'),
        ]);
      await Promise.all(calls);
      expect(await handles[0]!.getr(['updated', 'added'])).toMatchObject([
        { value: 20 },
        { value: 20 },
      ]);
    });
  });
}
