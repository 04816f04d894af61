import { expect, test } from '@jest/globals';

import { tellFailure } from '../../src/sim/report.js';
import { run } from '../../src/sim/run.js';

// In these seeds a learner with slow links (10, 25) or a slow disk (57) was never admitted.
test.each([10, 25, 57])('a cluster that stays slow keeps every promise: seed %d', (seed) => {
  const outcome = run(seed, undefined, { slow: true });
  expect(outcome.settings.slowness).toBeDefined();
  expect(outcome.violations.length === 0 ? '' : tellFailure(outcome, '')).toBe('');
});
