// Reads and clears of many buckets whose logs are split or merged meanwhile.
import { afterEach, expect, jest, test } from '@jest/globals';

import { BucketReads } from '../../src/client/store/bucket-reads.js';
import { clearHashed } from '../../src/client/store/clear.js';
import { KeyWatch } from '../../src/client/watch/key-watch.js';
import { WatchTokens } from '../../src/client/watch/watch-tokens.js';
import { Code } from '../../src/core/common/codes.js';
import { Result } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { NO_LOG } from '../../src/core/view/log-layout.js';
import { clock } from '../../src/runtime/clock.js';
import { LOG, rowOf, viewOf } from '../core/views.js';
import { grouped } from './scanning.js';

afterEach(() => void jest.restoreAllMocks());

/** Each page takes an hour, and the first `stalePages` are from a log that the view lacks. */
function slowReads(stalePages: number): BucketReads {
  let pages = 0;
  jest.spyOn(clock, 'now').mockImplementation(() => pages * 3_600_000);
  const view = viewOf(1, rowOf(1, [1]), [1]);
  const records = [{ key: 'k', value: new Uint8Array(0), version: 1 }];
  const ask: BucketReads['ask'] = (kind) => {
    if (kind === OperationKind.ScanLog) pages += 1;
    const log = pages > stalePages ? LOG : NO_LOG;
    return Promise.resolve(Result.of({ code: Code.Ok, log, records }));
  };
  return new BucketReads(0, () => view, ask, jest.fn<() => never>());
}

test('a scan waits for a new view from the first answer of another log on', async () => {
  expect((await slowReads(1).export('').next()).value).toMatchObject({ key: 'k' });
  await expect(slowReads(3).export('').next()).rejects.toThrow('reorganizing their data');
});

test('the snapshot of a watch waits without a limit (W1)', async () => {
  const views = { watch: () => () => undefined };
  const tokens = new WatchTokens('', 0);
  const watch = new KeyWatch(
    slowReads(3),
    views,
    tokens,
    { start: '', end: '' },
    { snapshot: true, signal: new AbortController().signal },
  );
  const batches = watch.run(5000);
  await batches.next();
  expect((await batches.next()).value).toMatchObject({ versions: [{ key: 'k' }] });
});

test('a clear that gets no names of keys ends, also if the rows in its way move to a new log', async () => {
  let view = grouped(1, [0, 1]);
  /** Steps that the large hash tag of bucket 0 still needs. No page of bucket 1 gets past it. */
  let left = 3;
  const asked: number[] = [];
  const ask: BucketReads['ask'] = (_kind, _key, { bucket = 0 }) => {
    if (asked.push(bucket) > 20) throw new Error('the clear does not advance');
    view = grouped(2, [0], [1]);
    const count = bucket === 0 ? 1 : 0;
    left -= count;
    const { log } = view.rows[bucket]!;
    return Promise.resolve(Result.of({ code: Code.Ok, log, count, more: left > 0 }));
  };
  const reads = new BucketReads(0, () => view, ask, jest.fn<() => never>());
  await clearHashed(reads, { start: '', end: '' }, () => undefined);
  expect([left, asked.filter((bucket) => bucket === 1).length]).toEqual([0, 3]);
});
