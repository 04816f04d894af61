import {
  Field,
  type KeyVersion,
  type ReadOptions,
  type StepResult,
} from '../../core/common/ordered.js';
import { sizeOf } from '../../core/common/operation.js';
import { type RangeRequest, RangeRequest_SortOrder as SortOrder } from '../../wire/gen/etcd/rpc.js';
import { ERRORS } from './errors.js';
import { encodeKeyValues } from './key-values.js';
import { ANSWER_BYTES, type List, type LongAnswer } from './long-answer.js';
import { type LongRead, RangePages } from './range-pages.js';

/** By `RangeRequest.SortTarget`. The first is the key. */
const SORTED_BY = [undefined, Field.Writes, Field.Created, Field.Modified, Field.Value] as const;
/** No answer has as many keys, so a higher limit is the same as none. */
const MOST_KEYS = 2 ** 31;

/** Throws the EtcdError of a request that is not valid. */
export function optionsOf(request: RangeRequest): ReadOptions {
  const { limit, sortOrder, sortTarget, keysOnly, countOnly } = request;
  if (request.key.length === 0) throw ERRORS.emptyKey;
  if (!(sortOrder in SortOrder && sortTarget in SORTED_BY)) throw ERRORS.invalidSort;
  const options = {
    revision: Math.max(0, request.revision),
    limit: limit > 0 && limit < MOST_KEYS ? limit : 0,
    isReverse: sortOrder === SortOrder.DESCEND,
    keysOnly,
    countOnly,
    withTotal: true,
  };
  const sortBy = SORTED_BY[sortTarget];
  const filter = filterOf(request);
  if (sortBy === undefined && filter === undefined) return options;
  if (sortBy && sortOrder === SortOrder.NONE && filter === undefined && options.limit > 0) {
    // Without an order, etcd reads one key more than the limit, and sorts only these.
    return { ...options, sortBy, sortedKeys: options.limit + 1 };
  }
  return { ...options, ...(sortBy && { sortBy }), ...(filter && { filter }) };
}

function filterOf(request: RangeRequest): ReadOptions['filter'] {
  const { minCreateRevision, maxCreateRevision, minModRevision, maxModRevision } = request;
  if (!(minCreateRevision || maxCreateRevision || minModRevision || maxModRevision))
    return undefined;
  const passesNone = maxCreateRevision < 0 || maxModRevision < 0;
  return {
    minCreated: passesNone ? Number.MAX_SAFE_INTEGER : Math.max(0, minCreateRevision),
    maxCreated: Math.max(0, maxCreateRevision),
    minModified: Math.max(0, minModRevision),
    maxModified: Math.max(0, maxModRevision),
  };
}

/** An answer with at most this number of keys and bytes is left to the generated encoder. */
const FEW = { keys: 8, bytes: ANSWER_BYTES.whole } as const;

export function areFew(results: readonly StepResult[]): boolean {
  let keys = 0;
  let bytes = 0;
  for (const { versions, restAt } of results) {
    keys += versions.length;
    if (keys > FEW.keys || restAt !== undefined) return false;
    bytes += sizeOf(versions);
  }
  return bytes <= FEW.bytes;
}

/** Adds the list of a read to an answer. `hasMore`: the store has keys after the first page. */
export function listOf(
  answer: LongAnswer,
  read: LongRead,
  versions: readonly KeyVersion[],
  hasMore: boolean,
): List {
  const all = new RangePages(read);
  const { rest } = all.after(versions, hasMore);
  return answer.add({ bytes: encodeKeyValues(read.tag, versions), rest }, all);
}
