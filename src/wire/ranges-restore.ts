import { Code } from '../core/common/codes.js';
import { LIMITS } from '../core/common/limits.js';
import { many, size, whole } from './range-kinds.js';

/** A revision or a count from a backup. It stays exact when the namespace counts on. */
const COUNTED = whole(0, 2 ** 52 - 1);
const ITEMS = many(LIMITS.restoredItems);

/** The ranges of the messages with a part of a backup: see `ranges.ts`. */
export const RESTORE = {
  KeyVersion: {
    key: size(0, LIMITS.keyBytes + 4, Code.TooLarge),
    value: size(0, LIMITS.valueBytes, Code.TooLarge),
    created: COUNTED,
    modified: COUNTED,
    writes: COUNTED,
    lease: whole(0, Number.MAX_SAFE_INTEGER),
  },
  OrderedChange: { revision: COUNTED, versions: many(LIMITS.orderedKeys), previous: many(0) },
  OrderedRestore: {
    backup: whole(1, Number.MAX_SAFE_INTEGER),
    oldest: COUNTED,
    keys: ITEMS,
    changes: ITEMS,
    leases: ITEMS,
  },
} as const;
