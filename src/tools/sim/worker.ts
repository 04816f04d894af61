import { parentPort } from 'node:worker_threads';

import type { Counted } from '../checkers/coverage.js';
import { ASSERTION, isCaughtByChecker } from './assertions.js';
import { tellFailure, tellKnown, tellShrunk } from './report.js';
import { type Limits, run } from './run.js';
import { SABOTAGES } from './sabotage/all.js';
import { HONEST } from './sabotage/sabotage.js';
import { shrink } from './shrink.js';

/** How a worker runs a seed. */
export interface Task {
  /** '' if there is none. */
  readonly sabotage: string;
  /** True if failed runs are made smaller before they are reported. */
  readonly shrinks: boolean;
  readonly limits: Limits;
}

/** The report of a worker on one seed. */
export interface Told {
  readonly seed: number;
  readonly operations: number;
  readonly coverage: Counted;
  readonly undecided: number;
  readonly virtualMs: number;
  /** '' if every promise was kept, apart from the known failures. */
  readonly failure: string;
  /** '' if no failure of docs/known-failures.md occurred. */
  readonly known: string;
  readonly isCaughtByChecker: boolean;
  /** The first assertion that failed; '' if none did. */
  readonly assertion: string;
}

async function serve({
  seed,
  sabotage: name,
  shrinks,
  limits,
}: Task & { seed: number }): Promise<void> {
  const sabotage = SABOTAGES.find((known) => known.name === name) ?? HONEST;
  const outcome = await run(seed, sabotage, limits);
  const tell = async (): Promise<string> =>
    shrinks
      ? tellShrunk(outcome, await shrink(outcome, sabotage), name)
      : tellFailure(outcome, name);
  const told: Told = {
    seed,
    operations: outcome.history.calls.length + outcome.namespaceOperations,
    coverage: outcome.coverage,
    undecided: outcome.undecided.length,
    virtualMs: outcome.virtualMs,
    failure: outcome.violations.length === 0 ? '' : await tell(),
    known: tellKnown(outcome, name),
    isCaughtByChecker: isCaughtByChecker(outcome.violations),
    assertion: outcome.violations.find(({ promise }) => promise === ASSERTION)?.what ?? '',
  };
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- no window
  parentPort?.postMessage(told);
}

parentPort?.on('message', (task) => void serve(task));
