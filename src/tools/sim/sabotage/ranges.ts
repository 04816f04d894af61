import { Serving } from '../../../core/operations/serving.js';
import { during, wrap } from './patch.js';
import type { Sabotage } from './sabotage.js';

/** Sabotages of expires and clears. */
export const RANGES: readonly Sabotage[] = [
  {
    name: 'clear-repeated',
    breaks: 'D4: the retry of a step of a clear is carried out again, and its count is lost',
    rangeOwner: true,
    install: () =>
      wrap(Serving.prototype, 'tellAgain', (original, self, [request, operation, result]) => {
        if (operation.end === '') original(request, operation, result);
        else self.logClear(request, operation, { keys: [], count: 0, last: operation.key });
      }),
  },
  {
    name: 'expire-revives',
    breaks: 'TTL: an expire writes its key although that is absent or has expired',
    rangeOwner: true,
    install: () =>
      wrap(Serving.prototype, 'expire', (original, _serving, args) => {
        const undo = wrap(Serving.prototype, 'newest', (newest, _, [key]) => {
          return newest(key) ?? { key, value: new Uint8Array(0), version: 1 };
        });
        during(undo, () => original(...args));
      }),
  },
];
