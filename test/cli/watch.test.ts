// `watch` on keys outside of ordered namespaces.
import { expect, test } from '@jest/globals';

import { Code } from '../../src/core/common/codes.js';
import { KvsError } from '../../src/runtime/kvs-error.js';
import { kvsClient } from './support.js';

async function* watch(): AsyncGenerator<object> {
  await Promise.resolve();
  yield { changes: [{ key: Buffer.from('a'), value: Buffer.from('1'), version: 2 }], token: '' };
  yield { changes: [], token: 'start' };
  yield {
    changes: [
      { key: Buffer.from('a'), deleted: true, version: 3 },
      { key: Buffer.from('b'), value: Buffer.from([0xff]), version: 3 },
    ],
    token: 'end',
  };
}

test('each line has a token with which nothing that follows is missed', async () => {
  const asked: unknown[] = [];
  const client = {
    watch: (...call: unknown[]) => {
      asked.push(call);
      return watch();
    },
  };
  const told = await kvsClient(['watch', 'x/', '--snapshot', '-o', 'json'], { client });
  const lines = told.stdout.trimEnd().split('\n');
  expect(lines.map((line) => JSON.parse(line) as unknown)).toEqual([
    { kind: 'snapshot', type: 'set', key: 'a', value: '1', version: '2', token: 'start' },
    { kind: 'change', type: 'delete', key: 'a', version: '3', token: 'start' },
    { kind: 'change', type: 'set', key: 'b', value_base64: '/w==', version: '3', token: 'end' },
  ]);
  expect(asked).toMatchObject([[{ prefix: 'x/' }, { snapshot: true }]]);
});

test('--snapshot begins again when the history is gone, and deletes the keys that it lacks', async () => {
  let watches = 0;
  async function* twice(): AsyncGenerator<object> {
    watches += 1;
    if (watches === 1) {
      yield* watch();
      throw KvsError.ofCode(Code.Compacted, 'gone');
    }
    yield { changes: [{ key: Buffer.from('c'), value: Buffer.from('2'), version: 8 }], token: '' };
    yield { changes: [], token: 'again' };
  }
  const told = await kvsClient(['watch', '--snapshot'], { client: { watch: twice } });
  expect(told.stdout).toMatch(/\nb .* 3\nc 2 8\nb \(deleted\) 0\n$/);
  expect(told).toMatchObject({ code: 0, stderr: expect.stringContaining('changes were missed') });
});

test('a failed command names the token that repeats its change', async () => {
  const runProgram = (): Promise<number> => Promise.resolve(1);
  const client = { watch: () => watch() };
  const told = await kvsClient(['watch', '--exec', 'false'], { client, runProgram });
  expect(told).toMatchObject({ code: 1 });
  expect(told.stderr).toContain('watch with --snapshot');
});

test('--progress prints the first token, and no other one within its interval', async () => {
  const { stdout } = await kvsClient(['watch', '--progress', '1h'], { client: { watch } });
  expect(stdout).toMatch(/^a 1 2\n\(progress\) start\na \(deleted\) 3\nb .* 3\n$/);
});

test('--progress prints tokens while nothing changes', async () => {
  async function* quiet(): AsyncGenerator<object> {
    yield { changes: [], token: 'start' };
    await new Promise((resolve) => setTimeout(resolve, 5));
    yield { changes: [], token: 'later' };
  }
  const told = await kvsClient(['watch', '--progress', '1ms', '-o', 'json'], {
    client: { watch: quiet },
  });
  expect(told.stdout).toBe(
    '{"kind":"progress","token":"start"}\n{"kind":"progress","token":"later"}\n',
  );
});

test.each([
  ['--key a --from 7', { key: 'a' }, { after: 7 }],
  ['--start a --end b --from c:1:7', { start: 'a', end: 'b' }, { from: 'c:1:7' }],
  ['--progress 1s', { prefix: '' }, { progressMs: 250 }],
])('watch %s --limit 1', async (flags, selection, options) => {
  const client = {
    watch: (...call: unknown[]) => {
      expect(call).toMatchObject([selection, options]);
      return watch();
    },
  };
  const told = await kvsClient(['watch', ...flags.split(' '), '--limit', '1'], { client });
  expect(told).toMatchObject({ code: 0, stdout: 'a 1 2\n' });
});
