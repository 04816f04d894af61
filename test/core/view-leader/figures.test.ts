// The figures and causes in the status describe the present.
import { expect, test } from '@jest/globals';

import { copiesText } from '../../../src/client/health.js';
import { Heartbeat } from '../../../src/core/protocol/messages.js';
import { problemText } from '../../../src/core/reports/problem-texts.js';
import { machineNames } from '../../../src/core/view/machine-names.js';
import { ClockSkews } from '../../../src/core/view-leader/failures/clock-skews.js';
import { ALONE } from '../../../src/leader/roles.js';
import { statusToWire } from '../../../src/leader/status.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

const statusOf = (harness: LeaderHarness) =>
  statusToWire(harness.leader.status(harness.now), harness, ALONE.list());
const TWO = { policy: 'shards', shardCount: 2 } as const;
const small = (shards: number[], least: number) => ({ kind: 'shards-small', shards, least });
const degraded = (buckets: number) => ({ kind: 'buckets-degraded', buckets });

test.each([
  [2, {}, '1 replica each (2 wanted)', 32, [small([1, 2], 1), degraded(32)]],
  [3, {}, '1 to 2 replicas each (2 wanted)', 16, [small([1], 1), degraded(16)]],
  [2, { minInSync: 1 }, '1 replica each (2 wanted)', 32, [small([1, 2], 1)]],
  [2, { replicaCount: 1, minInSync: 1 }, '1 replica each', 0, []],
  [4, {}, '2 replicas each', 0, [{ ...small([1, 2], 2), waitMs: 30_000 }]],
  [4, { minInSync: 1 }, '2 replicas each', 0, []],
  [6, {}, '3 replicas each', 0, []],
])('two shards on %i servers with %j have %s', (servers, more, copies, short, problems) => {
  const harness = founded(servers, { ...TWO, ...more });
  const status = statusOf(harness);
  expect([copiesText(status), status.underReplicated]).toEqual([copies, short]);
  expect(harness.problems).toMatchObject(problems);
  if (status.copies[0]!.most === 1) {
    expect(harness.events()).not.toContainEqual(
      expect.objectContaining({ kind: 'two-copies', copies: 2 }),
    );
  }
});

test.each([
  [3, {}, null],
  [2, {}, { kind: 'no-spare-copy', buckets: 32, waitMs: 30_000 }],
  [2, { minInSync: 1 }, null],
  [2, { ...TWO }, { kind: 'one-copy', buckets: 16 }],
] as const)(
  'the status of %i servers with %j says what a death would stop',
  (servers, more, risk) => {
    const harness = founded(servers, more);
    expect(harness.leader.status(harness.now).risk).toEqual(risk);
    expect(statusOf(harness).risk).toBe(risk === null ? undefined : problemText(risk));
  },
);

test('servers that died one by one are all counted, and not as one event', () => {
  const harness = founded(3);
  for (const server of [1, 2, 3]) {
    harness.kill(server);
    for (const other of harness.alive.keys()) harness.unheard.set(other, [1, 2].slice(0, server));
    harness.pass(8000);
  }
  const failure = { kind: 'mass-failure', silent: 3, all: 3, isPartial: false } as const;
  expect(harness.problems).toContainEqual(failure);
  expect(statusOf(harness).brake).toBe(problemText(failure));
});

test.each([
  [0, undefined],
  [100, 2],
])(
  'silence beside late heartbeats with a load of %i % blames the CPU of: %s',
  (loadPercent, starved) => {
    const harness = founded(3);
    harness.unheard.set(1, [2]).set(2, [1]);
    for (let second = 0; second < 10; second += 1) {
      const { epoch } = harness.view;
      const beat = { ordinal: 2, incarnation: 1, epoch, unheard: [1], lateMs: 300, loadPercent };
      harness.leader.step(2, Heartbeat.of(beat), harness.now, harness);
      harness.pass(1000);
    }
    expect(harness.problem('link-cut')).toEqual({ kind: 'link-cut', server: 1, peer: 2, starved });
  },
);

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
