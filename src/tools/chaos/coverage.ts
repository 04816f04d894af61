import { Coverage } from '../checkers/coverage.js';

/** The counts of the scenario that this process runs. `main.ts` prints and judges them. */
export const coverage = new Coverage();
