// A process with one worker of BullMQ, for the runs `jobs` and `job-backlog`.
import { appendFileSync } from 'node:fs';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';

import { type Job, Queue, setDefaultBackendFactory, Worker } from 'bullmq';

import { bullmqBackend } from '../../../client/adapters/bullmq.js';
import { connect, type ConnectOptions } from '../../../client/index.js';
import { serveTasks, sharedMs } from '../../harness/client-process.js';
import { memoryMiB } from '../ageing/collector.js';
import type { JournalEntry } from './judge.js';
import { type JobData, QUEUE, QUEUE_OPTIONS, type Task } from './queue.js';

/** A job may be on several workers that are killed. The locks have BullMQ's default of 30 s. */
const WORKER_OPTIONS = { concurrency: 16, stalledInterval: 5000, maxStalledCount: 1000 };
const PLANNED_FAILURE = new Error('this attempt fails on purpose');

const status = { completed: 0, busy: 0, errors: [] as string[] };
let close: () => Promise<void>;

async function start(options: ConnectOptions, journal: string | undefined): Promise<void> {
  const kvs = await connect(options);
  setDefaultBackendFactory(bullmqBackend(kvs));
  const queue = new Queue<JobData>(QUEUE, QUEUE_OPTIONS);
  // The write is synchronous, so it survives a kill of this process.
  const record = (event: JournalEntry['event'], { name }: Job, attempt: number): void => {
    const entry: JournalEntry = { event, name, attempt, pid: process.pid, atMs: sharedMs() };
    if (journal !== undefined) appendFileSync(journal, `${JSON.stringify(entry)}\n`);
  };
  const run = async (job: Job<JobData>): Promise<void> => {
    const { busyMs, failures = 0 } = job.data;
    record('start', job, job.attemptsMade);
    if (journal === undefined) await queue.add(job.name, job.data);
    if (busyMs !== undefined && job.stalledCounter === 0) {
      status.busy += 1;
      await pause(busyMs);
      status.busy -= 1;
    }
    record('end', job, job.attemptsMade);
    if (job.attemptsMade < failures) throw PLANNED_FAILURE;
  };
  const worker = new Worker<JobData>(QUEUE, run, { ...QUEUE_OPTIONS, ...WORKER_OPTIONS });
  worker.on('completed', (job) => {
    status.completed += 1;
    record('acknowledged', job, job.attemptsMade - 1);
  });
  worker.on('failed', (job, error) => {
    if (job && error === PLANNED_FAILURE) record('acknowledged', job, job.attemptsMade - 1);
    else status.errors.push(`job ${job?.name} failed: ${error.stack}`);
  });
  worker.on('error', (error) => status.errors.push(String(error.stack)));
  await worker.waitUntilReady();
  close = async () => {
    await worker.close();
    await queue.close();
    await kvs.close();
  };
}

serveTasks<Task>(async (task) => {
  if (task.type === 'memory') return memoryMiB();
  if (task.type === 'start') await start(task.options, task.journal);
  if (task.type === 'close') await close();
  return status;
});
