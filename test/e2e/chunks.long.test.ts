// The recipe of docs/nodejs.md for values above 1.5 MiB, with writers that die or compete.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { stripTypeScriptTypes } from 'node:module';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { DELETE, type Namespace } from '../../src/client/index.js';
import { sharedCluster, unique } from '../support/shared-cluster.js';
import { examplesIn } from './example-project.js';
import { afterTest, clientOf } from './support.js';

jest.setTimeout(180_000);

const LIBRARY = new URL('../../dist/client/index.js', import.meta.url);
const RECIPE = stripTypeScriptTypes(
  examplesIn('docs/nodejs.md').find((code) => code.includes('function save('))!,
);
const CHUNKS = 3;
const BYTES = (CHUNKS - 0.5) * 2 ** 20;

interface Recipe {
  save(name: string, data: Buffer): Promise<void>;
  load(name: string): Promise<Buffer | null>;
  recover(): Promise<void>;
}

function recipeOn(kvs: Pick<Namespace, 'text' | 'bytes'>): Recipe {
  return new Function('kvs', 'DELETE', `${RECIPE}; return { save, load, recover };`)(kvs, DELETE);
}

/** Returns a handle of a new client, whose keys begin with the prefix. */
async function handleOf(prefix: string): Promise<Namespace> {
  return (await clientOf(await sharedCluster(), 60_000)).bytes(prefix);
}

/** Returns the letter with which a whole value is filled. */
function letterOf(data: Buffer | null): string {
  return data?.equals(Buffer.alloc(BYTES, data[0])) ? String.fromCharCode(data[0]!) : 'torn';
}

/** Saves a value of `b` in a process that is killed after this number of calls of `method`. */
async function dieIn(prefix: string, name: string, method: string, calls: number): Promise<void> {
  const { leaderAddress: addresses } = await sharedCluster();
  const program = `
    import { subscribe } from 'node:diagnostics_channel';
    import { connect, DELETE } from '${LIBRARY}';
    const kvs = (await connect({ addresses: '${addresses}', timeoutMs: 60_000 })).bytes('${prefix}');
    let left = ${calls};
    subscribe('tracing:kvs:call:asyncEnd', ({ method }) => {
      if (method === '${method}' && --left === 0) process.kill(process.pid, 'SIGKILL');
    });
    ${RECIPE}
    await save('${name}', Buffer.alloc(${BYTES}, 'b'));
    process.exit(1);`;
  const child = spawn(process.execPath, ['--input-type=module', '-e', program], {
    stdio: 'inherit',
  });
  afterTest(() => child.kill('SIGKILL'));
  expect(await once(child, 'exit')).toEqual([null, 'SIGKILL']);
}

test('a writer that dies leaves a whole value, and recovery or a save deletes its chunks', async () => {
  const prefix = unique('crash');
  const kvs = await handleOf(prefix);
  const { save, load, recover } = recipeOn(kvs);
  const chunks = (): Promise<number> => kvs.count({ prefix: 'chunk/' });
  const names = ['midway', 'uploaded', 'replaced', 'again'];
  for (const name of names) await save(name, Buffer.alloc(BYTES, 'a'));
  // The first `set` records the prefix of the chunks.
  await Promise.all([
    dieIn(prefix, 'midway', 'set', 2),
    dieIn(prefix, 'uploaded', 'set', 1 + CHUNKS),
    dieIn(prefix, 'replaced', 'update', 1),
    dieIn(prefix, 'again', 'set', 2),
    dieIn(prefix, 'new', 'set', 2),
  ]);
  const letters = async (): Promise<string[]> => (await Promise.all(names.map(load))).map(letterOf);
  expect([await letters(), await load('new')]).toEqual([['a', 'a', 'b', 'a'], null]);
  expect(await chunks()).toBe(6 * CHUNKS + 3);

  await save('again', Buffer.alloc(BYTES, 'c'));
  expect(await chunks()).toBe(6 * CHUNKS + 2);
  await recover();
  expect([await letters(), await chunks()]).toEqual([['a', 'a', 'b', 'c'], 4 * CHUNKS]);

  for (const name of names) await save(name, Buffer.alloc(0));
  expect(await kvs.count()).toBe(0);
});

test('competing writers and recoveries leave the chunks of one value', async () => {
  const prefix = unique('writers');
  const writers = Array.from('abc', async (letter) => {
    const { save, load, recover } = recipeOn(await handleOf(prefix));
    await save('file', Buffer.alloc(BYTES, letter));
    await recover();
    return letterOf(await load('file'));
  });
  expect((await Promise.all(writers)).join('')).toMatch(/^[abc]{3}$/);
  expect(await (await handleOf(prefix)).count()).toBe(1 + CHUNKS);
});

test('a reader whose chunks are replaced returns the new value', async () => {
  const kvs = await handleOf(unique('reader'));
  const { save } = recipeOn(kvs);
  await save('file', Buffer.alloc(BYTES, 'a'));
  // The replacement comes between the read of the head and that of the chunks.
  let replacement: Promise<void> | undefined;
  const scan = (range: object): object => ({
    toArray: async () => {
      await (replacement ??= save('file', Buffer.alloc(BYTES, 'b')));
      return kvs.bytes('chunk/').scan(range).toArray();
    },
  });
  const { load } = recipeOn({ text: kvs.text.bind(kvs), bytes: () => ({ scan }) as Namespace });
  expect(letterOf(await load('file'))).toBe('b');
});
