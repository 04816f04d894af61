import { expect, test } from '@jest/globals';

import { POLICIES } from '../../../src/core/placement/place.js';
import { idleRate } from './large-cluster.js';

test.each(POLICIES)(
  'with the policy %s, an idle server of 200 sends at most 1.5 times the messages of one of 12',
  (policy) => {
    expect(idleRate(policy, 200)).toBeLessThanOrEqual(1.5 * idleRate(policy, 12));
  },
  600_000,
);
