// Slow servers leave the write path at once, and return when they are healthy (H2). Virtual time.
import { describe, expect, test } from '@jest/globals';

import { ChangePhase } from '../../../src/core/view/view.js';
import { Donor } from '../../../src/core/replication/donor.js';
import { during, wrap } from '../../../src/tools/sim/sabotage/patch.js';
import { Weather } from './weather.js';

type Fault = (weather: Weather, server: number) => void;

function stutter(pauseMs: number, runMs: number): Fault {
  return (weather, server) =>
    weather.stutter(
      server,
      () => pauseMs,
      () => runMs,
    );
}

function slowDisk(extraMs: number): Fault {
  return (weather, server) => (weather.host(server).disk.log.extraMs = extraMs);
}

const STUTTER = stutter(300, 700);
const SLOWNESS: readonly (readonly [string, Fault])[] = [
  ['is paused for 300 ms of each second', STUTTER],
  ['needs 100 ms more for a flush', slowDisk(100)],
  ['needs 400 ms more for a flush', slowDisk(400)],
  ['receives messages 750 ms late', (weather, server) => weather.delay(server, 750, false)],
  ['has a link with 750 ms of delay', (weather, server) => weather.delay(server, 750, true)],
];
/** Delays below `slowAfterMs`. */
const SLIGHT: readonly (readonly [string, Fault])[] = [
  ['runs 5 ms of every 50', stutter(45, 5)],
  ['needs 20 ms more for a flush', slowDisk(20)],
  ['is paused for 60 ms of each second', stutter(60, 940)],
];
const KILL: Fault = (weather, server) => weather.host(server).crash();
const DEATH: readonly (readonly [string, Fault])[] = [
  ['is killed', KILL],
  ['is cut off', (weather, server) => weather.cutOff(server)],
];
/** No operation of a calm cluster takes longer, also while the view changes, ms. */
const CALM_MS = 40;

describe('a secondary', () => {
  test.each([...SLOWNESS, ...DEATH])('that %s delays writes once, for under 500 ms', (_, fault) => {
    const weather = new Weather();
    const calm = weather.pass(2000);
    const { replicas } = weather.row;
    fault(weather, replicas[2]!);
    const first = weather.pass(3000);
    expect(first.longest).toBeLessThan(500);
    expect(first.longestRead).toBeLessThan(CALM_MS);
    const { epoch } = weather;
    const later = weather.pass(7000);
    expect(later.longest).toBeLessThan(CALM_MS);
    expect(later.median).toBeLessThan(1.5 * calm.median);
    expect([weather.epoch, weather.row.replicas]).toEqual([epoch, replicas.slice(0, 2)]);
    weather.heal();
    expect(weather.pass(9000).longest).toBeLessThan(CALM_MS);
    expect(weather.row.replicas).toEqual(replicas);
  });

  test('delays the first write after an idle time for under 500 ms', () => {
    const weather = new Weather();
    weather.writeEveryMs = Infinity;
    weather.pass(5000);
    weather.host(weather.row.replicas[1]!).process?.pause(900);
    weather.writeEveryMs = 5;
    expect(weather.pass(2000).longest).toBeLessThan(500);
  });

  test('is also found by a primary that has returned from a long stall', () => {
    const weather = new Weather();
    weather.readEveryMs = Infinity;
    weather.writeEveryMs = 20;
    weather.pass(1000);
    const { replicas } = weather.row;
    weather.host(replicas[0]!).process?.pause(20_000);
    weather.pass(30_000);
    expect(weather.row.replicas).toEqual(replicas);
    STUTTER(weather, replicas[1]!);
    expect(weather.pass(3000).longest).toBeLessThan(500);
  });

  test('that is far away stays out until the setting exceeds its round trip', () => {
    const weather = new Weather();
    weather.readEveryMs = Infinity;
    weather.writeEveryMs = 20;
    const server = weather.row.replicas[1]!;
    weather.delay(server, 120, false);
    weather.pass(4000);
    expect(weather.slow).toEqual([server]);
    weather.world.leader.changeSettings({ slowAfterMs: 150 });
    weather.pass(10_000);
    expect(weather.row.replicas).toContain(server);
  });

  test.each(SLOWNESS)('that %s stays out while there are no writes', (_, fault) => {
    const weather = new Weather();
    weather.readEveryMs = Infinity;
    weather.pass(1000);
    const server = weather.row.replicas[1]!;
    const sent: string[] = [];
    weather.world.network.onArrival = (kind) => void sent.push(kind);
    fault(weather, server);
    weather.pass(3000);
    weather.writeEveryMs = Infinity;
    const { epoch } = weather;
    weather.pass(20_000);
    expect([weather.epoch, weather.slow]).toEqual([epoch, [server]]);
    expect(sent).not.toContain('snapshotChunk');
    expect(weather.world.view.change.phase).toBe(ChangePhase.None);
  });

  test('that is cut off again and again returns after the first probation each time', () => {
    const weather = new Weather();
    weather.readEveryMs = Infinity;
    weather.writeEveryMs = 20;
    weather.pass(1000);
    const { replicas } = weather.row;
    for (const server of [replicas[1]!, replicas[2]!, replicas[1]!]) {
      weather.cutOff(server);
      weather.pass(2500);
      weather.heal();
      weather.pass(9000);
      expect(weather.row.replicas).toEqual(replicas);
    }
  });

  test('of two leaves only if one in-sync replica is enough', () => {
    const sizes = [1, 2].map((minInSync) => {
      const weather = new Weather({ replicaCount: 2, minInSync }, 2);
      weather.pass(1000);
      const [primary, secondary = 0] = weather.row.replicas;
      weather.delay(secondary, 300, false);
      weather.pass(3000);
      expect([weather.slow, weather.row.replicas[0]]).toEqual([[secondary], primary]);
      return weather.row.replicas.length;
    });
    expect(sizes).toEqual([1, 2]);
  });

  test('stays if the set would fall below its floor, also when several are slow at once', () => {
    const weather = new Weather({ replicaCount: 5, minInSync: 4 }, 5);
    weather.pass(1000);
    for (const server of weather.row.replicas.slice(3)) STUTTER(weather, server);
    const sizes = new Set<number>();
    weather.world.leader.onPublish = ({ rows }) => void sizes.add(rows[0]!.replicas.length);
    weather.pass(5000);
    expect(Array.from(sizes)).toEqual([4]);
  });
});

describe('a primary', () => {
  test.each(SLOWNESS)('that %s hands over, and returns without a pause', (_, fault) => {
    const weather = new Weather();
    const calm = weather.pass(2000);
    const { replicas } = weather.row;
    fault(weather, replicas[0]!);
    weather.pass(4000);
    const later = weather.pass(6000);
    expect(Math.max(later.longest, later.longestRead)).toBeLessThan(CALM_MS);
    expect(later.median).toBeLessThan(1.5 * calm.median);
    expect(weather.row.replicas).toEqual(replicas.slice(1));
    weather.heal();
    expect(weather.pass(9000).longest).toBeLessThan(CALM_MS);
    expect(weather.row.replicas).toEqual(replicas);
  });

  test('that stutters hands over without the grace', () => {
    const weather = new Weather();
    weather.pass(2000);
    STUTTER(weather, weather.row.replicas[0]!);
    expect(weather.pass(900).longest).toBeLessThan(350);
    expect(weather.slow).toHaveLength(1);
  });

  test('that answers late because it is busy with clients stays', () => {
    const weather = new Weather();
    const { epoch, row } = weather;
    weather.saturate(row.replicas[0]!);
    stutter(45, 5)(weather, row.replicas[0]!);
    weather.pass(6000);
    expect(weather.epoch).toBe(epoch);
  });

  test('that answers late once stays if its secondaries have just begun to be late, too', () => {
    const weather = new Weather();
    weather.pass(4000);
    const { epoch, row } = weather;
    for (const server of row.replicas.slice(1)) weather.host(server).process?.pause(80);
    weather.pass(200);
    weather.host(row.replicas[0]!).process?.pause(300);
    weather.pass(2000);
    expect(weather.epoch).toBe(epoch);
  });

  test('that is busy with clients leaves if its link is slow, and it is a secondary, too', () => {
    const weather = new Weather({ bucketCount: 4 });
    weather.readEveryMs = Infinity;
    weather.writeEveryMs = 20;
    for (const { process } of weather.world.hosts) {
      process!.machine.isBusy = true;
      weather.saturate(process!.machine.self);
    }
    weather.pass(12_000);
    expect(new Set(weather.world.view.rows.map(({ replicas }) => replicas[0])).size).toBe(3);
    weather.delay(2, 500, false);
    weather.pass(6000);
    expect(weather.slow).toEqual([2]);
  });
});

describe.each([0, 2])('replica %d', (place) => {
  test.each(SLIGHT)('that %s stays, and delays no write for 100 ms', (_, fault) => {
    const weather = new Weather();
    weather.readEveryMs = Infinity;
    const { epoch, row } = weather;
    fault(weather, row.replicas[place]!);
    expect(weather.pass(4000).longest).toBeLessThan(100);
    weather.writeEveryMs = Infinity;
    weather.pass(5000);
    expect(weather.epoch).toBe(epoch);
  });

  test.each([
    [75, 25],
    [240, 2],
    [1000, 5],
    [1000, 3000],
  ])('stays if load holds it up for %d ms after each %d ms', (turnMs, runMs) => {
    const weather = new Weather();
    weather.writeEveryMs = weather.readEveryMs = 20;
    const { epoch, row } = weather;
    weather.saturate(row.replicas[place]!);
    weather.pass(1000);
    stutter(turnMs, runMs)(weather, row.replicas[place]!);
    weather.pass(10_000);
    expect(weather.epoch).toBe(epoch);
  });
});

test.each<readonly [string, Fault | null]>([
  ['is stopped for 300 ms of each second', null],
  ['needs 500 ms more for a flush', slowDisk(500)],
  ['receives messages 500 ms late', (weather, server) => weather.delay(server, 500, false)],
  ...DEATH,
])('a secondary of a saturated cluster that %s leaves, and stays out', (_, fault) => {
  const weather = new Weather();
  weather.writeEveryMs = weather.readEveryMs = 20;
  const { replicas } = weather.row;
  const stop = replicas.map((server) => weather.saturate(server))[2]!;
  weather.pass(2000);
  fault?.(weather, replicas[2]!);
  const sets = Array.from({ length: 12 }, () => {
    if (fault === null) stop(300);
    weather.pass(1000);
    return weather.row.replicas;
  });
  for (const set of sets.slice(4)) expect(set).toEqual(replicas.slice(0, 2));
});

describe('the probation', () => {
  /** Pauses a server once, and returns the seconds until it is in sync again. */
  function secondsOut(weather: Weather, server: number): number {
    weather.host(server).process?.pause(300);
    let seconds = 0;
    do {
      weather.pass(1000);
      seconds += 1;
    } while (!weather.row.replicas.includes(server));
    return seconds;
  }

  test('doubles with each relapse of that server up to 16 s, and shrinks after a healthy time', () => {
    const weather = new Weather();
    weather.readEveryMs = Infinity;
    weather.writeEveryMs = 50;
    weather.pass(1000);
    const server = weather.row.replicas[1]!;
    const out = (one = server): number => 2 ** Math.floor(Math.log2(secondsOut(weather, one) - 1));
    expect([out(), out(), out(), out(), out()]).toEqual([2, 4, 8, 16, 16]);
    expect(out(weather.row.replicas[2])).toBe(2);
    weather.writeEveryMs = Infinity;
    weather.pass(125_000);
    weather.writeEveryMs = 50;
    weather.pass(1000);
    expect(out()).toBe(2);
  });

  test.each([500, 700, 850, 950])('lasts while a disk adds %d ms after a load', (lateMs) => {
    const weather = new Weather();
    weather.readEveryMs = Infinity;
    weather.writeEveryMs = 20;
    const server = weather.row.replicas[2]!;
    const { machine } = weather.host(server).process!;
    weather.saturate(server);
    weather.pass(3000);
    const loadMs = machine.loadMs();
    machine.loadMs = () => loadMs;
    slowDisk(lateMs)(weather, server);
    weather.pass(12_000);
    expect(weather.world.view.members.get(server)?.slowness).toMatchObject({
      strikes: 1,
      endedAtMs: 0,
    });
  });

  test('outlives the view leader, and ends with a restart of the server', () => {
    const weather = new Weather();
    weather.pass(1000);
    const server = weather.row.replicas[1]!;
    slowDisk(200)(weather, server);
    weather.pass(1000);
    weather.world.leader.crash();
    weather.world.restartLeader();
    weather.pass(8000);
    expect(weather.slow).toEqual([server]);
    KILL(weather, server);
    weather.heal();
    weather.pass(2000);
    expect(weather.row.replicas).toContain(server);
    expect(weather.world.view.members.get(server)?.slowness?.strikes).toBe(0);
  });

  test.each([0, 1])('does not keep a learner out when replica %d dies', (place) => {
    const weather = new Weather();
    weather.pass(1000);
    const server = weather.row.replicas[2]!;
    STUTTER(weather, server);
    weather.pass(2000);
    KILL(weather, weather.row.replicas[place]!);
    expect(weather.pass(6000).longest).toBeLessThan(3000);
    expect(weather.row.replicas).toContain(server);
  });

  test.each([750, 3000])('does not keep out a needed learner that is %d ms away', (delayMs) => {
    const weather = new Weather();
    weather.writeEveryMs = 50;
    weather.readEveryMs = Infinity;
    weather.pass(1000);
    const [primary, other = 0, server = 0] = weather.row.replicas;
    weather.delay(server, delayMs, false);
    weather.pass(10_000);
    KILL(weather, other);
    weather.pass(2000 + 8 * delayMs);
    expect(weather.row.replicas).toEqual([primary, server]);
  });

  test('does not keep out a learner that is faster than a replica', () => {
    const weather = new Weather();
    weather.pass(1000);
    const [primary, other = 0, server = 0] = weather.row.replicas;
    weather.host(server).process?.pause(300);
    weather.pass(1000);
    slowDisk(140)(weather, other);
    weather.pass(4500);
    expect(weather.row.replicas).toEqual([primary, server]);
  });
});

test('a learner that stops when commits begin to wait for it delays them for under 500 ms', () => {
  const weather = new Weather();
  weather.pass(1000);
  const server = weather.row.replicas[2]!;
  const { network } = weather.world;
  weather.host(server).process?.pause(300);
  network.onArrival = (kind) => {
    if (kind !== 'reconfigure') return;
    network.onArrival = null;
    weather.host(server).process?.pause(400);
  };
  expect(weather.pass(9000).longest).toBeLessThan(500);
  expect(weather.world.view.members.get(server)?.slowness?.strikes).toBe(2);
});

test('no replica leaves when all disks are slow', () => {
  const weather = new Weather();
  weather.pass(1000);
  const { epoch, row } = weather;
  for (const server of row.replicas) slowDisk(150)(weather, server);
  weather.pass(10_000);
  expect(weather.epoch).toBe(epoch);
});

// Each process runs for a few ms, and then waits for a core: mostly briefly, and sometimes long.
test.each([
  [15, 0.01],
  [5, 0.002],
])('ten minutes with waits of %d ms, %d of them long, make at most 100 epochs', (meanMs, long) => {
  const weather = new Weather();
  weather.writeEveryMs = 100;
  weather.readEveryMs = Infinity;
  const { random, epoch, row } = weather;
  const waitMs = (): number =>
    random.chance(long) ? random.between(100, 400) : -meanMs * Math.log(random.between(0.001, 1));
  for (const server of row.replicas) weather.stutter(server, waitMs, () => random.between(3, 12));
  for (let minute = 0; minute < 10; minute += 1) weather.pass(60_000);
  expect(weather.epoch - epoch).toBeLessThanOrEqual(100);
});

test('a slow server can be drained, and is released when the setting is off', () => {
  const weather = new Weather({ bucketCount: 8 }, 4);
  weather.writeEveryMs = 20;
  weather.pass(1000);
  const { world } = weather;
  const server = weather.row.replicas[2]!;
  weather.delay(server, 400, false);
  weather.pass(2000);
  expect(weather.slow).toEqual([server]);
  world.leader.changeSettings({ slowAfterMs: 0 });
  weather.pass(600);
  expect(weather.slow).toEqual([]);
  world.leader.changeSettings({ slowAfterMs: 100 });
  weather.pass(5000);
  expect(weather.slow).toEqual([server]);
  world.leader.drain(weather.host(server).disk.id, false);
  weather.pass(10_000);
  for (const { replicas, target } of world.view.rows) {
    expect([replicas.length, target.includes(server)]).toEqual([3, false]);
  }
});

test('a plan is kept while the division of a log waits for the end of a probation', () => {
  const weather = new Weather({ bucketCount: 32, replicaCount: 2, minInSync: 1 }, 4);
  weather.writeEveryMs = weather.readEveryMs = 20;
  weather.pass(1000);
  const { world } = weather;
  const [primary = 0, server = 0] = weather.row.replicas;
  weather.host(server).process?.pause(500);
  weather.pass(1000);
  expect(weather.row.replicas).toEqual([primary]);
  world.leader.drain(weather.host(server).disk.id, false);
  weather.pass(15_000);
  expect(world.view.rows.filter(({ target }) => target.includes(server))).toEqual([]);
});

test('two of three servers recover after a power cut, although one of them was on probation', () => {
  const weather = new Weather();
  weather.writeEveryMs = weather.readEveryMs = 100;
  weather.pass(1000);
  const [gone = 0, other = 0, paused = 0] = weather.row.replicas;
  weather.host(paused).process?.pause(400);
  weather.pass(1200);
  expect(weather.row.replicas).toEqual([gone, other]);
  const { world } = weather;
  world.leader.crash();
  for (const host of world.hosts) host.crash();
  world.restartLeader();
  for (const server of [other, paused]) weather.host(server).start();
  weather.pass(35_000);
  expect(weather.row.replicas).toEqual([other, paused]);
  expect(weather.pass(1000).longest).toBeLessThan(CALM_MS);
});

test('a server on probation keeps its records when its log is split, and counts as no move', () => {
  const weather = new Weather({ bucketCount: 16 }, 4);
  const { world } = weather;
  weather.writeEveryMs = weather.readEveryMs = 50;
  const { id } = weather.host(4).disk;
  world.leader.drain(id, false);
  weather.pass(4000);
  const slow = weather.host(weather.row.replicas[2]!);
  slow.process?.pause(300);
  weather.pass(600);
  expect(weather.slow).toHaveLength(1);
  const dropped: number[] = [];
  slow.process!.onPersist = (record) => {
    if (record.type === 'dropped') dropped.push(...record.buckets);
  };
  world.leader.drain(id, true);
  weather.pass(8000);
  const isHeld = (bucket: number): boolean =>
    world.view.rows[bucket]!.replicas.includes(slow.disk.ordinal);
  expect(dropped.filter(isHeld)).toEqual([]);
  expect(world.view.change).toMatchObject({ replicasMoved: 12, replicasLeast: 12 });
});

test('a replica that is to leave returns to its set after a restart, until the move ends', () => {
  const weather = new Weather({}, 4);
  const { world } = weather;
  weather.writeEveryMs = weather.readEveryMs = 50;
  const { replicas } = weather.row;
  const leaving = replicas[2]!;
  weather.pass(1000);
  world.leader.drain(weather.host(leaving).disk.id, false);
  // The new copy cannot be completed meanwhile.
  during(
    wrap(Donor.prototype, 'onRequest', () => undefined),
    () => {
      weather.pass(2000);
      KILL(weather, leaving);
      weather.pass(2000);
      expect(weather.row.replicas).toHaveLength(2);
      weather.heal();
      weather.pass(4000);
      expect(weather.row.replicas.toSorted()).toEqual(replicas.toSorted());
    },
  );
  weather.pass(15_000);
  expect([...weather.row.replicas, ...weather.row.target]).not.toContain(leaving);
  expect(world.view.change).toMatchObject({ replicasMoved: 1, replicasLeast: 1 });
});

/**
 * Pauses a server `atMs` after a join begins whose copies never end. Returns the number of logs that
 * lack an in-sync replica 8 s later. A silent primary is reported 500 ms after the next pulse, so a
 * pause of 750 ms is found while it lasts.
 */
function shortLogs(joining: number, paused: number, atMs: number): number {
  const weather = new Weather({ bucketCount: 16 }, joining);
  const { world } = weather;
  weather.writeEveryMs = weather.readEveryMs = 100;
  const { id } = weather.host(joining).disk;
  world.leader.drain(id, false);
  weather.pass(3000);
  world.clock.after(1000, () => world.leader.drain(id, true));
  world.clock.after(1000 + atMs, () => weather.host(paused).process?.pause(750));
  const noPages = wrap(Donor.prototype, 'onRequest', (original, _self, [from, request]) => {
    if (from !== joining) original(from, request);
  });
  during(noPages, () => weather.pass(9000 + atMs));
  expect(world.view.members.get(paused)?.slowness).toBeDefined();
  expect(world.view.change.phase).toBe(ChangePhase.Move);
  return Array.from(world.view.logs.values()).filter(({ replicas }) => replicas.length < 3).length;
}

test.each([-1000, -500, -200, 0, 200, 500, 1500])(
  'a server that pauses %d ms after a join begins returns to all its sets during the move',
  (atMs) => {
    const short = [4, 5].flatMap((joining) =>
      [1, 2, 3].map((one) => shortLogs(joining, one, atMs)),
    );
    expect(short).toEqual([0, 0, 0, 0, 0, 0]);
  },
);

test('a cancelled join is taken back also in the logs that wait for a slow server', () => {
  const weather = new Weather({ bucketCount: 16 }, 4);
  const { world } = weather;
  weather.writeEveryMs = weather.readEveryMs = 50;
  const { id } = weather.host(4).disk;
  world.leader.drain(id, false);
  weather.pass(3000);
  STUTTER(weather, weather.row.replicas[2]!);
  weather.pass(1000);
  world.leader.drain(id, true);
  during(
    wrap(Donor.prototype, 'onRequest', () => undefined),
    () => {
      weather.pass(4000);
      expect(world.view.rows.some(({ target }) => target.length === 4)).toBe(true);
      world.leader.steer({ cancel: true });
      weather.pass(1000);
    },
  );
  expect(world.view.rows.filter(({ target }) => target.includes(4))).toEqual([]);
});
