import { setTimeout as pause } from 'node:timers/promises';

import { FlowProducer, type JobsOptions, Queue } from 'bullmq';

import { withTransaction } from '../../../client/adapters/bullmq.js';
import { KvsError } from '../../../client/index.js';
import { coverage } from '../coverage.js';
import type { Addition } from './judge.js';
import { JOB_OPTIONS, type JobData, QUEUE, QUEUE_OPTIONS } from './queue.js';

/** Prefix of the keys that transactions write. */
export const WRITTEN = 'written/';

interface Kind {
  /** Pause between two calls. */
  readonly everyMs: number;
  readonly jobs?: number;
  readonly attempts?: number;
  add(names: string[]): Promise<unknown>;
}

const upTo = (most: number): number => Math.ceil(Math.random() * most);
const node = (name: string) => ({ name, queueName: QUEUE, data: {}, opts: JOB_OPTIONS });
const write = (name: string) => ({ do: [{ set: WRITTEN + name, value: '1' }] });
const retries = () => ({ attempts: 3, ...(upTo(2) === 1 && { backoff: upTo(200) }) });

/** Adds jobs of all kinds, each in its own loop, and notes the outcome of each call. */
export class Producer {
  readonly additions: Addition[] = [];
  readonly queue = new Queue<JobData>(QUEUE, QUEUE_OPTIONS);
  private readonly flows = new FlowProducer(QUEUE_OPTIONS);
  private isStopped = false;
  private readonly loops = Object.entries(this.kinds()).map((kind) => this.repeat(...kind));

  /** Waits for the open calls. */
  async stop(): Promise<void> {
    this.isStopped = true;
    await Promise.all(this.loops);
  }

  async close(): Promise<void> {
    this.isStopped = true;
    await Promise.all([this.queue.close(), this.flows.close()]);
  }

  private kinds(): Record<string, Kind> {
    const one =
      (options: (name: string) => JobsOptions, data: JobData = {}) =>
      ([name]: string[]) =>
        this.queue.add(name!, data, options(name!));
    return {
      plain: { everyMs: 0, add: one(() => ({})) },
      prioritized: { everyMs: 50, add: one(() => ({ priority: upTo(5) })) },
      delayed: { everyMs: 50, add: one(() => ({ delay: upTo(3000) })) },
      retried: { everyMs: 100, attempts: 3, add: one(retries, { failures: 2 }) },
      // It outlasts its first lock.
      slow: { everyMs: 3000, add: one(() => ({}), { busyMs: 35_000 }) },
      transaction: { everyMs: 20, add: one((name) => withTransaction(write(name))) },
      flow: {
        everyMs: 200,
        jobs: 4,
        add: ([parent, ...rest]) => this.flows.add({ ...node(parent!), children: rest.map(node) }),
      },
      bulk: {
        everyMs: 8000,
        jobs: 1200,
        add: (names) => this.queue.addBulk(names.map((name) => ({ name, data: {} }))),
      },
    };
  }

  private async repeat(kind: string, { everyMs, jobs = 1, attempts = 1, add }: Kind) {
    coverage.expect(`${kind} acknowledged`);
    for (let call = 0; !this.isStopped; call += 1) {
      const names = Array.from({ length: jobs }, (_, at) => `${kind}-${call}-${at}`);
      let outcome: Addition['outcome'] = 'acknowledged';
      try {
        await add(names);
      } catch (error) {
        if (!(error instanceof KvsError)) throw error;
        if (error.outcome !== 'unknown' && !error.retryable) throw error;
        outcome = error.outcome === 'unknown' ? 'unknown' : 'refused';
      }
      coverage.count(`${kind} ${outcome}`);
      this.additions.push({ kind, names, outcome, attempts });
      await pause(everyMs);
    }
  }
}
