// Node.js warns of a leak at the eleventh listener of a signal, so watches must not need as many.
import { expect, test } from '@jest/globals';

import { KeyWatch, type WatchedCluster } from '../../src/client/watch/key-watch.js';
import { OrderedNamespace } from '../../src/client/ordered/ordered-namespace.js';
import { answerAt } from '../../src/core/common/ordered.js';
import type { Result } from '../../src/core/common/operation.js';
import { NO_VIEW, type View } from '../../src/core/view/view.js';

const MANY = 12;

/** True if Node.js has printed `MaxListenersExceededWarning` for the signal. */
function isWarned(signal: AbortSignal): boolean {
  const fields = Object.getOwnPropertySymbols(signal);
  const warned = fields.find(
    ({ description }) => description?.endsWith('ListenersWarned') === true,
  );
  return warned !== undefined && (signal as unknown as Record<symbol, boolean>)[warned] === true;
}

const never = (): Promise<never> => new Promise(() => undefined);
const turn = (): Promise<void> => new Promise((resolve) => setTimeout(resolve, 50));

test('one watch of keys that are in many logs', async () => {
  const buckets = Array.from({ length: MANY }, (_, bucket) => bucket);
  const rows = buckets.map((bucket) => ({ log: bucket + 1, buckets: [bucket] }));
  const parameters = { ...NO_VIEW.parameters, bucketCount: MANY };
  const view = { ...NO_VIEW, clusterId: 'c', rows, parameters } as unknown as View;
  const cluster: WatchedCluster = {
    view: () => Promise.resolve(view),
    onView: () => () => undefined,
    ask: (bucket, { waitMs }) => {
      const ordered = answerAt(1, { buckets: [bucket] });
      return waitMs > 0 ? never() : Promise.resolve({ epoch: 1, ordered } as Result);
    },
    get: () => Promise.resolve(null),
    reads: () => undefined as never,
    progressMs: 100,
  };
  const end = new AbortController();
  const watch = new KeyWatch(cluster, 0, { start: '', end: '' }, { signal: end.signal });
  const changes = watch.run();
  await changes.next();
  const next = changes.next();
  await turn();
  expect(isWarned((watch as unknown as { signal: AbortSignal }).signal)).toBe(false);
  end.abort();
  await next;
});

test('many watches that one signal ends', async () => {
  const space = new OrderedNamespace(never, never, 5000);
  const end = new AbortController();
  const all = Array.from({ length: MANY }, () =>
    space.watch({}, { after: 1, signal: end.signal }).next(),
  );
  await turn();
  expect(isWarned(end.signal)).toBe(false);
  end.abort();
  await Promise.all(all);
});
