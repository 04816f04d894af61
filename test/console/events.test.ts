import { expect, test } from '@jest/globals';

import { eventsOf } from '../../src/console/page/events.js';
import { serversText } from '../../src/console/page/format.js';
import type { EpochRow } from '../../src/console/protocol.js';
import type { EpochEvent } from '../../src/core/reports/epoch-event.js';
import { eventSentence, evidenceOf, reasonOf } from '../../src/core/reports/event-texts.js';
import { founded, type LeaderHarness } from '../core/leader-harness.js';

const down = (server: number) =>
  ({ kind: 'server-down', server, cause: 'silent', silentMs: 1200 }) as const;
const joined = (server: number) => ({ kind: 'server-joined', server }) as const;
const back = (server: number) => ({ kind: 'server-back', server }) as const;
const stopped = (server: number) => ({ kind: 'server-stopped', server }) as const;
const moved = (server: number) => ({ kind: 'buckets-moved', server }) as const;

/** An element of `all` is the event of an epoch, or its several events. */
function epochsOf(all: readonly (EpochEvent | EpochEvent[])[], apartMs = 1000): EpochRow[] {
  return all.map((some, at) => {
    const events = [some].flat();
    const reason = reasonOf(events, new Map());
    return { epoch: at + 1, atMs: at * apartMs, reason, events, subject: 'servers', viewChange: 0 };
  });
}

function sentences(epochs: readonly EpochRow[]): string[] {
  return eventsOf(epochs).map(({ text }) => text);
}

function epochsAfter({ epochs, view }: LeaderHarness, epoch: number): EpochRow[] {
  return epochs.between(epoch, view.epoch);
}

test('the 48 joins of a real view leader are one event', () => {
  expect(sentences(epochsAfter(founded(48), 0))).toEqual([
    eventSentence(joined(1), 'servers 1–48', 48),
    eventSentence({ kind: 'founded', count: 48 }, '', 0),
  ]);
});

test('an event counts all servers that fail in one epoch, although its reason names only 6', () => {
  const harness = founded(48);
  harness.finish();
  const { epoch } = harness.view;
  for (let server = 1; server <= 48; server += 3) harness.alive.delete(server);
  harness.pass(10_000);
  const epochs = epochsAfter(harness, epoch);
  expect(epochs[0]!.events.filter(({ kind }) => kind === 'server-down')).toHaveLength(16);
  expect(epochs[0]!.reason.match(/\(host:\d+\)/g)).toHaveLength(6);
  expect(sentences(epochs)).toContain(eventSentence(down(1), '16 servers', 16));
});

test('an event of one server has its address and the evidence as a detail', () => {
  const [event] = eventsOf(epochsOf([down(3)]), new Map([[3, { address: 'db3:7401' }]]));
  expect(event).toMatchObject({
    text: eventSentence(down(3), 'server 3', 1),
    detail: `db3:7401, ${evidenceOf(down(3))}`,
  });
});

test('the steps of a move are separate sentences, and are routine', () => {
  const planned = { kind: 'placement-planned' } as const;
  const started = { kind: 'move-started', number: 1, records: 6834 } as const;
  const finished = { ...started, kind: 'move-finished' } as const;
  const events = eventsOf(
    epochsOf([
      [joined(4), planned, started],
      [moved(4), moved(6)],
      [moved(5), finished],
    ]),
  );
  expect(events.map(({ text, isRoutine }) => [text, isRoutine])).toEqual([
    [eventSentence(joined(4), 'server 4', 1), false],
    [eventSentence(planned, '', 0), true],
    [eventSentence(started, '', 0), true],
    [eventSentence(moved(4), 'servers 4–6', 3), true],
    [eventSentence(finished, '', 0), true],
  ]);
});

test('a rolling restart is two events', () => {
  expect(sentences(epochsOf([1, 2, 3].flatMap((at) => [stopped(at), back(at)])))).toEqual([
    eventSentence(stopped(1), 'servers 1–3', 3),
    eventSentence(back(1), 'servers 1–3', 3),
  ]);
});

test('grouping keeps the order of the events of one server, and of settings', () => {
  const flapping = [down(1), back(1), down(1)];
  expect(sentences(epochsOf(flapping))).toEqual(
    flapping.map((one) => eventSentence(one, 'server 1', 1)),
  );
  const [paused, resumed] = [{ kind: 'rebalance-paused' }, { kind: 'rebalance-resumed' }] as const;
  expect(eventsOf(epochsOf([paused, resumed, paused]))).toHaveLength(3);
});

test('servers that fail an hour apart have separate events', () => {
  expect(eventsOf(epochsOf([down(1), down(2)], 3_600_000))).toHaveLength(2);
});

test('two servers of one epoch get the plural', () => {
  expect(sentences(epochsOf([[back(1), back(2)]]))).toEqual([
    eventSentence(back(1), 'servers 1 and 2', 2),
  ]);
});

test.each([[[]], [[joined(1), { kind: 'of-a-later-release' }]]])(
  'an epoch with the events %j is shown by its reason',
  (events) => {
    const epoch = { ...epochsOf([joined(1)])[0]!, reason: 'as logged; in full', events };
    expect(sentences([epoch])).toEqual(['as logged; in full']);
  },
);

test('a list of servers has ranges, and a long list is only counted', () => {
  expect(serversText([7, 3, 1, 2, 10])).toBe('servers 1–3, 7 and 10');
  expect(serversText([1, 3, 5, 7, 9])).toBe('5 servers');
});
