// Options, ids and data as programs pass them, also against BullMQ's types.
import * as fc from '../../../support/properties.js';
import { LONG_MS } from './side.js';

// oxlint-disable-next-line no-explicit-any -- The values break BullMQ's types on purpose.
export type Loose = any;

/** Each field is absent in most records, so that a few options meet at a time. */
export function some(fields: Record<string, fc.Arbitrary<unknown>>, odds = 3): fc.Arbitrary<Loose> {
  const rare = Object.entries(fields).map(([name, value]) => {
    const absent = { arbitrary: fc.constant(undefined), weight: odds };
    return [name, fc.oneof(absent, { arbitrary: value, weight: 1 })] as const;
  });
  return fc.record(Object.fromEntries(rare)).map((all) => {
    return Object.fromEntries(Object.entries(all).filter(([, value]) => value !== undefined));
  });
}

export const oneOf = (...values: unknown[]): fc.Arbitrary<Loose> => fc.constantFrom(...values);

/** Returns numbers that are sometimes text, as they come from a URL or the environment. */
export const numbers = (...values: number[]) => oneOf(...values, ...values, ...values.map(String));

export const flag = fc.boolean();
const IDS = ['a', 'b', 'a/b', '50%', 'with space', 'é😀', '1.5', '07', '7'];
const jobId = oneOf(...IDS);
export const deduplicationId = oneOf('d', 'd', 'd', 'e/f', 5);
export const schedulerId = oneOf('s', 's', 'a/b c', 42);
export const priority = oneOf(0, 1, 1, 2, 2, 2 ** 21 - 1);
/** Each call takes a second. */
export const delay = oneOf(0, 1, 2000, 3000, 3000, 2500.5, 60_000, -5);
export const index = numbers(0, 0, 1, 2, 9, -1, -1, -2);

/** Stands for a large value, which would hide the rest of a counterexample. */
export const LARGE = '900 kB of quotes';
export const data = fc.oneof(
  {
    arbitrary: oneOf(1, 0, '', null, undefined, false, [], { a: [1, '"\\\n'] }, 'é😀\0'),
    weight: 150,
  },
  { arbitrary: oneOf(LARGE), weight: 1 },
);

export function expanded(value: unknown): unknown {
  return value === LARGE ? '"'.repeat(450_000) : value;
}

const keepsAll = oneOf(true, false, null, 0, -1, { count: 0 }, { age: null }, { count: null }, {});
const keepsSome = oneOf(1, 2, { count: 1 }, { age: 3 }, { age: 0 }, { age: '3', count: 2 });

const deduplication = fc
  .tuple(
    deduplicationId,
    some({ ttl: oneOf(LONG_MS, LONG_MS, 0), extend: flag, replace: flag, reschedule: flag }, 1),
    some({ keepLastIfActive: oneOf(true) }, 1),
  )
  .map(([id, ...more]) => Object.assign({ id }, ...more));

const ofAnyJob = {
  priority,
  lifo: oneOf(true, true, false, 1),
  attempts: oneOf(2, 3, '2', 0),
  backoff: oneOf(2000, 0, { type: 'exponential', delay: 1000 }, { type: 'fixed', delay: '2000' }),
  keepLogs: numbers(1, 2, 0),
  stackTraceLimit: oneOf(0, 1),
  removeOnComplete: fc.oneof(keepsAll, keepsSome),
  removeOnFail: keepsAll,
};

const towardsParent = oneOf(
  {},
  {},
  { failParentOnFailure: true },
  { continueParentOnFailure: true },
  { ignoreDependencyOnFailure: true },
  { removeDependencyOnFailure: true },
);

const merged = (...parts: fc.Arbitrary<object>[]): fc.Arbitrary<Loose> =>
  fc.tuple(...parts).map((all) => Object.assign({}, ...all));

/**
 * kvs removes the excess of failed jobs just after a job has failed, and Redis during that. With
 * flows, that would change the moment at which the parent of a removed job begins to wait.
 */
export function jobOptions(hasFlows: boolean): fc.Arbitrary<Loose> {
  // Redis does not find the jobs of a flow whose id has a colon, when it removes them.
  const id = hasFlows ? jobId : oneOf(...IDS, 'x:y:z');
  const removeOnFail = hasFlows ? keepsAll : fc.oneof(keepsAll, keepsSome);
  return merged(
    some({ ...ofAnyJob, removeOnFail, delay, jobId: id }),
    some({ deduplication }, hasFlows ? 5 : 1),
    // In Redis, a kept job with a negative delay is delayed until the next claim.
  ).filter((opts) => !(opts.delay < 0 && opts.deduplication?.keepLastIfActive));
}

export const childOptions = merged(some({ ...ofAnyJob, delay, jobId }, 4), towardsParent);
export const templateOptions = some(ofAnyJob);

export interface Node {
  readonly queue: number;
  readonly opts: object;
  readonly children?: readonly Node[];
}

const queue = oneOf(0, 0, 0, 1);
/** No other job is due in the same millisecond, in which Redis would put a parent first. */
const parentOptions = merged(some({ ...ofAnyJob, delay: oneOf(1700) }, 4), towardsParent);
const leaf = fc.record({ queue, opts: childOptions });
const parentOf = (child: fc.Arbitrary<Node>): fc.Arbitrary<Node> =>
  fc.record({
    queue,
    opts: parentOptions,
    children: fc.array(child, { minLength: 1, maxLength: 3 }),
  });

export const flow = parentOf(fc.oneof(leaf, leaf, leaf, parentOf(leaf)));

export const repeat = merged(
  oneOf({ every: 5000 }, { every: 5000 }, { every: 2000 }, { pattern: '*/10 * * * * *' }),
  some({ limit: oneOf(1, 2), offset: oneOf(300), tz: oneOf('Asia/Tokyo') }),
);
