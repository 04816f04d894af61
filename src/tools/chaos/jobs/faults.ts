import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { setDefaultBackendFactory } from 'bullmq';

import { bullmqBackend } from '../../../client/adapters/bullmq.js';
import { connect, type KvsClient } from '../../../client/index.js';
import { sharedMs } from '../../harness/client-process.js';
import { type Daemon, type LocalCluster, waitFor } from '../../harness/local-cluster.js';
import { coverage } from '../coverage.js';
import { type JournalEntry, judge } from './judge.js';
import { Producer, WRITTEN } from './producer.js';
import { NAMESPACE, PATIENCE_MS, SERVERS, WorkerProcess, WORKERS } from './queue.js';

const POLL_MS = 200;
const REPEATED = 'run again after a kill';
/** The keys of an empty queue. */
const LASTING = /^queue\/[^/]+\/(counter\/\w+|events|next\/config)$/;
/** Keys that may stay if they have a time to live. */
const EXPIRING = /^(receipt|lock|staged\/done|staged\/owner)\//;

/**
 * Runs jobs of BullMQ. Each of `rounds` kills the primary, pauses the next one, and kills a worker.
 * Throws if a promise of docs/jobs.md is broken, or a worker reports an error, exits or hangs.
 */
export async function jobsUnderFaults(
  cluster: LocalCluster,
  directory: string,
  rounds: number,
  say: (line: string) => void,
): Promise<void> {
  await cluster.start(SERVERS);
  await cluster.settled(SERVERS);
  await using kvs = await connect(cluster.clientOptions);
  setDefaultBackendFactory(bullmqBackend(kvs));
  const journals: string[] = [];
  const startWorker = (): Promise<WorkerProcess> => {
    journals.push(join(directory, `worker-${journals.length + 1}.jsonl`));
    writeFileSync(journals.at(-1)!, '');
    return WorkerProcess.start(cluster, journals.at(-1));
  };
  const workers = await Promise.all(Array.from({ length: WORKERS }, startWorker));
  const statuses = () => Promise.all(workers.map((worker) => worker.status()));
  const killsMs = new Map<number, number>();
  const producer = new Producer();

  const everyWorkerContinues = async (): Promise<void> => {
    const before = await statuses();
    const continues = async () =>
      (await statuses()).every(({ completed }, at) => completed > before[at]!.completed + 20);
    await waitFor('every worker to complete jobs', PATIENCE_MS, continues, POLL_MS);
  };
  const failOver = async (what: string, fault: (primary: Daemon) => Promise<void>) => {
    await cluster.settled(SERVERS, PATIENCE_MS);
    const primary = await primaryOf(cluster, kvs);
    await fault(primary);
    await everyWorkerContinues();
    say(`${what} ${primary.name}; ${producer.additions.length} calls so far`);
  };
  const replaced = async (primary: Daemon): Promise<void> => {
    const isReplaced = async () => (await primaryOf(cluster, kvs)) !== primary;
    await waitFor('another primary', PATIENCE_MS, isReplaced, POLL_MS);
    await pause(Math.random() * 1000);
  };
  const isEmpty = async (): Promise<boolean> => {
    await statuses();
    const plans = await kvs.namespace(NAMESPACE).count({ prefix: 'bullmq/staged/plan/' });
    return plans === 0 && Object.values(await producer.queue.getJobCounts()).every((n) => n === 0);
  };

  try {
    await everyWorkerContinues();
    for (let round = 1; round <= rounds; round += 1) {
      await failOver(`${round}: kill -9`, async (primary) => {
        await primary.kill();
        coverage.count('fault kill of the primary');
        await replaced(primary);
        primary.spawn();
        await primary.ready();
      });
      await failOver(`${round}: SIGSTOP`, async (primary) => {
        primary.signal('SIGSTOP');
        coverage.count('fault pause of the primary');
        await replaced(primary);
        primary.signal('SIGCONT');
      });
      // The busiest worker, so that the kill interrupts a job.
      const busy = (await statuses()).map((status) => status.busy);
      const at = busy.indexOf(Math.max(...busy));
      await workers[at]!.kill();
      killsMs.set(workers[at]!.pid, sharedMs());
      coverage.count('fault kill of a worker');
      workers[at] = await startWorker();
    }
    await producer.stop();
    await waitFor('the queue to be empty', 2 * PATIENCE_MS, isEmpty, 1000);
    await Promise.all(workers.map((worker) => worker.status('close')));
  } finally {
    await Promise.all([producer.close(), ...workers.map((worker) => worker.kill())]);
  }

  const written = await kvs.namespace(NAMESPACE).text(WRITTEN).scan().toArray();
  const keys = new Set(written.map(({ key }) => key));
  const additions = producer.additions.map((one) =>
    one.kind === 'transaction' ? { ...one, isWritten: keys.has(one.names[0]!) } : one,
  );
  // The last line is empty, or was truncated by a kill.
  const lines = journals.flatMap((path) => readFileSync(path, 'utf8').split('\n').slice(0, -1));
  const journal = lines.map((line) => JSON.parse(line) as JournalEntry);
  const { problems, repeated } = judge(additions, journal, killsMs);
  coverage.count('run', journal.filter(({ event }) => event === 'start').length);
  coverage.count(REPEATED, repeated);
  problems.push(...(await leftovers(kvs)).map((key) => `the key ${key} is left over`));
  if (problems.length > 0) {
    throw new Error(`${problems.length} problems:\n${problems.slice(0, 20).join('\n')}`);
  }
}

async function primaryOf({ servers }: LocalCluster, { admin }: KvsClient): Promise<Daemon> {
  const { primary } = await admin.locate('bullmq/', { namespace: NAMESPACE });
  return servers.find(({ lastPorts }) => lastPorts?.listen === primary)!;
}

async function leftovers(kvs: KvsClient): Promise<string[]> {
  const keys = kvs.namespace(NAMESPACE).text('bullmq/');
  const found: string[] = [];
  for await (const { key } of keys.scan({}, { keysOnly: true })) {
    const isExpiring = EXPIRING.test(key) && (await keys.ttl(key)) !== 0;
    if (!isExpiring && !LASTING.test(key)) found.push(key);
  }
  return found;
}
