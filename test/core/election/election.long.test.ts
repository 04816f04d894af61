import { expect, test } from '@jest/globals';

import { Election, type ElectionOutbox } from '../../../src/core/election/election.js';
import { NO_RECORD, withView } from '../../../src/core/election/record.js';
import type { Found } from '../../../src/core/election/store-link.js';
import { isUp } from '../../../src/core/view/view.js';
import { ViewLeader } from '../../../src/core/view-leader/view-leader.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { founded, LEADER_SETTINGS } from '../leader-harness.js';

const TICK_MS = 50;

/** View leaders without servers, on an empty store. Each call takes one tick. */
class Group {
  readonly running = new Map<string, Election>();
  readonly paused = new Set<Election>();
  /** View leaders whose calls to the store fail, and those whose probes are lost. */
  readonly storeless = new Set<string>();
  readonly unheard = new Set<string>();
  /** View leaders whose probes fail at once, and those whose present connection loses them. */
  readonly unplugged = new Set<string>();
  readonly stuck = new Set<string>();
  found: Found = { version: null, record: NO_RECORD };
  private readonly due = new Map<Election, (() => void)[]>();
  /** True while a server reports to all view leaders that it misses the active one. */
  isSought = false;
  now = 0;
  writes = 0;

  /** The view leader that the store names. */
  get active(): Election | undefined {
    return this.running.get(this.found.record.active?.id ?? '');
  }

  start(id: string, recovers = false): Election {
    const self = { id, address: id };
    const later = (action: () => void): void => void this.due.get(election)!.push(action);
    const use = (call: number, action: () => void): void =>
      later(() => (this.storeless.has(id) ? election.onFailed(call, 'away', false) : action()));
    const ignore = (): void => undefined;
    const outbox: ElectionOutbox = {
      read: (call) => use(call, () => election.onRead(call, this.found, this.now)),
      write: (call, expected, record) =>
        use(call, () => {
          const version = expected === this.found.version ? record.stamp : null;
          if (version !== null) this.found = { version, record };
          this.writes += 1;
          election.onWritten(call, version, this.now);
        }),
      probe: (probe) =>
        later(() => {
          const other = this.running.get(probe.to.id);
          if (this.unplugged.has(id)) election.onProbed(probe, 'refused', this.now);
          if (probe.isCheck && !this.unheard.has(id)) this.stuck.delete(id);
          if (this.stuck.has(id)) return;
          if (other === undefined || this.paused.has(other) || this.unheard.has(id)) return;
          other.onProbe(self);
          election.onProbed(probe, other.problem === '' ? 'healthy' : 'storeless', this.now);
        }),
      begin: (view) => new ViewLeader(LEADER_SETTINGS, view, 'cluster', this.now),
      halt: () => this.running.delete(id),
      end: ignore,
      note: ignore,
      publish: ignore,
      send: ignore,
      tryConnect: ignore,
    };
    const settings = { self, isShared: true, silenceMs: 700, storeMs: 1000, recovers };
    const election: Election = new Election(settings, outbox);
    this.running.set(id, election);
    this.due.set(election, []);
    return election;
  }

  pass(forMs: number): void {
    for (const endMs = this.now + forMs; this.now < endMs; this.now += TICK_MS) {
      for (const election of this.running.values()) {
        if (this.paused.has(election)) continue;
        for (const action of this.due.get(election)!.splice(0)) action();
        if (this.isSought) election.onServer('one');
        election.tick(this.now, this.now);
        election.flush(this.now, this.now);
      }
    }
  }
}

function groupOf(...ids: string[]): Group {
  const group = new Group();
  for (const id of ids) group.start(id);
  group.pass(2000);
  return group;
}

test('a view leader that is to recover the view gets the role, also after it has lost it', () => {
  const group = new Group();
  group.start('a');
  const recovering = group.start('b', true);
  group.pass(5000);
  expect(group.active).toBe(recovering);
  group.paused.add(recovering);
  group.pass(2000);
  expect(group.active).not.toBe(recovering);
  group.paused.clear();
  group.pass(5000);
  expect(group.active).toBe(recovering);
});

test('takeovers do not get slower when one active view leader after the other stands still', () => {
  const group = groupOf('a', 'b', 'c');
  for (let round = 0; round < 20; round += 1) {
    const former = group.active!;
    group.paused.add(former);
    group.pass(1200);
    expect([round, group.active === former]).toEqual([round, false]);
    group.pass(1800);
    group.paused.clear();
    group.pass(2000);
  }
});

// Clients that start need an active view leader, although the store is away.
test.each([
  ['one of two standbys stops during the outage', ['a', 'b', 'c'], 0],
  ['its only standby stopped before the outage', ['a', 'b'], 10_000],
])('a view leader without its store stays active if %s', (_what, ids, beforeMs) => {
  const group = groupOf(...ids);
  group.running.delete('b');
  group.pass(beforeMs);
  for (const id of ids) group.storeless.add(id);
  group.pass(60_000);
  expect(group.running.get('a')!.isActive).toBe(true);
});

test('a view leader that loses its store and all standbys at once gives up the role', () => {
  const group = groupOf('a', 'b');
  group.running.delete('b');
  group.storeless.add('a');
  group.pass(4000);
  expect(group.running.get('a')!.isActive).toBe(false);
});

test.each([
  [4000, 'has changed'],
  [8000, 'is the same'],
])('a standby that was cut off for %i ms takes nothing over if the record %s', (forMs, record) => {
  const group = groupOf('a', 'b');
  group.storeless.add('b');
  group.unheard.add('b');
  if (record === 'has changed') group.start('c');
  group.pass(forMs);
  // A new connection to the active view leader may take longer than one to the store.
  group.storeless.clear();
  group.pass(1000);
  group.unheard.clear();
  group.pass(3000);
  expect(group.active).toBe(group.running.get('a'));
});

test.each([
  [1300, 'are lost'],
  [2200, 'are lost'],
  [3500, 'are lost'],
  [1300, 'fail'],
])('a standby that was cut off for %i ms takes nothing over if its probes %s', (forMs, how) => {
  const group = groupOf('a', 'b');
  // TCP sends again only after a pause, which grows during the cut.
  group.stuck.add('b');
  const cut = [group.storeless, group.unheard, ...(how === 'fail' ? [group.unplugged] : [])];
  for (const set of cut) set.add('b');
  group.pass(forMs);
  for (const set of cut) set.clear();
  group.pass(3000);
  expect(group.active?.record.active?.id).toBe('a');
});

test.each(['are lost', 'fail'])(
  'the role stays if all probes %s, until its holder stops',
  (how) => {
    const group = new Group();
    for (const id of ['a', 'b', 'c']) {
      group.unheard.add(id);
      if (how === 'fail') group.unplugged.add(id);
      group.start(id);
    }
    group.pass(500);
    const { tenure } = group.active!;
    group.pass(600_000);
    expect(tenure).not.toBeNull();
    expect(group.active!.tenure === tenure).toBe(true);
    // Challenges become rare, because a store may keep every version.
    expect(group.writes).toBeLessThan(50);
    group.running.delete('a');
    group.isSought = true;
    group.pass(1500);
    expect(group.active?.isActive).toBe(true);
  },
);

test('challenges stay frequent while most servers miss the active view leader on and off', () => {
  const group = new Group();
  group.found = { version: 'first', record: withView(NO_RECORD, founded(1).view) };
  group.start('a');
  group.unheard.add('b');
  const standby = group.start('b');
  group.isSought = true;
  group.pass(100_000);
  expect(standby.isActive).toBe(false);
  group.running.delete('a');
  group.pass(2000);
  expect(standby.isActive).toBe(true);
});

/** Calls `round` for 30 min, and returns the takeovers after the first two minutes. */
function lateTakeovers(group: Group, round: () => void): number {
  group.isSought = true;
  let takeovers = 0;
  while (group.now < 1_800_000) {
    const { active } = group;
    round();
    if (group.now > 120_000 && group.active !== active) takeovers += 1;
  }
  return takeovers;
}

test.each(['are lost', 'fail'])('the role settles if probes %s time and again', (how) => {
  const group = groupOf('a', 'b', 'c');
  const cut = [group.unheard, ...(how === 'fail' ? [group.unplugged] : [])];
  const round = (): void => {
    for (const set of cut) for (const id of group.running.keys()) set.add(id);
    group.pass(3000);
    for (const set of cut) set.clear();
    group.pass(12_000);
  };
  expect(lateTakeovers(group, round)).toBe(0);
  group.running.delete(group.active!.record.active!.id);
  group.pass(2000);
  expect(group.active?.isActive).toBe(true);
});

test('the role settles if each active view leader stands still for 1 s time and again', () => {
  const group = groupOf('a', 'b', 'c');
  const round = (): void => {
    group.paused.add(group.active!);
    group.pass(1000);
    group.paused.clear();
    group.pass(12_000);
  };
  expect(lateTakeovers(group, round)).toBe(0);
});

test.each([1000, 3000, 6000])('the role settles if all stand still for up to %i ms', (mostMs) => {
  const group = groupOf('a', 'b', 'c');
  const random = new Prng(1);
  const untilMs = new Map<Election, number>();
  const round = (): void => {
    for (const election of group.running.values()) {
      if (group.now < (untilMs.get(election) ?? 0)) continue;
      if (!group.paused.delete(election)) group.paused.add(election);
      untilMs.set(
        election,
        group.now + random.between(0, group.paused.has(election) ? mostMs : 2000),
      );
    }
    group.pass(TICK_MS);
  };
  expect(lateTakeovers(group, round)).toBe(0);
});

test('the role settles if two view leaders are to recover the view', () => {
  const group = new Group();
  for (const id of ['a', 'b']) group.start(id, true);
  expect(lateTakeovers(group, () => group.pass(TICK_MS))).toBe(0);
});

test('a challenge adds at most one read to the wait for a first answer', () => {
  const group = groupOf('a');
  group.running.delete('a');
  const standby = group.start('b');
  group.pass(2900);
  expect(standby.isActive).toBe(true);
});

test('a server is not down while the answer to its registration waits for the store', () => {
  const group = groupOf('a');
  const election = group.active!;
  const place = { id: 'one', address: 'one:1', zone: '', machine: '', weight: 1 };
  const request = { ...place, incarnation: 1, start: 1, clusterId: '', epoch: 0 };
  const answers: unknown[] = [];
  group.storeless.add('a');
  election.register(request, null, group.now, (answer) => answers.push(answer?.ok));
  group.pass(2000);
  expect(election.tenure!.leader.liveness.isLive(1)).toBe(true);
  group.storeless.clear();
  group.pass(900);
  expect([answers, isUp(election.tenure!.view, 1)]).toEqual([[true], true]);
});
