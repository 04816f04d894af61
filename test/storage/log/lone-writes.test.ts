import { performance } from 'node:perf_hooks';

import { expect, jest, test } from '@jest/globals';

import { type LogFiles, realFiles } from '../../../src/storage/log/files.js';
import { Log } from '../../../src/storage/log/log.js';
import { logged, noFatal, temporaryDirectory } from '../support.js';

/**
 * Appends a record every 10 ms, for which the disk takes the given time. Returns for each one
 * whether it blocked the event loop.
 */
async function blocked(diskMs: readonly number[]): Promise<boolean[]> {
  let nowMs = 1e6;
  const all: boolean[] = [];
  const open: LogFiles['open'] = async (path, flags) => {
    const file = await realFiles.open(path, flags);
    const write = file.writeNow!;
    const writeNow: typeof write = (...what) => {
      all[all.length - 1] = true;
      nowMs += diskMs[all.length - 1]!;
      return write(...what);
    };
    return Object.assign(file, { writeNow });
  };
  const ports = { onFatal: noFatal, files: { ...realFiles, open } };
  const settings = { segmentBytes: 1024 * 1024, retainBytes: 0 };
  const log = await Log.open(await temporaryDirectory(), settings, ports);
  const clock = jest.spyOn(performance, 'now').mockImplementation(() => nowMs);
  while (all.length < diskMs.length) {
    nowMs += 10;
    log.append(logged(1, all.push(false)));
    await new Promise<void>((resolve) => log.whenDurable(resolve));
  }
  clock.mockRestore();
  await log.close();
  return all;
}

function times(length: number, ms: number): number[] {
  return Array.from({ length }, () => ms);
}

test('lone records block on a fast disk, also if it is late now and then', async () => {
  expect(await blocked([0, 5, 0, 0, 5, ...times(30, 0), 5, 0])).not.toContain(false);
});

test('after a stall they go to the thread pool for a while', async () => {
  const all = await blocked([50, ...times(80, 0)]);
  expect([all[1], all[40], all[80]]).toEqual([false, false, true]);
});

test('on a disk that stays slow, few of them block', async () => {
  const all = await blocked(times(100, 5));
  expect(all.filter(Boolean).length).toBeLessThan(25);
});
