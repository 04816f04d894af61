// The words of the events of epochs. No test outside this folder depends on them.
import { describe, expect, test } from '@jest/globals';

import type { EpochEvent } from '../../../src/core/reports/epoch-event.js';
import { eventSentence, isKnown, reasonOf } from '../../../src/core/reports/event-texts.js';
import type { Members } from '../../../src/core/reports/words.js';
import { eventFromWire, factsToWire } from '../../../src/wire/convert-report.js';
import { Facts } from '../../../src/wire/gen/kvs/v1/leader.js';
import { EVENTS } from './event-samples.js';
import { kindsIn } from './kinds.js';

const upTo = (last: number): number[] => Array.from({ length: last }, (_, at) => at + 1);
const MEMBERS: Members = new Map(upTo(16).map((one) => [one, { address: `db${one}:7401` }]));
const NONE: Members = new Map();

test('every kind has a sample', () => {
  const sampled = new Set(EVENTS.map(({ event }) => event.kind));
  expect(Array.from(sampled).toSorted()).toEqual(kindsIn('event-texts.ts'));
});

describe.each(EVENTS)('$event.kind, sample $#,', ({ event, logged, shown, plural }) => {
  test('has its words in the log and in the console', () => {
    expect(reasonOf([event], NONE)).toBe(logged);
    expect(eventSentence(event, 'server 1', 1)).toBe(shown);
    if (plural !== undefined) expect(eventSentence(event, 'servers 1 and 2', 2)).toBe(plural);
  });

  test('reaches the console with the same facts and words', () => {
    const sent = Facts.decode(Facts.encode(factsToWire(event)).finish());
    // The page gets it as JSON.
    const received: EpochEvent = JSON.parse(JSON.stringify(eventFromWire(sent)));
    expect(received).toEqual(event);
    expect(isKnown(received)).toBe(true);
    expect(eventSentence(received, 'server 1', 1)).toBe(shown);
  });
});

test.each(['of-a-later-release', 'toString'])('the kind %s is not known', (kind) => {
  expect(isKnown({ kind })).toBe(false);
});

describe('the reason of an epoch', () => {
  const joined = (server: number) => ({ kind: 'server-joined', server }) as const;
  const down = (server: number) =>
    ({ kind: 'server-down', server, cause: 'silent', silentMs: 1000 * server }) as const;
  const isDown = (server: number): string =>
    `server ${server} is down: no heartbeat for ${server}.0 s`;

  test('has the address of a server at its first mention only', () => {
    const slow = { kind: 'server-slow', server: 2, reporter: 1, lagMs: 80, othersMs: 2 } as const;
    expect(reasonOf([joined(1), slow, { kind: 'buckets-moved', server: 2 }], MEMBERS)).toBe(
      'server 1 (db1:7401) joined; server 2 (db2:7401) is slow: server 1 waited 80 ms for it, ' +
        'and 2 ms for the other replicas; moved buckets to server 2',
    );
  });

  test('has at most 8 addresses', () => {
    const first = upTo(8).map((one) => `${one} (db${one}:7401)`);
    expect(reasonOf([{ kind: 'holders-chosen', servers: upTo(9) }, joined(10)], MEMBERS)).toBe(
      `servers ${first.join(', ')}, 9 are to hold the data; server 10 joined`,
    );
  });

  test.each([
    [6, ''],
    [7, ' (and 1 more server)'],
    [16, ' (and 10 more servers)'],
  ])('names 6 of %d servers, and counts the others whatever their evidence', (count, more) => {
    expect(reasonOf(upTo(count).map(down), NONE)).toBe(upTo(6).map(isDown).join('; ') + more);
  });

  test('counts each further kind by itself', () => {
    const events = [
      ...upTo(7).map(down),
      joined(8),
      down(9),
      joined(10),
      { kind: 'logs-split' } as const,
    ];
    expect(reasonOf(events, NONE).split('; ').slice(5)).toEqual([
      `${isDown(6)} (and 2 more servers)`,
      'server 8 joined (and 1 more server)',
      'a log is split',
    ]);
  });

  test('has at most 10 events', () => {
    const events = upTo(12).map((shard) => ({ kind: 'shard-removed', shard }) as const);
    expect(reasonOf(events, NONE)).toBe(
      upTo(10)
        .map((shard) => `shard ${shard} is removed`)
        .join('; '),
    );
  });
});
