import { expect, test } from '@jest/globals';

import type { Repair } from '../../../src/core/integrity/repair.js';
import { DamagedBucket } from '../../../src/core/protocol/outbox.js';
import { threeServers } from '../cluster.js';

const workOf = (repair: Repair) => repair['works'].get(0)!;

test.each<[string, (repair: Repair) => unknown]>([
  ['damage is reported', (repair) => repair.alarmed.clear()],
  ['an alarm ends only', (repair) => (repair['repaired'] = new Set([0]))],
  [
    'fits into one request',
    (repair) => Array.from({ length: 64 }, (_, at) => workOf(repair).batch.set(`${at}`, false)),
  ],
  ['causes a comparison', (repair) => workOf(repair).strays.add('b')],
  ['sees the writes', (repair) => ([...repair['fetches'].keys()][0]!.written = new Set())],
  ['requests its batch', (repair) => workOf(repair).batch.clear()],
  ['from a new donor', (repair) => workOf(repair).asked.add(2).add(3)],
])('verify() finds a broken repair: %s', (invariant, breakIt) => {
  const cluster = threeServers();
  const { machine, store } = cluster.node(1);
  cluster.run(1, cluster.set('a', 'a'));
  cluster.lost = ({ message }) => message.type === 'copyPage';
  store.damaged.add('a');
  machine.integrity.note(new DamagedBucket(0, 'damaged', 'a'));
  cluster.pass(100);
  machine.verify();
  breakIt(machine.integrity.repair);
  expect(() => machine.verify()).toThrow(invariant);
});
