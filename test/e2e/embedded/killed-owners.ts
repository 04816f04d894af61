import process from 'node:process';

import { expect } from '@jest/globals';

import { waitFor } from '../../../src/embedded/daemon.js';
import { readOwner } from '../../../src/embedded/owner.js';
import { temporaryDirectory } from '../support.js';
import { application, opened, ownerOf, start, timeoutMs, untilGone } from './support.js';

/** Adds with four calls in flight until its input ends, under a lock, and prints each sum. */
const COUNTER = `let isOver = false;
  process.stdin.on('end', () => (isOver = true)).resume();
  await kvs.withLock('own/' + process.pid, async (lock) => {
    await Promise.all([0, 1, 2, 3].map(async () => {
      while (!isOver) console.log((await kvs.add('n')).value);
    }));
    await kvs.set('last', 'x', { under: lock });
  }, { ttlMs: 60_000 });
  await kvs.close();`;

/**
 * Four processes open an empty directory at once and count, while its owner is killed. Every sum
 * must be acknowledged once, and reach a watch once.
 */
export async function countWhileOwnersDie(kills: number): Promise<void> {
  const dataDir = temporaryDirectory();
  const counters = [0, 1, 2, 3].map(() => start(application(dataDir, COUNTER)));
  const kvs = await opened(dataDir);
  const keys = kvs.text();
  const watched: number[] = [];
  const watch = await keys.watch({ prefix: 'n' });
  const before = Number((await keys.get('n'))?.value ?? 0);
  const watching = (async () => {
    for await (const { changes } of watch) watched.push(...changes.map(({ value }) => +value!));
  })();

  for (let kill = 0, killed = 0; kill <= kills; kill += 1) {
    const lengths = counters.map(({ said }) => said.stdout.length);
    await waitFor('another owner', timeoutMs, () => readOwner(dataDir)!.pid !== killed, 5);
    // Every third owner is killed while it starts.
    if (kill % 3 !== 1 || kill === kills) {
      await kvs.get('n');
      await waitFor('all processes to count', timeoutMs, () =>
        counters.every(({ child, said }, at) => {
          if (child.exitCode !== null) throw new Error(said.stderr);
          return said.stdout.length > lengths[at]! + 100;
        }),
      );
    }
    killed = ownerOf(dataDir);
    if (kill < kills) process.kill(killed, 'SIGKILL');
  }

  for (const { child } of counters) child.stdin.end();
  const ends = await Promise.all(counters.map(({ ended }) => ended));
  expect(ends.map(({ code, stderr }) => [code, stderr])).toEqual(ends.map(() => [0, '']));
  const total = Number((await keys.get('n'))!.value);
  const all = Array.from({ length: total }, (_, at) => at + 1);
  const sums = ends.flatMap(({ stdout }) => stdout.trim().split('\n').map(Number));
  expect(sums.toSorted((one, other) => one - other)).toEqual(all);
  await Promise.race([watching, waitFor('the watch', timeoutMs, () => watched.at(-1) === total)]);
  expect(watched[0]).toBeLessThanOrEqual(before + 1);
  expect(watched).toEqual(all.slice(watched[0]! - 1));
  await kvs.close();
  await untilGone(ownerOf(dataDir));
}
