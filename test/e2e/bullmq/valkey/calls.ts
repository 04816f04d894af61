// The calls of a sequence. A step is data, so that a counterexample can be printed and shrunk.
import { type FlowJob, type Job, type JobType, type Queue, UnrecoverableError } from 'bullmq';

import * as fc from '../../../support/properties.js';
import { LONG_MS, type Side, STATES, TOKEN } from './side.js';
import * as values from './values.js';

const { data, expanded, flag, index, numbers, oneOf, some } = values;

export interface Step {
  readonly call: string;
  /** The index of its queue. */
  readonly at: number;
  /** Chooses one of the jobs that the call applies to. */
  readonly pick: number;
  readonly args: values.Loose[];
}

/** What a call gets. `job` exists if the call has `on`. */
export interface Target {
  readonly side: Side;
  readonly at: number;
  readonly queue: Queue;
  readonly job: Job;
  /** The number of the step. */
  readonly number: number;
}

interface Call {
  /** Its share of the steps. Default: 1. */
  readonly weight?: number;
  /** The states of the jobs that it is made on. Without such a job, the step is skipped. */
  readonly on?: readonly JobType[];
  readonly args?: readonly fc.Arbitrary<unknown>[];
  /** True if Valkey's state leads to a difference that docs/jobs.md lists. */
  readonly differs?: (target: Target, ...args: values.Loose[]) => Promise<boolean>;
  /** True if it removes a flow, whose jobs Redis passes in no particular order. */
  readonly removesFlow?: boolean;
  run(target: Target, ...args: values.Loose[]): unknown;
}

const ACTIVE = ['active'] as const;
const take = ({ side, at }: Target, token = TOKEN) =>
  side.workers[at]!.getNextJob(token, { block: false });

/** Passes a numeric id as a number. */
const idOf = ({ id }: Job): string => (String(Number(id)) === id ? Number(id) : id) as string;

/** Returns the job that a worker has claimed with the end of another one. */
function nextIn(result: unknown): unknown {
  const [job, id] = (result ?? []) as unknown[];
  return job ? id : null;
}

function fail(job: Job, isFinal: boolean, fetchNext: boolean): Promise<unknown> {
  const error = isFinal ? new UnrecoverableError('final') : new Error('"failed"');
  return job.moveToFailed(Object.assign(error, { stack: 'stack' }), TOKEN, fetchNext).then(nextIn);
}

function flowOf(side: Side, { queue, opts, children }: values.Node, id: string): FlowJob {
  const nodes = children?.map((child, at) => flowOf(side, child, `${id}.${at}`));
  const node = { name: id, queueName: side.names[queue]!, opts: { jobId: id, ...opts } };
  return { ...node, ...(nodes && { children: nodes }) };
}

const sorted = (list: string[] = []): string[] => list.toSorted();

function callsOf(hasFlows: boolean): Record<string, Call> {
  const options = values.jobOptions(hasFlows);
  const ofFlows = hasFlows ? 1 : 0;
  return {
    add: {
      weight: hasFlows ? 6 : 16,
      args: [oneOf('job', 'job', '', 7), data, options],
      run: ({ queue }, name, value, opts) => queue.add(name, expanded(value), opts),
    },
    addBulk: {
      weight: 3,
      args: [fc.array(options, { maxLength: 4 })],
      run: ({ queue }, all: object[]) =>
        queue
          .addBulk(all.map((opts) => ({ name: 'job', data: 1, opts: opts as never })))
          .then((jobs) => jobs.map(({ id }) => id)),
    },
    /** More jobs than one commit promotes, or than one transaction adds. */
    addMany: {
      weight: 0.25,
      args: [oneOf(40, 40, 130), oneOf(0, 1000, 1000)],
      run: async ({ queue }, length, delay) => {
        const jobs = Array.from({ length }, (_, at) => {
          return { name: 'job', data: at, opts: { delay, priority: at < length - 2 ? 2 : at % 2 } };
        });
        return (await queue.addBulk(jobs)).map(({ id }) => id);
      },
    },
    addFlow: {
      weight: 7 * ofFlows,
      args: [values.flow],
      run: async ({ side, number }, node) =>
        void (await side.flows.add(flowOf(side, node, `f${number}`))),
    },
    addChild: {
      weight: 3 * ofFlows,
      on: ['active', 'waiting-children'],
      args: [oneOf(0, 1), values.childOptions],
      // A job that is its own child would wait for ever. For colons, see `jobOptions`.
      differs: async ({ job }, _, { jobId }) => job.id === jobId || job.id!.includes(':'),
      run: ({ side, job }, at, opts) => {
        const parent = { id: idOf(job), queue: job.queueQualifiedName };
        return side.queues[at]!.add('child', 1, { ...opts, parent }).then(({ id }) => id);
      },
    },
    take: { weight: 14, run: (target) => take(target) },
    takeAndComplete: {
      weight: 4,
      run: async (target) => (await take(target))?.moveToCompleted(1, TOKEN, false).then(nextIn),
    },
    takeAndFail: {
      weight: 4,
      run: async (target) => {
        const job = await take(target);
        return job && fail(job, false, false);
      },
    },
    /** The token 0 takes no lock. */
    takeAndStall: {
      weight: 3,
      run: async (target) => [
        (await take(target, '0'))?.id,
        await target.side.checkStalled(target.at),
      ],
    },
    complete: {
      weight: 7,
      on: ACTIVE,
      args: [
        oneOf(1, 0, null, undefined, '', { a: '"' }),
        oneOf(TOKEN, TOKEN, TOKEN, 'other'),
        flag,
      ],
      run: ({ job }, value, token, fetchNext) =>
        job.moveToCompleted(value, token, fetchNext).then(nextIn),
    },
    completeAny: {
      on: STATES,
      run: ({ job }) => job.moveToCompleted(1, TOKEN, false).then(nextIn),
    },
    fail: {
      weight: 6,
      on: ACTIVE,
      args: [flag, flag],
      run: ({ job }, isFinal, next) => fail(job, isFinal, next),
    },
    moveToWait: {
      weight: 3,
      on: ACTIVE,
      run: async ({ job }) => (await job.moveToWait(TOKEN)) > 0,
    },
    moveToDelayed: {
      weight: 2,
      on: ACTIVE,
      args: [values.delay],
      run: ({ job }, delay) => job.moveToDelayed(Date.now() + delay, TOKEN),
    },
    moveToWaitingChildren: {
      weight: 3 * ofFlows,
      on: ACTIVE,
      run: ({ job }) => job.moveToWaitingChildren(TOKEN),
    },
    extendLock: {
      on: STATES,
      args: [oneOf(TOKEN, 'other'), numbers(LONG_MS)],
      run: ({ job }, token, ms) => job.extendLock(token, ms),
    },
    promote: { weight: 2, on: ['delayed', 'waiting'], run: ({ job }) => job.promote() },
    changeDelay: {
      weight: 2,
      on: ['delayed', 'prioritized'],
      args: [numbers(0, 2000, 3000, -1)],
      run: ({ job }, delay) => job.changeDelay(delay),
    },
    changePriority: {
      weight: 4,
      on: STATES,
      args: [some({ priority: numbers(0, 1, 2), lifo: flag }, 1)],
      run: ({ job }, opts) => job.changePriority(opts),
    },
    retry: {
      weight: 3,
      on: ['failed', 'completed'],
      args: [
        oneOf('failed', 'completed'),
        some({ resetAttemptsMade: flag, resetAttemptsStarted: flag }, 1),
      ],
      run: ({ job }, state, opts) => job.retry(state, opts),
    },
    remove: {
      weight: 3,
      on: STATES,
      args: [flag],
      removesFlow: hasFlows,
      run: ({ queue, job }, removeChildren) => queue.remove(idOf(job), { removeChildren }),
    },
    removeUnprocessedChildren: {
      weight: ofFlows,
      on: ['waiting-children', 'active'],
      removesFlow: true,
      run: ({ job }) => job.removeUnprocessedChildren(),
    },
    removeChildDependency: {
      weight: 2 * ofFlows,
      on: STATES,
      run: ({ job }) => job.parentKey && job.removeChildDependency(),
    },
    dependencies: {
      weight: 2 * ofFlows,
      on: ['waiting-children', 'active', 'waiting'],
      run: async ({ job }) => {
        const { unprocessed, failed, ...others } = await job.getDependencies();
        const counts = await job.getDependenciesCount();
        return [sorted(unprocessed), sorted(failed), others, counts, await job.getChildrenValues()];
      },
    },
    removeOwnDeduplicationKey: { on: STATES, run: ({ job }) => job.removeDeduplicationKey() },
    removeDeduplicationKey: {
      args: [values.deduplicationId],
      run: async ({ queue }, id) => [
        await queue.getDeduplicationJobId(id),
        await queue.removeDeduplicationKey(id),
      ],
    },
    /** Adds a job that is kept while the holder of its deduplication id runs. */
    keepLast: {
      weight: 2,
      on: ACTIVE,
      args: [some({ priority: values.priority, delay: oneOf(2000) })],
      run: ({ queue, job }, opts) => {
        const deduplication = { id: job.deduplicationId ?? 'd', keepLastIfActive: true };
        return queue.add('kept', 1, { ...opts, deduplication });
      },
    },
    updateData: {
      on: STATES,
      args: [data],
      run: ({ job }, value) => job.updateData(expanded(value)),
    },
    updateProgress: {
      on: STATES,
      args: [oneOf(0, 50, '50', { a: 1 }, true, NaN)],
      run: ({ queue, job }, progress) => queue.updateJobProgress(idOf(job), progress),
    },
    logs: {
      weight: 2,
      on: STATES,
      args: [fc.array(oneOf('row', '', 5, '"\n'), { maxLength: 4 }), index, index, flag],
      run: async ({ queue, job }, rows: string[], start, end, asc) => {
        for (const row of rows) await queue.addJobLog(idOf(job), row, job.opts.keepLogs);
        // Redis joins text to a number here.
        const [first, last] = asc ? [start, end] : [Number(start), Number(end)];
        return queue.getJobLogs(idOf(job), first, last, asc);
      },
    },
    clearLogs: {
      on: STATES,
      args: [oneOf(undefined, 0, 1, '1')],
      run: ({ queue, job }, keep) => job.clearLogs(keep).then(() => queue.getJobLogs(job.id!)),
    },
    getJobs: {
      weight: 2,
      args: [
        fc.subarray(
          STATES.filter((one) => one !== 'waiting-children'),
          { minLength: 1 },
        ),
        index,
        index,
        flag,
      ],
      run: async ({ queue }, ...args: Parameters<Queue['getJobs']>) =>
        (await queue.getJobs(...args)).map(({ id }) => id),
    },
    getState: {
      weight: 2,
      on: STATES,
      run: async ({ queue, job }) => {
        // Redis returns the id as it was given.
        const found = { ...(await queue.getJob(idOf(job)))?.toJSON(), id: job.id };
        return [found, await queue.getJobState(idOf(job)), await job.isWaiting()];
      },
    },
    getCounts: {
      run: ({ queue }) =>
        Promise.all([
          queue.getJobCounts(...STATES, 'repeat'),
          queue.getCountsPerPriority([0, 1, 2]),
          queue.isMaxed(),
          queue.getMeta(),
          queue.getRateLimitTtl().then(Math.sign),
        ]),
    },
    order: { weight: 3, run: ({ side, at }) => side.order(at) },
    drain: { weight: 0.5, args: [flag], run: ({ queue }, delayed) => queue.drain(delayed) },
    clean: {
      args: [
        numbers(0, 4000),
        oneOf('wait', 'waiting', 'prioritized', 'delayed', 'active', 'paused'),
      ],
      run: ({ queue }, grace, type) => queue.clean(grace, 0, type),
    },
    cleanFinished: {
      args: [numbers(0, 4000), numbers(0, 1, 2), oneOf('completed', 'failed')],
      run: ({ queue }, ...args: Parameters<Queue['clean']>) => queue.clean(...args),
    },
    retryJobs: {
      args: [oneOf('failed', 'completed'), oneOf(0, 3000), flag, oneOf(1, 1000)],
      run: ({ queue }, state, ageMs, asText, count) => {
        const timestamp = (asText ? String : Number)(Date.now() - ageMs) as number;
        return queue.retryJobs({ state, timestamp, count });
      },
    },
    promoteJobs: { run: ({ queue }) => queue.promoteJobs() },
    pause: { weight: 0.5, run: ({ queue }) => queue.pause() },
    resume: { run: ({ queue }) => queue.resume() },
    setGlobalConcurrency: {
      weight: 0.5,
      args: [numbers(1, 2, 0)],
      run: ({ queue }, most) => queue.setGlobalConcurrency(most),
    },
    setGlobalRateLimit: {
      weight: 0.5,
      args: [numbers(1, 3, 0)],
      run: ({ queue }, most) => queue.setGlobalRateLimit(most, LONG_MS),
    },
    removeLimits: {
      run: async ({ queue }) => [
        await queue.removeGlobalConcurrency(),
        await queue.removeGlobalRateLimit(),
        await queue.removeRateLimitKey(),
      ],
    },
    upsertJobScheduler: {
      weight: 3,
      args: [
        values.schedulerId,
        values.repeat,
        some({ name: oneOf('tick'), data: oneOf(1, { a: '"' }), opts: values.templateOptions }, 1),
      ],
      differs: async ({ queue }, id, { pattern }) => {
        const begun = await queue.getRanges(['active', 'completed', 'failed'], 0, -1);
        return (
          (pattern && begun.some((one) => one.startsWith(`repeat:${id}:`))) || queue.isPaused()
        );
      },
      run: ({ queue }, id, repeat, template) => queue.upsertJobScheduler(id, repeat, template),
    },
    removeJobScheduler: {
      args: [values.schedulerId],
      run: ({ queue }, id) => queue.removeJobScheduler(id),
    },
  };
}

export const CALLS = { plain: callsOf(false), flows: callsOf(true) } as const;

function stepsOf(kind: keyof typeof CALLS): fc.Arbitrary<Step[]> {
  const at = kind === 'flows' ? oneOf(0, 0, 0, 1) : oneOf(0);
  const choices = Object.entries(CALLS[kind]).map(([call, { weight = 1, args = [] }]) => {
    const step = { call: fc.constant(call), at, pick: fc.nat(11), args: fc.tuple(...args) };
    return { arbitrary: fc.record(step), weight: 4 * weight };
  });
  return fc.array(fc.oneof(...choices), { maxLength: 60, size: 'max' });
}

export interface Sequence {
  readonly kind: keyof typeof CALLS;
  readonly steps: readonly Step[];
}

export const sequence: fc.Arbitrary<Sequence> = fc.oneof(
  ...(['plain', 'flows'] as const).map((kind) => {
    return fc.record({ kind: fc.constant(kind), steps: stepsOf(kind) });
  }),
);
