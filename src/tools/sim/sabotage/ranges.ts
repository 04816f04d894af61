import { Operation } from '../../../core/common/operation.js';
import { Scans } from '../../../core/hashed/scans.js';
import { during, wrap } from './patch.js';
import type { Sabotage } from './sabotage.js';
import { HashedKeys } from '../../../core/hashed/hashed-keys.js';
import { HashedRecords } from '../../../core/hashed/hashed-records.js';

/** Sabotages of scans, counts, expires and clears. */
export const RANGES: readonly Sabotage[] = [
  {
    name: 'scan-skips-record',
    breaks: 'D1: the page of a scan lacks its first record',
    install: () =>
      wrap(Scans.prototype, 'answer', (original, _scans, [request, operation, page]) => {
        original(request, operation, { ...page, records: page.records.slice(1) });
      }),
  },
  {
    name: 'count-ignores-end',
    breaks: 'D1: a count includes keys after the end of its range',
    rangeOwner: true,
    install: () =>
      wrap(Scans.prototype, 'count', (original, _scans, [request, operation]) => {
        original(request, Operation.of({ ...operation, end: '' }));
      }),
  },
  {
    name: 'clear-repeated',
    breaks: 'D4: the retry of a step of a clear is carried out again, and its count is lost',
    rangeOwner: true,
    install: () =>
      wrap(HashedKeys.prototype, 'answerAgain', (original, self, [request, operation, ...rest]) => {
        if (operation.end === '') original(request, operation, ...rest);
        else self.clears['log'](request, operation, [], 0, operation.key);
      }),
  },
  {
    name: 'expire-revives',
    breaks: 'TTL: an expire writes its key although that is absent or has expired',
    rangeOwner: true,
    install: () =>
      wrap(HashedKeys.prototype, 'expire', (original, _serving, args) => {
        const undo = wrap(HashedRecords.prototype, 'newest', (newest, _, [key]) => {
          return newest(key) ?? { key, value: new Uint8Array(0), version: 1 };
        });
        during(undo, () => original(...args));
      }),
  },
];
