import { expect, test } from '@jest/globals';

import { ViewSource } from '../../src/client/view-source.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { Relay } from '../../src/tools/harness/relay.js';
import { KEY_VALUE_METHODS } from '../../src/transport/methods.js';
import { viewToWire } from '../../src/wire/convert-view.js';
import { rowOf, viewOf } from '../core/views.js';
import { listen, undo } from '../transport/support.js';

/** Starts a server that has the view of an epoch, and is silent while that is 0. */
function serverWith(epoch: () => number): Promise<string> {
  const getServerView = (_: unknown, done: (error: null, answer: object) => void): void => {
    if (epoch() > 0) done(null, { view: viewToWire(viewOf(epoch(), rowOf(1, [1]), [1])) });
  };
  return listen((listener) => listener.addService(KEY_VALUE_METHODS, { getServerView }));
}

test('a client finds a newer view although its first address is silent (H1)', async () => {
  let epoch = 1;
  const servers = [await serverWith(() => 0), await serverWith(() => epoch)];
  const views = new ViewSource('', servers.join(','), 20_000);
  undo.push(() => views.close());
  await views.current();
  epoch = 2;
  await waitFor('the newer view', 20_000, async () => {
    return (await views.changes(500)) || views.view?.epoch === 2;
  });
  expect(views.view?.epoch).toBe(2);
});

test('a view that needs more than a second on a slow link is requested once', async () => {
  const view = viewToWire(viewOf(1, rowOf(1, [1]), [1, 2, 3, 4]));
  const members = view.members.map((one) => ({ ...one, zone: 'z'.repeat(60_000) }));
  let requests = 0;
  const getServerView = (_: unknown, done: (error: null, answer: object) => void): void => {
    requests += 1;
    done(null, { view: { ...view, members } });
  };
  const relay = await Relay.to(
    await listen((listener) => listener.addService(KEY_VALUE_METHODS, { getServerView })),
  );
  undo.push(() => relay.close());
  relay.bytesPerSecond.down = 128_000;
  const views = new ViewSource('', relay.address, 20_000);
  undo.push(() => views.close());
  await views.current();
  expect(requests).toBe(1);
});
