import { expect, test } from '@jest/globals';

import { eventsOf } from '../../src/console/page/events.js';
import { serversText } from '../../src/console/page/format.js';
import type { EpochRow } from '../../src/console/protocol.js';
import { founded } from '../core/leader-harness.js';

function epochsOf(reasons: readonly string[], apartMs = 1000): EpochRow[] {
  return reasons.map((reason, at) => {
    return { epoch: at + 1, atMs: at * apartMs, reason, subject: 'servers', viewChange: 0 };
  });
}

function sentences(...reasons: string[]): string[] {
  return eventsOf(epochsOf(reasons)).map(({ text }) => text);
}

test('the 48 joins of a real view leader are one event', () => {
  const reasons = founded(48).published.map(({ reason }) => reason);
  expect(sentences(...reasons)).toEqual([
    'servers 1–48 joined',
    'the cluster was founded with 48 servers',
  ]);
});

test('an event counts all servers that fail in one epoch, although the epoch names only 6', () => {
  const harness = founded(48);
  harness.finish();
  const before = harness.published.length;
  for (let server = 1; server <= 48; server += 3) harness.alive.delete(server);
  harness.pass(10_000);
  const reasons = harness.published.slice(before).map(({ reason }) => reason);
  expect(reasons.join()).toContain('(and 10 more servers)');
  expect(sentences(...reasons)).toContain('16 servers are down');
});

test('an event of one server has its address and the evidence as a detail', () => {
  const [event] = eventsOf(epochsOf(['server 3 (db3:7401) is down: no heartbeat for 1.2 s']));
  expect(event).toMatchObject({
    text: 'server 3 is down',
    detail: 'db3:7401, no heartbeat for 1.2 s',
  });
});

test('the steps of a move are separate sentences, and are routine', () => {
  const events = eventsOf(
    epochsOf([
      'server 4 joined; placement planned; view change 1 starts: 6834 records',
      'moved buckets to server 4 (a:1); moved buckets to server 6 (a:2)',
      'moved buckets to server 5 (a:3); view change 1 has sent 6834 records',
    ]),
  );
  expect(events.map(({ text, isRoutine }) => [text, isRoutine])).toEqual([
    ['server 4 joined', false],
    ['a new placement was planned', true],
    ['the move started', true],
    ['buckets were copied to servers 4–6', true],
    ['the move sent 6,834 records', true],
  ]);
});

test.each(['got permissions', 'is an administrator now', 'is bound to namespace a'])(
  'the event "ann %s" does not begin with the name, which would get a capital',
  (change) => expect(sentences(`ann ${change}`)).toEqual([`user ann ${change}`]),
);

test('a rolling restart is two events', () => {
  const reasons = [1, 2, 3].flatMap((at) => [
    `server ${at} was stopped cleanly`,
    `server ${at} is back`,
  ]);
  expect(sentences(...reasons)).toEqual([
    'servers 1–3 were stopped cleanly',
    'servers 1–3 are back',
  ]);
});

test('grouping keeps the order of the events of one server, and of settings', () => {
  const flapping = ['server 1 is down', 'server 1 is back', 'server 1 is down'];
  expect(sentences(...flapping)).toEqual(flapping);
  expect(sentences('rebalance paused', 'rebalance resumed', 'rebalance paused')).toHaveLength(3);
});

test('servers that fail an hour apart have separate events', () => {
  expect(eventsOf(epochsOf(['server 1 is down', 'server 2 is down'], 3_600_000))).toHaveLength(2);
});

test.each([
  ['has sealed its logs', 'have sealed their logs'],
  ['stays until the move ends', 'stay until the move ends'],
  ['copies a log that waits for a slow server', 'copy a log that waits for a slow server'],
  ['lacks entries, and is copied again', 'lack entries, and are copied again'],
  ['restarted after it crashed or was killed', 'restarted after they crashed or were killed'],
])('two servers turn "%s" into "%s"', (one, several) => {
  expect(sentences(`server 1 ${one}; server 2 ${one}`)).toEqual([`servers 1 and 2 ${several}`]);
});

test('a list of servers has ranges, and a long list is only counted', () => {
  expect(serversText([7, 3, 1, 2, 10])).toBe('servers 1–3, 7 and 10');
  expect(serversText([1, 3, 5, 7, 9])).toBe('5 servers');
});
