// What `status` announces happens at the announced time, and its counts need evidence.
import { expect, test } from '@jest/globals';

import { Mode } from '../../../src/core/view/namespace.js';
import { MemberState } from '../../../src/core/view/view.js';
import { deltaFor, viewFor } from '../../../src/core/view/visibility.js';
import { ALONE } from '../../../src/leader/roles.js';
import { statusFor, statusToWire } from '../../../src/leader/status.js';
import { founded, LeaderHarness } from '../leader-harness.js';

const statusOf = ({ leader, now }: LeaderHarness) => leader.status(now);
const onWire = (harness: LeaderHarness) => statusToWire(statusOf(harness), harness, ALONE.list());
const isReplaced = (harness: LeaderHarness): boolean => harness.state(2) === MemberState.Replaced;
const isDegraded = ({ view }: LeaderHarness): boolean => view.rows[0]!.floor === 1;

test.each([
  ['server-missing', 'replacedInMs', 4, 3, isReplaced],
  ['buckets-read-only', 'replacedInMs', 3, 2, isReplaced],
  ['buckets-read-only', 'degradedInMs', 2, 2, isDegraded],
] as const)('%s: its %s comes true', (kind, time, servers, replicaCount, hasHappened) => {
  const harness = new LeaderHarness(null, { replicaCount }, { replaceAfterMs: 50_000 });
  for (let server = 1; server <= servers; server += 1) harness.register(server);
  harness.pass(1000);
  harness.kill(2);
  harness.pass(4000);
  expect(statusOf(harness).viewChange.phase).toBe('blocked');
  const figures = onWire(harness).problems.find(({ facts }) => facts?.kind === kind)!.facts!
    .figures;
  // The words announce a replacement in preference to a lower floor.
  expect('replacedInMs' in figures).toBe(time === 'replacedInMs');
  harness.pass(1000 * Math.ceil(figures[time]! / 1000) - 1100);
  expect(hasHappened(harness)).toBe(false);
  harness.pass(1200);
  expect(hasHappened(harness)).toBe(true);
});

test('no time is announced if no server can take the place of a dead one', () => {
  const harness = founded(3);
  harness.kill(2);
  harness.pass(4000);
  expect(harness.problems).toMatchObject([
    { kind: 'server-missing', server: 2, replacedInMs: Infinity, isIrreplaceable: true },
  ]);
});

test('a view leader that has just started counts only servers that it has heard', () => {
  const harness = founded(3).restart();
  harness.register(1);
  expect(statusOf(harness).members.map(({ isSilent }) => isSilent)).toEqual([false, true, true]);
  expect(harness.remedies().join()).not.toContain('server remove');
});

test('buckets without a server are not said to take writes', () => {
  const harness = founded(1);
  harness.kill(1);
  harness.pass(4000);
  expect(harness.kinds).not.toContain('buckets-degraded');
  expect(harness.kinds).not.toContain('buckets-read-only');
  expect(harness.remedies().join()).not.toContain('server remove');
});

test('the removal of the only copy is advised only as a dry run', () => {
  const harness = founded(3, { replicaCount: 1, minInSync: 1 });
  harness.kill(2);
  harness.pass(4000);
  expect(harness.remedies()).toEqual(['kvs-client server remove 2 --dry-run']);
});

test('`rebalance resume` plans a cancelled move again', () => {
  const harness = founded(3);
  harness.register(4);
  harness.pass(1000);
  harness.operator.steer({ cancel: true });
  harness.finish();
  expect(statusOf(harness).members[3]!.buckets).toBe(0);
  harness.operator.steer({ paused: false });
  harness.finish();
  expect(statusOf(harness).members[3]!.buckets).toBeGreaterThan(0);
});

test('the options of a server are quoted for a shell, and hidden from tenants (S4)', () => {
  const harness = founded(2);
  harness.register(3, { launch: { dataDir: '/canary', options: ['--zone=$(a); `b`'] } });
  harness.kill(3);
  harness.pass(4000);
  expect(onWire(harness).problems[0]!.remedies[0]!.words).toEqual([
    'kvs-server',
    '--zone=$(a); `b`',
    '--data-dir=/canary',
  ]);
  expect(onWire(harness).warnings[0]).toContain(
    "`kvs-server '--zone=$(a); '$'\\x60''b'$'\\x60''' --data-dir=/canary`",
  );
  const { view } = harness;
  const delta = { ...view, fromEpoch: 1, toEpoch: 2, members: [...view.members.values()] };
  const shown = [
    statusFor(onWire(harness), view, 'ann'),
    [...viewFor(view, 'ann').members.values()],
    deltaFor(delta, true),
  ];
  expect(JSON.stringify(shown)).not.toContain('canary');
});

test('a tenant gets the problems of its quotas and shares, and no event or obstacle (S4)', () => {
  const harness = founded(3);
  const { namespaces, users } = harness.leader;
  for (const name of ['of-ann', 'of-eve']) namespaces.create(name, Mode.Strong, 0, 0);
  users.grant('ann', { admin: false, namespace: 'of-ann', prefix: '', read: true, write: true });
  harness.kill(3);
  harness.pass(4000);
  const quota = { kind: 'quota', bytes: 9, maxBytes: 10, isFull: false, isOrdered: false } as const;
  const share = { kind: 'shared-resource', name: 'watches', percent: 90 } as const;
  const own = [
    { ...quota, namespace: 'of-ann' },
    { ...share, user: 'ann', server: 1 },
    { ...share, user: 'ann' },
  ];
  const others = [
    ...['of-eve', 'default', 'ann'].map((namespace) => ({ ...quota, namespace })),
    ...['eve', 'anna', 'of-ann', ''].map((user) => ({ ...share, user, server: 1 })),
  ];
  const status = statusOf(harness);
  const problems = [...status.problems, ...others, ...own];
  const whole = statusToWire({ ...status, problems }, harness, ALONE.list());
  expect(whole.events).not.toEqual([]);
  expect(whole.viewChange?.obstacle).toMatchObject({ kind: 'awaits-servers', servers: [3] });
  expect(statusFor(whole, harness.view, 'root')).toEqual(whole);

  const shown = statusFor(whole, harness.view, 'ann');
  expect(shown.problems).toEqual(whole.problems.slice(-own.length));
  expect(shown.warnings).toEqual(whole.warnings.slice(-own.length));
  expect(shown).toMatchObject({ events: [], viewChange: { obstacle: undefined, waitsFor: '' } });
});
