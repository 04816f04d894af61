// A queue that has filled its quota or its disk is emptied without an operator.
import { once } from 'node:events';

import { expect, jest, test } from '@jest/globals';

import type { OrderedNamespace } from '../../../src/client/index.js';
import { Code } from '../../../src/core/common/codes.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { SmallDisk } from '../../support/small-disk.js';
import { afterTest, clientOf, newCluster, THROUGH_FAULTS_MS } from '../support.js';
import { fill, withQuota } from './full.js';
import { jobsOf, processWith, until } from './stage.js';

jest.setTimeout(240_000);

const MIB = 2 ** 20;
/** Only root may mount a disk. */
const testIfPossible = SmallDisk.isPossible() || process.env['CI'] ? test : test.skip;

/** Fills the space, and empties the queue: first with a worker, and then with `drain`. */
async function fillAndEmpty(
  keys: OrderedNamespace<string>,
  whenFull?: () => Promise<void>,
): Promise<void> {
  const app = processWith(undefined, keys);
  const queue = app.queue();
  const acceptsJobs = () => queue.add('job', 1).then(Boolean, () => false);
  const added = await fill(queue, 200_000);
  await whenFull?.();
  const ran: string[] = [];
  const worker = app.worker(({ id }) => void ran.push(id!), { removeOnComplete: { count: 0 } });
  worker.on('error', () => undefined);
  await until(async () => (await queue.getJobCountByTypes('waiting', 'active')) === 0);
  await worker.close();
  expect([ran.length, new Set(ran).size]).toEqual([added, added]);
  await until(acceptsJobs);

  await fill(queue, 200_000);
  await queue.drain();
  expect(await queue.count()).toBe(0);
  await until(acceptsJobs);
}

test('a queue that has filled its quota is emptied, and accepts jobs again', async () => {
  await fillAndEmpty(await withQuota(20 * MIB));
});

testIfPossible('so is one that has filled the disks of three servers', async () => {
  const disk = new SmallDisk(500 * MIB);
  afterTest(() => disk.remove());
  const cluster = newCluster(disk.path, [], ['--min-free', '100MiB']);
  await cluster.start(3);
  await cluster.settled(3);
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  await kvs.admin.namespaces.create('jobs', { kind: 'ordered' });
  await fillAndEmpty(kvs.namespace('jobs', { kind: 'ordered' }).text(), () =>
    until(async () => {
      const { problems } = await kvs.admin.status();
      return problems.some(({ kind, namespace }) => kind === 'disk-full' && namespace === 'jobs');
    }),
  );
});

test('when results have filled the reserve, a worker says why, and `clean` lets it continue', async () => {
  const app = processWith(undefined, await withQuota(MIB));
  const [queue, errors, ran] = [app.queue(), [] as unknown[], [] as number[]];
  await queue.addBulk(jobsOf(30));
  // The reserve has space for fewer than 30 such results.
  const worker = app.worker(({ data }) => (ran.push(data), 'x'.repeat(200_000)));
  worker.on('error', (error) => errors.push(error));
  await until(() => errors.length > 0);
  expect(errors[0]).toMatchObject({ code: 'QUOTA_EXCEEDED' });
  await until(async () => {
    await queue.clean(0, 0);
    return (await queue.getJobCountByTypes('waiting', 'active')) === 0;
  });
  expect(ran).toEqual(jobsOf(30).map(({ data }) => data));
});

test('in a long outage, a worker also says why it waits', async () => {
  const down = KvsError.ofCode(Code.Unavailable, 'injected');
  const worker = processWith(() => Promise.reject(down)).worker(() => 1);
  expect(await once(worker, 'error')).toEqual([down]);
});

test('drain empties a queue whose list of jobs exceeds the reserve', async () => {
  // The list has the name of the queue twice for each job.
  const queue = processWith(undefined, await withQuota(60 * MIB)).queue('q'.repeat(1000));
  let added = 0;
  while (await queue.addBulk(jobsOf(100)).then(Boolean, () => false)) added += 100;
  expect(added).toBeGreaterThan(3000);
  await queue.drain();
  expect(await queue.count()).toBe(0);
});
