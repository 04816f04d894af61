import { types } from 'node:util';

import { OperationKind } from '../../core/common/operation.js';
import { answerAt } from '../../core/common/ordered.js';
import { commonStart } from '../../core/view/access.js';
import { FIRST_ORDERED, keyIn } from '../../core/view/namespace.js';
import { BYTES, check, keyFrom, optional, SCAN_OPTIONS } from '../arguments.js';
import type { BucketReads, ExportedRecord } from '../bucket-reads.js';
import { HashedPages } from './hashed-pages.js';
import { READ_RANGE_OPTIONS } from '../ordered/ordered-arguments.js';
import { rangeOf } from '../ordered/requests.js';
import { OrderedPages } from './ordered-pages.js';
import type { ReadRangeOptions } from '../ordered/ordered-types.js';
import { TokenScope } from '../token-scope.js';
import type { Pages } from './paged.js';
import { ScanPosition } from './position.js';
import type { Bytes, ScanOptions } from '../types.js';

type AllOptions = ReadRangeOptions & ScanOptions;

/** Checks the arguments of both forms of `KvsClient.scan`, and returns them as one object. */
export function scanOptionsOf(
  first: Bytes | ReadRangeOptions = '',
  second?: ScanOptions,
): AllOptions {
  if (second === undefined && typeof first !== 'string' && !types.isUint8Array(first)) {
    check('options', first, READ_RANGE_OPTIONS);
    return first;
  }
  check('prefix', first, BYTES);
  check('options', second, optional(SCAN_OPTIONS));
  return { ...second, prefix: first as Bytes };
}

/** Returns the pages of a scan in a namespace of any kind. */
export function pagesOf(
  reads: BucketReads,
  options: AllOptions,
  timeoutMs: number,
  clusterId: string,
): Pages<ExportedRecord> {
  const { prefix, after = '' } = options;
  const isOrdered = reads.namespace >= FIRST_ORDERED;
  const range = rangeOf(options);
  const position = new ScanPosition(
    range,
    options,
    isOrdered,
    new TokenScope(clusterId, reads.namespace),
  );
  if (after.length > 0) position.pass(keyFrom(after));
  if (isOrdered) return orderedRecords(reads, position);
  const common = prefix === undefined ? commonStart(range) : range.start;
  return new HashedPages(reads, position, common, timeoutMs);
}

/** The version of a record of an ordered namespace is the revision that wrote it. */
function orderedRecords(reads: BucketReads, position: ScanPosition): Pages<ExportedRecord> {
  const space = keyIn(reads.namespace, '');
  let server = '';
  const pages = new OrderedPages(async (ordered) => {
    const result = await reads.ask(OperationKind.OrderedRead, space, { bucket: 0, ordered });
    const { results, revision } = result.ordered ?? answerAt(0);
    server = reads.addressOf(result);
    return { results, revision, hasMore: result.more };
  }, position);
  const fetch = async (): Promise<ExportedRecord[]> => {
    const page = await pages.fetch();
    return page.map(({ key, value, modified: version }) => ({
      key,
      value,
      version,
      ttlMs: 0,
      server,
    }));
  };
  return { position, fetch };
}
