import { KvsError } from '../../runtime/kvs-error.js';
import { int64Of } from '../../core/common/int64.js';
import { FIRST_REVISION } from '../../core/common/ordered.js';
import { toBinary } from '../../wire/binary.js';
import type {
  DeleteRangeResponse,
  KVService,
  PutResponse,
  RangeRequest,
  RangeResponse,
  RequestOp,
} from '../../wire/gen/etcd/rpc.js';
import { keyValueOf, rangeOf } from './convert.js';
import { ERRORS, etcdErrorOf } from './errors.js';
import { type EtcdCall, OPERATION } from './etcd-call.js';
import type { EtcdHandlers } from './handlers.js';
import { joined, optionsOf } from './ranges.js';
import { transact } from './transactions.js';

/** A read of the newest revision begins again at most this often after a compaction. */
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

  txn: transact,

  // Space is reclaimed in the background, so `physical` makes no difference.
  compact: async (call, { revision }) => {
    if (revision < 0) throw ERRORS.compacted;
    // etcd accepts revision 0 as its first compaction. Revision 1 removes nothing either.
    const { ordered } = await call.ask({ type: 'compact', revision: revision || FIRST_REVISION });
    return { header: call.header(ordered.revision) };
  },
};

async function read(
  call: EtcdCall,
  request: RangeRequest,
  restarts: number,
): Promise<RangeResponse> {
  const options = optionsOf(request);
  const range = rangeOf(request.key, request.rangeEnd);
  const { ordered, more } = await call.ask({ type: 'read', range, options });
  const { revision, newest = revision } = ordered;
  const first = ordered.results[0]!;
  const { versions, count } = first;
  const header = call.header(newest);
  if (!more || versions.length === request.limit) {
    return { header, kvs: versions.map(keyValueOf), more, count };
  }
  try {
    return { header, count, ...(await joined(call, { range, options, first, revision })) };
  } catch (error) {
    const isCompacted = error instanceof KvsError && error.code === 'COMPACTED';
    if (!isCompacted || options.revision > 0 || restarts === 0) throw error;
    call.release();
    return read(call, request, restarts - 1);
  }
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
async function alone<Response>(call: EtcdCall, request: RequestOp['request']): Promise<Response> {
  const transaction = { compare: [], success: [{ request }], failure: [] };
  const { header, responses } = await transact(call, transaction);
  return { ...responses[0]!.response!.value, header } as Response;
}
