import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { partResult, SnapshotReads } from '../../../src/core/hashed/snapshot-reads.js';
import type { Result } from '../../../src/core/common/operation.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { rowOf, viewOf } from '../views.js';

const BUCKETS = 64;
const MIB = 1024 * 1024;

test('a getr over many buckets keeps no more values in memory than it may answer', async () => {
  const rows = Array.from({ length: BUCKETS }, (_, bucket) => {
    return { ...rowOf(1, [1]), log: 1000 + bucket, buckets: [bucket] };
  });
  const view = viewOf(1, rows, [1]);
  const byBucket = new Map<number, string>();
  for (let index = 0; byBucket.size < BUCKETS; index += 1) {
    byBucket.set(bucketOf(`key-${index}`, view), `key-${index}`);
  }
  const parts: { readonly key: string; readonly done: (result: Result) => void }[] = [];
  const answers: Result[] = [];
  let next: (result: Result) => void = () => undefined;
  const requests = {
    expectResult: (done: (result: Result) => void) => {
      next = done;
      return -1;
    },
    route: (_: number, { key }: Operation) => parts.push({ key, done: next }),
    answer: (_: number, result: Result) => answers.push(result),
    refuse: (_: number, _at: number, code: Code) => answers.push({ code } as Result),
  };
  const reads = new SnapshotReads({ now: 0, self: 1, view, requests, settings: {} } as never);
  const { GetR } = OperationKind;
  const keys = Array.from(byBucket.values());
  const asked = { keys, holdMs: 0 };
  const getr = Operation.of({ kind: GetR, key: '', timeoutMs: 5000, reads: asked });
  expect(reads.start(1, getr)).toBe(true);
  const values: WeakRef<Uint8Array>[] = [];
  const reply = ({ key, done }: (typeof parts)[0]): void => {
    const value = new Uint8Array(MIB);
    values.push(new WeakRef(value));
    const stamp = { deletes: 0, ballot: 1 };
    done(partResult([{ key, value, version: 1 }], stamp, { epoch: 1, bucket: 0, server: 1 }));
  };
  // All parts of the first collect, and all but one of the second.
  for (const part of parts.splice(0)) reply(part);
  const last = parts.pop()!;
  for (const part of parts.splice(0)) reply(part);
  await new Promise(setImmediate);
  setFlagsFromString('--expose-gc');
  (runInNewContext('gc') as () => void)();
  expect(values.filter((value) => value.deref() !== undefined).length).toBeLessThan(8);
  reply(last);
  expect(answers.map(({ code }) => code)).toEqual([Code.TooLarge]);
});
