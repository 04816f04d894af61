// The parts that measure the requests of a server, on a cluster without processes.
import { expect, test } from '@jest/globals';

import { Code } from '../../src/core/common/codes.js';
import { Operation } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { DEFAULT_NAMESPACE, keyIn, type Namespace } from '../../src/core/view/namespace.js';
import { MemberState, NO_VIEW, type View } from '../../src/core/view/view.js';
import { addNamespaces, ViewEvents } from '../../src/leader/metrics.js';
import type { Logger } from '../../src/runtime/logger.js';
import { MetricsPage, NAMED_NAMESPACES } from '../../src/runtime/metrics-page.js';
import { RequestCounts } from '../../src/server/metrics/request-counts.js';
import { ServedRequest } from '../../src/server/metrics/request.js';
import { SlowOperations } from '../../src/server/metrics/slow-operations.js';
import { WatchLags } from '../../src/server/metrics/watch-lags.js';
import { threeServers } from '../core/cluster.js';
import { rowOf, viewOf } from '../core/views.js';

function getIn(namespace: number): Operation {
  return Operation.of({ kind: OperationKind.Get, key: keyIn(namespace, 'k') });
}

test('neither many nor invented namespaces add series, and a deleted one frees its label', () => {
  const namespaces = new Map<number, Namespace>();
  for (let number = 1; number <= 3000; number += 1) {
    namespaces.set(number, { ...DEFAULT_NAMESPACE, number, name: `n${number}` });
  }
  const counts = new RequestCounts(() => ({ ...NO_VIEW, namespaces }));
  for (let number = 65_535; number > 0; number -= 1) counts.add(getIn(number), Code.Ok, 1);
  const countsByName = (): Map<string | undefined, number> =>
    new Map(counts.series().map(([{ namespace }, count]) => [namespace, count]));
  expect(counts.series()).toHaveLength(NAMED_NAMESPACES + 1);
  expect(countsByName().get('(other)')).toBe(65_535 - NAMED_NAMESPACES);
  namespaces.set(3000, { ...namespaces.get(3000)!, deleted: true });
  counts.forgetDeleted();
  for (const number of [3000, 1]) counts.add(getIn(number), Code.Unavailable, 1);
  expect([countsByName().get('n3000'), countsByName().get('n1')]).toEqual([undefined, 1]);
  expect(counts.totals()).toMatchObject({ reads: 65_537, writes: 0, failures: 2 });
});

test('a failure of a primary counts as a failover, and a clean stop does not', () => {
  const healthy = viewOf(1, rowOf(1, [1, 2, 3]), [1, 2, 3]);
  const down = { ...healthy.members.get(1)!, state: MemberState.Down };
  const members = new Map(healthy.members).set(1, down);
  const marked: View = { ...healthy, members };
  const handedOver: View = { ...viewOf(2, rowOf(2, [2, 3]), [1, 2, 3]), members };
  const events = new ViewEvents();
  const counts = [false, true].map((isFault) => {
    events.count(healthy, handedOver, isFault);
    events.count(handedOver, healthy, false);
    // The new primary may be appointed in a later epoch.
    events.count(healthy, marked, isFault);
    events.count(marked, handedOver, false);
    events.count(handedOver, healthy, false);
    return events.failovers;
  });
  expect(counts).toEqual([0, 2]);
});

test('among thousands of namespaces, the view leader names a small one near its quota', async () => {
  const large = Array.from({ length: 3000 }, (_, at) => {
    return { name: `n${at}`, records: 1, bytes: 1000 + at, maxBytes: 1e6 };
  });
  const page = new MetricsPage();
  addNamespaces(page, [...large, { name: 'small', records: 1, bytes: 9, maxBytes: 10 }]);
  const text = await page.text();
  expect(text.match(/^kvs_namespace_size_bytes/gm)).toHaveLength(NAMED_NAMESPACES + 1);
  expect(text).toContain('kvs_namespace_max_size_bytes{namespace="small"} 10\n');
  expect(text).toContain(`kvs_namespace_records{namespace="(other)"} ${3001 - NAMED_NAMESPACES}\n`);
});

function slowOperations() {
  const cluster = threeServers();
  const lines: string[] = [];
  const log = { isLevelEnabled: () => false, info: (_: object, line: string) => lines.push(line) };
  const slow = new SlowOperations(cluster.node(1).machine, log as unknown as Logger);
  const write = (arrivedMs: number): ServedRequest =>
    new ServedRequest(cluster.set('k', 'v'), { answer: () => undefined }, 0, arrivedMs, true);
  const tick = (now: number): void => slow.tick(() => undefined, 1, now, 50);
  tick(0);
  return { slow, lines, write, tick };
}

test('a stalled event loop and a blocking flush are told apart from a slow replica', () => {
  const { slow, write, tick } = slowOperations();
  slow.add(write(0), 900, 2);
  slow.expectTick(1050);
  slow.add(write(1000), 1800, 2);
  tick(1800);
  slow.expectTick(2050);
  slow.onBlockingFlush(2690, 680);
  tick(2700);
  slow.add(write(2000), 2700, 2);
  expect(slow.list(3000).map(({ step }) => step)).toEqual([
    'waiting for replica host:2',
    'the event loop was busy or stalled',
    'flushing the log to the disk',
  ]);
});

test('slow operations share one line in 10 s, and leave the list after 10 min', () => {
  const { slow, lines, write, tick } = slowOperations();
  for (let now = 1000; now <= 11_000; now += 10) {
    slow.add(write(now - (now === 5000 ? 800 : 300)), now, 1);
    tick(now);
  }
  expect(lines).toEqual([
    'slow operation: set took 300 ms; slowest step: flushing the log to the disk',
    expect.stringMatching(/set took 800 ms; .*; 999 more took over 250 ms$/),
  ]);
  expect([slow.count, slow.list(11_000).length]).toEqual([1001, 20]);
  for (const now of [300_000, 600_000]) tick(now);
  expect(slow.list(600_000)).toEqual([]);
});

test('the lag of a watch is the age of the first change that it gets', () => {
  const cluster = threeServers();
  const { machine } = cluster.node(1);
  const lags = new WatchLags(machine);
  const newest = (): number => Array.from(machine.primaries)[0]!.state.commitPoint;
  const ask = (after: number, now: number, change?: number): void => {
    const range = { start: 'a', end: '' };
    const rest = { epoch: 1, waitMs: 0, previous: false, log: 0, server: 0 };
    const ordered = { type: 'follow', range, after, ...rest } as const;
    const operation = Operation.of({ kind: OperationKind.Follow, key: '', ordered });
    lags.onRequest(operation, now);
    if (change !== undefined) lags.onChanges(operation, change, now);
  };
  const first = newest();
  ask(first, 0);
  for (let now = 1000; now <= 30_000; now += 1000) {
    if (now > 10_000) cluster.run(1, cluster.set('k', 'v'));
    lags.tick(now);
  }
  // Only other keys have changed, or the watched ones have only just changed.
  ask(first, 30_000);
  ask(first, 30_000, newest());
  ask(newest(), 30_000, newest() + 1);
  expect(lags.largestMs(30_000)).toBe(0);
  ask(first, 30_000, first + 1);
  expect(lags.list([], 30_000)).toMatchObject([{ namespace: 'default', lagMs: 19_000 }]);
  expect([lags.largestMs(31_000), lags.largestMs(100_000)]).toEqual([19_000, 0]);
});

test('the lags of watches do not keep the ranges of a request, which may have megabytes', () => {
  const lags = new WatchLags(threeServers().node(1).machine);
  const range = { start: 'a', end: '' };
  const within = [{ start: 'narrow', end: '' }];
  const ordered = { type: 'changes', range, within, after: 1, waitMs: 0, previous: false } as const;
  lags.onRequest(Operation.of({ kind: OperationKind.OrderedRead, key: '', ordered }), 0);
  expect(lags.list([], 0)).toHaveLength(1);
  expect(JSON.stringify([lags['recent'], ...lags['feeds']])).not.toContain('narrow');
});
