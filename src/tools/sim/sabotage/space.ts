import { DiskBudget } from '../../../core/view-leader/rebalance/disk-budget.js';
import { Planner } from '../../../core/view-leader/rebalance/planner.js';
import { Backfill } from '../../../core/replication/backfill.js';
import { wrap } from './patch.js';
import type { Sabotage } from './sabotage.js';

/** Sabotages of the rules that keep moves within the disks. */
export const SPACE: readonly Sabotage[] = [
  {
    name: 'plan-without-space',
    breaks: 'M4: the planner takes every disk for unlimited',
    smallDisks: true,
    install: () => wrap(DiskBudget.prototype, 'volumes', () => new Map()),
  },
  {
    name: 'copy-until-full',
    breaks: 'M4: a learner fetches records although its disk is nearly full',
    smallDisks: true,
    install: () => wrap(Backfill.prototype, 'lacksSpace', () => false),
  },
  {
    name: 'overrun-forgotten',
    breaks: 'M4: a copy that did not fit is begun again and again',
    smallDisks: true,
    install: () =>
      wrap(DiskBudget.prototype, 'volumes', (original, self) => {
        self['overruns'].clear();
        return original();
      }),
  },
  {
    name: 'space-never-checked',
    breaks: 'M4: a move that did not fit is not resumed when the disks have grown',
    smallDisks: true,
    install: () => wrap(Planner.prototype, 'checkSpace', () => undefined),
  },
];
