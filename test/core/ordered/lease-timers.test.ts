import { expect, test } from '@jest/globals';

import { Prng } from '../../../src/tools/checkers/prng.js';
import { LeaseTimers } from '../../../src/core/ordered/leases/lease-timers.js';
import type { LeaseId } from '../../../src/core/common/ordered.js';
import { asked } from './namespace.js';

test('a lease is due soon after its end, and never before', () => {
  const random = new Prng(3);
  let now = 1000.5;
  const timers = new LeaseTimers(now);
  const ends = new Map<LeaseId, number>();
  for (let round = 0; round < 1000; round += 1) {
    now += random.between(0, 40);
    const lease = random.whole(1, 50);
    if (random.chance(0.1)) {
      timers.delete(lease);
      ends.delete(lease);
    } else {
      const ttlMs = random.whole(1, 2000);
      const isRevoked = random.chance(0.1);
      const operation = asked({ type: 'revoke', lease });
      if (isRevoked) timers.revoke(lease, { operation, users: new Map() });
      else timers.start(lease, ttlMs, now);
      ends.set(lease, isRevoked ? -Infinity : now + ttlMs);
    }
    for (let due = timers.due(now); due !== null; due = timers.due(now)) {
      expect(ends.get(due)).toBeLessThanOrEqual(now);
      timers.delete(due);
      ends.delete(due);
    }
    expect(Math.min(Infinity, ...ends.values())).toBeGreaterThan(now - 32);
    const found = Array.from(ends.keys(), (one) => timers.get(one)?.endMs);
    expect(found).toEqual(Array.from(ends.values()));
  }
});
