import { expect, test } from '@jest/globals';

import type { SpaceState } from '../../../src/core/ordered/rows.js';
import { asked, ordered, PREFIX, put, settled, transaction } from './namespace.js';

test.each<[string, Partial<SpaceState>, boolean]>([
  ['only compacted history', { trimmed: 2 }, true],
  ['has a transaction', { block: 9 }, true],
  ['only parts that exist', { trimmedParts: 1 }, true],
  ['the state that was logged', { historyBytes: 1 }, true],
  ['not behind', { revision: 9 }, false],
])('verify() finds a broken state: %s', (invariant, change, isCommitted) => {
  const cluster = ordered();
  const { machine } = cluster.node(1);
  settled(cluster, asked(transaction([put('k', 'a')])));
  cluster.lost = () => !isCommitted;
  settled(cluster, asked(transaction([put('k', 'b')])));
  machine.verify();
  const { rows } = [...machine.primaries][0]!.serving.ordered;
  Object.assign(rows.stateOf({ bucket: 0, prefix: PREFIX }, true), change);
  expect(() => machine.verify()).toThrow(invariant);
});
