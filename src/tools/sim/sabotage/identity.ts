import { FoundingGuard } from '../../../core/view-leader/founding-guard.js';
import { crashLeader } from '../faults/faults.js';
import { wrap } from './patch.js';
import type { Sabotage } from './sabotage.js';

/** Sabotages of the rules that keep clusters apart. */
export const IDENTITY: readonly Sabotage[] = [
  {
    name: 'found-second-cluster',
    breaks: 'I1: a view leader without a view ignores the servers of an existing cluster',
    faults: [crashLeader],
    install: () =>
      wrap(FoundingGuard.prototype, 'refusalOf', (original, self, args) => {
        const refusal = original(...args);
        self.objection = '';
        return refusal;
      }),
  },
  {
    name: 'found-without-waiting',
    breaks: 'I1: a view leader without a view admits the first new server at once',
    faults: [crashLeader],
    install: () =>
      wrap(FoundingGuard.prototype, 'refusalOf', (original, _, [request]) => {
        return original(request, Infinity);
      }),
  },
];
