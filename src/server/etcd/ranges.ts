import {
  Field,
  type KeyRange,
  type KeyVersion,
  type ReadOptions,
  type Revision,
  type StepResult,
} from '../../core/common/ordered.js';
import { sizeOf } from '../../core/common/operation.js';
import type { KeyValue } from '../../wire/gen/etcd/mvcc.js';
import { type RangeRequest, RangeRequest_SortOrder as SortOrder } from '../../wire/gen/etcd/rpc.js';
import { keyValueOf } from './convert.js';
import { ERRORS } from './errors.js';
import type { EtcdCall } from './etcd-call.js';

/** By `RangeRequest.SortTarget`. The first is the key. */
const SORTED_BY = [undefined, Field.Writes, Field.Created, Field.Modified, Field.Value] as const;
/** No answer has as many keys, so a higher limit is the same as none. */
const MOST_KEYS = 2 ** 31;
/** Memory of a key in an answer, in addition to its bytes. */
const RECORD_BYTES = 256;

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

/** A read of which the first page has arrived, and has not all keys. */
export interface BegunRead {
  readonly range: KeyRange;
  readonly options: ReadOptions;
  readonly first: Pick<StepResult, 'versions'>;
  /** The revision of all its pages. */
  readonly revision: Revision;
}

/** Passes each page to `take`, the first one, too. Resolves to true if the limit left keys out. */
export async function readOn(
  call: EtcdCall,
  { range, options, first, revision }: BegunRead,
  take: (page: readonly KeyVersion[]) => void,
): Promise<boolean> {
  let left = options.limit || Infinity;
  let { versions } = first;
  for (let hasMore = true; ;) {
    take(versions);
    left -= versions.length;
    if (!hasMore || left === 0) return hasMore;
    const after = versions.at(-1)?.key;
    const limit = left === Infinity ? 0 : left;
    const next = { ...options, revision, limit, withTotal: false, ...(after && { after }) };
    const { ordered, more } = await call.ask({ type: 'read', range, options: next });
    versions = ordered.results[0]?.versions ?? [];
    hasMore = more;
  }
}

/** Joins the pages of a read. They count as memory of the call, which bounds the answer (R2). */
export async function joined(
  call: EtcdCall,
  read: BegunRead,
): Promise<{ kvs: KeyValue[]; more: boolean }> {
  const kvs: KeyValue[] = [];
  const more = await readOn(call, read, (page) => {
    // The encoded answer is a second copy.
    call.keep(2 * sizeOf(page) + page.length * RECORD_BYTES);
    for (const version of page) kvs.push(keyValueOf(version));
  });
  return { kvs, more };
}
