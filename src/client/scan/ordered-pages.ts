import { LIMITS } from '../../core/common/limits.js';
import type { OrderedAnswer, OrderedRequest } from '../../core/common/ordered.js';
import { toBinary } from '../../wire/binary.js';
import { recordsOf } from '../../wire/received-step.js';
import type { Pages } from './paged.js';
import type { ScanPosition } from './position.js';
import type { OrderedValue } from '../ordered/ordered-types.js';

type Answer = Pick<OrderedAnswer, 'results' | 'revision'> & { readonly hasMore: boolean };

/** The pages of a scan of an ordered namespace, all at the revision of the first one. */
export class OrderedPages implements Pages<OrderedValue> {
  constructor(
    private readonly ask: (request: OrderedRequest) => Promise<Answer>,
    readonly position: ScanPosition,
  ) {}

  /** May be repeated after a failure. */
  async fetch(): Promise<readonly OrderedValue[]> {
    const { position } = this;
    const { range, revision, isReverse, keysOnly } = position;
    const limit = Math.min(position.left, LIMITS.scanRecords);
    const options = { revision, limit, isReverse, keysOnly, countOnly: false };
    const answer = await this.ask({ type: 'read', range, options });
    const step = answer.results[0];
    const records = step === undefined ? [] : recordsOf(step);
    position.revision = answer.revision;
    position.left -= records.length;
    position.hasMore = answer.hasMore && records.length > 0;
    if (!position.isDone) position.pass(toBinary(records.at(-1)!.key));
    return records;
  }
}
