// The gateway on a fake server: back-pressure, memory and the end of a watch, and retries.
import { EventEmitter } from 'node:events';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { expect, test } from '@jest/globals';

import { Code } from '../../src/core/common/codes.js';
import { Operation, Result } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { answerAt } from '../../src/core/common/ordered.js';
import { DEFAULT_NAMESPACE, USUAL_HISTORY } from '../../src/core/view/namespace.js';
import { NO_VIEW } from '../../src/core/view/view.js';
import { GatewayCall } from '../../src/server/gateway/gateway-call.js';
import { Gateway } from '../../src/server/gateway/gateway.js';
import { serveWatch, type WatchCall } from '../../src/server/gateway/watch-method.js';
import type { Inbound } from '../../src/server/inbound.js';
import { RequestCounts } from '../../src/server/metrics/request-counts.js';
import { Memory } from '../../src/transport/http2/memory.js';
import { TRUSTED } from '../../src/transport/security/identity.js';
import type { Answers } from '../../src/transport/streams/operation-sink.js';

const VALUE = new Uint8Array(100_000);
const SPACE = { ...DEFAULT_NAMESPACE, number: 2 ** 15, name: 'config', history: USUAL_HISTORY };

/** Begins a watch. The server always has another change, and answers at once. */
function begin(memory: Memory) {
  const requests: Operation[] = [];
  const unread: (() => void)[] = [];
  const submit = ([operation]: Operation[], _: unknown, answers: Answers): void => {
    const revision = requests.push(operation!);
    const version = { key: 'k', value: VALUE, created: 1, modified: revision, writes: 1, lease: 0 };
    const changes = revision === 1 ? [] : [{ revision, versions: [version] }];
    answers.answer(0, Result.of({ code: Code.Ok, ordered: { ...answerAt(revision), changes } }));
  };
  const view = { ...NO_VIEW, rows: [{}], namespaces: new Map([[SPACE.number, SPACE]]) };
  const counts = new RequestCounts(() => null);
  const gateway = new Gateway({ view, clusterId: 'c', submit, counts } as unknown as Inbound, null);
  const call = Object.assign(new EventEmitter(), {
    request: { namespace: 'config', token: '', snapshot: false, previous: false, progressMs: 0 },
    sender: TRUSTED,
    memory: memory.share(() => undefined),
    quota: null,
    cancelled: false,
    write: (_: unknown, written: () => void) => unread.push(written),
  });
  const errors: { details: string }[] = [];
  call.on('error', (error) => errors.push(error));
  const ended = serveWatch(gateway, call as unknown as WatchCall);
  return { requests, unread, call, errors, ended };
}

async function turns(): Promise<void> {
  for (let turn = 0; turn < 20; turn += 1) await nextTurn();
}

test('a watch requests changes only as its client reads, and its memory is counted (R2)', async () => {
  const memory = new Memory();
  const { requests, unread, call, ended } = begin(memory);
  await turns();
  expect([requests.length, unread.length]).toEqual([2, 2]);
  expect(memory.used).toBeGreaterThan(VALUE.length);
  unread.at(-1)!();
  await turns();
  expect([requests.length, unread.length]).toEqual([3, 3]);
  expect(memory.used).toBeLessThan(2 * VALUE.length);
  call.emit('cancelled');
  await ended;
  expect([requests.length, memory.used]).toEqual([3, 0]);
});

test('without memory a watch keeps no changes, or is refused', async () => {
  const memory = new Memory(VALUE.length / 2);
  const { unread, call, ended } = begin(memory);
  await turns();
  expect(unread).toHaveLength(1);
  call.emit('cancelled');
  await ended;
  expect(memory.used).toBe(0);
  const refused = begin(new Memory(1000));
  await refused.ended;
  expect(refused.errors[0]?.details).toContain('no memory left');
});

/** Sends a write through a gateway, whose attempts `answer` answers. Returns the outcome. */
function write(answer: (operation: Operation) => Result, hasKey: boolean): Promise<string> {
  const submit = ([operation]: Operation[], _: unknown, answers: Answers): void =>
    answers.answer(0, answer(operation!));
  const view = { ...NO_VIEW, epoch: 4 };
  const inbound = { view, clusterId: 'c', submit, counts: new RequestCounts(() => null) };
  const gateway = new Gateway(inbound as unknown as Inbound, null);
  const memory = new Memory().share(() => undefined);
  const call = { sender: TRUSTED, memory, quota: null, cancelled: false };
  const key = hasKey ? { client: '0123456789abcdef', clientSequence: 1 } : undefined;
  const connection = new GatewayCall(gateway, call, Infinity, key);
  const fields = { key: 'k', timeoutMs: 60_000, client: connection.clientId };
  return connection
    .send(Operation.of({ kind: OperationKind.Delete, ...fields }), undefined, () => 'OK')
    .catch(({ code }: { code: string }) => code);
}

test.each([
  ['a write that the gateway has numbered is sent again', false, [], 'OK'],
  ['one that may have had an effect is unknown', false, [Code.OutcomeUnknown], 'OUTCOME_UNKNOWN'],
  ['one with an idempotency key is unknown', true, [], 'OUTCOME_UNKNOWN'],
])('after an accepted loss, %s (D4)', async (_title, hasKey, before, outcome) => {
  const codes: Code[] = [...before];
  const answer = ({ firstEpoch }: Operation): Result =>
    Result.of({ code: codes.shift() ?? (firstEpoch < 5 ? Code.StaleEpoch : Code.Ok), epoch: 5 });
  expect(await write(answer, hasKey)).toBe(outcome);
});

test.each([
  ['gets a new number from the gateway', false, [], 'OK'],
  ['is unknown if it may have had an effect', false, [Code.OutcomeUnknown], 'OUTCOME_UNKNOWN'],
  ['is refused if it has an idempotency key', true, [], 'ALREADY_RESOLVED'],
])('a write that later ones have overtaken %s (D4)', async (_title, hasKey, before, outcome) => {
  const codes: Code[] = [...before];
  const answer = ({ clientSequence: version }: Operation): Result =>
    Result.of({ code: codes.shift() ?? (version < 2 ? Code.AlreadyResolved : Code.Ok), version });
  expect(await write(answer, hasKey)).toBe(outcome);
});
