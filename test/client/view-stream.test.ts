import { afterEach, expect, jest, test } from '@jest/globals';

import { ViewCache } from '../../src/client/cluster/view-cache.js';
import { ViewStream } from '../../src/client/cluster/view-stream.js';
import { clock } from '../../src/runtime/clock.js';
import { CallError, STATUS } from '../../src/transport/grpc/call-error.js';
import type { CallCallbacks } from '../../src/transport/grpc/channel.js';
import { viewUpdateToWire } from '../../src/wire/convert-view.js';
import { rowOf, viewOf } from '../core/views.js';
import { until } from '../transport/support.js';

afterEach(() => void jest.restoreAllMocks());

/** Runs streams that all break, some after a view. Returns the waits around each, ms. */
async function follow(bringViews: readonly boolean[]) {
  const pauses: number[] = [];
  const patiences: (number | undefined)[] = [];
  const cache = new ViewCache();
  const { setTimeout } = clock;
  jest.spyOn(Math, 'random').mockReturnValue(1);
  jest.spyOn(clock, 'setTimeout').mockImplementation((run, ms) => {
    cache.closed = pauses.push(ms) === bringViews.length;
    return setTimeout(run, 0);
  });
  const view = viewOf(1, rowOf(1, [1]), [1]);
  const update = viewUpdateToWire({ type: 'viewUpdate', view, delta: null });
  const stream = (_: unknown, __: unknown, { onMessage, onEnd }: CallCallbacks<object>) => {
    setImmediate(() => {
      if (bringViews[pauses.length] === true) onMessage({ update });
      onEnd(new CallError(STATUS.UNAVAILABLE, 'the connection was closed'));
    });
    return { write: () => undefined };
  };
  const finder = {
    find: (_: unknown, mostMs: number, patienceMs?: number) => {
      patiences.push(patienceMs && patienceMs / mostMs);
      return Promise.resolve('leader:1');
    },
    channelTo: () => ({ stream }),
    monitor: () => ({ stop: () => undefined }),
    onFailure: () => undefined,
  };
  new ViewStream(
    cache,
    { leaders: ['leader:1'], finder } as never,
    { recheck: () => undefined } as never,
    { read: (_: string, convert: () => unknown) => convert() } as never,
  ).start(() => undefined);
  await until(() => cache.closed);
  return { pauses, patiences };
}

test('a client waits longer after each stream that has brought no view', async () => {
  const { pauses } = await follow([true, false, false, false, false, false, true]);
  expect(pauses).toEqual([500, 1000, 2000, 4000, 5000, 5000, 500]);
});

test('a client that returns to its view leader opens one connection in each search', async () => {
  const { patiences } = await follow([false, true, false]);
  expect(patiences).toEqual([undefined, undefined, 2]);
});
