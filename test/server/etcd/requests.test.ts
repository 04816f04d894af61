// Requests of etcd's API that are large, or many (promise R1).
import { Buffer } from 'node:buffer';

import { expect, test } from '@jest/globals';

import { LIMITS } from '../../../src/core/common/limits.js';
import { isInRange } from '../../../src/core/common/ordered.js';
import { rangeOf } from '../../../src/server/etcd/convert.js';
import { ERRORS } from '../../../src/server/etcd/errors.js';
import type { EtcdCall } from '../../../src/server/etcd/etcd-call.js';
import { transact } from '../../../src/server/etcd/transactions.js';
import { TxnRequest } from '../../../src/wire/gen/etcd/rpc.js';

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
