// Turns the requests of the checker's model into etcd's messages, and the responses back. It shares
// no code with the server's translation, which goes the other way.
import { Buffer } from 'node:buffer';

import { int64Of } from '../../../core/common/int64.js';
import {
  answerAt,
  type Branches,
  type Change,
  type Comparison,
  Field,
  type KeyRange,
  type KeyVersion,
  type OrderedAnswer,
  type OrderedRequest,
  PLAIN_READ,
  type ReadOptions,
  Relation,
  type Step,
  type StepResult,
} from '../../../core/common/ordered.js';
import { type Event, Event_EventType, type KeyValue } from '../../../wire/gen/etcd/mvcc.js';
import {
  type Compare,
  Compare_CompareResult as Result,
  Compare_CompareTarget as Target,
  KVService,
  LeaseService,
  RangeRequest,
  RangeRequest_SortOrder as SortOrder,
  RangeRequest_SortTarget as SortTarget,
  type RequestOp,
  type ResponseOp,
  type TxnRequest,
} from '../../../wire/gen/etcd/rpc.js';
import type { EtcdConnection } from './client.js';

const RESULTS = {
  [Relation.Equal]: Result.EQUAL,
  [Relation.NotEqual]: Result.NOT_EQUAL,
  [Relation.Greater]: Result.GREATER,
  [Relation.Less]: Result.LESS,
};
const COMPARED = {
  [Field.Value]: [Target.VALUE, 'value'],
  [Field.Created]: [Target.CREATE, 'createRevision'],
  [Field.Modified]: [Target.MOD, 'modRevision'],
  [Field.Writes]: [Target.VERSION, 'version'],
  [Field.Lease]: [Target.LEASE, 'lease'],
} as const;
const SORTED: Partial<Record<number, SortTarget>> = {
  [Field.Value]: SortTarget.VALUE,
  [Field.Created]: SortTarget.CREATE,
  [Field.Modified]: SortTarget.MOD,
  [Field.Writes]: SortTarget.VERSION,
};

/** Returns `key` and `rangeEnd`. */
export function keysOf({ start, end }: KeyRange): { key: Buffer; rangeEnd: Buffer } {
  const rangeEnd = end === `${start}\0` ? '' : end || '\0';
  return { key: Buffer.from(start || '\0'), rangeEnd: Buffer.from(rangeEnd) };
}

/** Sends a request. A transaction with nothing but one write goes to that write's own method. */
export async function send(etcd: EtcdConnection, request: OrderedRequest): Promise<OrderedAnswer> {
  const ID = 'lease' in request ? String(request.lease) : '0';
  switch (request.type) {
    case 'read': {
      const value = await etcd.call(KVService.range, readOf(request.range, request.options));
      const results = resultsOf({ response: { $case: 'responseRange', value } });
      return answerAt(request.options.revision || value.header!.revision, { results });
    }
    case 'transact':
      return transact(etcd, transactionOf(request));
    case 'compact': {
      const { header } = await etcd.call(KVService.compact, { ...request, physical: false });
      return answerAt(header!.revision);
    }
    case 'grant':
      return leaseIn(await etcd.call(LeaseService.leaseGrant, { ID, TTL: request.ttlMs / 1000 }));
    case 'renew': {
      const renewed = { ID: String(request.leases[0]) };
      return leaseIn(await etcd.call(LeaseService.leaseKeepAlive, renewed));
    }
    case 'revoke':
      return answerAt((await etcd.call(LeaseService.leaseRevoke, { ID })).header!.revision);
    case 'timeToLive': {
      const found = await etcd.call(LeaseService.leaseTimeToLive, { ID, keys: true });
      return leaseIn({ ...found, TTL: found.grantedTTL }, found.keys.map(String));
    }
    default:
      throw new Error(`bug: ${request.type} is not sent`);
  }
}

/** Returns the transactions that the events belong to, in the order of the events. */
export function changesOf(events: readonly Event[]): Change[] {
  const changes: { revision: number; versions: KeyVersion[]; previous: KeyVersion[] }[] = [];
  for (const { type, kv, prevKv } of events) {
    const revision = kv!.modRevision;
    if (changes.at(-1)?.revision !== revision)
      changes.push({ revision, versions: [], previous: [] });
    const { versions, previous } = changes.at(-1)!;
    versions.push({ ...versionOf(kv!), ...(type === Event_EventType.DELETE && { value: null }) });
    if (prevKv !== undefined) previous.push(versionOf(prevKv));
  }
  return changes;
}

async function transact(etcd: EtcdConnection, transaction: TxnRequest): Promise<OrderedAnswer> {
  const { compare, success } = transaction;
  const alone = compare.length === 0 && success.length === 1 ? success[0]!.request : undefined;
  let response: ResponseOp['response'];
  if (alone?.$case === 'requestPut') {
    response = { $case: 'responsePut', value: await etcd.call(KVService.put, alone.value) };
  } else if (alone?.$case === 'requestDeleteRange') {
    const value = await etcd.call(KVService.deleteRange, alone.value);
    response = { $case: 'responseDeleteRange', value };
  } else {
    const { header, succeeded, responses } = await etcd.call(KVService.txn, transaction);
    return answerAt(header!.revision, { succeeded, results: responses.flatMap(resultsOf) });
  }
  return answerAt(response.value.header!.revision, { results: resultsOf({ response }) });
}

function readOf(range: KeyRange, options: ReadOptions): RangeRequest {
  const { isReverse, sortBy = 0, filter } = options;
  return RangeRequest.create({
    ...options,
    ...keysOf(range),
    sortOrder: isReverse ? SortOrder.DESCEND : SortOrder.ASCEND,
    sortTarget: SORTED[sortBy] ?? SortTarget.KEY,
    minCreateRevision: filter?.minCreated ?? 0,
    maxCreateRevision: filter?.maxCreated ?? 0,
    minModRevision: filter?.minModified ?? 0,
    maxModRevision: filter?.maxModified ?? 0,
  });
}

function transactionOf({ conditions, success, failure }: Branches): TxnRequest {
  return {
    compare: conditions.map(compareOf),
    success: success.map((step) => ({ request: stepOf(step) })),
    failure: failure.map((step) => ({ request: stepOf(step) })),
  };
}

function compareOf({ range, field, relation, number, value }: Comparison): Compare {
  const [target, $case] = COMPARED[field];
  const given = $case === 'value' ? Buffer.from(value) : $case === 'lease' ? `${number}` : number;
  const targetUnion = { $case, value: given } as Compare['targetUnion'];
  return { ...keysOf(range), target, result: RESULTS[relation], targetUnion };
}

function stepOf(step: Step): RequestOp['request'] {
  switch (step.type) {
    case 'read':
      return { $case: 'requestRange', value: readOf(step.range, step.options ?? PLAIN_READ) };
    case 'put': {
      const [key, value] = [Buffer.from(step.key), Buffer.from(step.value)];
      const flags = { prevKv: step.countOnly !== true, ignoreValue: false, ignoreLease: false };
      return { $case: 'requestPut', value: { key, value, lease: String(step.lease), ...flags } };
    }
    case 'delete': {
      const value = { ...keysOf(step.range), prevKv: step.countOnly !== true };
      return { $case: 'requestDeleteRange', value };
    }
    case 'transact':
      return { $case: 'requestTxn', value: transactionOf(step) };
    default:
      throw new Error(`bug: ${step.type} is not sent`);
  }
}

function resultsOf({ response }: ResponseOp): StepResult[] {
  switch (response!.$case) {
    case 'responseRange': {
      const { kvs, count, more: hasMore } = response!.value;
      return [{ versions: kvs.map(versionOf), count, hasMore }];
    }
    case 'responsePut': {
      const { prevKv } = response!.value;
      return [{ versions: prevKv ? [versionOf(prevKv)] : [], count: prevKv ? 1 : 0 }];
    }
    case 'responseDeleteRange':
      return [{ versions: response!.value.prevKvs.map(versionOf), count: response!.value.deleted }];
    case 'responseTxn': {
      const { succeeded, responses } = response!.value;
      return [{ versions: [], count: 0, succeeded }, ...responses.flatMap(resultsOf)];
    }
  }
}

function leaseIn(
  { header, ID, TTL }: { header?: { revision: number } | undefined; ID: string; TTL: number },
  held?: readonly string[],
): OrderedAnswer {
  const status = {
    lease: int64Of(ID),
    ttlMs: TTL * 1000,
    ...(held && { held, keys: held.length }),
  };
  return answerAt(header!.revision, { leases: [status] });
}

function versionOf(kv: KeyValue): KeyVersion {
  const { value, createRevision: created, modRevision: modified, version: writes } = kv;
  return { key: String(kv.key), value, created, modified, writes, lease: int64Of(kv.lease) };
}
