import type { KVService } from '../../wire/gen/etcd/rpc.js';
import { keyValueOf, rangeOf } from './convert.js';
import { ERRORS, ownError } from './errors.js';
import type { EtcdHandlers } from './handlers.js';
import { toBinary } from '../../wire/binary.js';

const NOT_YET = ownError('UNIMPLEMENTED', 'this method is not served', 'use the library');

export const KV: EtcdHandlers<typeof KVService> = {
  range: async (call, { key, rangeEnd, revision, keysOnly, countOnly }) => {
    if (key.length === 0) throw ERRORS.emptyKey;
    const options = { revision, limit: 1024, isReverse: false, keysOnly, countOnly };
    const range = rangeOf(key, rangeEnd);
    const { ordered, more } = await call.ask({ type: 'read', range, options });
    const { versions = [], count = 0 } = ordered.results[0] ?? {};
    return { header: call.header(ordered.revision), kvs: versions.map(keyValueOf), more, count };
  },
  put: async (call, { key, value, lease }) => {
    if (key.length === 0) throw ERRORS.emptyKey;
    const success = [{ type: 'put', key: toBinary(key), value, lease: Number(lease) }] as const;
    const { ordered } = await call.ask({ type: 'transact', conditions: [], success, failure: [] });
    return { header: call.header(ordered.revision), prevKv: undefined };
  },
  deleteRange: async (call, { key, rangeEnd }) => {
    if (key.length === 0) throw ERRORS.emptyKey;
    const success = [{ type: 'delete', range: rangeOf(key, rangeEnd) }] as const;
    const { ordered } = await call.ask({ type: 'transact', conditions: [], success, failure: [] });
    return {
      header: call.header(ordered.revision),
      deleted: ordered.results[0]!.count,
      prevKvs: [],
    };
  },
  txn: NOT_YET,
  compact: NOT_YET,
};
