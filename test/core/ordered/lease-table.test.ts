import { expect, test } from '@jest/globals';

import type { LeaseTable } from '../../../src/core/ordered/leases/lease-table.js';
import { asked, ordered, PREFIX, settled } from './namespace.js';

const lease = 7;
const deadline = { lease, endMs: 1e15, owner: '', start: null, isSingle: false };

test.each<[string, (table: LeaseTable) => unknown]>([
  ['only one clock', ({ expiry }) => expiry.deadlines.set(deadline)],
  ['is due some time', ({ timers }) => timers.setAside(lease)],
  ['in a schedule', ({ timers }) => Object.assign(timers.get(lease)!, { period: 1e15 })],
  ['not overdue', ({ timers }) => timers.unindexed.add(lease)],
  ['loaded once', (table) => (table.stoppedAfter = '')],
])('verify() finds a broken table of leases: %s', (invariant, breakIt) => {
  const cluster = ordered();
  const { machine } = cluster.node(1);
  settled(cluster, asked({ type: 'grant', lease, ttlMs: 60_000 }));
  machine.verify();
  const { tables } = [...machine.primaries][0]!.serving.ordered['leases'];
  breakIt(tables.get(PREFIX)!);
  expect(() => machine.verify()).toThrow(invariant);
});
