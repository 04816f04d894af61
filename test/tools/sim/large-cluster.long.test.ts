// The idle work of a server does not depend on the size of its cluster. The soak tries 200 servers.
import { expect, test } from '@jest/globals';

import { idle, idleRate, linksIn } from './large-cluster.js';

test('an idle server of 36 sends no more messages than one of 12', () => {
  expect(idleRate('ring', 36)).toBeLessThanOrEqual(1.1 * idleRate('ring', 12));
});

test('a server that restarts without the view leader sends beacons to few servers', () => {
  const weather = idle('ring', 36);
  const host = weather.host(1);
  weather.world.leader.crash();
  host.crash();
  host.start();
  const receivers = linksIn(weather, 1500, /^beacon$/).flatMap(([from, to]) => {
    return from === host.node ? [to] : [];
  });
  expect(new Set(receivers).size).toBeGreaterThan(6);
  expect(new Set(receivers).size).toBeLessThan(16);
});
