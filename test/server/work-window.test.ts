// The calls of one connection on a fake server: what they have under way is bounded (R1, R3).
import { setImmediate as nextTurn } from 'node:timers/promises';

import { afterEach, expect, jest, test } from '@jest/globals';

import { Code } from '../../src/core/common/codes.js';
import { Operation, Result } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { only, PLAIN_READ } from '../../src/core/common/ordered.js';
import { clock } from '../../src/runtime/clock.js';
import { GatewayCall } from '../../src/server/gateway/gateway-call.js';
import { Gateway } from '../../src/server/gateway/gateway.js';
import {
  QUEUED_MS,
  STALL_MS,
  USER_BYTES,
  WINDOW_BYTES,
} from '../../src/server/gateway/work-window.js';
import type { Inbound } from '../../src/server/inbound.js';
import { RequestCounts } from '../../src/server/metrics/request-counts.js';
import { Memory } from '../../src/transport/http2/memory.js';
import { scheduler } from '../../src/transport/scheduler.js';
import { TRUSTED } from '../../src/transport/security/identity.js';
import type { Answers } from '../../src/transport/streams/operation-sink.js';
import { until } from '../transport/support.js';

const LARGE = new Uint8Array(WINDOW_BYTES / 4);
const SMALL = new Uint8Array(10);
const GET = { kind: OperationKind.Get };

afterEach(() => void jest.restoreAllMocks());

/** Returns a connection to a server that answers, and whose time passes, only on request. */
function open(user = expect.getState().currentTestName!) {
  const time = jest.spyOn(clock, 'now').mockReturnValue(0);
  const underWay: Answers[] = [];
  const submit = (_: unknown, _ids: unknown, answers: Answers): number => underWay.push(answers);
  const counts = new RequestCounts(() => null);
  const gateway = new Gateway({ submit, counts } as unknown as Inbound, null);
  const memory = new Memory().share(() => undefined);
  memory.assign(user);
  const call = { sender: TRUSTED, memory, quota: null, cancelled: false };
  const outcomes: string[] = [];
  const send = (count: number, fields: Partial<Operation> & Pick<Operation, 'kind'>): void => {
    for (let left = count; left > 0; left -= 1) {
      const operation = Operation.of({ key: 'k', timeoutMs: 1000, ...fields });
      void new GatewayCall(gateway, call, Infinity)
        .send(operation, {}, () => 'OK')
        .catch(({ code }: { code: string }) => code)
        .then((outcome) => outcomes.push(outcome));
    }
  };
  const answerAll = async (value: Uint8Array): Promise<void> => {
    for (const one of underWay.splice(0)) one.answer(0, Result.of({ code: Code.Ok, value }));
    // The scheduler's turns end by the real time.
    for (let turn = 0; turn < 3 || scheduler['isScheduled']; turn += 1) await nextTurn();
  };
  return { time, underWay, call, outcomes, send, answerAll };
}

test('few reads of large values are under way, many of small ones, and all are served', async () => {
  const { underWay, outcomes, send, answerAll } = open();
  send(500, GET);
  for (let round = 0; round < 3; round += 1) {
    expect(underWay).toHaveLength(4);
    await answerAll(LARGE);
  }
  for (let round = 0; round < 4; round += 1) await answerAll(SMALL);
  expect(underWay).toHaveLength(64);
  while (underWay.length > 0) await answerAll(SMALL);
  expect(outcomes).toEqual(Array.from({ length: 500 }, () => 'OK'));
});

test('reads wait for a slow client beyond their timeout, and its writes pass them', async () => {
  const { time, underWay, call, outcomes, send, answerAll } = open();
  send(8, GET);
  call.memory.unsentBytes = WINDOW_BYTES;
  await answerAll(LARGE);
  expect(underWay).toHaveLength(0);
  send(1, { kind: OperationKind.Delete });
  expect(underWay).toHaveLength(1);
  time.mockReturnValue(10_000);
  call.memory.unsentBytes = 0;
  await until(() => underWay.length === 5);
  await answerAll(LARGE);
  expect(outcomes).toEqual(Array.from({ length: 9 }, () => 'OK'));
});

test('a hold of the history is renewed while reads wait for a slow client', async () => {
  const { underWay, call, send, answerAll } = open();
  const kind = OperationKind.OrderedRead;
  const ordered = { type: 'read', range: only('k'), options: PLAIN_READ } as const;
  send(1, { kind, ordered });
  call.memory.unsentBytes = WINDOW_BYTES;
  await answerAll(LARGE);
  const options = { ...PLAIN_READ, keysOnly: true, holdsHistory: true };
  send(1, { kind, ordered: { ...ordered, options } });
  expect(underWay).toHaveLength(1);
});

test('the waiting operations of a client that is gone are not carried out', async () => {
  const { underWay, call, outcomes, send } = open();
  send(100, GET);
  call.cancelled = true;
  await until(() => outcomes.length === 96);
  expect([underWay.length, new Set(outcomes)]).toEqual([4, new Set(['OVERLOADED'])]);
});

test('in a flood, a new connection gets one operation, and a known one its small requests', async () => {
  const known = open();
  known.send(30, GET);
  while (known.underWay.length > 0) await known.answerAll(SMALL);
  const flood = Array.from({ length: 10 }, () => open());
  for (const { send } of flood) send(4, GET);
  const last = flood.at(-1)!;
  last.send(1, { kind: OperationKind.Add });
  expect(flood.filter(({ underWay }) => underWay.length > 1)).toHaveLength(
    USER_BYTES / WINDOW_BYTES,
  );
  expect(last.underWay).toHaveLength(1);
  last.send(10, { kind: OperationKind.Delete });
  expect(last.underWay).toHaveLength(11);
  const other = open('other');
  for (const { send } of [known, other]) send(4, GET);
  expect([known.underWay.length, other.underWay.length]).toEqual([4, 4]);
  for (const { call } of flood) call.cancelled = true;
  await until(() => last.outcomes.length === 4);
});

test('while operations queue, a new connection is served only if it stays open', async () => {
  const [known, gone, patient, other] = [open(), open(), open(), open('calm')];
  known.call.memory.isNew = false;
  known.send(2, GET);
  known.time.mockReturnValue(QUEUED_MS.least);
  known.underWay.shift()!.answer(0, Result.of({ code: Code.Ok, value: SMALL }));
  await until(() => known.outcomes.length === 1);
  const all = [known, gone, patient, other];
  for (const { send } of all) send(1, { kind: OperationKind.Delete });
  expect(all.map(({ underWay }) => underWay.length)).toEqual([2, 0, 0, 1]);
  gone.call.cancelled = true;
  known.time.mockReturnValue(2 * QUEUED_MS.least);
  await until(() => patient.underWay.length === 1 && gone.outcomes.length === 1);
  expect(gone.underWay).toEqual([]);
});

test('long polls take no room, and operations that are stuck give theirs up', async () => {
  const { time, underWay, send } = open();
  const poll = { type: 'changes', range: only('k'), after: 1, waitMs: 9, previous: false } as const;
  send(100, { kind: OperationKind.OrderedRead, ordered: poll });
  send(6, GET);
  expect(underWay).toHaveLength(104);
  time.mockReturnValue(STALL_MS);
  await until(() => underWay.length === 106);
});
