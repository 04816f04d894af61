// Calls of one client on one key take effect in the order of the calls (D8).
import { afterEach, describe, expect, jest, test } from '@jest/globals';

import { Code } from '../../src/core/common/codes.js';
import {
  ConditionKind,
  NO_SUCH_VERSION,
  Operation,
  type Result,
} from '../../src/core/common/operation.js';
import { isRead, OperationKind } from '../../src/core/common/operation-kinds.js';
import { only, type Step } from '../../src/core/common/ordered.js';
import { bothOf, NO_CONTEXT } from '../../src/core/common/session-context.js';
import { FIRST_ORDERED, keyIn } from '../../src/core/view/namespace.js';
import type { LogRow } from '../../src/core/view/view.js';
import { toBytes, toText } from '../../src/tools/checkers/history.js';
import { Prng } from '../../src/tools/checkers/prng.js';
import { text, threeServers } from '../core/cluster.js';
import { put, transaction } from '../core/ordered/namespace.js';
import { following, rowOf, withBuckets } from '../core/views.js';
import { until } from '../transport/support.js';
import { CAUSAL, type Fate, Machines } from './machines.js';

const { Add, Delete, Expire, Get, GetR, OrderedWrite, SetR } = OperationKind;
const ONE_LOG = [withBuckets(rowOf(1, [1, 2, 3]), [0, 1])];
const TWO_LOGS = [rowOf(1, [1, 2, 3]), withBuckets(rowOf(1, [2, 3, 1]), [1])];
const SPACES = { hashed: 0, causal: CAUSAL, ordered: FIRST_ORDERED };
const KINDS = ['hashed', 'ordered', 'causal'] as const;
const KEYS = ['a', 'b', 'c'];
const FATES: Fate[] = ['overloaded', 'late', 'forwarded'];
const BREAKS: Fate[] = ['lost', 'unanswered'];
const UNMET = { condition: ConditionKind.IfVersion, ifVersion: NO_SUCH_VERSION };

const callers: Caller[] = [];

afterEach(() => {
  for (const { machines } of callers.splice(0)) machines.router.close();
  jest.restoreAllMocks();
});

/** Makes calls in one namespace, as a session if that is causal. */
class Caller {
  readonly machines: Machines;
  private context = { ...NO_CONTEXT, epoch: 1 };

  constructor(
    readonly kind: keyof typeof SPACES,
    rows: readonly LogRow[] = ONE_LOG,
  ) {
    this.machines = new Machines(rows);
    callers.push(this);
  }

  call(kind: OperationKind, key: string, more: Partial<Operation> = {}): Promise<Result> {
    const { router } = this.machines;
    const { numbering } = router;
    const clientSequence = isRead(kind) ? 0 : numbering.next();
    const { id: client, resolvedBelow } = numbering;
    const context = this.kind === 'hashed' ? null : this.context;
    const own = { client, clientSequence, resolvedBelow, context, timeoutMs: 60_000 };
    const operation = Operation.of({ kind, key: keyIn(SPACES[this.kind], key), ...own, ...more });
    return new Promise((resolve) => {
      const done = (result: Result): void => {
        numbering.resolve(clientSequence);
        this.context = bothOf(this.context, result.context ?? NO_CONTEXT);
        resolve(result);
      };
      router.submit(operation, { done });
    });
  }

  set(key: string, value: number, more: Partial<Operation> = {}): Promise<Result> {
    return this.call(OperationKind.Set, key, { value: toBytes(`${value}`), ...more });
  }

  add(key: string): Promise<Result> {
    if (this.kind === 'ordered') return this.transact([{ type: 'add', key, amount: 1 }]);
    return this.call(Add, key, { value: toBytes('1') });
  }

  setr(keys: readonly string[], value: number): Promise<Result> {
    if (this.kind === 'ordered') return this.transact(keys.map((key) => put(key, `${value}`)));
    const write = { value: toBytes(`${value}`), condition: ConditionKind.None, ifVersion: 0 };
    return this.call(SetR, keys[0]!, { writes: keys.map((key) => ({ key, ...write })) });
  }

  transact(steps: readonly Step[]): Promise<Result> {
    return this.call(OrderedWrite, '', { ordered: transaction(steps) });
  }
}

/** Checks the result of a call against a sequential model, and applies the call to it. */
type Judge = (model: Map<string, string>) => Promise<void>;

function judged(
  call: Promise<Result>,
  check: (model: Map<string, string>, result: Result) => unknown,
): Judge {
  return async (model) => {
    const result = await call;
    // A change of the primary may abort a transaction across logs.
    if (result.code === Code.Conflict) return;
    expect(result).toMatchObject({ code: Code.Ok, detail: '' });
    check(model, result);
  };
}

function randomCall(caller: Caller, random: Prng, value: number, deletes: boolean): Judge {
  const key = random.pick(KEYS);
  const keys = KEYS.filter((one) => one === key || random.chance(0.5));
  const draw = random.whole(0, caller.kind === 'causal' ? 4 : 9);
  if (draw < 2) return judged(caller.set(key, value), (model) => model.set(key, `${value}`));
  if (draw === 2 && deletes) return judged(caller.call(Delete, key), (model) => model.delete(key));
  if (draw < 5) {
    return judged(caller.call(Get, key), (model, result) => {
      expect(text(result)).toBe(model.get(key) ?? null);
    });
  }
  if (draw < 7) {
    return judged(caller.add(key), (model) => model.set(key, `${Number(model.get(key) ?? 0) + 1}`));
  }
  if (draw === 7) {
    return judged(caller.setr(keys, value), (model) => {
      for (const one of keys) model.set(one, `${value}`);
    });
  }
  if (draw === 8 && caller.kind === 'hashed' && random.chance(0.5)) {
    return judged(caller.call(Expire, key, { ttlMs: 1e9 }), (model, { found }) => {
      expect(found).toBe(model.has(key));
    });
  }
  if (draw === 8) {
    const refused = caller.set(key, value, UNMET);
    return async () => expect((await refused).code).not.toBe(Code.Ok);
  }
  if (caller.kind === 'ordered') {
    const range = random.chance(0.5) ? { start: key, end: '' } : only(key);
    return judged(caller.transact([{ type: 'delete', range }]), (model) => {
      for (const one of KEYS) if (one === key || (one > key && range.end === '')) model.delete(one);
    });
  }
  return judged(caller.call(GetR, keys[0]!, { reads: { keys, holdMs: 0 } }), (model, result) => {
    const found = new Map(result.records.map((one) => [one.key, toText(one.value)]));
    expect(keys.map((one) => found.get(one))).toEqual(keys.map((one) => model.get(one)));
  });
}

describe.each(KINDS)('%s keys', (kind) => {
  test.each([1, 2, 3])(
    'unawaited calls equal a sequence, despite faults (seed %i)',
    async (seed) => {
      const random = new Prng(seed);
      const caller = new Caller(kind, seed === 1 ? ONE_LOG : TWO_LOGS);
      const { machines } = caller;
      // Once a tombstone is gone, the retry of a causal write after a broken link ends as unknown.
      const deletes = kind !== 'causal' || seed === 1;
      const fates = kind === 'causal' && deletes ? FATES : [...FATES, ...BREAKS];
      machines.fate = () => (random.chance(0.15) ? random.pick(fates) : 'served');
      const judges: Judge[] = [];
      const [whole] = ONE_LOG;
      const halves = [0, 1].map((at) => ({ ...whole!, epoch: 2, log: 7 + at, buckets: [at] }));
      const turned = TWO_LOGS.map((row) => ({
        ...row,
        epoch: 2,
        replicas: row.replicas.toReversed(),
      }));
      const { promise: all, resolve } = Promise.withResolvers<void>();
      const more = (): void => {
        for (let left = random.whole(0, 8); left > 0 && judges.length < 200; left -= 1) {
          if (judges.push(randomCall(caller, random, judges.length, deletes)) !== 100) continue;
          // The log is split, or the primaries change.
          machines.adopt(2, seed === 1 ? following(ONE_LOG, halves) : turned);
        }
        if (judges.length === 200) resolve();
      };
      const judge = async (): Promise<void> => {
        await all;
        const model = new Map<string, string>();
        for (const one of judges) await one(model);
        const values = await Promise.all(
          KEYS.map(async (key) => text(await caller.call(Get, key))),
        );
        expect(values).toEqual(KEYS.map((key) => model.get(key) ?? null));
      };
      await machines.until(judge(), more);
    },
    60_000,
  );

  test('500 writes of a key share one commit', async () => {
    const caller = new Caller(kind);
    const { machines } = caller;
    await machines.until(caller.set('a', 0));
    const before = machines.rounds;
    const writes = Array.from({ length: 500 }, (_, at) => {
      if (kind === 'causal' || at % 3 === 0) return caller.set('a', at);
      return at % 3 === 1 ? caller.add('a') : caller.setr(['b', 'a'], at);
    });
    const results = await machines.until(Promise.all(writes));
    expect(machines.rounds - before).toBe(1);
    const versions = results.map(({ version }) => version);
    expect(versions).toEqual(Array.from(new Set(versions)).toSorted((one, other) => one - other));
  });

  test('after a broken link, they need few commits and a linear number of attempts', async () => {
    const caller = new Caller(kind);
    const { machines } = caller;
    machines.fate = () => (machines.rounds === 1 ? 'lost' : 'served');
    await machines.until(Promise.all(Array.from({ length: 500 }, (_, at) => caller.set('a', at))));
    expect(machines.rounds).toBeLessThan(15);
    expect(machines.attempts).toBeLessThan(1100);
    expect(text(await machines.until(caller.call(Get, 'a')))).toBe('499');
  });
});

test('causal writes keep their order while servers refuse their clocks', async () => {
  const random = new Prng(1);
  const caller = new Caller('causal');
  const { machines } = caller;
  machines.fate = () => random.pick<Fate>(['served', 'served', 'late', 'forwarded']);
  const step = (): void => void (machines.clockErrorMs = random.pick([-3e6, 0, 0, 3e6]));
  for (let round = 0; round < 10; round += 1) {
    const writes = Array.from({ length: 8 }, (_, at) => caller.set('a', at));
    const results = await machines.until(Promise.all([...writes, caller.call(Get, 'a')]), step);
    expect(text(results.pop())).toBe('7');
    const versions = results.map(({ version }) => version);
    expect(versions).toEqual(Array.from(new Set(versions)).toSorted((one, other) => one - other));
  }
}, 60_000);

test('a write does not pass an aborted setr, which its client may repeat', () => {
  const cluster = threeServers();
  const aborted = cluster.setr([{ key: 'a', value: null, ...UNMET }]);
  const next = Object.assign(cluster.set('a', '1'), { after: [aborted.clientSequence] });
  const requests = [aborted, next].map((operation) => cluster.submit(1, operation));
  cluster.settle();
  expect(cluster.results.get(requests[1]!)?.code).toBe(Code.Unavailable);
  expect(cluster.run(1, next)?.code).toBe(Code.Unavailable);
});

test('writes that are all refused take a linear number of attempts', async () => {
  const caller = new Caller('hashed');
  const writes = Array.from({ length: 200 }, (_, at) => caller.set('a', at, UNMET));
  const results = await caller.machines.until(Promise.all(writes));
  expect(new Set(results.map(({ code }) => code))).toEqual(new Set([Code.ConditionNotMet]));
  expect(caller.machines.attempts).toBeLessThanOrEqual(400);
});

test('a server that is slow with 500 adds gets copies of only the first one', async () => {
  const caller = new Caller('ordered');
  const { machines } = caller;
  const adds = Promise.all(Array.from({ length: 500 }, () => caller.add('a')));
  await until(() => machines.attempts > 500);
  await machines.until(adds);
  expect(machines.attempts).toBeLessThan(520);
}, 60_000);

test('gets behind a write share its round trip, and calls on other keys do not wait', async () => {
  const caller = new Caller('hashed');
  const gets = (key: string): Promise<Result>[] => [1, 2, 3].map(() => caller.call(Get, key));
  const calls = [...gets('b'), caller.set('a', 1), ...gets('a'), ...gets('b'), caller.set('c', 2)];
  const results = await caller.machines.until(Promise.all(calls));
  expect(results.slice(4, 7).map(text)).toEqual(['1', '1', '1']);
  expect(caller.machines.rounds).toBe(1);
});

test('a call that times out while it waits is not done, and does not free later calls', async () => {
  const caller = new Caller('hashed');
  const { machines } = caller;
  machines.fate = ({ operation }) => (operation.kind === Get ? 'late' : 'served');
  const first = caller.call(Get, 'a');
  const second = caller.set('a', 1, { timeoutMs: 30 });
  const third = caller.set('a', 2);
  const detail = expect.stringContaining('waited for earlier calls of this client');
  expect(await second).toMatchObject({ code: Code.Unavailable, detail });
  expect(machines.attempts).toBe(1);
  machines.fate = () => 'served';
  const [read] = await machines.until(Promise.all([first, third]));
  expect(read.found).toBe(false);
});

test('a task waits for earlier calls in its range, and later calls wait for the task', async () => {
  const caller = new Caller('hashed');
  const { machines } = caller;
  const { order } = machines.router;
  const events: string[] = [];
  const noted = (name: string, call: Promise<Result>): Promise<unknown> => {
    return call.then(() => events.push(name));
  };
  const range = { start: 'a', end: 'c' };
  const earlier = [noted('get', caller.call(Get, 'a')), noted('set', caller.set('b', 1))];
  let turns = 0;
  const scan = order.afterWrites(range, () => (turns += 1));
  const task = order.hold({ keys: [], ranges: [range] }, () => (turns += 1));
  const later = noted('later', caller.call(Get, 'b'));
  expect(turns).toBe(0);
  await machines.until(Promise.all([...earlier, noted('outside', caller.set('c', 1))]));
  expect([turns, machines.attempts]).toEqual([2, 3]);
  order.end(task);
  await machines.until(later);
  order.end(scan);
  expect(events).toEqual(['get', 'set', 'outside', 'later']);
});

test('a pipeline whose link breaks is sent again at once, before later writes overtake it', async () => {
  const caller = new Caller('hashed');
  const { machines } = caller;
  machines.fate = () => (machines.rounds === 1 ? 'unanswered' : 'served');
  const sums = await machines.until(
    Promise.all(Array.from({ length: 500 }, () => caller.add('a'))),
  );
  expect(toText(sums.at(-1)!.value)).toBe('500');
  expect(machines.rounds).toBeLessThan(5);
});
