import { afterEach, beforeEach, describe, expect, jest, test } from '@jest/globals';

import { Preallocation } from '../../../src/storage/log/preallocation.js';
import { createSegment, draftSegment } from '../../../src/storage/log/scan.js';
import type { Segment } from '../../../src/storage/log/scan.js';

import { MemoryFiles } from '../memory-files.js';

const MEBIBYTE = 1024 * 1024;
const SEGMENT = 16 * MEBIBYTE;
const HOUR_MS = 3_600_000;

const files = new MemoryFiles();
let preallocation: Preallocation;
let segment: Segment;

beforeEach(async () => {
  jest.useFakeTimers({ doNotFake: ['setImmediate', 'nextTick', 'queueMicrotask'] });
  segment = await createSegment(files, 'log', null, await draftSegment(files, 'log', 1, SEGMENT));
  preallocation = new Preallocation(files, 'log', { segmentBytes: SEGMENT }, segment);
  files.zeros = 0;
});

afterEach(async () => {
  await preallocation.close();
  for (const name of await files.list('log')) await files.remove(`log/${name}`);
  jest.useRealTimers();
});

/** Records of so many bytes were written; time for all that this gives rise to. */
async function write(bytes: number, each = 200): Promise<void> {
  segment.end += bytes;
  preallocation.onWritten(bytes, Math.ceil(bytes / each));
  await pass(0);
}

async function pass(ms: number): Promise<void> {
  jest.advanceTimersByTime(ms);
  for (let turn = 0; turn < 200; turn += 1) await new Promise(setImmediate);
}

describe('the preallocated space ahead of the records', () => {
  test('stays within its limit at rest', async () => {
    const settings = { segmentBytes: SEGMENT, zeroBytes: 5 * MEBIBYTE };
    preallocation = new Preallocation(files, 'log', settings, segment);
    await write(8 * MEBIBYTE);
    await pass(HOUR_MS);
    expect((preallocation.touched - segment.end) / MEBIBYTE).toBeCloseTo(5);
  });

  test('is small while they are written, and grows at rest as the log has', async () => {
    await write(10);
    expect(files.zeros).toBe(5);
    await pass(HOUR_MS);
    expect(files.zeros).toBe(5);
    await write(6 * MEBIBYTE);
    const ahead = (): number => preallocation.touched - segment.end;
    expect(ahead()).toBeLessThan(6 * MEBIBYTE);
    await pass(HOUR_MS);
    expect(ahead()).toBeGreaterThanOrEqual(6 * MEBIBYTE);
    expect(ahead()).toBeLessThan(8 * MEBIBYTE);
  });

  test('is not written for large values, and again when small ones follow', async () => {
    await write(6 * MEBIBYTE, 4096);
    await write(100);
    await pass(HOUR_MS);
    expect(files.zeros).toBe(0);
    await write(2 * MEBIBYTE);
    expect(files.zeros).toBeGreaterThan(0);
  });

  test('continues in the next segment, which takes it over', async () => {
    await write(14 * MEBIBYTE);
    await pass(HOUR_MS);
    expect(preallocation.touched).toBe(SEGMENT);
    await preallocation.take();
    const next = await preallocation.nextSegment(10);
    expect(preallocation.touched).toBeGreaterThanOrEqual(12 * MEBIBYTE);
    expect(await files.list('log')).toEqual(['00000001.log', '00000002.log']);
    expect(next.base).toBe(segment.end);
  });

  test('what was not used is removed when the log is closed', async () => {
    await write(14 * MEBIBYTE);
    await pass(HOUR_MS);
    expect(await files.list('log')).toHaveLength(2);
    await preallocation.close();
    expect(await files.list('log')).toEqual(['00000001.log']);
  });

  test('is left alone while a group is written there, however long that takes', async () => {
    await write(10 * MEBIBYTE);
    await preallocation.take();
    const { zeros } = files;
    await pass(HOUR_MS);
    expect(files.zeros).toBe(zeros);
    await write(MEBIBYTE);
    await pass(HOUR_MS);
    expect(files.zeros).toBeGreaterThan(zeros);
  });
});
