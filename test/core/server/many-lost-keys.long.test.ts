// A release reads past the damaged records that one digest names (M2).
import { expect, test } from '@jest/globals';

import { damageMark, MOST_DAMAGED } from '../../../src/core/protocol/outbox.js';
import { threeServers } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';

test('a server that leaves is asked for the keys after the most that one read names', () => {
  const cluster = threeServers();
  cluster.run(1, cluster.set('z', 'z'));
  cluster.pass(300);
  for (const { store } of cluster.nodes.values()) {
    for (let at = 0; at < MOST_DAMAGED; at += 1) store.put(0, damageMark(`a${at}`));
  }
  cluster.node(1).store.damaged.add('z');
  cluster.node(2).store.damaged.add('z');
  cluster.adopt(viewOf(2, rowOf(1, [1, 2, 3], [1]), [1, 2, 3]));
  const { release } = cluster.node(3).machine;
  for (let round = 0; round < 100 && !release.isReleased(0); round += 1) cluster.pass(200);
  expect(release.isReleased(0)).toBe(true);
  expect(cluster.node(1).store.get(0, 'z')).toEqual(cluster.node(3).store.get(0, 'z'));
});
