// BullMQ behaves on kvs as on a real Valkey, apart from the differences in docs/jobs.md.
import process from 'node:process';
import { isDeepStrictEqual } from 'node:util';

import { afterAll, beforeAll, expect, test } from '@jest/globals';
import * as bullmq from 'bullmq';
import { Redis } from 'ioredis';

import { bullmqBackend } from '../../../../src/client/adapters/bullmq.js';
import { freePorts, Spawned } from '../../../../src/tools/harness/spawned.js';
import * as fc from '../../../support/properties.js';
import { describeWith } from '../../view-stores/shared.js';
import { stage } from '../stage.js';
import { CALLS, sequence, type Sequence, type Target } from './calls.js';
import { type Classes, type Event, plain, Side } from './side.js';

/** Both backends take the time from the process. A sequence sets it, so no result has a race. */
const START_MS = Date.UTC(2030, 0, 1);
const STEP_MS = 1000;

let queues = 0;

async function outcomeOf(call: () => unknown): Promise<unknown> {
  try {
    return { value: plain(await call()) };
  } catch (error) {
    return { error: (error as Error).message };
  }
}

/** Redis removes the children first, so their parent also waits for a moment. */
function asRemovals(events: readonly Event[]): unknown {
  const removed = events.filter(({ event }) => event === 'removed').map(({ jobId }) => jobId);
  const others = events.filter(({ jobId }) => !removed.includes(jobId));
  return { removed: (removed as string[]).toSorted(), others };
}

/** Makes each call on both sides, and fails at the first difference. */
async function play({ kind, steps }: Sequence, kvs: Side, valkey: Side): Promise<void> {
  const agree = async (what: string, look: (side: Side) => unknown): Promise<void> => {
    const [ours, theirs] = await Promise.all(
      [kvs, valkey].map((one) => outcomeOf(() => look(one))),
    );
    if (!isDeepStrictEqual(ours, theirs)) expect({ [what]: ours }).toEqual({ [what]: theirs });
  };
  for (const [number, { call, at, pick, args }] of steps.entries()) {
    Date.now = () => START_MS + number * STEP_MS;
    const { on, differs, removesFlow, run } = CALLS[kind][call]!;
    const ids = on ? (await valkey.queues[at]!.getRanges([...on], 0, -1)).toSorted() : [];
    const id = ids[pick % ids.length];
    if (on && id === undefined) continue;
    const targetOn = async (side: Side): Promise<Target> => {
      const job = id === undefined ? undefined : await side.job(at, id);
      return { side, at, queue: side.queues[at]!, job: job!, number };
    };
    if (await differs?.(await targetOn(valkey), ...args)) continue;
    const what = `step ${number}, ${call} ${id ?? ''}`;
    if (removesFlow) await agree(`events before ${what}`, (side) => side.takeEvents());
    await agree(what, async (side) => run(await targetOn(side), ...args));
    await kvs.settle(at);
    if (removesFlow) {
      await agree(`events of ${what}`, async (side) => (await side.takeEvents()).map(asRemovals));
    }
  }
  await agree('events', (side) => side.takeEvents());
  for (const at of kvs.names.keys()) await agree(`queue ${at}`, (side) => side.contents(at));
}

/** Declares a test of this number of sequences. `PROPERTY_SEED` chooses them. */
export function compareWithValkey(numRuns: number, timeoutMs: number): void {
  const seed = process.env['PROPERTY_SEED'] ?? 1;
  describeWith('valkey-server')(`BullMQ beside Valkey, with PROPERTY_SEED=${seed}`, () => {
    let server: Spawned;
    let redis: Redis;

    beforeAll(async () => {
      const [port] = await freePorts(1);
      server = new Spawned('valkey-server', [
        '--bind',
        '127.0.0.1',
        '--port',
        `${port}`,
        '--save',
        '',
      ]);
      // The client connects again until the server listens.
      redis = new Redis(port!, '127.0.0.1', { maxRetriesPerRequest: null });
      await redis.on('error', () => undefined).ping();
    });

    afterAll(async () => {
      redis.disconnect();
      await server.stop();
    });

    async function compare(onKvs: Classes, drawn: Sequence): Promise<void> {
      const count = drawn.kind === 'flows' ? 2 : 1;
      const names = Array.from({ length: count }, () => `q${(queues += 1)}`);
      const allowCheck = (name: string) => redis.del(`bull:${name}:stalled-check`);
      const kvs = new Side(onKvs, names, { connection: {} });
      const valkey = new Side(bullmq, names, { connection: redis, lastEventId: '0-0', allowCheck });
      const { now } = Date;
      try {
        await Promise.all([kvs.ready(), valkey.ready()]);
        await play(drawn, kvs, valkey);
      } finally {
        Date.now = now;
        await Promise.all([kvs.close(), valkey.close()]);
      }
    }

    test(
      `${numRuns} sequences of calls have the same results, errors, events and jobs`,
      async () => {
        const onKvs = bullmq.withBackend(bullmqBackend(stage.keys)) as unknown as Classes;
        const property = fc.asyncProperty(sequence, (drawn) => compare(onKvs, drawn));
        await fc.assert(property, { numRuns });
      },
      timeoutMs,
    );
  });
}
