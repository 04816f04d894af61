import { expect, test } from '@jest/globals';

import { tellFailure } from '../../../src/tools/sim/report.js';
import { run } from '../../../src/tools/sim/run.js';

// In these seeds a learner with slow links (10, 25) or a slow disk (57) was never admitted.
test.each([10, 25, 57])('a cluster that stays slow keeps every promise: seed %d', async (seed) => {
  const outcome = await run(seed, undefined, { slow: true });
  expect(outcome.settings.slowness).toBeDefined();
  expect(outcome.violations.length === 0 ? '' : tellFailure(outcome, '')).toBe('');
});

// These seeds raised false alarms. The simulator broke forwards that were only slow (30), used the
// deadlines of a fast cluster (208, 324), or took a strong namespace for a causal one (245).
test.each([30, 208, 245, 324])(
  'watchers of a slow cluster get every change: seed %d',
  async (seed) => {
    const outcome = await run(seed, undefined, { slow: true, watchers: 2 });
    expect(outcome.violations.length === 0 ? '' : tellFailure(outcome, '')).toBe('');
  },
);
