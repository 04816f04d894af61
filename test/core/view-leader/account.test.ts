// What `status` announces happens at the announced time, and its counts need evidence.
import { expect, test } from '@jest/globals';

import { MemberState } from '../../../src/core/view/view.js';
import { deltaFor, viewFor } from '../../../src/core/view/visibility.js';
import { ALONE } from '../../../src/leader/roles.js';
import { statusFor, statusToWire } from '../../../src/leader/status.js';
import { founded, LeaderHarness } from '../leader-harness.js';

const statusOf = ({ leader, now }: LeaderHarness) => leader.status(now);
const warningsOf = (harness: LeaderHarness): string => statusOf(harness).warnings.join('\n');
const isReplaced = (harness: LeaderHarness): boolean => harness.state(2) === MemberState.Replaced;
const isDegraded = ({ view }: LeaderHarness): boolean => view.rows[0]!.floor === 1;

test.each([
  ['its copies are rebuilt', 4, 3, isReplaced],
  ['another server begins a copy', 3, 2, isReplaced],
  ['they take writes with one copy', 2, 2, isDegraded],
])('"in N s %s" comes true at that time', (event, servers, replicaCount, hasHappened) => {
  const harness = new LeaderHarness(null, { replicaCount }, { replaceAfterMs: 50_000 });
  for (let server = 1; server <= servers; server += 1) harness.register(server);
  harness.pass(1000);
  harness.kill(2);
  harness.pass(4000);
  expect(statusOf(harness).viewChange.phase).toBe('blocked');
  const seconds = Number(new RegExp(`in (\\d+) s ${event}`).exec(warningsOf(harness))![1]);
  harness.pass(1000 * seconds - 1100);
  expect(hasHappened(harness)).toBe(false);
  harness.pass(1200);
  expect(hasHappened(harness)).toBe(true);
});

test('no time is announced if no server can take the place of a dead one', () => {
  const harness = founded(3);
  harness.kill(2);
  harness.pass(4000);
  expect(warningsOf(harness)).toContain('no other server can take its place');
  expect(warningsOf(harness)).not.toMatch(/in \d+ s/);
});

test('a view leader that has just started counts only servers that it has heard', () => {
  const harness = founded(3).restart();
  harness.register(1);
  expect(statusOf(harness).members.map(({ isSilent }) => isSilent)).toEqual([false, true, true]);
  expect(warningsOf(harness)).not.toContain('server remove');
});

test('buckets without a server are not said to take writes', () => {
  const harness = founded(1);
  harness.kill(1);
  harness.pass(4000);
  expect(warningsOf(harness)).not.toMatch(/take writes|server remove/);
});

test('the removal of the only copy is advised only as a dry run', () => {
  const harness = founded(3, { replicaCount: 1, minInSync: 1 });
  harness.kill(2);
  harness.pass(4000);
  expect(warningsOf(harness).match(/`.*?`/g)).toEqual(['`kvs-client server remove 2 --dry-run`']);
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
  expect(warningsOf(harness)).toContain(
    "`kvs-server '--zone=$(a); '$'\\x60''b'$'\\x60''' --data-dir=/canary`",
  );
  const { view } = harness;
  const delta = { ...view, fromEpoch: 1, toEpoch: 2, members: [...view.members.values()] };
  const shown = [
    statusFor(statusToWire(statusOf(harness), ALONE.list()), view, 'ann'),
    [...viewFor(view, 'ann').members.values()],
    deltaFor(delta, true),
  ];
  expect(JSON.stringify(shown)).not.toContain('canary');
});
