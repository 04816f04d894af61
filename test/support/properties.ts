// Property tests draw the same cases in every run, as the simulator does in CI, so that a failure
// belongs to the change under test. `PROPERTY_SEED=n` draws others; a failure prints its seed.
import { configureGlobal } from 'fast-check';

import { sweep } from './suite.js';

export * from 'fast-check';

configureGlobal({ seed: Number(process.env['PROPERTY_SEED'] ?? 1), numRuns: sweep(100) });
