// An idle cluster is idle, and reacts as fast as a busy one. Virtual time, shipped settings.
import { expect, test } from '@jest/globals';

import { Election } from '../../../src/core/election/election.js';
import { StorageServer } from '../../../src/core/server/storage-server.js';
import { during, together, wrap } from '../../../src/tools/sim/sabotage/patch.js';
import { Weather } from './weather.js';

/** Returns a cluster whose clients have stopped `ms` ago. */
function idle(ms: number, servers = 3): Weather {
  const weather = new Weather({ replicaCount: servers, minInSync: Math.min(2, servers) }, servers);
  weather.writeEveryMs = weather.readEveryMs = Infinity;
  weather.pass(ms);
  return weather;
}

/** Counts what all servers together, and the view leader, do in 10 s. */
function workOf(weather: Weather) {
  const work = { ticks: 0, leaderTicks: 0, logged: 0, counted: 0 };
  for (const { process, disk } of weather.world.hosts) {
    process!.onPersist = () => (work.logged += 1);
    const counts = disk.store.counts.bind(disk.store);
    disk.store.counts = (bucket) => {
      work.counted += 1;
      return counts(bucket);
    };
  }
  const undo = together(
    wrap(StorageServer.prototype, 'tick', (original, _, args) => {
      work.ticks += 1;
      original(...args);
    }),
    wrap(Election.prototype, 'tick', (original, _, args) => {
      work.leaderTicks += 1;
      original(...args);
    }),
  );
  during(undo, () => weather.pass(10_000));
  return work;
}

test('an idle server has fewer than 5 ticks a second, and logs nothing', () => {
  const weather = idle(35_000);
  const { epoch } = weather;
  const { ticks, logged, counted } = workOf(weather);
  expect(ticks).toBeLessThan(3 * 50);
  expect(logged).toBe(0);
  // Sizes are counted every 5 s, and not for each heartbeat.
  expect(counted).toBeLessThan(ticks / 2);
  expect(weather.epoch).toBe(epoch);
  weather.writeEveryMs = 50;
  expect(workOf(weather).ticks).toBeGreaterThan(3 * 180);
});

test('beacons, heartbeats and pulses share their ticks, whenever the rest begins', () => {
  const weather = idle(35_000);
  for (let busyMs = 100; busyMs < 700; busyMs += 50) {
    weather.readEveryMs = 50;
    weather.pass(busyMs);
    weather.readEveryMs = Infinity;
    weather.pass(35_000);
    expect(workOf(weather).ticks).toBeLessThan(3 * 50);
  }
});

test('the view leader rests only if it has a single server, which cannot fail over', () => {
  const alone = idle(5000, 1);
  expect(workOf(alone).leaderTicks).toBeLessThan(45);
  expect(workOf(idle(5000)).leaderTicks).toBeGreaterThan(180);
  alone.host(1).crash();
  alone.host(1).start();
  expect(workOf(alone).leaderTicks).toBeGreaterThan(60);
});

test.each([0, 60, 120, 180])(
  'a resting server that pauses after %i ms is found slow (H2)',
  (ms) => {
    for (const [position, mostMs] of [
      [2, 700],
      [0, 800],
    ] as const) {
      const weather = idle(3000 + ms);
      const { clock } = weather.world;
      const server = weather.row.replicas[position]!;
      weather.host(server).process!.pause(2000);
      // The interval of pulses, and the wait for a secondary or a primary.
      clock.run(clock.now + mostMs);
      expect(weather.slow).toEqual([server]);
    }
  },
);
