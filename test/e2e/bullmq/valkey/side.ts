// Two queues on one backend, with workers that are driven by hand, and what can be seen of them.
import { once } from 'node:events';

import type * as bullmq from 'bullmq';
import type { Job, JobType } from 'bullmq';

export type Classes = Pick<typeof bullmq, 'Queue' | 'Worker' | 'QueueEvents' | 'FlowProducer'>;
export type Event = Readonly<Record<string, unknown>>;

/** Jobs whose fields are compared at the end. More are those of one large `addBulk`. */
const MOST_READ = 40;

export const TOKEN = 'token';
/** Times to live follow the servers' clocks, so they never end in a sequence. */
export const LONG_MS = 1e9;
export const STATES = [
  'waiting',
  'prioritized',
  'delayed',
  'active',
  'waiting-children',
  'completed',
  'failed',
] as const satisfies JobType[];

/** Returns a value as JSON has it. Redis drops the fields of options that are null. */
export function plain(value: unknown): unknown {
  const text = JSON.stringify(value ?? null, (_, one: unknown) => one ?? undefined);
  return text && JSON.parse(text);
}

export class Side {
  readonly queues: bullmq.Queue[];
  readonly workers: bullmq.Worker[];
  readonly flows: bullmq.FlowProducer;
  /** Those of each queue, up to the last `mark`. */
  readonly events: Event[][];
  readonly errors: unknown[] = [];
  private readonly listeners: bullmq.QueueEvents[];

  constructor(
    { Queue, Worker, QueueEvents, FlowProducer }: Classes,
    readonly names: readonly string[],
    private readonly settings: {
      readonly connection: object;
      readonly lastEventId?: string;
      /** Lets the next check for stalled jobs run at once. */
      readonly allowCheck?: (name: string) => Promise<unknown>;
    },
  ) {
    const { connection, lastEventId } = settings;
    const ofWorker = { connection, lockDuration: LONG_MS, name: 'worker' };
    this.queues = names.map((name) => new Queue(name, { connection }));
    this.workers = names.map((name) => new Worker(name, null, ofWorker));
    this.flows = new FlowProducer({ connection });
    this.listeners = names.map((name) => {
      return new QueueEvents(name, { connection, ...(lastEventId && { lastEventId }) });
    });
    this.events = this.listeners.map((listener) => {
      const [events, emit] = [[] as Event[], listener.emit.bind(listener)];
      listener.emit = ((event: string, ...more: [never]) => {
        const [fields] = more;
        // An event with a colon repeats the one before it for the listeners of one job.
        if (!event.includes(':')) events.push({ event, ...(event === 'drained' ? {} : fields) });
        return emit(event as 'error', ...more);
      }) as never;
      return events;
    });
    for (const one of this.all) one.on('error', (error) => this.errors.push(error));
  }

  async ready(): Promise<void> {
    await Promise.all(this.all.map((one) => one.waitUntilReady()));
    await Promise.all(this.queues.map((queue) => queue.getVersion()));
  }

  async close(): Promise<void> {
    await Promise.all(this.all.map((one) => one.close()));
  }

  /** Returns a job whose methods use the worker's backend, as in a processor. */
  async job(queue: number, id: string): Promise<Job | undefined> {
    const worker = this.workers[queue] as unknown as { Job: typeof Job } & bullmq.MinimalQueue;
    return worker.Job.fromId(worker, id);
  }

  /** Waits for what a worker does after a job has finished. */
  async settle(queue: number): Promise<void> {
    await this.workers[queue]!.getBackend().getCounts([]);
  }

  /** Returns the jobs that have lost their locks. Redis marks them first, and then moves them. */
  async checkStalled(queue: number): Promise<string[]> {
    const check = async (): Promise<string[]> => {
      await this.settings.allowCheck?.(this.names[queue]!);
      return this.workers[queue]!.getBackend().moveStalledJobsToWait();
    };
    return [...(await check()), ...(await check())];
  }

  /** Returns the events of each queue since the last call. */
  takeEvents(): Promise<Event[][]> {
    return Promise.all(
      this.queues.map(async (queue, at) => {
        const published = queue.getBackend().publishEvent({ event: 'mark' }, 10_000);
        await Promise.all([once(this.listeners[at]!, 'mark'), published]);
        return this.events[at]!.splice(0).slice(0, -1);
      }),
    );
  }

  /** Returns the ids of the jobs in each state, in their order. */
  async order(queue: number): Promise<object> {
    const idsIn = async (state: JobType): Promise<[string, string[]]> => {
      const ids = await this.queues[queue]!.getRanges([state], 0, -1, true);
      // Redis lists the jobs of one millisecond by their ids.
      return [state, state === 'waiting-children' ? ids.toSorted() : ids];
    };
    return Object.fromEntries(await Promise.all(STATES.map(idsIn)));
  }

  /** Returns the jobs of a queue in their order, with all their fields, and its schedulers. */
  async contents(at: number): Promise<object> {
    const queue = this.queues[at]!;
    const order = await this.order(at);
    const ids = Object.values(order).flat() as string[];
    const jobs = await Promise.all(ids.slice(-MOST_READ).map((id) => queue.getJob(id)));
    return { order, jobs, schedulers: await queue.getJobSchedulers(), errors: this.errors };
  }

  private get all(): (NodeJS.EventEmitter & Pick<bullmq.Queue, 'close' | 'waitUntilReady'>)[] {
    return [...this.queues, ...this.workers, this.flows, ...this.listeners];
  }
}
