// Requests of etcd's API that are large, or many (promise R1).
import { Buffer } from 'node:buffer';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { expect, test } from '@jest/globals';

import { LIMITS } from '../../../src/core/common/limits.js';
import { isInRange } from '../../../src/core/common/ordered.js';
import { rangeOf } from '../../../src/server/etcd/convert.js';
import { ENCODERS, SLICE_KEYS, withSlicedAnswer } from '../../../src/server/etcd/encoders.js';
import { ERRORS } from '../../../src/server/etcd/errors.js';
import type { EtcdCall } from '../../../src/server/etcd/etcd-call.js';
import { transact } from '../../../src/server/etcd/transactions.js';
import { KVService, TxnRequest, TxnResponse } from '../../../src/wire/gen/etcd/rpc.js';

/** Any use of it fails the test. */
const NO_CALL = undefined as unknown as EtcdCall;

test('a bound of any length selects the right keys, and fits into a forwarded request', () => {
  const longest = 'k'.repeat(LIMITS.keyBytes);
  const keys = ['a', longest.slice(1), longest, 'z'];
  const bounds = [...keys, `${longest}\0`, `${longest}\0x`, longest.repeat(9)];
  for (const [start, end] of bounds.flatMap((one) =>
    ['', ...bounds].map((other) => [one, other]),
  )) {
    const range = rangeOf(Buffer.from(start!), Buffer.from(end!));
    const wanted = keys.filter((key) => (end === '' ? key === start : key >= start! && key < end!));
    expect(keys.filter((key) => isInRange(key, range))).toEqual(wanted);
    expect(Math.max(range.start.length, range.end.length)).toBeLessThan(LIMITS.keyBytes + 4);
  }
});

test('a transaction with too many writes is refused before each is compared with all', async () => {
  const success = Array.from({ length: 64 }, (_, outer) => {
    const puts = Array.from({ length: 64 }, (__, inner) => {
      const value = { key: Buffer.from(`${outer} ${inner}`) };
      return { request: { $case: 'requestPut', value } } as const;
    });
    return { request: { $case: 'requestTxn', value: { success: puts } } } as const;
  });
  const answer = transact(NO_CALL, TxnRequest.create({ success }));
  await expect(answer).rejects.toBe(ERRORS.tooManyOperations);
});

test('the answer to a transaction with long ranges is encoded in several turns', async () => {
  const kvs = Array.from({ length: SLICE_KEYS + 1 }, (_, at) => ({ key: Buffer.from(`${at}`) }));
  const range = { response: { $case: 'responseRange', value: { kvs, count: 7 } } } as const;
  const put = { response: { $case: 'responsePut', value: {} } } as const;
  const value = { prevKvs: kvs, deleted: 5 };
  const removal = { response: { $case: 'responseDeleteRange', value } } as const;
  const inner = { succeeded: true, responses: [put, removal] };
  const response = TxnResponse.create({
    header: { revision: 9 },
    responses: [range, put, { response: { $case: 'responseTxn', value: inner } }],
  });
  const method = { ...KVService.txn, needsStore: true, handle: (): unknown => response };
  let turns = 0;
  const counting = (async () => {
    for (; turns < 3; turns += 1) await nextTurn();
  })();
  const answer = await withSlicedAnswer(method).handle();
  expect(turns).toBe(3);
  await counting;
  const decoded = TxnResponse.decode(ENCODERS[method.path]!(answer as never));
  expect(JSON.stringify(decoded) === JSON.stringify(response)).toBe(true);
});
