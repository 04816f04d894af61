import { describe, expect, test } from '@jest/globals';

import { tellShrunk } from '../../../src/tools/sim/report.js';
import { run } from '../../../src/tools/sim/run.js';
import { SABOTAGES } from '../../../src/tools/sim/sabotage/all.js';
import { fewest, shrink } from '../../../src/tools/sim/shrink.js';
import * as fc from '../../support/properties.js';

describe('shrinking', () => {
  test('finds the few that it takes, whatever they are', async () => {
    const numbers = Array.from({ length: 40 }, (_, at) => at);
    await fc.assert(
      fc.property(fc.subarray(numbers, { maxLength: 4 }), async (needed) => {
        const fails = (some: readonly number[]): Promise<boolean> =>
          Promise.resolve(needed.every((one) => some.includes(one)));
        expect(await fewest(numbers, fails)).toEqual(needed);
      }),
    );
  });

  test('makes a failed run smaller, and says how to see it', async () => {
    const sabotage = SABOTAGES.find(({ name }) => name === 'skip-secondary-ack')!;
    let seed = 1;
    let failed = await run(seed, sabotage);
    while (failed.violations.length === 0 || failed.faults.length < 4) {
      seed += 1;
      failed = await run(seed, sabotage);
    }
    const smallest = await shrink(failed, sabotage);
    // It may break another promise than the whole run.
    expect(smallest.violations.length).toBeGreaterThan(0);
    expect(smallest.faults.length).toBeLessThan(failed.faults.length);
    const again = await run(seed, sabotage, smallest.limits);
    expect(again.hash).toBe(smallest.hash);
    const told = tellShrunk(failed, smallest, sabotage.name);
    expect(told).toContain(`--seed ${seed} --sabotage skip-secondary-ack --faults`);
  });
});
