import { describe, expect, test } from '@jest/globals';

import type { Lock, Namespace } from '../../../src/client/index.js';
import { codeOf, failureOf, HOUR_MS, type Stage, STRONG } from './stage.js';

/** Makes every kind of write to the key `a`. */
function writesUnder(keys: Namespace<string>, under: Lock): Promise<unknown>[] {
  return [
    keys.set('a', '2', { under }),
    keys.setr([{ key: 'a', value: '2' }], { under }),
    keys.update('a', () => '2', { under }),
    keys.add('a', 1, { under }),
    keys.expire('a', HOUR_MS, { under }),
    keys.clear({ all: true }, { under }),
    keys.delete('a', { under }),
  ];
}

export function lockCases(stage: Stage): void {
  describe.each(STRONG)('%s', (name) => {
    test('a lock has one holder, and passes on with a greater token', async () => {
      const keys = stage.text(name);
      const first = await keys.text('jobs/').lock('a', { ttlMs: HOUR_MS });
      const other = stage.text(name, await stage.connect());
      const late = [{ waitMs: 0 }, { waitMs: 20 }].map((wait) => other.lock('jobs/a', wait));
      expect(await Promise.all(late.map(codeOf))).toEqual(['LOCK_TIMEOUT', 'LOCK_TIMEOUT']);
      await (await other.lock('jobs', { waitMs: 0 })).release();
      const waiting = other.lock('jobs/a');
      expect([first.held, first.signal.aborted]).toEqual([true, false]);
      await first.release();
      await first.release();
      expect([first.held, first.signal.aborted]).toEqual([false, true]);
      await using second = await waiting;
      expect(second.token).toBeGreaterThan(first.token);
    });

    test('withLock returns or throws what its work did, and releases the lock', async () => {
      const keys = stage.text(name);
      const own = new Error('of the caller');
      await expect(keys.withLock('a', () => Promise.reject(own))).rejects.toBe(own);
      expect(await keys.withLock('a', ({ held }) => held, { waitMs: 0 })).toBe(true);
      await (await keys.lock('a', { waitMs: 0 })).release();
    });

    test('a semaphore has several holders', async () => {
      const keys = stage.text(name);
      const options = { holders: 2, waitMs: 0 };
      await using first = await keys.lock('pool', options);
      const second = await keys.lock('pool', options);
      expect(await codeOf(keys.lock('pool', options))).toBe('LOCK_TIMEOUT');
      const waiting = keys.lock('pool', { holders: 2 });
      await second.release();
      await using third = await waiting;
      expect([first.held, third.held]).toEqual([true, true]);
    });

    test('observe yields each holder of an election', async () => {
      const keys = stage.text(name).json<{ id: number }>();
      const end = new AbortController();
      const holders = keys.observe('leader', { signal: end.signal });
      expect((await holders.next()).value).toBeNull();
      for (const id of [1, 2]) {
        const lock = await keys.lock('leader', { value: { id } });
        expect((await holders.next()).value).toEqual({ value: { id }, token: lock.token });
        await lock.release();
        expect((await holders.next()).value).toBeNull();
      }
      const last = holders.next();
      end.abort();
      expect((await last).done).toBe(true);
    });

    test('an aborted wait leaves the queue', async () => {
      const keys = stage.text(name);
      const holder = await keys.lock('a');
      const signal = AbortSignal.timeout(50);
      expect(await codeOf(keys.lock('a', { signal, ttlMs: HOUR_MS }))).toBe('ABORTED');
      await holder.release();
      await (await keys.lock('a')).release();
    });

    test.each(['default', 'ordered'])(
      'a lock of %s fences every write, or is refused (rule 8)',
      async (owner) => {
        const keys = stage.text(name);
        const lock = await stage.text(owner).lock('a');
        const isForeign = name === 'ordered' && owner !== name;
        if (!isForeign) {
          await Promise.all(writesUnder(keys, lock));
          await lock.release();
        }
        const { version } = await keys.set('a', '1');
        const refusal = isForeign
          ? { code: 'WRONG_NAMESPACE', hint: expect.stringContaining("namespace('ordered').lock(") }
          : { code: 'LOCK_LOST' };
        for (const error of await Promise.all(writesUnder(keys, lock).map(failureOf))) {
          expect(error).toMatchObject({ ...refusal, outcome: 'not-done' });
        }
        expect(await keys.get('a')).toMatchObject({ version });
        await lock.release();
      },
    );
  });
}
