import { setImmediate as nextTurn } from 'node:timers/promises';

import { expect, test } from '@jest/globals';

import { Semaphore } from '../../src/transport/fair-queue.js';
import {
  COPIED_BYTES,
  LONGEST_MS,
  PART_MS,
  Scheduler,
  YIELDED_TURNS,
} from '../../src/transport/scheduler.js';

/** Returns a scheduler whose time passes only by work. */
function open() {
  let nowMs = 0;
  const scheduler = new Scheduler(
    () => nowMs,
    () => nowMs,
  );
  const done: string[] = [];
  /** Works on a new connection. The time of a slice passes at the end of a chain of promises. */
  const work = async (name: string, slices: number, sliceMs: number): Promise<void> => {
    const share = { ownerName: name[0]! };
    for (let left = slices; left > 0; left -= 1) {
      await scheduler.turn(share);
      for (let link = 0; link < 20; link += 1) await Promise.resolve();
      nowMs += sliceMs;
      done.push(name);
    }
  };
  return { scheduler, done, work, pass: (ms: number) => void (nowMs += ms) };
}

test('users take turns, and so do the connections of each (R2)', async () => {
  const { done, work } = open();
  await Promise.all(['a1', 'a2', 'a3', 'b1'].map((name) => work(name, 3, 2)));
  expect(done.join(' ')).toBe('a1 b1 a2 b1 a3 b1 a1 a2 a3 a1 a2 a3');
});

test('a connection with short steps gets several in its turn', async () => {
  const { done, work } = open();
  await Promise.all([work('a', 2, 1), work('b', 8, 0.25)]);
  expect(done.join('')).toBe('abbbbabbbb');
});

test('the work of any number of connections has one budget for a turn (R1)', async () => {
  const { done, work } = open();
  const all = Array.from({ length: 100 }, (_, at) => work(String(at), 1, 1));
  await nextTurn();
  expect(done).toHaveLength(PART_MS);
  await nextTurn();
  expect(done).toHaveLength(2 * PART_MS);
  await Promise.all(all);
});

test('arriving requests have their part of the budget again in the next turn', async () => {
  const { scheduler } = open();
  scheduler.spend(PART_MS - 1);
  expect(scheduler.isUsedUp).toBe(false);
  scheduler.spend(1);
  expect(scheduler.isUsedUp).toBe(true);
  await nextTurn();
  expect(scheduler.isUsedUp).toBe(false);
});

test('a small request passes any number of connections with a backlog', async () => {
  const { scheduler, done, work } = open();
  const all = Array.from({ length: 100 }, () => work('a', 1, 1));
  scheduler.run({ ownerName: 'a' }, () => done.push('small'), true);
  await Promise.all(all);
  expect(done[0]).toBe('small');
});

test('new connections share one turn', async () => {
  const { scheduler, done, work } = open();
  for (let left = 100; left > 0; left -= 1) {
    scheduler.run({ ownerName: 'a', isNew: true }, () => done.push('new'));
  }
  await work('a', 1, 1);
  expect(done.indexOf('a')).toBe(1);
});

test('while connections are accepted, all other work waits for one part', async () => {
  const { scheduler, done, pass } = open();
  scheduler.onAccepted();
  await nextTurn();
  scheduler.run({ ownerName: 'a' }, () => done.push('client'), true);
  scheduler.runSoon(() => done.push('server'));
  let accepted = 0;
  for (; done.length === 0; accepted += 1) {
    expect(scheduler.isUsedUp).toBe(true);
    scheduler.onAccepted();
    pass(PART_MS / 20);
    await nextTurn();
  }
  expect([accepted, done]).toEqual([20, ['server', 'client']]);
});

test('one accepted connection delays other work by one turn', async () => {
  const { scheduler } = open();
  scheduler.onAccepted();
  await nextTurn();
  await nextTurn();
  expect(scheduler.isUsedUp).toBe(false);
});

test('a backlog of small requests gets as much time as the rest of a long turn', async () => {
  const { scheduler, done, pass } = open();
  for (let left = 100; left > 0; left -= 1) {
    scheduler.run({ ownerName: 'a' }, () => void (pass(1), done.push('small')), true);
  }
  await nextTurn();
  expect(done).toHaveLength(PART_MS);
  pass(20);
  await nextTurn();
  expect(done).toHaveLength(PART_MS + 20);
  pass(900);
  await nextTurn();
  expect(done).toHaveLength(PART_MS + 20 + LONGEST_MS);
});

test('the backlog of new connections yields to small requests, but not for ever', async () => {
  const { scheduler, done, pass } = open();
  scheduler.run({ ownerName: 'a', isNew: true, isNewBulk: true }, () => done.push('new'));
  const small = (): void => {
    pass(1);
    if (done.length === 0) scheduler.run({ ownerName: 'a' }, small, true);
  };
  small();
  let turns = 0;
  for (; done.length === 0; turns += 1) await nextTurn();
  expect(turns).toBe(YIELDED_TURNS + 1);
});

test('each turn copies a bounded number of bytes of large requests (R1)', async () => {
  const { scheduler } = open();
  scheduler.spend(PART_MS);
  expect([COPIED_BYTES, 1].map((bytes) => scheduler.mayCopy(bytes))).toEqual([true, false]);
  await nextTurn();
  expect(scheduler.mayCopy(1)).toBe(true);
});

test('a semaphore passes to the next connection, and not to a job that has left', () => {
  const semaphore = new Semaphore(1);
  const [greedy, modest] = [{ ownerName: '' }, { ownerName: '' }];
  const started: number[] = [];
  const leave = [greedy, greedy, greedy, greedy, modest].map((share, at) =>
    semaphore.enter(share, () => started.push(at)),
  );
  for (const at of [1, 0, 2, 4]) leave[at]!();
  expect(started).toEqual([0, 2, 4, 3]);
});
