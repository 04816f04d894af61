// A watch that has ended leaves nothing in memory, however long the caller's signal lives.
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

import { expect, test } from '@jest/globals';

import { KeyWatch, type WatchedCluster } from '../../src/client/watch/key-watch.js';
import { answerAt } from '../../src/core/common/ordered.js';
import type { Result } from '../../src/core/common/operation.js';
import { NO_VIEW, type View } from '../../src/core/view/view.js';

const ENDED = 50;

test('a watch that has ended is forgotten', async () => {
  const rows = [{ log: 1, buckets: [0] }] as unknown as View['rows'];
  const view: View = {
    ...NO_VIEW,
    clusterId: 'c',
    rows,
    parameters: { ...NO_VIEW.parameters, bucketCount: 1 },
  };
  let freed = 0;
  const registry = new FinalizationRegistry(() => (freed += 1));
  const caller = new AbortController();
  const begin = async (): Promise<void> => {
    const result = {
      epoch: 1,
      version: 1,
      ordered: answerAt(1, { buckets: [0] }),
    } as Partial<Result>;
    const cluster: WatchedCluster = {
      view: () => Promise.resolve(view),
      onView: () => () => undefined,
      ask: () => Promise.resolve(result as Result),
      get: () => Promise.resolve(null),
      reads: () => undefined as never,
      progressMs: 100,
    };
    registry.register(cluster, null);
    const watch = new KeyWatch(cluster, 0, { start: '', end: '' }, { signal: caller.signal });
    for await (const _ of watch.run()) break;
  };
  for (let count = 0; count < ENDED; count += 1) await begin();
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  for (let count = 0; count < 10; count += 1) {
    collect();
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
  expect(freed).toBeGreaterThan(ENDED / 2);
});
