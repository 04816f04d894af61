import { BucketReads } from '../../../client/store/bucket-reads.js';
import { Operation } from '../../../core/common/operation.js';
import { Scans } from '../../../core/hashed/scans.js';
import { commonStart } from '../../../core/view/access.js';
import { bucketOf } from '../../../core/view/key-location.js';
import type { Settings } from '../settings.js';
import { during, wrap } from './patch.js';
import { contended, type Sabotage } from './sabotage.js';
import { HashedKeys } from '../../../core/hashed/hashed-keys.js';
import { HashedRecords } from '../../../core/hashed/hashed-records.js';

/** Three logs, and keys with hash tags. */
function tagsInLogs(drawn: Settings): Settings {
  return { ...contended(drawn), clients: 1, disk: drawn.disk, tags: 'several' };
}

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
    name: 'tag-asks-all-logs',
    breaks: 'D1: a range within a hash tag is read from all logs',
    settings: tagsInLogs,
    install: () => wrap(BucketReads.prototype, 'onlyBucketOf', () => null),
  },
  {
    name: 'brace-asks-one-log',
    breaks: 'D1: a range whose prefix has braces but no hash tag is read from one log',
    settings: tagsInLogs,
    install: () =>
      wrap(BucketReads.prototype, 'onlyBucketOf', (original, reads, [range]) => {
        const prefix = commonStart(range);
        return prefix.includes('}') ? bucketOf(prefix, reads.view()) : original(range);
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
