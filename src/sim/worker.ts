import { parentPort, workerData } from 'node:worker_threads';

import { tellFailure, tellShrunk } from './report.js';
import { type Outcome, run } from './run.js';
import { SABOTAGES } from './sabotage/all.js';
import { HONEST } from './sabotage/sabotage.js';
import { shrink } from './shrink.js';

/** The task of a worker. */
export interface Task {
  readonly from: number;
  /** '' if there is none. */
  readonly sabotage: string;
  /** True if failed runs are made smaller before they are reported. */
  readonly shrinks: boolean;
  /** Number of clients of a causal namespace. */
  readonly causal: number;
  /** Number of clients of an ordered namespace. */
  readonly ordered: number;
  /** Number of clients that watch hashed keys. */
  readonly watchers: number;
  /** True if links or disks stay slow for the whole run. */
  readonly slow?: boolean;
}

/** The report of a worker on one seed. */
export interface Told {
  readonly seed: number;
  readonly operations: number;
  readonly undecided: number;
  readonly virtualMs: number;
  /** '' if every promise was kept. */
  readonly failure: string;
}

const { sabotage: name, shrinks, causal, ordered, watchers, slow = false } = workerData as Task;
const sabotage = SABOTAGES.find((known) => known.name === name) ?? HONEST;

function tell(failed: Outcome): string {
  return shrinks ? tellShrunk(failed, shrink(failed, sabotage), name) : tellFailure(failed, name);
}

parentPort?.on('message', (seed: number) => {
  const outcome = run(seed, sabotage, { causal, ordered, watchers, slow });
  const told: Told = {
    seed,
    operations: outcome.history.calls.length + outcome.namespaceOperations,
    undecided: outcome.undecided.length,
    virtualMs: outcome.virtualMs,
    failure: outcome.violations.length === 0 ? '' : tell(outcome),
  };
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- no window
  parentPort?.postMessage(told);
});
