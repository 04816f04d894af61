import { describe, expect, test } from '@jest/globals';

import { isCaughtByChecker } from '../../../src/tools/sim/assertions.js';
import { tellFailure } from '../../../src/tools/sim/report.js';
import { run } from '../../../src/tools/sim/run.js';
import { SABOTAGES } from '../../../src/tools/sim/sabotage/all.js';
import { sweep } from '../../support/suite.js';

describe('a simulated cluster', () => {
  test('keeps every promise, and does the same again from the same seed', async () => {
    for (let seed = 1; seed <= sweep(3); seed++) {
      const first = await run(seed);
      const second = await run(seed);
      expect(first.violations.length === 0 ? '' : tellFailure(first, '')).toBe('');
      expect(first.history.calls.length).toBeGreaterThan(10);
      expect(second.hash).toBe(first.hash);
      expect(second.events).toBe(first.events);
      expect(second.history.calls.map((call) => call.describe())).toEqual(
        first.history.calls.map((call) => call.describe()),
      );
    }
    expect((await run(1)).hash).not.toBe((await run(2)).hash);
  });

  test('that is sabotaged is caught, and the report shows how to replay it', async () => {
    const sabotage = SABOTAGES.find(({ name }) => name === 'skip-secondary-ack')!;
    for (let seed = 1; seed <= 200; seed++) {
      const outcome = await run(seed, sabotage);
      if (!isCaughtByChecker(outcome.violations)) continue;
      const told = tellFailure(outcome, sabotage.name);
      expect(told).toContain(`--seed ${seed} --sabotage skip-secondary-ack`);
      expect(told).toContain('settings:');
      expect(told).toContain('broken assertion: commits wait for every secondary');
      // The break is gone again.
      expect((await run(seed)).violations).toEqual([]);
      return;
    }
    throw new Error('the sabotage was missed');
  });
});
