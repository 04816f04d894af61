import type { Answered } from '../../client/ordered/ordered-store.js';
import { int64Of } from '../../core/common/int64.js';
import { FIRST_REVISION, type OrderedRequest } from '../../core/common/ordered.js';
import { toBinary } from '../../wire/binary.js';
import type {
  DeleteRangeResponse,
  KVService,
  PutResponse,
  RangeRequest,
  RangeResponse,
  RequestOp,
  TxnResponse,
} from '../../wire/gen/etcd/rpc.js';
import { keyValueOf, rangeOf } from './convert.js';
import { piecesOf } from './encoders.js';
import { ERRORS, etcdErrorOf } from './errors.js';
import { type EtcdCall, OPERATION } from './etcd-call.js';
import type { Encoded, EtcdHandlers } from './handlers.js';
import { HistoryHold, HOLD_LOST } from './history-hold.js';
import { TAGS } from './key-values.js';
import { LongAnswer } from './long-answer.js';
import { readPatiently } from './range-pages.js';
import { areFew, listOf, optionsOf } from './ranges.js';
import { transact } from './transactions.js';

/** A read begins again at most this often if it loses its revision before the first byte. */
const RESTARTS = 3;

/** Reads are always linearizable, which `serializable` allows. */
export const KV: EtcdHandlers<typeof KVService> = {
  range: (call, request) => read(call, request, RESTARTS),

  put: (call, request) => {
    const { key, value, lease, prevKv, ignoreValue, ignoreLease } = request;
    if (key.length === 0 || lease !== '0' || prevKv || ignoreValue || ignoreLease) {
      const answer = alone<PutResponse>(call, { $case: 'requestPut', value: request });
      return ignoreValue && lease !== '0' ? withLeaseFirst(call, lease, answer) : answer;
    }
    return call.store.write(toBinary(key), value, OPERATION, ({ version }) => {
      return { header: call.header(version), prevKv: undefined };
    });
  },

  deleteRange: (call, value) =>
    alone<DeleteRangeResponse>(call, { $case: 'requestDeleteRange', value }),

  txn: (call, request) => transact(call, request) as Promise<TxnResponse | Encoded>,

  // Space is reclaimed in the background, so `physical` makes no difference.
  compact: async (call, { revision }) => {
    if (revision < 0) throw ERRORS.compacted;
    // etcd accepts revision 0 as its first compaction. Revision 1 removes nothing either.
    const { ordered } = await call.ask({ type: 'compact', revision: revision || FIRST_REVISION });
    return { header: call.header(ordered.revision) };
  },
};

type Response = RangeResponse | Encoded;

function read(call: EtcdCall, request: RangeRequest, restarts: number): Promise<Response> {
  const options = optionsOf(request);
  const range = rangeOf(request.key, request.rangeEnd);
  const asked = { type: 'read', range, options } as const;
  const onFirst = (first: Answered): Response | Promise<Response> => answerOf(call, asked, first);
  if (request.rangeEnd.length === 0) return call.ask(asked).then(onFirst);
  // Without a primary the call fails after the time of one operation, as in etcd.
  const answer = readPatiently(call, asked, () => call.served.findLeader()).then(onFirst);
  if (restarts === 0) return answer;
  return answer.catch((error: unknown) => {
    if (error !== HOLD_LOST) throw error;
    call.release();
    return read(call, request, restarts - 1);
  });
}

/** Not async, so that a first page that is dropped does not stay in memory. */
function answerOf(
  call: EtcdCall,
  { range, options }: Extract<OrderedRequest, { type: 'read' }>,
  { ordered, more }: Answered,
): RangeResponse | Promise<Encoded> {
  const { revision, newest = revision, results } = ordered;
  const { versions, count } = results[0]!;
  const header = call.header(newest);
  if ((!more || versions.length === options.limit) && areFew(results)) {
    return { header, kvs: versions.map(keyValueOf), more, count };
  }
  const answer = new LongAnswer(call);
  const whole = { call, range, options: { ...options, revision }, tag: TAGS.rangeKvs, more: false };
  const list = listOf(answer, whole, versions, more);
  if (list.rest !== null) answer.hold = new HistoryHold(call, range, revision);
  return answer.finish(() => {
    const value = { header, kvs: [], more: whole.more, count };
    return piecesOf({ $case: 'responseRange', value }, () => list);
  });
}

/** Outside of a transaction, etcd reports a missing lease before a missing key. */
function withLeaseFirst<T>(call: EtcdCall, id: string, answer: Promise<T>): Promise<T> {
  return answer.catch(async (error: unknown) => {
    if (etcdErrorOf(error) !== ERRORS.keyNotFound) throw error;
    const { ordered } = await call.ask({ type: 'timeToLive', lease: int64Of(id), withKeys: false });
    throw ordered.leases[0]?.ttlMs === 0 ? ERRORS.leaseNotFound : error;
  });
}

/** Carries out an operation as a transaction of its own. */
function alone<Own>(call: EtcdCall, request: RequestOp['request']): Promise<Own | Encoded> {
  const transaction = { compare: [], success: [{ request }], failure: [] };
  return transact(call, transaction, true) as Promise<Own | Encoded>;
}
