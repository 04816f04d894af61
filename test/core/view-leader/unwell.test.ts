// Ways in which a cluster can be unwell, and what `kvs-client status` says of each (U1): what is
// wrong, and what to do. The table is that of docs/troubleshooting.md, "Start with status";
// what needs processes is in test/e2e/faults/unwell.long.test.ts.
import { expect, test } from '@jest/globals';

import type { Problem } from '../../../src/core/reports/problem.js';
import { founded, LeaderHarness } from '../leader-harness.js';

function without(harness: LeaderHarness, ...servers: number[]): LeaderHarness {
  for (const server of servers) harness.alive.delete(server);
  return harness;
}

/** Three servers that hold everything. */
function whole(): LeaderHarness {
  const harness = founded(3);
  harness.admitAll();
  harness.pass(500);
  return harness;
}

type State = readonly [make: () => LeaderHarness, facts: Partial<Problem>, remedies: string[]];

const startServer = (number: number): string =>
  `kvs-server --leader=ADDRESS --data-dir=kvs-server-${number}`;

const states: Record<string, State> = {
  'no server has registered': [() => new LeaderHarness(), { kind: 'no-servers' }, [startServer(1)]],
  'too few servers for the shards': [
    () => founded(2, { policy: 'shards', shardCount: 3 }),
    { kind: 'shards-lack-servers', shards: 3, least: 1, present: 2 },
    [startServer(3)],
  ],
  'one copy where three are wanted': [
    () => founded(1),
    { kind: 'too-few-servers', buckets: 32, wanted: 3, present: 1, servers: [] },
    [startServer(2), 'kvs-client settings set replicas=1 min-in-sync=1'],
  ],
  'a server is silent': [
    () => {
      const harness = without(whole(), 3);
      harness.pass(5000);
      return harness;
    },
    { kind: 'server-missing', server: 3, silentMs: 5000, removal: 'nothing' },
    ['kvs-client server remove 3'],
  ],
  'too few copies for writes': [
    () => {
      const harness = without(whole(), 2);
      harness.pass(5000);
      harness.alive.delete(3);
      harness.unheard.set(1, [3]);
      harness.pass(8000);
      return harness;
    },
    {
      kind: 'buckets-read-only',
      buckets: 32,
      servers: [2, 3],
      copies: 1,
      isCopying: false,
      replacedInMs: Infinity,
      degradedInMs: Infinity,
    },
    ['kvs-client settings set min-in-sync=1'],
  ],
  'most servers vanish, and nothing misses them': [
    () => {
      const harness = without(whole(), 1, 2);
      harness.pass(5000);
      return harness;
    },
    { kind: 'mass-failure', silent: 2, all: 3, isPartial: true },
    [],
  ],
  'no server is left': [
    () => {
      const harness = without(whole(), 1, 2, 3);
      harness.pass(5000);
      return harness;
    },
    { kind: 'buckets-dead', buckets: 32, servers: [1, 2, 3] },
    [],
  ],
  'a server is deaf': [
    () => {
      const harness = whole();
      harness.refusing.add(2);
      harness.unheard.set(1, [2]).set(2, [1, 3]).set(3, [2]);
      harness.pass(5000);
      return harness;
    },
    { kind: 'server-unreachable', server: 2, isOut: true, hasBadCertificate: false },
    [],
  ],
  'a link between two servers is cut': [
    () => {
      const harness = founded(2);
      harness.admitAll();
      harness.pass(500);
      harness.unheard.set(1, [2]).set(2, [1]);
      harness.pass(10_000);
      return harness;
    },
    { kind: 'link-cut', server: 1, peer: 2, starved: undefined },
    [],
  ],
  'a disk is full': [
    () => {
      const harness = whole();
      harness.full.add(2);
      harness.pass(500);
      return harness;
    },
    { kind: 'disk-full', server: 2, buckets: 32 },
    [],
  ],
  'a server waits to compare its log': [
    () => {
      const harness = without(whole(), 2, 3);
      harness.unverified.set(1, [...harness.view.logs.keys()]);
      harness.unheard.set(1, [2, 3]);
      harness.pass(5000);
      return harness;
    },
    { kind: 'log-unverified', server: 1, servers: [2, 3] },
    [],
  ],
  'the only copy is damaged': [
    () => {
      const harness = founded(1);
      harness.damaged.set(1, [5]);
      harness.pass(500);
      return harness;
    },
    { kind: 'records-damaged', server: 1, bucket: 5, isAlone: true },
    [],
  ],
};

test.each(Object.entries(states))('%s', (_, [make, facts, remedies]) => {
  const harness = make();
  const found = harness.problems.filter(({ kind }) => kind === facts.kind);
  expect(found).toMatchObject([facts]);
  expect(harness.remedies(found)).toEqual(remedies);
});

test('a log without progress is named while its primary reports it, and changes no view', () => {
  const harness = whole();
  const { epoch, rows } = harness.view;
  const [primary, ...awaited] = rows[0]!.replicas as [number, ...number[]];
  const stall = { buckets: [7, 0, 1, 2], awaited, ms: 12_000 };
  // The report of a former primary does not count.
  for (const server of [1, 2, 3]) harness.stalls.set(server, stall);
  harness.pass(60_000);
  expect(harness.leader.status(harness.now)).toMatchObject({
    epoch,
    stalled: 4,
    problems: [
      {
        kind: 'commits-stalled',
        server: primary,
        ids: [7, 0, 1, 2],
        servers: awaited,
        stalledMs: 12_000,
      },
    ],
  });
  harness.stalls.delete(primary);
  harness.pass(100);
  expect(harness.leader.status(harness.now)).toMatchObject({ stalled: 0, problems: [] });
});

test('a healthy cluster has no problems', () => {
  const harness = whole();
  expect(harness.view.rows.every(({ replicas }) => replicas.length > 1)).toBe(true);
  harness.admitAll();
  harness.pass(500);
  const { problems, underReplicated } = harness.leader.status(harness.now);
  expect({ problems, underReplicated }).toEqual({ problems: [], underReplicated: 0 });
});
