import { createHash } from 'node:crypto';

import type { ServiceError } from '@grpc/grpc-js';
import { expect, test } from '@jest/globals';

import { Code } from '../../src/core/common/codes.js';
import { LIMITS } from '../../src/core/common/limits.js';
import {
  ConditionKind,
  type ConditionalWrite,
  NO_SUCH_VERSION,
  Operation,
  refused,
  type Result,
} from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { answerAt, only, type OrderedRequest, type Step } from '../../src/core/common/ordered.js';
import { keyIn } from '../../src/core/view/namespace.js';
import { kindOf } from '../../src/core/view/validate-operation.js';
import { NO_VIEW } from '../../src/core/view/view.js';
import { AuditedOperations, recordDeletion } from '../../src/server/audited-operations.js';
import type { Inbound } from '../../src/server/inbound.js';
import { type AuditLog, MOST_SUBJECT, outcomeOf } from '../../src/transport/security/audit-log.js';
import { TRUSTED, userCalled } from '../../src/transport/security/identity.js';
import type { Answers } from '../../src/transport/streams/operation-sink.js';
import { resultOf } from '../transport/support.js';

type Kind = (typeof OperationKind)[keyof typeof OperationKind];

function operation(kind: Kind, key: string, keys: readonly string[] | null, hops = 0): Operation {
  const write = { value: null, condition: 0, ifVersion: 0 } as const;
  const writes = keys?.map((one): ConditionalWrite => ({ key: one, ...write })) ?? null;
  return Operation.of({ kind, key, writes, timeoutMs: 1000, hops });
}

/** Submits a frame whose operations are answered last first. Returns what was recorded. */
function recorded(
  sender: typeof TRUSTED,
  operations: readonly Operation[],
  results: readonly Result[],
): Record<string, unknown>[] {
  const lines: string[] = [];
  const log = {
    write: (_: string, method: string, subject: string, outcome: string, more: string) => {
      lines.push(`{"method":"${method}"${subject},"outcome":"${outcome}"${more}}`);
    },
    refuse: (_: unknown, method: string, error: Partial<ServiceError>, subject: string) => {
      lines.push(`{"refused":"${method}"${subject},"outcome":"${outcomeOf(error)}"}`);
    },
  };
  const inbound = {
    view: { namespaces: new Map([[3, { name: 'sessions' }]]) },
    submit: (_: unknown, ids: readonly number[], answers: Answers) => {
      for (let at = ids.length - 1; at >= 0; at -= 1) answers.answer(ids[at]!, results[at]!);
    },
  };
  const audited = new AuditedOperations(
    inbound as unknown as Inbound,
    log as unknown as AuditLog,
    sender,
  );
  const answered: [number, Result][] = [];
  const ids = operations.map((_, index) => 70 + 2 * index);
  audited.submit(operations, ids, { answer: (id, result) => answered.push([id, result]) });
  expect(answered.toReversed()).toEqual(ids.map((id, index) => [id, results[index]]));
  return lines.toReversed().map((line) => JSON.parse(line) as Record<string, unknown>);
}

const { Add, Get, Set: Put, Delete, SetR } = OperationKind;

test('writes are recorded with their keys, reads are not', () => {
  const lines = recorded(
    userCalled('alice', ''),
    [
      operation(Get, 'read', null),
      operation(Put, '"\\\xc3\xa4', null),
      operation(Delete, keyIn(3, 'k'), null),
      operation(Add, 'sum', null),
      operation(SetR, 'a', ['a', '\xff', 'b']),
    ],
    [resultOf(1), resultOf(2), refused(Code.OutcomeUnknown, ''), resultOf(3), resultOf(4)],
  );
  expect(lines).toEqual([
    { method: 'Set', keys: ['"\\ä'], outcome: 'OK', version: 2 },
    { method: 'Delete', namespace: 'sessions', keys: ['k'], outcome: 'OUTCOME_UNKNOWN' },
    { method: 'Add', keys: ['sum'], outcome: 'OK', version: 3 },
    { method: 'SetR', keys: ['a', 'b'], keys_base64: ['/w=='], outcome: 'OK', version: 4 },
  ]);
});

test('a lock that a transaction depends on is not among the keys that it writes', () => {
  const both = operation(SetR, keyIn(3, 'lock'), [keyIn(3, 'lock'), 'a']);
  const writes = both.writes!.map((write, at) => {
    return at === 0 ? { ...write, condition: ConditionKind.IfHeld } : write;
  });
  const lines = recorded(userCalled('a', ''), [Object.assign(both, { writes })], [resultOf(1)]);
  expect(lines).toEqual([{ method: 'SetR', keys: ['a'], outcome: 'OK', version: 1 }]);
});

test('a line names every key, and has a limit whatever the keys are', () => {
  const hashOf = (key: string): string =>
    createHash('sha256').update(Buffer.from(key, 'latin1')).digest('hex');
  for (const letter of ['x', '"', '\x01', '\xfe']) {
    const keys = Array.from({ length: LIMITS.setrWrites }, (_, index) =>
      `${index}`.padStart(LIMITS.keyBytes, letter),
    );
    const [line] = recorded(userCalled('a', ''), [operation(SetR, keys[0]!, keys)], [resultOf(1)]);
    expect(JSON.stringify(line).length).toBeLessThan(MOST_SUBJECT);
    const long = line!['long_keys'] as { readonly sha256: string; readonly bytes: number }[];
    expect(long.map(({ sha256 }) => sha256)).toEqual(keys.map(hashOf));
  }
  const short = [operation(Put, '\x01'.repeat(64), null)];
  const [line] = recorded(userCalled('a', ''), short, [resultOf(1)]);
  expect(line).toMatchObject({ keys_base64: [Buffer.alloc(64, 1).toString('base64')] });
});

test('refusals are joined by the log, and writes that only test a server are not recorded', () => {
  const denied = refused(Code.NotAllowed, 'no');
  const trial = Object.assign(operation(Put, 'k', null), {
    condition: ConditionKind.IfVersion,
    ifVersion: NO_SUCH_VERSION,
  });
  const operations = [operation(Get, 'k', null), operation(SetR, 'k', ['k', 'l']), trial, trial];
  const results = [denied, denied, refused(Code.ConditionNotMet, ''), resultOf(4)];
  expect(recorded(userCalled('alice', ''), operations, results)).toEqual([
    { refused: 'Get', keys: ['k'], outcome: 'NOT_ALLOWED' },
    { refused: 'SetR', outcome: 'NOT_ALLOWED' },
    // An earlier write with the same number had an effect.
    { method: 'Set', keys: ['k'], outcome: 'OK', version: 4 },
  ]);
});

test('what a server forwards was recorded where it was taken; a client cannot pretend that', () => {
  const forwarded = [operation(Put, 'k', null, 1)];
  expect(recorded(TRUSTED, forwarded, [resultOf(1)])).toEqual([]);
  expect(recorded(userCalled('alice', ''), forwarded, [resultOf(1)])).toHaveLength(1);
});

function ordered(request: OrderedRequest): Operation {
  return Object.assign(operation(kindOf(request), keyIn(3, ''), null), { ordered: request });
}

test('an ordered transaction is recorded with the keys that it changed, or may have', () => {
  const put = (key: string): Step => ({ type: 'put', key, value: new Uint8Array(1), lease: 0 });
  const remove = (key: string): Step => ({ type: 'delete', range: only(key) });
  const success = [put('a'), remove('absent'), remove('b')];
  const sent = ordered({ type: 'transact', conditions: [], success, failure: [put('c')] });
  const results = [0, 0, 1].map((count) => ({ versions: [], count }));
  const answers = [true, false].map((succeeded) => {
    return { ...resultOf(1), ordered: answerAt(1, { succeeded, results }) };
  });
  const unknown = refused(Code.OutcomeUnknown, '');
  expect(recorded(userCalled('a', ''), [sent, sent, sent], [...answers, unknown])).toMatchObject([
    { method: 'Transact', namespace: 'sessions', keys: ['a', 'b'] },
    { keys: ['c'] },
    { keys: ['a', 'absent', 'b', 'c'], outcome: 'OUTCOME_UNKNOWN' },
  ]);
});

test('a revocation of a lease is recorded, and each namespace of a setr has its line', () => {
  const sent = [ordered({ type: 'revoke', lease: 7 }), operation(SetR, 'a', ['a', keyIn(3, 'b')])];
  const lines = recorded(userCalled('a', ''), sent, [resultOf(1), resultOf(2)]);
  expect(lines).toEqual([
    { method: 'RevokeLease', namespace: 'sessions', lease: '7', outcome: 'OK', version: 1 },
    { method: 'SetR', namespace: 'sessions', keys: ['b'], outcome: 'OK', version: 2 },
    { method: 'SetR', keys: ['a'], outcome: 'OK', version: 2 },
  ]);
});

test('the condition of a trial hides neither a refusal nor a write', () => {
  const trial = { condition: ConditionKind.IfVersion, ifVersion: NO_SUCH_VERSION };
  const sent = [Get, Put, Add].map((kind) => Object.assign(operation(kind, 'k', null), trial));
  const denied = refused(Code.NotAllowed, 'no');
  const results = [denied, denied, refused(Code.OutcomeUnknown, '')];
  expect(recorded(userCalled('a', ''), sent, results)).toHaveLength(3);
});

test('every key of a large deletion is recorded', () => {
  const subjects: string[] = [];
  const log = {
    write: (...parts: string[]) => subjects.push(parts.find((one) => one.includes('"keys"'))!),
  };
  const names = Array.from({ length: 1000 }, (_, at) => `key ${at}`);
  const keys = names.map((name) => keyIn(3, name));
  const deletion = { cause: 'ExpireLease', user: 'a', keys, revision: 1, lease: 7 } as const;
  recordDeletion(log as unknown as AuditLog, NO_VIEW, deletion);
  const lines = subjects.map((one) => JSON.parse(`{${one.slice(1)}}`) as { keys: string[] });
  expect(lines.flatMap((line) => line.keys)).toEqual(names);
  expect(lines).toHaveLength(4);
});
