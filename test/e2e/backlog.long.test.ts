// Programs that call faster than a healthy cluster serves them, with default settings (R3).
import { join } from 'node:path';

import { describe, expect, jest, test } from '@jest/globals';

import { Exit } from '../../src/cli/exit-code.js';
import { connect, type KvsError } from '../../src/client/index.js';
import { peakBytes } from '../../src/tools/chaos/fuzz.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { Relay } from '../../src/tools/harness/relay.js';
import { kvsClient } from '../cli/support.js';
import { afterTest, clientOf, startCluster, temporaryDirectory, untilLogs } from './support.js';

jest.setTimeout(300_000);

test('200,000 writes that begin at once succeed, and so does one that they overtake', async () => {
  const kvs = await clientOf(await startCluster(3));
  const calls: Promise<unknown>[] = [kvs.get('status'), kvs.set('status', 'new')];
  for (let row = 0; row < 200_000; row += 1) calls.push(kvs.set(`row/${row}`, 'x'));
  await Promise.all(calls);
  expect(await kvs.count()).toBe(200_001);
});

test('a lock, and the lease of another client in the process, outlast a backlog', async () => {
  const cluster = await startCluster(3);
  const [kvs, other] = [await clientOf(cluster), await clientOf(cluster)];
  await kvs.admin.namespaces.create('registry', { kind: 'ordered' });
  const ttlMs = 5000;
  const lease = await other.namespace('registry', { kind: 'ordered' }).lease(ttlMs);
  await using lock = await kvs.lock('job', { ttlMs });
  const value = Buffer.alloc(4096, 'x');
  // Each batch is twice as large, until one takes longer than the time to live.
  for (let [rows, tookMs] = [2000, 0]; tookMs < 1.5 * ttlMs; rows *= 2) {
    const beganMs = performance.now();
    const write = (_: unknown, row: number) => kvs.set(`row/${row}`, value, { under: lock });
    await Promise.all(Array.from({ length: rows }, write));
    tookMs = performance.now() - beganMs;
  }
  expect([lock.held, lease.held]).toEqual([true, true]);
});

test('a thousand reads of the largest values are all served, in bounded memory', async () => {
  const cluster = await startCluster(4);
  await untilLogs(cluster, 4);
  const kvs = await clientOf(cluster);
  const primaryOf = async (key: string) => (await kvs.admin.locate(key)).primary;
  let far = 'b';
  while ((await primaryOf(far)) === (await primaryOf('a'))) far += 'b';
  for (const key of ['a', far]) await kvs.set(key, Buffer.alloc(1_400_000, key));
  const read = async (_: unknown, at: number): Promise<number> => {
    const entries = at % 2 === 0 ? await kvs.getr(['a', far]) : [await kvs.get(far)];
    return entries.at(-1)!.value.length;
  };
  expect(new Set(await Promise.all(Array.from({ length: 1000 }, read)))).toEqual(
    new Set([1_400_000]),
  );
  for (const { pid } of cluster.servers) expect(peakBytes(pid)).toBeLessThan(768 * 2 ** 20);
});

test('a thousand contenders of one client take a lock in turn', async () => {
  const kvs = await clientOf(await startCluster(3));
  let turns = 0;
  await Promise.all(Array.from({ length: 1000 }, () => kvs.withLock('job', () => (turns += 1))));
  expect(turns).toBe(1000);
});

test('an abort sends none of the writes in the backlog', async () => {
  const kvs = await clientOf(await startCluster(1));
  await kvs.set('first', 'x');
  const controller = new AbortController();
  const write = (_: unknown, row: number) =>
    kvs.set(`row/${row}`, 'x', { signal: controller.signal }).catch((error: KvsError) => error);
  const calls = Array.from({ length: 5000 }, write);
  controller.abort();
  for (const error of (await Promise.all(calls)).slice(2500)) {
    expect(error).toMatchObject({ code: 'ABORTED', outcome: 'not-done' });
  }
});

describe('commands that write 16 MiB at once through a link of 2 MiB/s', () => {
  const [RECORDS, VALUE_BYTES] = [256, 65_536];
  const rows = Array.from({ length: RECORDS }, (_, id) => {
    return `${JSON.stringify({ id, text: 'x'.repeat(VALUE_BYTES) })}\n`;
  }).join('');
  const IMPORT = ['import', '-', '--format', 'ndjson'];

  /** Runs a command on a new cluster, and counts the records there afterwards. */
  async function runSlowly(args: readonly string[], input?: string, bytesPerSecond = 2 * 2 ** 20) {
    const cluster = await startCluster(1);
    const link = await Relay.to(cluster.servers[0]!.listen);
    afterTest(() => link.close());
    link.bytesPerSecond.up = bytesPerSecond;
    const { code, stderr } = await cluster.client([...args, '--server', link.address], input);
    return { code, stderr, records: await (await clientOf(cluster)).count() };
  }

  test('import completes', async () => {
    expect(await runSlowly(IMPORT, rows)).toMatchObject({ code: 0, records: RECORDS });
  });

  test('restore completes', async () => {
    const [source, file] = [await startCluster(1), join(temporaryDirectory(), 'backup.kvs')];
    await source.client(IMPORT, rows);
    await source.client(['backup', file]);
    expect(await runSlowly(['restore', file])).toMatchObject({ code: 0, records: RECORDS });
  });

  test('Ctrl-C leaves restore its summary', async () => {
    const [source, file] = [await startCluster(1), join(temporaryDirectory(), 'backup.kvs')];
    await source.client(IMPORT, rows);
    await source.client(['backup', file]);
    const target = await startCluster(1);
    const link = await Relay.to(target.servers[0]!.listen);
    afterTest(() => link.close());
    link.bytesPerSecond.up = 2 * 2 ** 20;
    const [direct, client] = [await clientOf(target), await connect({ gateways: link.address })];
    afterTest(() => client.close({ timeoutMs: 0 }));
    const interrupt = new AbortController();
    const fakes = { client, interrupted: interrupt.signal };
    const restoring = kvsClient(['restore', file, '-o', 'json'], fakes);
    await waitFor('the first record', 60_000, async () => (await direct.count()) > 0);
    interrupt.abort();
    const { code, stdout, stderr } = await restoring;
    expect([code, stderr]).toEqual([Exit.Interrupted, expect.stringContaining('--existing keep')]);
    expect(JSON.parse(stdout).records).toBeLessThan(RECORDS);
  });

  test('bench completes', async () => {
    const load = ['--records', `${RECORDS}`, '--value-size', `${VALUE_BYTES}`];
    const args = ['bench', ...load, '--workload', 'c', '--duration', '100ms', '--keep'];
    expect(await runSlowly(args)).toMatchObject({ code: 0, records: RECORDS });
  });

  test('del completes', async () => {
    const keys = Array.from({ length: 4096 }, (_, at) => String(at).padEnd(4096, 'x'));
    expect(await runSlowly(['del', ...keys])).toMatchObject({ code: 0, stderr: '' });
  });

  test('--timeout remains a deadline for each write', async () => {
    // An import begins with 2 MiB, which take 8 s here.
    const { code, stderr } = await runSlowly([...IMPORT, '--timeout', '5s'], rows, 2 ** 18);
    expect([code, stderr]).toEqual([Exit.Unknown, expect.stringContaining('the import stopped')]);
  });
});
