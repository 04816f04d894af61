import process from 'node:process';

import { test } from '@jest/globals';

const isComplete = !['quick', 'short'].includes(process.env['SUITE'] ?? '');

/** A test that only a complete run has. `jest.config.js` lists whole files of that kind. */
export const longTest = isComplete ? test : test.skip;

/** Returns how many of `count` random cases or seeds to try: a fifth unless the run is complete. */
export function sweep(count: number): number {
  return isComplete ? count : Math.ceil(count / 5);
}
