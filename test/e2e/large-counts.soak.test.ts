// A count and a clear of real size, with the default settings, beside another client (R2).
import { setTimeout as pause } from 'node:timers/promises';

import { expect, jest, test } from '@jest/globals';

import type { KvsClient } from '../../src/client/index.js';
import { internals } from '../../src/client/internal.js';
import { LIMITS } from '../../src/core/common/limits.js';
import { bucketOf } from '../../src/core/view/key-location.js';
import { clientOf, startCluster, THROUGH_FAULTS_MS, untilLogs } from './support.js';

jest.setTimeout(900_000);

const KEYS = 1_900_000;
const WRITERS = 8;

/** Writes the keys in transactions that stay within one log, which is the fastest way. */
async function fill(client: KvsClient): Promise<void> {
  const view = await internals(client).view();
  const byLog = new Map<number, { key: string; value: string }[]>();
  let next = 0;
  const write = async (): Promise<void> => {
    while (next < KEYS) {
      const key = `k/${String(next++).padStart(7, '0')}`;
      const { log } = view.rows[bucketOf(key, view)]!;
      const writes = byLog.get(log) ?? [];
      byLog.set(log, writes);
      if (writes.push({ key, value: 'v' }) === LIMITS.setrWrites) {
        await client.setr(writes.splice(0));
      }
    }
  };
  await Promise.all(Array.from({ length: WRITERS }, write));
  for (const writes of byLog.values()) if (writes.length > 0) await client.setr(writes);
}

/** Reads keys of all logs until `work` ends. A read fails if it exceeds the default timeout. */
async function besideReads<T>(name: string, reader: KvsClient, work: Promise<T>): Promise<T> {
  const beganMs = performance.now();
  const ended = work.then(() => true);
  let [reads, longestMs] = [0, 0];
  do {
    const sentMs = performance.now();
    await Promise.all(Array.from({ length: 16 }, () => reader.get(`other/${reads++}`)));
    longestMs = Math.max(longestMs, performance.now() - sentMs);
  } while (!(await Promise.race([ended, pause(20, false)])));
  const [took, longest] = [performance.now() - beganMs, longestMs].map(Math.round);
  process.stderr.write(`${name}: ${took} ms; the longest of ${reads} reads: ${longest} ms\n`);
  return work;
}

test('four servers count and clear 1.9 million keys while another client reads', async () => {
  const cluster = await startCluster(4);
  await untilLogs(cluster, 4);
  const [client, reader] = [await clientOf(cluster), await clientOf(cluster)];
  await fill(await clientOf(cluster, THROUGH_FAULTS_MS));
  const range = { prefix: 'k/' };
  expect(await besideReads('count', reader, client.count(range))).toBe(KEYS);
  expect(await besideReads('clear', reader, client.clear(range))).toEqual({ deleted: KEYS });
  expect(await besideReads('count after the clear', reader, client.count(range))).toBe(0);
});
