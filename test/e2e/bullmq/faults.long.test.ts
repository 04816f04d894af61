import { once } from 'node:events';

import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { type Fault, jobsOf, numbers, processWith, type Queue, stage, until } from './stage.js';

const unknown = (): KvsError => KvsError.ofCode(Code.OutcomeUnknown, 'injected');

test.each(['took effect', 'arrives late', 'has left the history'])(
  'each job is added and runs once if a commit without an answer %s',
  async (kind) => {
    let [commits, late]: [number, (() => Promise<unknown>) | null] = [0, null];
    const fault: Fault = async (request, send) => {
      if (request.includes('/queue/') && request.includes('receipt/') && commits++ % 2 === 0) {
        if (kind === 'arrives late') late = send;
        else await send();
        const isGone = kind === 'has left the history';
        throw isGone ? KvsError.ofCode(Code.AlreadyResolved, 'injected') : unknown();
      }
      const [answer, copy] = [await send(), late];
      late = null;
      await copy?.();
      return answer;
    };
    const queue = processWith(fault).queue();
    for (const at of numbers(10)) await queue.add('job', at);
    const [ran, errors]: [unknown[], unknown[]] = [[], []];
    commits = 0;
    const worker = processWith(fault).worker((job) => ran.push(job.data));
    worker.on('error', (error) => errors.push(error));
    await until(async () => (await queue.getCompletedCount()) >= 10);
    expect({ ran, errors, left: await queue.count() }).toEqual({
      ran: numbers(10),
      errors: [],
      left: 0,
    });
  },
);

test('in an outage a worker waits with its result, and a queue reports the outcome', async () => {
  let [isDown, refused] = [false, 0];
  const app = processWith((_, send) => (isDown ? (refused++, Promise.reject(unknown())) : send()));
  const queue = app.queue();
  await queue.add('job', 1);
  const worker = app.worker(() => (isDown = true));
  await until(() => refused > 3);
  await expect(queue.add('job', 2)).rejects.toMatchObject({ outcome: 'unknown' });
  isDown = false;
  expect((await once(worker, 'completed'))[0]).toMatchObject({ data: 1, attemptsStarted: 1 });
});

test('a worker stores a result although it loses each claim to another process', async () => {
  const rival = processWith();
  const queue = rival.queue();
  const first = await queue.add('job', 'first');
  await queue.add('job', 'next');
  const thief = rival.worker(null);
  let isRobbed = false;
  const fault: Fault = async (request, send) => {
    if (isRobbed && /\\"event\\":\\"active/.test(request)) {
      await thief.getNextJob('token');
      await queue.add('job', 'next');
    }
    return send();
  };
  processWith(fault).worker(() => (isRobbed = true));
  await until(() => first.isCompleted());
  expect(await queue.getCompletedCount()).toBe(1);
  isRobbed = false;
});

test('a listener reports events that were compacted, and continues', async () => {
  const app = processWith();
  const [queue, lastEventId] = [app.queue(), `${(await stage.keys.set('a', '')).version}-0`];
  for (const at of numbers(2)) await queue.add('job', at);
  await stage.keys.compact(await stage.keys.revision());
  const events = app.events({ lastEventId });
  expect((await once(events, 'error'))[0]).toMatchObject({ code: 'COMPACTED' });
  const [[event]] = await Promise.all([once(events, 'added'), queue.add('later', 1)]);
  expect(event).toMatchObject({ name: 'later' });
});

describe('a large operation whose scans outlast the history', () => {
  /** Returns a queue whose scans lose their revision after two entries, as they can at a quota. */
  function forgetfulQueue(): Queue {
    const handle = stage.keys.text();
    const scan = handle.scan.bind(handle);
    async function* cut(entries: AsyncIterable<unknown>): AsyncGenerator<unknown> {
      let left = 2;
      for await (const entry of entries) {
        if (left-- === 0) throw KvsError.ofCode(Code.Compacted, 'injected');
        yield entry;
      }
    }
    handle.scan = ((range, options) => {
      return options?.limit ? scan(range, options) : cut(scan(range, options ?? {}));
    }) as typeof scan;
    return processWith(undefined, { json: handle.json, text: () => handle } as never).queue();
  }

  const children = jobsOf(5).map((job) => ({ ...job, queueName: 'q' }));

  test.each<[string, (queue: Queue) => Promise<unknown>]>([
    ['drain', (queue) => queue.drain()],
    ['clean', (queue) => queue.clean(0, 0, 'wait')],
    ['remove', (queue) => queue.remove('parent')],
    ['obliterate', (queue) => queue.obliterate()],
  ])('%s removes all jobs', async (_, call) => {
    const flow = { name: 'parent', queueName: 'q', opts: { jobId: 'parent' }, children };
    await processWith().flows().add(flow);
    await call(forgetfulQueue());
    expect(await stage.keys.count({ prefix: 'bullmq/queue/bull:q/job/' })).toBe(0);
  });

  test('promoteJobs keeps the order', async () => {
    const queue = processWith().queue();
    await queue.addBulk(jobsOf(5).map((job) => ({ ...job, opts: { delay: 3_600_000 } })));
    await forgetfulQueue().promoteJobs();
    expect((await queue.getWaiting()).map(({ data }) => data)).toEqual(numbers(5));
  });
});

describe('a large operation whose process dies', () => {
  /** Lets `count` commits that contain `text` pass, and none after them. Ends the owner's time. */
  async function crash(
    text: string,
    count: number,
    begin: (app: ReturnType<typeof processWith>) => Promise<unknown>,
  ): Promise<void> {
    let left = count;
    const app = processWith(async (request, send) => {
      if (left === 0) throw KvsError.ofProcess('CLOSED', 'the process has died', '');
      const answer = await send();
      if (answer.succeeded && request.includes(text)) left -= 1;
      return answer;
    });
    await expect(begin(app)).rejects.toThrow(/has died/);
    await stage.keys.clear({ prefix: 'bullmq/staged/owner/' });
  }

  async function recover(): Promise<void> {
    processWith().worker(() => 1, { stalledInterval: 50 }, 'other');
    await until(async () => (await stage.keys.count({ prefix: 'bullmq/staged/plan/' })) === 0);
    expect(await stage.keys.count({ prefix: 'bullmq/staged/tasks/' })).toBe(0);
  }

  const children = jobsOf(400).map((job) => ({ ...job, queueName: 'q' }));
  const flow = { name: 'parent', queueName: 'q', opts: { jobId: 'parent' }, children };

  test('adds no job before its commit', async () => {
    await crash('staged/tasks/', 1, (app) => app.queue().addBulk(jobsOf(1500)));
    await recover();
    expect(await processWith().queue().count()).toBe(0);
  });

  test('adds all jobs in their order after its commit', async () => {
    await crash('staged/done/', 2, (app) => app.queue().addBulk(jobsOf(1500)));
    await recover();
    const jobs = await processWith().queue().getWaiting();
    expect(jobs.map(({ data }) => data)).toEqual(numbers(1500));
  });

  test('runs a parent only after all its children', async () => {
    const queue = processWith().queue();
    const options = { concurrency: 16, skipStalledCheck: true };
    await crash('staged/done/', 1, (app) => app.flows().add(flow));
    processWith().worker(async (job) => Object.keys(await job.getChildrenValues()).length, options);
    await until(async () => (await queue.getJobCountByTypes('waiting', 'active')) === 0);
    expect(await queue.getJobState('parent')).toBe('waiting-children');
    await recover();
    await until(async () => (await queue.getJobState('parent')) === 'completed');
    expect((await queue.getJob('parent'))?.returnvalue).toBe(400);
  });

  test.each(['remove', 'drain', 'clean'])('finishes a %s of a flow', async (call) => {
    await processWith().flows().add(flow);
    await crash('staged/done/', 1, (app) => {
      if (call === 'clean') return app.queue().clean(0, 0, 'wait');
      return call === 'drain' ? app.queue().drain() : app.queue().remove('parent');
    });
    await recover();
    expect(await stage.keys.count({ prefix: 'bullmq/queue/bull:q/job/' })).toBe(0);
  });

  test('releases the parent of an obliterated queue, and spares later jobs', async () => {
    const app = processWith();
    await app.flows().add({ ...flow, queueName: 'parents' });
    await crash('staged/done/', 1, (dying) => dying.queue().obliterate());
    await app.queue().add('later', 1);
    await recover();
    expect(await app.queue('parents').getJobState('parent')).toBe('waiting');
    expect(await app.queue().getJobs()).toMatchObject([{ name: 'later' }]);
  });
});

test('drain removes a flow that is deeper than a transaction', async () => {
  const app = processWith();
  const chain = (depth: number): { name: string; queueName: string } => {
    return { name: 'job', queueName: 'q', ...(depth > 0 && { children: [chain(depth - 1)] }) };
  };
  await app.flows().add(chain(150));
  await app.queue().drain();
  expect(await app.queue().count()).toBe(0);
});
