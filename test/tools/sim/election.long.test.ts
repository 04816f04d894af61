// H1 in virtual time, with the default settings. Each machine has a server and a view leader.
import { describe, expect, test } from '@jest/globals';

import { NO_RECORD } from '../../../src/core/election/record.js';
import { isUp } from '../../../src/core/view/view.js';
import { CLIENTS } from '../../../src/tools/sim/network.js';
import { HEALTHY } from '../../../src/tools/sim/view-store.js';
import { cut, threeMachines, waitAfterLoss } from './machines.js';
import type { Weather } from './weather.js';

function claimOf({ world }: Weather): number {
  return world.leaders.store.found.record.claim;
}

/** Returns view leaders that reach the store and the servers, but not each other. */
function separated(viewLeaders = 3): Weather {
  const weather = threeMachines(viewLeaders);
  weather.writeEveryMs = 1000;
  weather.readEveryMs = 1000;
  const nodes = weather.world.leaders.all.map(({ node }) => node);
  for (const node of nodes) cut(weather, [node], nodes);
  weather.pass(10_000);
  return weather;
}

function expectNoTakeover(weather: Weather): void {
  weather.pass(10_000);
  const claim = claimOf(weather);
  weather.pass(70_000);
  expect(claimOf(weather)).toBe(claim);
}

function quicken(weather: Weather): void {
  weather.writeEveryMs = 100;
  weather.readEveryMs = 100;
  weather.pass(1000);
}

describe('the loss of a machine stops no key for 3 s', () => {
  test('after a server and the standbys have long missed the active view leader', () => {
    const weather = separated();
    const { leader, leaders } = weather.world;
    cut(weather, [leader.node], [weather.host(weather.row.replicas[2]!).node]);
    weather.pass(60_000);
    const versions = new Set<string | null>();
    for (let left = 120; left > 0; left -= 1) {
      weather.pass(500);
      versions.add(leaders.store.found.version);
    }
    expect(versions.size).toBeLessThan(8);
    quicken(weather);
    expect(waitAfterLoss(weather)).toBeLessThan(3000);
  });

  test.each([0, 1])('while standby %i reaches no server', (at) => {
    const weather = threeMachines();
    const { leader, leaders, hosts } = weather.world;
    const standby = leaders.all.filter((one) => one !== leader)[at]!;
    for (const { node } of hosts) cut(weather, [standby.node], [node]);
    expect(waitAfterLoss(weather)).toBeLessThan(3000);
  });

  test('after probes were slow', () => {
    const weather = threeMachines();
    for (const forMs of [400, 800, 1400, 1900]) {
      weather.world.leader.pause(forMs);
      weather.pass(forMs + 500);
    }
    expect(waitAfterLoss(weather)).toBeLessThan(3000);
  });

  test('after the active view leader has lost all servers, but no standby', () => {
    const weather = threeMachines();
    const { leader, hosts } = weather.world;
    for (const { node } of hosts) cut(weather, [leader.node], [node]);
    weather.pass(8000);
    weather.host(weather.row.replicas[0]!).crash();
    expect(weather.pass(5000).longest).toBeLessThan(3000);
  });
});

describe('view leaders that do not reach each other', () => {
  test.each([
    [0, 0, 3000],
    [1, 0, 3000],
    [0, 2000, 4000],
  ])('lose a machine with replica %i, and the store for %i ms', (at, awayMs, mostMs) => {
    const weather = separated();
    const { leader, leaders, clock } = weather.world;
    weather.pass(70_000);
    quicken(weather);
    weather.host(weather.row.replicas[at]!).crash();
    leader.crash();
    for (const { node } of leaders.all) leaders.store.cutOff.add(node);
    clock.after(awayMs, () => leaders.store.cutOff.clear());
    const { longest, longestRead } = weather.pass(6000);
    expect(weather.row.replicas).toHaveLength(2);
    expect(Math.max(longest, longestRead)).toBeLessThan(mostMs);
  });

  test('keep their roles while the view is lost', () => {
    const weather = separated();
    weather.world.leaders.store.restore({ version: null, record: NO_RECORD });
    expectNoTakeover(weather);
  });

  test('keep their roles while most servers are down, until the last one reaches only a standby', () => {
    const weather = separated();
    const { world } = weather;
    for (const host of world.hosts.slice(1)) host.crash();
    expectNoTakeover(weather);
    const { leader } = world;
    cut(weather, [leader.node], [world.hosts[0]!.node]);
    weather.pass(4000);
    expect(world.leader.node).not.toBe(leader.node);
  });

  test.each([
    [1, 3],
    [900, 1000],
    [1, 1000],
  ])(
    'keep their roles if each has a server, and the store is %i to %i ms away',
    (leastMs, delayMs) => {
      const weather = separated();
      const { leaders, hosts } = weather.world;
      leaders.store.weather = { ...HEALTHY, leastMs, delayMs };
      const servers = hosts.map(({ node }) => node);
      leaders.all.forEach(({ node }, at) => cut(weather, [node], servers.toSpliced(at, 1)));
      expectNoTakeover(weather);
    },
  );
});

describe('the machine with the active view leader', () => {
  test.each([
    ['is killed', 0, 0, 3000],
    ['is cut off', 0, 0, 3000],
    ['is cut off', 1, 0, 3000],
    ['is cut off', 0, 2000, 4000],
  ])(
    '%s with replica %i, the store away for %i ms: none waits %i ms',
    (how, at, awayMs, mostMs) => {
      const weather = threeMachines();
      const { world } = weather;
      const { leaders, hosts, clock } = world;
      for (let round = 0; round < 2; round += 1) {
        const { leader } = world;
        const host = weather.host(weather.row.replicas[at]!);
        const all = [...leaders.all, ...hosts].map(({ node }) => node);
        if (how === 'is killed') {
          host.kill();
          leader.crash();
        } else cut(weather, [leader.node, host.node], [...all, CLIENTS]);
        for (const node of all) leaders.store.cutOff.add(node);
        clock.after(awayMs, () => {
          for (const node of all) if (node !== leader.node) leaders.store.cutOff.delete(node);
        });
        const { longest, longestRead } = weather.pass(5000);
        expect(Math.max(longest, longestRead)).toBeLessThan(mostMs);
        const successor = world.leader;
        weather.heal();
        leaders.heal();
        weather.pass(3000);
        expect(world.leader).toBe(successor);
        // A server that was cut off may be on probation.
        for (let left = 60; left > 0 && weather.row.replicas.length < 3; left -= 1)
          weather.pass(1000);
        expect(weather.row.replicas).toHaveLength(3);
      }
      expect(world.watch.violations).toEqual([]);
    },
  );
});

test('a takeover needs no epoch, and a calm cluster does not write to its store', () => {
  const weather = threeMachines();
  const { world, epoch } = weather;
  const { leader } = world;
  leader.crash();
  weather.pass(3000);
  const { version } = world.leaders.store.found;
  weather.pass(10_000);
  expect(world.leader).not.toBe(leader);
  expect([weather.epoch, world.leaders.store.found.version]).toEqual([epoch, version]);
});

test('a standby takes over from a view leader that has lost only its store', () => {
  const weather = threeMachines();
  const { leader, leaders } = weather.world;
  leaders.store.cutOff.add(leader.node);
  weather.pass(8000);
  expect(leaders.all.filter(({ tenure }) => tenure !== null)).toEqual([weather.world.leader]);
  expect(weather.world.leader).not.toBe(leader);
});

test('a standby that stands still takes nothing over', () => {
  const weather = threeMachines();
  const { leader, leaders } = weather.world;
  const claim = claimOf(weather);
  for (const one of leaders.all) if (one !== leader) one.pause(3000);
  weather.pass(5000);
  expect(claimOf(weather)).toBe(claim);
});

test('two view leaders that do not reach each other change roles once', () => {
  const weather = threeMachines(2);
  weather.writeEveryMs = 1000;
  weather.readEveryMs = 1000;
  cut(weather, [0], [-1]);
  weather.pass(2000);
  const claims = new Set<number>();
  for (let second = 0; second < 60; second += 1) {
    weather.pass(1000);
    claims.add(claimOf(weather));
  }
  expect(claims.size).toBe(1);
  expect(weather.world.watch.violations).toEqual([]);
});

test('a view leader that reaches only its store does not keep the role', () => {
  const weather = threeMachines(2);
  weather.writeEveryMs = 1000;
  weather.readEveryMs = 1000;
  const { leader, leaders, hosts } = weather.world;
  const alone = leaders.all.find((one) => one !== leader)!;
  cut(weather, [alone.node], [leader.node, ...hosts.map(({ node }) => node)]);
  weather.pass(8000);
  const claim = claimOf(weather);
  weather.pass(30_000);
  expect([weather.world.leader.node, claimOf(weather)]).toEqual([leader.node, claim]);
});

test('challenges between the writes of epochs lose none, and end no tenure', () => {
  const weather = threeMachines();
  const { world } = weather;
  const { leader, leaders } = world;
  const { tenure } = leader;
  const standby = leaders.all.find((one) => one !== leader)!;
  leaders.store.weather = { ...HEALTHY, delayMs: 40, lostAnswer: 0.2, late: 0.1 };
  for (let round = 1; round <= 100; round += 1) {
    const { version, record } = leaders.store.found;
    const challenge = { ...record, stamp: record.stamp.replace(/(\?0)?$/, '?0') };
    if (challenge.stamp !== record.stamp) {
      leaders.store.write(standby.node, { version, record: challenge }, String, String);
    }
    leader.setRate(1000 + round);
    weather.pass(100);
  }
  weather.pass(2000);
  // The store still loses answers, so the last write may need further attempts.
  for (let ms = 0; leader.election.isWriting && ms < 2000; ms += 100) weather.pass(100);
  expect([leader.tenure === tenure, leader.election.isWriting]).toEqual([true, false]);
  expect(world.watch.violations).toEqual([]);
});

test('a store that is away for 60 s delays nothing, and old verdicts are not published', () => {
  const weather = threeMachines();
  weather.writeEveryMs = 200;
  weather.readEveryMs = 200;
  const { world, epoch } = weather;
  const { leader, leaders } = world;
  for (const { node } of leaders.all) leaders.store.cutOff.add(node);
  cut(weather, [leader.node], [1]);
  expect(weather.pass(60_000).longest).toBeLessThan(100);
  expect(leader.election.problem).not.toBe('');
  weather.heal();
  leaders.heal();
  weather.pass(5000);
  expect([world.leader, weather.epoch]).toEqual([leader, epoch]);
  expect([1, 2, 3].every((server) => isUp(world.view, server))).toBe(true);
});

test.each([300, 1200, 2000])('a store that takes %i ms for each call causes no flapping', (ms) => {
  const weather = threeMachines();
  weather.writeEveryMs = 500;
  weather.readEveryMs = 500;
  const { world } = weather;
  const { leaders, clock } = world;
  leaders.store.weather = { ...HEALTHY, leastMs: 0.45 * ms, delayMs: 0.5 * ms };
  const [primary, ...others] = weather.row.replicas;
  const claims = new Set([claimOf(weather)]);
  const down = new Set<number>();
  const problems = new Set<string>();
  const look = (): void => {
    claims.add(claimOf(weather));
    for (const server of others) if (!isUp(world.view, server)) down.add(server);
    for (const { alive, election } of leaders.all) if (alive) problems.add(election.problem);
    clock.after(50, look);
  };
  look();
  weather.host(primary!).kill();
  world.leader.crash();
  weather.pass(3000 + 6 * ms);
  expect(weather.row.replicas.toSorted()).toEqual(others.toSorted());
  weather.host(primary!).start();
  weather.pass(5000 + 8 * ms);
  expect(weather.row.replicas).toHaveLength(3);
  expect([claims.size, [...down], [...problems]]).toEqual([2, [], ['']]);
  expect(world.watch.violations).toEqual([]);
});

describe('a store that has lost epochs', () => {
  test.each(['restored', 'emptied', 'restored while all view leaders are dead'])(
    'is marked, and nothing is published: %s',
    (how) => {
      const weather = threeMachines();
      const { world } = weather;
      const { leaders } = world;
      const old = leaders.store.found;
      world.leader.setRate(1000);
      weather.pass(1000);
      const { view } = world;
      if (how.endsWith('dead')) for (const one of leaders.all) one.crash();
      leaders.store.restore(how === 'emptied' ? { version: null, record: NO_RECORD } : old);
      world.restartLeader();
      world.leader.setRate(2000);
      expect(weather.pass(5000).longest).toBeLessThan(100);
      expect(leaders.store.found.record.loss).not.toBe('');
      expect(leaders.all.map(({ tenure }) => tenure)).toEqual([null, null, null]);
      expect(world.view).toBe(view);
      expect(world.watch.violations).toEqual([]);
    },
  );
});
