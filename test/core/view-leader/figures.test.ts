// The figures and causes in the status describe the present.
import { expect, test } from '@jest/globals';

import { copiesText } from '../../../src/client/health.js';
import { Heartbeat } from '../../../src/core/protocol/messages.js';
import { machineNames } from '../../../src/core/view/machine-names.js';
import { ClockSkews } from '../../../src/core/view-leader/failures/clock-skews.js';
import { ALONE } from '../../../src/leader/roles.js';
import { statusToWire } from '../../../src/leader/status.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

const statusOf = ({ leader, now }: LeaderHarness) => statusToWire(leader.status(now), ALONE.list());
const TWO = { policy: 'shards', shardCount: 2 } as const;

test.each([
  [2, {}, '1 replica each (2 wanted)', 32, /shards 1, 2 each have one server/],
  [3, {}, '1 to 2 replicas each (2 wanted)', 16, /shard 1 has one server/],
  [2, { minInSync: 1 }, '1 replica each (2 wanted)', 32, /each have one server/],
  [2, { replicaCount: 1, minInSync: 1 }, '1 replica each', 0, /^$/],
  [4, {}, '2 replicas each', 0, /failure of one stops the writes of its shard for 30 s/],
  [4, { minInSync: 1 }, '2 replicas each', 0, /^$/],
  [6, {}, '3 replicas each', 0, /^$/],
])('two shards on %i servers with %j have %s', (servers, more, copies, short, warning) => {
  const status = statusOf(founded(servers, { ...TWO, ...more }));
  expect([copiesText(status), status.underReplicated]).toEqual([copies, short]);
  expect(status.warnings.join()).toMatch(warning);
  if (status.copies[0]!.most === 1) expect(status.reason).not.toContain('with two copies');
});

test.each([
  [3, {}, undefined],
  [2, {}, 'the failure of one server can stop the writes of 32 buckets for 30 s or more'],
  [2, { minInSync: 1 }, undefined],
  [2, { ...TWO }, 'the failure of one server can make 16 buckets unavailable'],
])('the status of %i servers with %j says what a death would stop', (servers, more, risk) => {
  expect(statusOf(founded(servers, more)).risk).toBe(risk);
});

test('servers that died one by one are all counted, and not as one event', () => {
  const harness = founded(3);
  for (const server of [1, 2, 3]) {
    harness.kill(server);
    for (const other of harness.alive.keys()) harness.unheard.set(other, [1, 2].slice(0, server));
    harness.pass(8000);
  }
  expect(statusOf(harness).brake).toMatch(/^3 of 3 servers stopped sending heartbeats: /);
});

test.each([
  [0, 'check the network'],
  [100, 'server 2 is short of CPU time'],
])('silence beside late heartbeats with a load of %i % leads to "%s"', (loadPercent, advice) => {
  const harness = founded(3);
  harness.unheard.set(1, [2]).set(2, [1]);
  for (let second = 0; second < 10; second += 1) {
    const { epoch } = harness.view;
    const beat = { ordinal: 2, incarnation: 1, epoch, unheard: [1], lateMs: 300, loadPercent };
    harness.leader.step(2, Heartbeat.of(beat), harness.now, harness);
    harness.pass(1000);
  }
  expect(statusOf(harness).warnings.join('\n')).toContain(
    `although both reach the view leader: ${advice}`,
  );
});

test.each([
  ['a steady offset', () => -5000, false, -5000],
  ['delays that vary', (beat: number) => -2500 - 400 * (beat % 4), false, 0],
  ['a steady delay during a shortage of CPU time', () => -5000, true, 0],
  ['a clock that is ahead during that shortage', () => 5000, true, 5000],
])('only clocks count as skew: %s', (_, aheadMs, mayBeLate, skewMs) => {
  const skews = new ClockSkews();
  for (let beat = 0; beat < 40; beat += 1) skews.note(1, aheadMs(beat), 250 * beat, mayBeLate);
  expect(skews.of(1)).toBe(skewMs);
});

test('a machine goes by the names that people know, and two machines never by the same', () => {
  const on = (machine: string, host?: string) => ({ machine, address: 'db:1', launch: { host } });
  const processes = [
    [on('rack-1', 'a'), on('boot-1', 'b'), on('boot-2', 'pod-2'), on('boot-2', 'pod-1')],
    [on('boot-3', 'clone'), on('boot-4', 'clone'), on('boot-5')],
  ].flat();
  const nameOf = machineNames(processes);
  expect(Array.from(new Set(processes.map(({ machine }) => nameOf(machine))))).toEqual([
    'rack-1',
    'b',
    'pod-1+pod-2',
    'clone/boot-3',
    'clone/boot-4',
    'db',
  ]);
});
