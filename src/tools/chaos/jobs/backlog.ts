import process from 'node:process';

import { Queue, setDefaultBackendFactory } from 'bullmq';

import { bullmqBackend } from '../../../client/adapters/bullmq.js';
import { HISTORY_BYTES } from '../../../client/adapters/bullmq/store.js';
import { connect } from '../../../client/index.js';
import { waitFor } from '../../harness/local-cluster.js';
import type { NewCluster } from '../../harness/temporary-clusters.js';
import { cpuMsOf, diskOf, meanOf, memoryOf, type Sample, thirdsOf } from '../ageing/measures.js';
import { coverage } from '../coverage.js';
import {
  type JobData,
  NAMESPACE,
  PATIENCE_MS,
  QUEUE,
  QUEUE_OPTIONS,
  SERVERS,
  WorkerProcess,
  WORKERS,
} from './queue.js';
import { ReferenceLoad } from './reference-load.js';

/** Jobs of a full run. They fill the history and the write-ahead log in its first third. */
export const ALL_JOBS = 1_000_000;
const SAMPLES_IN_TENTH = 3;
const BULK = 100;
const POLL_MS = 100;
/** Bull Board refreshes its page at this interval, ms. */
const DASHBOARD_MS = 5000;
/** These depend on the speed of the machine, so they are only printed. */
const [RATE, UNIT] = ['jobs/s', 'reference µs'];

/**
 * Passes `jobs` through a backlog of a tenth as many, beside the queries of a dashboard. A smaller
 * run has a smaller history, but may end before the write-ahead log is full. Throws if a call
 * fails, if CPU time for each job, memory or disk is more than 10 % higher in the last third of the
 * run than in the second, or if the backlog changes. CPU times are multiples of that of a write of
 * the `ReferenceLoad` in the same seconds.
 */
export async function standingBacklog(
  create: NewCluster,
  jobs: number,
  say: (line: string) => void,
): Promise<void> {
  process.env['NODE_OPTIONS'] =
    `--import ${new URL('../ageing/collector.js', import.meta.url).href}`;
  const [cluster, reference] = [create(), new ReferenceLoad(create({ leaders: 0 }))];
  await Promise.all([cluster.start(SERVERS), reference.start()]);
  await cluster.settled(SERVERS);
  await using kvs = await connect(cluster.clientOptions);
  if (jobs < ALL_JOBS) {
    const history = { bytes: Math.ceil((HISTORY_BYTES * jobs) / ALL_JOBS) };
    await kvs.admin.namespaces.create(NAMESPACE, { kind: 'ordered', history });
  }
  setDefaultBackendFactory(bullmqBackend(kvs));
  const queue = new Queue<JobData>(QUEUE, QUEUE_OPTIONS);
  const bulk = Array.from({ length: BULK }, () => ({
    name: 'job',
    data: { text: 'x'.repeat(100) },
  }));
  let backlog = 0;
  for (; backlog < jobs / 10; backlog += BULK) await queue.addBulk(bulk);

  const { servers } = cluster;
  const starts = Array.from({ length: WORKERS }, () => WorkerProcess.start(cluster));
  const workers = await Promise.all(starts);
  const completed = async (): Promise<number> => {
    const statuses = await Promise.all(workers.map((worker) => worker.status()));
    return statuses.reduce((sum, status) => sum + status.completed, 0);
  };
  const totals = async () => ({
    jobs: await completed(),
    atMs: performance.now(),
    workersMs: cpuMsOf(workers),
    serversMs: cpuMsOf(servers),
    ...reference.totals,
  });
  let shownMs = 0;
  const showDashboard = async (): Promise<void> => {
    if (performance.now() - shownMs < DASHBOARD_MS) return;
    shownMs = performance.now();
    await Promise.all([queue.getJobCounts(), queue.getWaiting(0, 9), queue.getActive(0, 9)]);
  };
  const measure = async (): Promise<Sample> => {
    const before = await totals();
    const goal = before.jobs + jobs / 10 / SAMPLES_IN_TENTH;
    const isReached = async () => (await showDashboard().then(completed)) >= goal;
    await waitFor(`${Math.ceil(goal)} jobs`, 5 * PATIENCE_MS, isReached, POLL_MS);
    const after = await totals();
    const passed = after.jobs - before.jobs;
    const unitMs = (after.cpuMs - before.cpuMs) / (after.writes - before.writes);
    const { namespaces } = await kvs.admin.status();
    const ofWorkers = workers.map((worker) => worker.ask<number>({ type: 'memory' }));
    return {
      [RATE]: (1000 * passed) / (after.atMs - before.atMs),
      [UNIT]: 1000 * unitMs,
      'workers CPU/job': (after.workersMs - before.workersMs) / passed / unitMs,
      'servers CPU/job': (after.serversMs - before.serversMs) / passed / unitMs,
      'a worker MiB': Math.max(...(await Promise.all(ofWorkers))),
      'a server MiB': Math.max(...(await Promise.all(servers.map(memoryOf)))),
      'records MiB': namespaces.find(({ name }) => name === NAMESPACE)!.bytes / 2 ** 20,
      'a disk MiB': diskOf(servers) / SERVERS,
    };
  };

  const samples: Sample[] = [];
  try {
    for (let tenth = 1; tenth <= 10; tenth += 1) {
      for (let left = SAMPLES_IN_TENTH; left > 0; left -= 1) samples.push(await measure());
      const [names, last] = [Object.keys(samples[0]!), samples.slice(-SAMPLES_IN_TENTH)];
      const means = names.map((name) => meanOf(last.map((one) => one[name]!)).toFixed(1));
      if (tenth === 1) say(rowOf('tenth', names));
      say(rowOf(String(tenth), means));
    }
    coverage.count('job', await completed());
    await Promise.all(workers.map((worker) => worker.status('close')));
    const left = await queue.count();
    if (left !== backlog) throw new Error(`the backlog of ${backlog} jobs has become ${left}`);
  } finally {
    await Promise.all([queue.close(), reference.stop(), ...workers.map((worker) => worker.kill())]);
  }
  const growing = thirdsOf(samples)
    .filter(({ name, isGrowing }) => isGrowing && name !== RATE && name !== UNIT)
    .map(({ name, thirds }) => `${name} ${thirds.map((one) => one.toFixed(1)).join(', ')}`);
  if (growing.length > 0) throw new Error(`these figures grow, by thirds: ${growing.join('; ')}`);
}

function rowOf(title: string, cells: readonly string[]): string {
  return title.padStart(5) + cells.map((cell) => cell.padStart(16)).join('');
}
