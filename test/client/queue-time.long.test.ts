// The rule for timeouts, in queues of keys (T1) and under a backlog (R3). Time is virtual.
import { afterEach, describe, expect, jest, test } from '@jest/globals';

import { Client } from '../../src/client/client.js';
import { Connection } from '../../src/client/connection.js';
import type { CallOptions, KvsClient } from '../../src/client/index.js';
import { ViewSource } from '../../src/client/view-source.js';
import { Code } from '../../src/core/common/codes.js';
import { LIMITS } from '../../src/core/common/limits.js';
import type { DedupResult } from '../../src/core/protocol/messages.js';
import { bucketOf } from '../../src/core/view/key-location.js';
import { MemberState } from '../../src/core/view/view.js';
import { clock, type Timer } from '../../src/runtime/clock.js';
import type { KvsError } from '../../src/runtime/kvs-error.js';
import { write } from '../core/transactions/two-logs.js';
import { rowOf, viewOfTwo, withBuckets } from '../core/views.js';
import { Machines } from './machines.js';

const TWO_LOGS = [rowOf(1, [1, 2, 3]), withBuckets(rowOf(1, [2, 3, 1]), [1])];
const TIMEOUT_MS = 5000;
/** Virtual time of a round trip. */
const ROUND_MS = 200;

afterEach(() => void jest.restoreAllMocks());

/** Returns a client with the default timeout, and a function that waits for its calls. */
function start(logs = TWO_LOGS) {
  const machines = new Machines(logs);
  const { cluster } = machines;
  const timers = new Map<Timer, { readonly dueMs: number; readonly run: () => void }>();
  jest.spyOn(clock, 'now').mockImplementation(() => cluster.now);
  const clear = clock.clear.bind(clock);
  jest.spyOn(clock, 'clear').mockImplementation((one) => void (timers.delete(one!) || clear(one)));
  jest.spyOn(clock, 'setTimeout').mockImplementation((run, ms) => {
    const timer: Timer = { ref: () => timer, unref: () => timer };
    timers.set(timer, { dueMs: cluster.now + ms, run });
    return timer;
  });
  jest.spyOn(clock, 'setImmediate').mockImplementation((run) => run());
  const views = new ViewSource('127.0.0.1:1', '', TIMEOUT_MS);
  views.view = machines.view;
  const connection = new Connection(views, machines.router, TIMEOUT_MS, true, LIMITS.timeoutMs);
  jest.spyOn(connection.events, 'check').mockReturnValue();
  const kvs = new Client(connection, 'default') as unknown as KvsClient;

  /** Returns the distinct outcomes of the calls, and their time. `onRound` gets the time so far. */
  async function ended(calls: readonly Promise<unknown>[], onRound = (_ms: number): void => {}) {
    const beganMs = cluster.now;
    const all = await machines.until(Promise.allSettled(calls), () => {
      cluster.pass(ROUND_MS - 20);
      onRound(cluster.now - beganMs);
      for (const [timer, { dueMs, run }] of Array.from(timers)) {
        if (dueMs <= cluster.now && timers.delete(timer)) run();
      }
    });
    const codes = all.map((one) => ('reason' in one ? (one.reason as KvsError).code : 'OK'));
    await kvs.close({ timeoutMs: 0 });
    return { codes: Array.from(new Set(codes)).toSorted(), ms: cluster.now - beganMs };
  }
  return { machines, cluster, kvs, ended };
}

type Call = (kvs: KvsClient, at: number, options?: CallOptions) => Promise<unknown>;

const pair = (keys: readonly string[]) => keys.map((key) => ({ key, delete: true as const }));
const update: Call = (kvs, at, options) => kvs.update('a', () => `${at}`, options);
const alternate: Call = (kvs, at, options) =>
  at % 2 ? kvs.get('a', options) : kvs.set('a', 'x', options);

describe.each<[string, Call]>([
  ['setr', (kvs, at, options) => kvs.setr(pair(at % 2 ? ['a', 'b'] : ['b', 'a']), options)],
  ['get and set', alternate],
  ['update', update],
  ['update, get and set', (kvs, at, options) => (at % 3 ? alternate : update)(kvs, at, options)],
])('100 calls of %s on one key', (_, call) => {
  const callsOf = (kvs: KvsClient, options?: CallOptions): Promise<unknown>[] =>
    Array.from({ length: 100 }, (__, at) => call(kvs, at, options));

  test('succeed, although they take longer than the default timeout', async () => {
    const { kvs, ended } = start();
    const { codes, ms } = await ended(callsOf(kvs));
    expect(codes).toEqual(['OK']);
    expect(ms).toBeGreaterThan(TIMEOUT_MS);
  });

  test('end at a timeout that the caller has set', async () => {
    const { kvs, ended } = start();
    const { codes, ms } = await ended(callsOf(kvs, { timeoutMs: TIMEOUT_MS }));
    expect(codes).toContain('UNAVAILABLE');
    expect(ms).toBeLessThan(TIMEOUT_MS + 1000);
  });

  test('fail together when the cluster stops answering', async () => {
    const { kvs, machines, ended } = start();
    const { codes, ms } = await ended(callsOf(kvs), (passedMs) => {
      if (passedMs >= 3000) machines.fate = () => 'lost';
    });
    expect(codes).toContain('UNAVAILABLE');
    expect(ms).toBeLessThan(3000 + TIMEOUT_MS + 1000);
  });
});

/** Two keys of the first log, and two of the second. */
const [[A, C], [B, D]] = [0, 1].map((bucket) => {
  const keys = Array.from({ length: 20 }, (_, at) => `key-${at}`);
  return keys.filter((key) => bucketOf(key, viewOfTwo()) === bucket);
}) as [[string, string], [string, string]];

describe.each([
  ['two logs', [A, B]],
  ['one log', [A, C]],
])('a setr in %s', (_, keys) => {
  /** Transactions of another client are ahead on all keys. At most one commits each second. */
  async function outcome(options?: CallOptions) {
    const { kvs, cluster, ended } = start();
    let passes = 0;
    cluster.lost = ({ message }) =>
      message.type === 'vote' && message.bucket === 1 && passes-- <= 0;
    for (let at = 0; at < 12; at += 1) {
      // Deletes are not batched.
      const writes = (at % 2 ? [A, B] : [C, D]).map((key) => ({ ...write(key), value: null }));
      cluster.submit(1, Object.assign(cluster.setr(writes), { timeoutMs: LIMITS.timeoutMs }));
      cluster.pass(100);
    }
    return ended([kvs.setr(pair(keys), options)], (ms) => {
      if (ms % 1000 < ROUND_MS) passes = 1;
    });
  }

  test('waits beyond the default timeout while others commit', async () => {
    const { codes, ms } = await outcome();
    expect(codes).toEqual(['OK']);
    expect(ms).toBeGreaterThan(TIMEOUT_MS);
  });

  test('is not done after a timeout that the caller has set', async () => {
    const { codes, ms } = await outcome({ timeoutMs: TIMEOUT_MS });
    expect(codes).toEqual(['UNAVAILABLE']);
    expect(ms).toBeLessThan(TIMEOUT_MS + 1000);
  });

  test('ends after 60 s behind a transaction that is stuck', async () => {
    const { kvs, cluster, ended } = start();
    Object.assign(cluster.node(1).machine.settings, { digestEveryMs: Infinity });
    cluster.lost = ({ message }) => message.type === 'decide' || message.type === 'decisionQuery';
    cluster.run(2, cluster.setr([write(B), write(A)]));
    let isStalled = false;
    const { codes, ms } = await ended([kvs.setr(pair(keys))], (passedMs) => {
      if (passedMs < 15_000) isStalled = cluster.node(1).machine.stalls.present !== null;
    });
    expect(codes).toEqual(['UNAVAILABLE']);
    expect(Math.abs(ms - LIMITS.timeoutMs)).toBeLessThan(2000);
    // The repeats of a write of one log continue its wait (U4).
    expect(isStalled || keys[1] === B).toBe(true);
  });
});

test('a setr whose other log is down fails after the default timeout', async () => {
  const { kvs, cluster, machines, ended } = start();
  const view = machines.view!;
  const down = { ...view.members.get(2)!, state: MemberState.Down };
  cluster.adopt({ ...view, epoch: 2, members: new Map(view.members).set(2, down) }, [1]);
  cluster.lost = ({ message }) => message.type === 'voteRequest' && message.bucket === 1;
  for (let at = 0; at < 5; at += 1) {
    const writes = [A, B].map((key) => ({ ...write(key), value: null }));
    cluster.submit(1, Object.assign(cluster.setr(writes), { timeoutMs: LIMITS.timeoutMs }));
  }
  const { codes, ms } = await ended([kvs.setr(pair([A, B]))]);
  expect(codes).not.toContain('OK');
  expect(ms).toBeLessThan(TIMEOUT_MS + 1000);
});

test('a setr of one key waits for the transaction that holds it', async () => {
  const { kvs, cluster, ended } = start();
  cluster.lost = ({ message }) => message.type === 'decide' || message.type === 'decisionQuery';
  cluster.run(2, cluster.setr([write(B), write(A)]));
  const { codes, ms } = await ended([kvs.setr(pair([A]))], (passedMs) => {
    if (passedMs > 2 * TIMEOUT_MS) cluster.lost = () => false;
  });
  expect([codes, ms > 2 * TIMEOUT_MS]).toEqual([['OK'], true]);
});

describe('500 calls that are late at one server', () => {
  const CALLS = 500;

  /** `isHeld`: true while an attempt at the primary gets no answer. */
  async function run(isHeld: (key: string, passedMs: number) => boolean, isAllHeld = false) {
    const { kvs, machines, ended } = start();
    const view = machines.view!;
    const [hot, ...keys] = Array.from({ length: 3 * CALLS }, (_, at) => `k${at}`)
      .filter((key) => bucketOf(key, view) === 0)
      .slice(0, CALLS + 1);
    const primary = view.members.get(1)!.address;
    const attempts = new Map<unknown, Set<string>>();
    let passedMs = 0;
    machines.fate = (asker, address) => {
      attempts.set(asker, (attempts.get(asker) ?? new Set<string>()).add(address));
      const key = asker.operation.key === hot ? 'hot' : 'other';
      return (isAllHeld || address === primary) && isHeld(key, passedMs) ? 'late' : 'served';
    };
    const writeHot = async (): Promise<void> => {
      do await kvs.set(hot!, 'x');
      while (isHeld('other', passedMs) && !isHeld('hot', passedMs));
    };
    const calls = [...keys.map((key) => kvs.set(key, 'x')), writeHot()];
    const { codes } = await ended(calls, (ms) => (passedMs = ms));
    return { codes, copied: Array.from(attempts.values()).filter(({ size }) => size > 1).length };
  }

  test('get only a few copies while the whole cluster is slow', async () => {
    const { codes, copied } = await run((_, passedMs) => passedMs < 3500, true);
    expect(codes).toEqual(['OK']);
    expect(copied).toBeLessThan(CALLS / 10);
  });

  test('get only a few copies while that server answers others, although copies succeed', async () => {
    const { codes, copied } = await run((key, passedMs) => key === 'other' && passedMs < 3500);
    expect(codes).toEqual(['OK']);
    expect(copied).toBeLessThan(CALLS / 10);
  });

  test('all go through other servers if the link is cut', async () => {
    const { codes, copied } = await run(() => true);
    expect(codes).toEqual(['OK']);
    expect(copied).toBeGreaterThanOrEqual(CALLS);
  });
});

test('a late setr is not repeated each second, which would add to an overload', async () => {
  const { kvs, machines, ended } = start();
  let isHeld = true;
  machines.fate = () => (isHeld ? 'late' : 'served');
  const keys = Array.from({ length: 200 }, (_, at) => [`a${at}`, `b${at}`]);
  const calls = keys.map((two) => kvs.setr(pair(two)));
  let attempts = 0;
  const { codes } = await ended(calls, (passedMs) => {
    isHeld = passedMs < 2600;
    if (isHeld) ({ attempts } = machines);
  });
  expect(codes).toEqual(['OK']);
  expect(attempts).toBeLessThan(keys.length * 1.2);
});

test('writes of one key that a slow server takes in turn outlast the default timeout', async () => {
  const { kvs, machines, ended } = start();
  let left = 0;
  machines.fate = () => (left-- > 0 ? 'served' : 'late');
  const calls = Array.from({ length: 200 }, () => kvs.set(A, 'x'));
  const { codes, ms } = await ended(calls, () => (left = 4));
  expect([codes, ms > TIMEOUT_MS]).toEqual([['OK'], true]);
});

describe('writes of many keys in an overloaded log (R3)', () => {
  const keysOf = (bucket: number, count: number): string[] =>
    Array.from({ length: 1000 }, (_, at) => `many-${at}`)
      .filter((key) => bucketOf(key, viewOfTwo()) === bucket)
      .slice(0, count);

  /** The first log serves four attempts in each round until `stopMs`, and the second none. */
  async function overload(options: CallOptions, stopMs = Infinity) {
    const { kvs, machines, cluster, ended } = start();
    let left = 0;
    let silentMs = 0;
    const beganMs = cluster.now;
    machines.fate = (asker) => {
      // While an attempt is late, each step of a promise takes a round of virtual time.
      if (asker.isEnded === true) return 'lost';
      if (asker.operation.key !== B) return left-- > 0 ? 'served' : 'late';
      silentMs = cluster.now - beganMs;
      return 'late';
    };
    kvs.set(B, 'x').catch(() => undefined);
    const calls = keysOf(0, 200).map((key) => kvs.set(key, 'x', options));
    const outcome = await ended(calls, (ms) => (left = ms < stopMs ? 4 : 0));
    return { ...outcome, silentMs };
  }

  test('outlast the default timeout, unlike a write to a silent log', async () => {
    const { codes, ms, silentMs } = await overload({});
    expect([codes, ms > TIMEOUT_MS + 1000]).toEqual([['OK'], true]);
    expect(silentMs).toBeLessThan(TIMEOUT_MS + 1000);
  });

  test.each([
    ['at a timeout that the caller has set', { timeoutMs: TIMEOUT_MS }, Infinity, 0],
    ['one timeout after the last success', {}, 3000, 3000],
  ])('fail %s', async (_, options, stopMs, renewedMs) => {
    const { codes, ms } = await overload(options, stopMs);
    expect(codes).toContain('OUTCOME_UNKNOWN');
    expect(ms).toBeLessThan(renewedMs + TIMEOUT_MS + 1000);
  });
});

test('late causal writes all go to another replica, although theirs answers reads', async () => {
  const { kvs, machines, ended } = start();
  const causal = kvs.namespace('causal');
  let stalled: string | undefined;
  machines.fate = ({ operation }, address) => {
    if (operation.value === null) return 'served';
    stalled ??= address;
    return address === stalled ? 'late' : 'served';
  };
  let open = 300;
  const writes = Array.from({ length: open }, (_, at) =>
    causal.set(`k${at}`, 'x').finally(() => (open -= 1)),
  );
  const read = async (): Promise<void> => {
    await causal.get('other');
    if (open > 0) await read();
  };
  expect((await ended([...writes, read()])).codes).toEqual(['OK']);
});

test('a setr succeeds although it is aborted three times, each after 3 s in a queue', async () => {
  const { cluster, kvs, ended } = start();
  const { locks } = Array.from(cluster.node(2).machine.primaries)[0]!.serving.participant;
  const { coordinator } = Array.from(cluster.node(1).machine.primaries)[0]!.serving;
  locks.lock([write('b')], 'a long queue');
  let aborts = 0;
  const { codes } = await ended([kvs.setr(pair(['a', 'b']))], (ms) => {
    if (aborts === 3 || ms < 3000 * (aborts + 1)) return;
    for (const one of coordinator['transactions'].values()) {
      one.refusal = { code: Code.Conflict, detail: '' };
      coordinator['decide'](one.group!);
    }
    if (++aborts === 3) locks.release([write('b')], 'a long queue');
  });
  expect([codes, aborts]).toEqual([['OK'], 3]);
});

describe('transactions across logs (R3)', () => {
  const keys = Array.from({ length: 800 }, (_, at) => `crowd-${at}`);
  const [left, right] = [0, 1].map((at) => keys.filter((key) => bucketOf(key, viewOfTwo()) === at));
  const crowd = (kvs: KvsClient, options?: CallOptions): Promise<unknown>[] =>
    left!.slice(0, 300).map((key, at) => kvs.setr(pair([key, right![at]!]), options));

  test('wait in the client, where they delay no other call, and all succeed', async () => {
    const { kvs, machines, ended } = start();
    const calls = crowd(kvs);
    expect(machines.attempts).toBe(64);
    calls.push(kvs.set(A, 'x'), kvs.setr(pair([B, D])));
    expect(machines.attempts).toBe(66);
    let room = 0;
    machines.fate = () => (room-- > 0 ? 'served' : 'late');
    const { codes, ms } = await ended(calls, () => (room = 10));
    expect([codes, ms > TIMEOUT_MS]).toEqual([['OK'], true]);
    expect(machines.attempts).toBeLessThan(calls.length * 1.1);
  });

  test('do not wait for those between other logs', async () => {
    const { kvs, machines, ended } = start([...TWO_LOGS, withBuckets(rowOf(1, [3, 1, 2]), [2])]);
    const inLog = (log: number) => keys.filter((key) => bucketOf(key, machines.view!) === log);
    const [first, second, third] = [inLog(0), inLog(1), inLog(2)];
    const calls = second.slice(0, 100).map((key, at) => kvs.setr(pair([first[at]!, key])));
    calls.push(kvs.setr(pair([first[100]!, third[0]!])));
    expect(machines.attempts).toBe(65);
    expect((await ended(calls)).codes).toEqual(['OK']);
  });

  test('are not sent if too little of their timeout is left', async () => {
    const { kvs, machines, ended } = start();
    const { codes } = await ended(crowd(kvs, { timeoutMs: 350 }));
    expect([codes, machines.attempts]).toEqual([['OK', 'UNAVAILABLE'], 64]);
  });

  test('fail together in an outage', async () => {
    const { kvs, machines, ended } = start();
    machines.fate = () => 'lost';
    const { codes, ms } = await ended(crowd(kvs));
    expect(codes).not.toContain('OK');
    expect(ms).toBeLessThan(TIMEOUT_MS + 1000);
  });

  test('hold up no others while one of their logs is down', async () => {
    const { kvs, machines, ended } = start();
    machines.fate = ({ operation }) =>
      operation.writes?.some(({ key }) => key === A) ? 'served' : 'lost';
    const stuck = crowd(kvs).map((call) => call.catch(() => undefined));
    const { codes, ms } = await ended([kvs.setr(pair([A, C]))]);
    expect([codes, ms < 1000, stuck.length]).toEqual([['OK'], true, 300]);
  });
});

test('the default timeout begins again when a log continues without a server (R3)', async () => {
  const { kvs, machines, ended } = start();
  machines.fate = () => 'late';
  const { codes } = await ended([kvs.set(A, 'x')], (ms) => {
    if (ms > 3000 && machines.view!.epoch === 1)
      machines.adopt(2, [rowOf(2, [1, 2]), TWO_LOGS[1]!]);
    if (ms > TIMEOUT_MS + 1000) machines.fate = () => 'served';
  });
  expect(codes).toEqual(['OK']);
});

describe('a backlog of 3,000 writes', () => {
  const keys = Array.from({ length: 7000 }, (_, at) => `row-${at}`)
    .filter((key) => bucketOf(key, viewOfTwo()) === 0)
    .slice(0, 3000);

  /** The first log serves `perRound` attempts of these writes in each round. */
  function backlog(perRound: number) {
    const started = start();
    let left = perRound;
    started.machines.fate = ({ operation }) =>
      !operation.key.startsWith('row-') || left-- > 0 ? 'served' : 'late';
    const ended = (calls: readonly Promise<unknown>[]) =>
      started.ended(calls, () => (left = perRound));
    return { ...started, ended, begin: () => keys.map((key) => started.kvs.set(key, 'x')) };
  }

  test('waits in the client without numbers, and succeeds after the default timeout', async () => {
    const { machines, ended, begin } = backlog(50);
    const assign = jest.spyOn(machines.router.numbering, 'assign');
    const calls = begin();
    expect([machines.attempts, assign.mock.calls.length]).toEqual([1024, 1024]);
    const { codes, ms } = await ended(calls);
    expect([codes, ms > 2 * TIMEOUT_MS]).toEqual([['OK'], true]);
    expect(machines.attempts).toBeLessThan(keys.length * 1.1);
  });

  test('fails after 60 s at the latest, and what was never sent is not done', async () => {
    const { ended, begin } = backlog(3);
    const calls = begin();
    const { ms } = await ended(calls);
    expect(Math.abs(ms - LIMITS.timeoutMs)).toBeLessThan(2000);
    await expect(calls.at(-1)).rejects.toMatchObject({ code: 'UNAVAILABLE', outcome: 'not-done' });
  });

  test('does not delay the later steps of calls that were made before it', async () => {
    const { kvs, cluster, machines, ended, begin } = backlog(2);
    const earlier = [kvs.update(A, () => 'x')];
    cluster.pass(20);
    for (const call of begin()) call.catch(() => undefined);
    const { fate } = machines;
    let before = Infinity;
    machines.fate = (asker, address) => {
      if (asker.operation.key === A && asker.operation.value !== null) before = machines.attempts;
      return fate(asker, address);
    };
    expect((await ended(earlier)).codes).toEqual(['OK']);
    expect(before).toBeLessThan(keys.length);
  });

  test('does not delay reads, or the grant of a lease', async () => {
    const { kvs, machines, begin } = backlog(0);
    for (const call of begin()) call.catch(() => undefined);
    const passing = [kvs.get(A), kvs.namespace('ordered', { kind: 'ordered' }).lease(10_000)];
    expect(machines.attempts).toBe(1024 + passing.length);
    await Promise.allSettled([...passing, kvs.close({ timeoutMs: 0 })]);
  });
});

test('an add that too many later writes overtake at the server takes effect once (D4)', async () => {
  const { kvs, cluster, machines, ended } = start();
  const numbers: number[] = [];
  machines.fate = ({ operation }) => {
    if (operation.key !== A || operation.value === null) return 'served';
    if (numbers.push(operation.clientSequence) > 1) return 'served';
    const { dedup } = Array.from(cluster.node(1).machine.primaries)[0]!.state;
    // The floor rises like this when the client has too many results.
    const floor = machines.router.numbering.next();
    dedup.record(operation.client, floor, floor, 0, { committed: true } as DedupResult);
    machines.router.numbering.resolve(floor);
    return 'served';
  };
  const sum = kvs.add(A, 1);
  expect((await ended([sum])).codes).toEqual(['OK']);
  expect([(await sum).value, new Set(numbers).size]).toEqual([1, 2]);
});

test('time in which the event loop is blocked is no time without progress', async () => {
  const { kvs, cluster, machines, ended } = start();
  const call = kvs.set(A, 'x');
  cluster.pass(2 * TIMEOUT_MS);
  let rounds = 0;
  machines.fate = () => (rounds++ < 3 ? 'late' : 'served');
  expect((await ended([call])).codes).toEqual(['OK']);
});

test('a setr is repeated after a conflict, although it has waited longer than 5 s before', async () => {
  const { kvs, machines, ended } = start();
  const isNear = (key: string): boolean => bucketOf(key, viewOfTwo()) === 0;
  const other = Array.from('stuvwxyz').find(isNear)!;
  let passedMs = 0;
  let first: unknown;
  machines.fate = (asker) => {
    if (asker.operation.writes === null) return 'served';
    if (passedMs < 2 * TIMEOUT_MS) return 'late';
    first ??= asker;
    if (asker !== first) return 'served';
    return 'aborted';
  };
  const others = async (): Promise<void> => {
    await kvs.set(other, 'x');
    if (passedMs < 2 * TIMEOUT_MS) await others();
  };
  const { codes } = await ended([kvs.setr(pair([A, C])), others()], (ms) => (passedMs = ms));
  expect([codes, first !== undefined]).toEqual([['OK'], true]);
});
