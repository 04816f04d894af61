import { describe, expect, test } from '@jest/globals';

import { reconfigure } from '../../../src/core/protocol/messages.js';
import { learnersOf, MemberState } from '../../../src/core/view/view.js';
import { founded, LeaderHarness } from '../leader-harness.js';

describe('registration', () => {
  test('servers that join together found the cluster in one epoch', () => {
    const harness = founded(3);
    expect(harness.view.rows).toHaveLength(32);
    expect(harness.view.rows.every(({ replicas }) => replicas.length === 3)).toBe(true);
    expect(harness.published.filter(({ rows }) => rows.length > 0)).toHaveLength(1);
  });

  test('a server that has gone meanwhile founds none; it joins when it is back', () => {
    const harness = new LeaderHarness();
    harness.register(1);
    harness.beat(1, 1, true);
    harness.alive.delete(1);
    harness.pass(3000);
    expect(harness.state(1)).toBe(MemberState.Down);
    expect(harness.view.rows).toEqual([]);
    harness.register(2);
    harness.pass(1000);
    expect(new Set(harness.view.rows.map(({ replicas }) => replicas.join()))).toEqual(
      new Set(['2']),
    );
    // Without another server it founds the cluster by itself.
    const alone = new LeaderHarness();
    alone.register(1);
    alone.beat(1, 1, true);
    alone.alive.delete(1);
    alone.pass(3000);
    alone.register(1, { incarnation: 2 });
    alone.pass(1000);
    expect(alone.view.rows).toHaveLength(32);
  });

  test('a server of another cluster is refused with a hint', () => {
    const answer = founded(2).register(9, { clusterId: 'other' });
    expect(answer).toMatchObject({ ok: false, code: 'FOREIGN_CLUSTER' });
    expect(answer.ok ? '' : answer.message).toMatch(/data is kept/);
  });

  test('a server that knows a newer epoch is refused (V1)', () => {
    const answer = founded(2).register(1, { epoch: 99, incarnation: 2 });
    expect(answer).toMatchObject({ ok: false, code: 'LEADER_IS_BEHIND' });
  });

  test('a copied data directory with an older start is refused (V7)', () => {
    const harness = founded(2);
    harness.register(1, { incarnation: 5 });
    expect(harness.register(1, { incarnation: 4 })).toMatchObject({ code: 'STALE_INCARNATION' });
  });

  test('a new address keeps the ordinal and moves nothing (V7)', () => {
    const harness = founded(3);
    const { rows } = harness.view;
    const answer = harness.register(2, { address: 'elsewhere:1', incarnation: 2 });
    harness.pass(1000);
    expect(answer).toMatchObject({ ok: true, ordinal: 2 });
    expect(harness.view.members.get(2)?.address).toBe('elsewhere:1');
    expect(harness.view.rows).toEqual(rows);
  });

  test('a heartbeat of an unknown start must register again', () => {
    const harness = founded(2);
    harness.beat(1, 7);
    expect(harness.sent.at(-1)?.message).toMatchObject({ code: 'REGISTER_AGAIN' });
  });
});

describe('epochs', () => {
  test('only grow, also after a restart from the stored view (V1)', () => {
    const harness = founded(3);
    const again = new LeaderHarness(harness.view);
    expect(again.view.epoch).toBe(harness.view.epoch);
    again.register(4, { clusterId: 'cluster' });
    again.pass(1000);
    const epochs = [...harness.published, ...again.published].map(({ epoch }) => epoch);
    expect(epochs).toEqual(epochs.toSorted((a, b) => a - b));
    expect(new Set(epochs).size).toBe(epochs.length);
  });

  test('a restart alone makes no epoch and takes no server out', () => {
    const harness = founded(3);
    const again = new LeaderHarness(harness.view);
    again.pass(5000);
    expect(again.published).toEqual([]);
  });

  test('hand-overs within the window share one (V6)', () => {
    const harness = founded(3);
    harness.register(4);
    harness.pass(1000);
    const { epoch } = harness.view;
    expect(harness.view.rows.some((row) => learnersOf(row).length > 0)).toBe(true);
    harness.admitAll();
    expect(harness.view.epoch).toBe(epoch);
    harness.pass(300);
    expect(harness.view.epoch).toBe(epoch + 1);
    expect(harness.view.rows.every((row) => learnersOf(row).length === 0)).toBe(true);
  });

  test('a proposal under an old bucket epoch changes nothing (V1)', () => {
    const harness = founded(3);
    harness.register(4);
    harness.pass(1000);
    const before = harness.view;
    for (const [log, row] of before.logs) {
      const learner = learnersOf(row)[0];
      if (learner === undefined) continue;
      const { leader, now } = harness;
      leader.step(
        row.replicas[0]!,
        reconfigure({ log, bucketEpoch: row.epoch - 1, admit: learner }),
        now,
        harness,
      );
      leader.step(
        row.replicas[1]!,
        reconfigure({ log, bucketEpoch: row.epoch, admit: learner }),
        now,
        harness,
      );
    }
    harness.pass(300);
    expect(harness.view.rows).toEqual(before.rows);
  });
});

describe('failure', () => {
  test('a silent server leaves every replica set at once, its target stays (V5)', () => {
    const harness = founded(4);
    const targets = harness.view.rows.map(({ target }) => target);
    harness.alive.delete(2);
    harness.pass(1200);
    expect(harness.state(2)).toBe(MemberState.Down);
    expect(harness.view.rows.some(({ replicas }) => replicas.includes(2))).toBe(false);
    expect(harness.view.rows.map(({ target }) => target)).toEqual(targets);
  });

  test('it is replaced only after the time for that, and then only its share moves', () => {
    const harness = founded(4);
    harness.alive.delete(2);
    harness.pass(29_000);
    expect(harness.state(2)).toBe(MemberState.Down);
    const kept = harness.view.rows.map(({ target }) => target.filter((one) => one !== 2));
    harness.pass(3000);
    expect(harness.state(2)).toBe(MemberState.Replaced);
    for (const [bucket, { target }] of harness.view.rows.entries()) {
      expect(target).not.toContain(2);
      expect(target).toEqual(expect.arrayContaining(kept[bucket] ?? []));
    }
  });

  test('it is only waited for while all others hold its buckets anyhow', () => {
    const harness = founded(3);
    harness.alive.delete(2);
    harness.pass(60_000);
    expect(harness.state(2)).toBe(MemberState.Down);
    expect(harness.view.rows.every(({ target }) => target.includes(2))).toBe(true);
    harness.register(4);
    harness.pass(1000);
    expect(harness.state(2)).toBe(MemberState.Replaced);
    expect(harness.view.rows.every(({ target }) => target.includes(4))).toBe(true);
  });

  test('the last copies are never given up (D6)', () => {
    const harness = founded(4);
    for (const server of [4, 3, 2]) {
      harness.alive.delete(server);
      harness.pass(8000);
    }
    const down = (server: number): boolean => harness.state(server) !== MemberState.Up;
    expect(down(2) || down(3)).toBe(true);
    expect(harness.view.rows.every(({ replicas }) => replicas.length > 0)).toBe(true);
  });

  test('when more than half vanish at once nothing changes and the status says why (V6)', () => {
    const harness = founded(5);
    const before = harness.view;
    for (const server of [1, 2, 3]) harness.alive.delete(server);
    harness.pass(40_000);
    expect(harness.view).toBe(before);
    expect(harness.problem('mass-failure')).toMatchObject({ silent: 3, all: 5 });
  });

  test('a flapping server makes two epochs a turn and moves nothing (V6)', () => {
    const harness = founded(4);
    const { epoch } = harness.view;
    const targets = harness.view.rows.map(({ target }) => target);
    harness.alive.delete(2);
    harness.pass(1200);
    harness.alive.set(2, 1);
    harness.pass(100);
    harness.admitAll();
    harness.pass(300);
    expect(harness.view.epoch).toBeLessThanOrEqual(epoch + 3);
    expect(harness.view.rows.map(({ target }) => target)).toEqual(targets);
    expect(harness.view.rows.every(({ replicas }) => replicas.length === 3)).toBe(true);
  });

  test('a server that says it leaves is out at once', () => {
    const harness = founded(4);
    harness.beat(3, 1, true);
    harness.alive.delete(3);
    harness.pass(100);
    expect(harness.state(3)).toBe(MemberState.Down);
  });

  test('writes need as many in-sync replicas as the bucket once had, at most --min-in-sync', () => {
    const harness = new LeaderHarness();
    harness.register(1);
    harness.pass(1000);
    expect(harness.view.rows.every(({ floor }) => floor === 1)).toBe(true);
    harness.register(2);
    harness.pass(1000);
    harness.admitAll();
    harness.pass(300);
    expect(harness.view.rows.every(({ floor }) => floor === 2)).toBe(true);
    expect(harness.kinds).not.toContain('buckets-degraded');
  });
});

describe('removing a server', () => {
  test('that is up, or unknown, is refused', () => {
    const harness = founded(3);
    expect(harness.operator.remove('id 1', true)).toMatchObject({
      code: 'SERVER_IS_UP',
    });
    expect(harness.operator.remove('nobody', true)).toMatchObject({
      code: 'UNKNOWN_SERVER',
    });
  });

  test('that is down takes it out of all rows at once; others take its place', () => {
    const harness = founded(4);
    harness.alive.delete(2);
    harness.pass(1200);
    expect(harness.operator.remove('id 2', false)).toMatchObject({
      ok: true,
      lost: 0,
    });
    harness.pass(50);
    expect(harness.state(2)).toBe(MemberState.Replaced);
    const { rows } = harness.view;
    expect(rows.some(({ replicas, target }) => [...replicas, ...target].includes(2))).toBe(false);
    expect(rows.every(({ founded: refounded }) => refounded === 0)).toBe(true);
  });

  test('with the only copy of a bucket needs the loss to be accepted; then it begins again (D6)', () => {
    const harness = founded(2);
    harness.alive.delete(1);
    harness.pass(8000);
    harness.alive.delete(2);
    harness.pass(8000);
    // Server 1 is back, but server 2 has what was written last.
    harness.alive.set(1, 1);
    harness.pass(8000);
    expect(harness.state(2)).toBe(MemberState.Down);
    const before = harness.view;
    const refused = harness.operator.remove('id 2', false);
    expect(refused).toMatchObject({ ok: false, code: 'DATA_LOSS' });
    expect(refused.ok ? '' : refused.message).toMatch(/only in-sync copy of 32 buckets of 32/);
    expect(harness.view).toBe(before);
    const removed = harness.operator.remove('id 2', true);
    expect(removed).toMatchObject({ ok: true, buckets: 32, lost: 32 });
    harness.pass(50);
    for (const { replicas, epoch, founded: refounded } of harness.view.rows) {
      expect(replicas).toEqual([1]);
      expect(refounded).toBe(epoch);
    }
  });
});

describe('a link that is cut', () => {
  const both = (row: { replicas: readonly number[] }, a: number, b: number): boolean =>
    row.replicas.includes(a) && row.replicas.includes(b);

  test('parts the two where one of them leads, and nowhere else; nothing moves', () => {
    const harness = founded(4);
    const before = harness.view;
    harness.unheard.set(1, [2]);
    harness.pass(1000);
    const { rows } = harness.view;
    const isCut = (row: { replicas: readonly number[] }): boolean =>
      both(row, 1, 2) && [1, 2].includes(row.replicas[0] ?? 0);
    expect(before.rows.some(isCut)).toBe(true);
    expect(rows.some(isCut)).toBe(false);
    for (const [bucket, row] of rows.entries()) {
      const old = before.rows[bucket]!;
      expect(row.target).toEqual(old.target);
      expect(row.replicas.length).toBe(isCut(old) ? 2 : 3);
      // The primary stays unless the other one is worse off.
      expect(row.replicas[0]).toBe(old.replicas[0]);
    }
    expect(harness.view.epoch).toBe(before.epoch + 1);
    expect(harness.state(1)).toBe(MemberState.Up);
    expect(harness.state(2)).toBe(MemberState.Up);
  });

  test('is not what it was when one of the two had died', () => {
    const harness = founded(4);
    const before = harness.view.rows;
    harness.alive.delete(2);
    harness.unheard.set(1, [2]);
    harness.pass(950);
    expect(harness.view.rows).toEqual(before);
    harness.pass(500);
    expect(harness.state(2)).toBe(MemberState.Down);
    expect(harness.view.rows.every(({ replicas }) => !replicas.includes(2))).toBe(true);
    expect(harness.view.rows.some(({ replicas }) => replicas.includes(1))).toBe(true);
  });

  test('takes out the one that no server can reach', () => {
    const harness = founded(4);
    for (const server of [1, 2, 4]) harness.unheard.set(server, [3]);
    harness.pass(1000);
    const { rows } = harness.view;
    expect(rows.every(({ replicas }) => !replicas.includes(3))).toBe(true);
  });

  test('that is repaired lets it catch up again', () => {
    const harness = founded(3);
    harness.unheard.set(1, [2]);
    harness.pass(1000);
    harness.unheard.clear();
    harness.admitAll();
    harness.pass(1000);
    expect(harness.view.rows.every(({ replicas }) => replicas.length === 3)).toBe(true);
  });
});

describe('damage', () => {
  test('is reported, and takes no copy out of a replica set (M2)', () => {
    const harness = founded(3);
    const { epoch } = harness.view;
    harness.damaged.set(1, [5]).set(2, [5]).set(3, [5, 6]);
    harness.pass(1000);
    expect(harness.problems).toContainEqual({
      kind: 'records-damaged',
      server: 2,
      bucket: 5,
      isAlone: false,
    });
    expect(harness.view.epoch).toBe(epoch);
  });

  test('the last copy is never taken out (D6)', () => {
    const harness = founded(1);
    harness.damaged.set(1, [5]);
    harness.pass(500);
    expect(harness.view.rows.every(({ replicas }) => replicas.includes(1))).toBe(true);
  });
});

function dieTogether(harness: LeaderHarness, servers: readonly number[]): void {
  for (const server of servers) {
    harness.alive.delete(server);
    harness.pass(50);
  }
  harness.pass(5000);
}

test('all replicas of a bucket lose power at the same time: none is left alone in the set', () => {
  for (const servers of [2, 7]) {
    const harness = founded(servers);
    harness.pass(3000);
    const { replicas } = harness.view.rows[0]!;
    dieTogether(harness, replicas);
    expect(harness.view.rows[0]!.replicas).toHaveLength(replicas.length);
  }
});

test('a server that started again is not left alone before it knows what it is to hold', () => {
  const harness = founded(2);
  harness.pass(2000);
  const [dead, back] = harness.view.rows[0]!.replicas as [number, number];
  harness.alive.delete(dead);
  harness.register(back, { incarnation: 2 });
  harness.behind.add(back);
  harness.pass(10_000);
  expect(harness.view.rows[0]!.replicas).toHaveLength(2);
  harness.behind.delete(back);
  harness.pass(1000);
  expect(harness.view.rows[0]!.replicas).toEqual([back]);
});

test('a drained server stays until the one that is to hold the data alone has said that it lives', () => {
  const harness = founded(2, { minInSync: 1 });
  harness.pass(2000);
  const [left, drained] = harness.view.rows[0]!.replicas as [number, number];
  harness.behind.add(left);
  expect(harness.operator.drain(`id ${drained}`, false)).toMatchObject({ ok: true });
  harness.pass(5000);
  expect(harness.view.rows[0]!.target).toEqual([left]);
  expect(harness.view.rows[0]!.replicas).toContain(drained);
  harness.behind.delete(left);
  harness.pass(1000);
  expect(harness.view.rows[0]!.replicas).toEqual([left]);
});

test('a damaged replica does not push out a sound one that is being compared', () => {
  const harness = founded(2);
  harness.pass(2000);
  const [damaged, sound] = harness.view.rows[0]!.replicas as [number, number];
  harness.unverified.set(sound, Array.from(harness.view.logs.keys()));
  harness.beat(sound, 1);
  harness.damaged.set(damaged, [0]);
  harness.pass(500);
  expect(harness.view.rows[0]!.replicas).toContain(sound);
});

test('a supposition is bounded', () => {
  const supposed = { added: 2000, without: [], only: null };
  expect(founded(2).leader.operator.preview(supposed).ok).toBe(false);
});

test('an admission that waits for its epoch is published when an old disk registers (D2)', () => {
  const harness = founded(3);
  harness.register(4);
  harness.pass(2000);
  const isAdmitted = (): boolean => harness.view.rows.some(({ replicas }) => replicas.includes(4));
  harness.admit(harness.logs().find(({ target }) => target.includes(4))!);
  expect(isAdmitted()).toBe(false);
  harness.register(4, { incarnation: 1, start: 2 });
  expect(isAdmitted()).toBe(true);
});

test('an old copy of a disk may count its start like the last one: what was proposed is void', () => {
  const harness = founded(2);
  harness.register(3);
  harness.pass(2000);
  const epochs = (): number[] =>
    harness.view.rows.flatMap(({ epoch, replicas, target }) => {
      return target.includes(3) && !replicas.includes(3) ? [epoch] : [];
    });
  const before = epochs();
  expect(before.length).toBeGreaterThan(0);
  harness.register(3, { incarnation: 1, start: 1 });
  harness.pass(500);
  expect(epochs()).toEqual(before);
  harness.register(3, { incarnation: 1, start: 2 });
  harness.pass(500);
  expect(Math.min(...epochs())).toBeGreaterThan(Math.max(...before));
});
