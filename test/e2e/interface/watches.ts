import { describe, expect, test } from '@jest/globals';

import { changesOf, codeOf, HOUR_MS, type Stage, STRONG } from './stage.js';

export function watchCases(stage: Stage): void {
  describe.each(STRONG)('%s', (name) => {
    test('a watch yields every kind of write in its range, with its version', async () => {
      const outer = stage.text(name);
      const keys = outer.text('in/');
      await keys.set('a', 'before');
      await using watch = await keys.watch();
      await outer.set('in0', 'outside');
      const { version } = await keys.set('a', '1');
      expect((await watch.next()).value).toEqual({
        changes: [{ key: 'a', value: '1', version }],
        token: watch.token,
      });
      const deleted = await keys.delete('a');
      expect((await watch.next()).value.changes).toEqual([{ key: 'a', ...deleted }]);
      await keys.delete('a');
      await keys.expire('a', HOUR_MS);
      await keys.add('a', 2);
      await keys.update('a', (old) => `${old}0`);
      await keys.setr([{ key: 'a', value: '3' }]);
      await keys.expire('a', HOUR_MS);
      await keys.clear({ all: true });
      await keys.set('a', 'brief', { ttlMs: 20 });
      const wanted = ['a=2', 'a=20', 'a=3', 'a=3', 'a deleted', 'a=brief', 'a deleted'];
      expect(await changesOf(watch, wanted.length)).toEqual(wanted);
    });

    test('a watch sees each key that a clear deletes', async () => {
      const keys = stage.text(name);
      const names = Array.from({ length: 600 }, (_, at) => String(1000 + at));
      await Promise.all(names.map((key) => keys.set(key, '')));
      await using watch = await keys.watch({ start: '1001' });
      await keys.clear({ all: true });
      await keys.set('last', '');
      const wanted = [...names.slice(1).map((key) => `${key} deleted`), 'last='];
      expect((await changesOf(watch, wanted.length)).toSorted()).toEqual(wanted);
    });

    test('a snapshot comes first, and a token continues a watch', async () => {
      const keys = stage.text(name);
      await keys.setr(['a', 'ab', 'b'].map((key) => ({ key, value: '1' })));
      for (const range of [{ key: 'a' }, { start: 'a', end: 'ab' }]) {
        await keys.set('a', '1');
        const first = await keys.watch(range, { snapshot: true });
        expect([first.token, await changesOf(first, 1)]).toEqual(['', ['a=1']]);
        for await (const { token } of first) if (token !== '') break;
        expect((await first.next()).done).toBe(true);
        await keys.setr(['a', 'ab'].map((key) => ({ key, value: '2' })));
        await using second = await keys.watch(range, { from: first.token });
        expect([second.token, await changesOf(second, 1)]).toEqual([first.token, ['a=2']]);
        const other = stage.text(name === 'hashed' ? 'default' : 'hashed');
        expect(await codeOf(other.watch(range, { from: first.token }))).toBe('WRONG_NAMESPACE');
      }
      expect(await codeOf(keys.watch({}, { from: 'no token' }))).toBe('INVALID');
    });

    test('previous values are yielded, or refused where the namespace keeps none', async () => {
      const keys = stage.text(name);
      const begun = keys.watch({}, { previous: true });
      if (name === 'default') return expect(await codeOf(begun)).toBe('INVALID');
      await using watch = await begun;
      const { version } = await keys.set('a', '1');
      await keys.clear({ all: true });
      expect((await watch.next()).value.changes).toEqual([{ key: 'a', value: '1', version }]);
      expect((await watch.next()).value.changes).toMatchObject([
        { deleted: true, previous: { value: '1', version } },
      ]);
    });

    test('a quiet watch reports progress, and ends without an error', async () => {
      const keys = stage.text(name);
      await using quiet = await keys.watch({}, { progressMs: 10 });
      expect((await quiet.next()).value).toEqual({ changes: [], token: quiet.token });
      const end = new AbortController();
      const [closed, aborted] = [await keys.watch(), await keys.watch({}, { signal: end.signal })];
      const ends = Promise.all([closed.next(), aborted.next()]);
      end.abort();
      await closed.close();
      expect(await ends).toMatchObject([{ done: true }, { done: true }]);
    });
  });
}
