import { Code } from '../../core/common/codes.js';
import { int64Of } from '../../core/common/int64.js';
import type { Key } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import {
  type Comparison,
  Field,
  isInRange,
  type KeyRange,
  onlyKeyOf,
  type OrderedAnswer,
  PLAIN_READ,
  rangeOfStep,
  Relation,
  type Step,
  type StepResult,
  stepsIn,
  stepsThatRan,
} from '../../core/common/ordered.js';
import { commonStart, mayRead } from '../../core/view/access.js';
import { keyIn } from '../../core/view/namespace.js';
import { serviceError } from '../../transport/grpc-errors.js';
import { Role } from '../../transport/security/identity.js';
import { asBuffer, toBinary } from '../../wire/binary.js';
import type { KeyValue } from '../../wire/gen/etcd/mvcc.js';
import type {
  Compare,
  DeleteRangeRequest,
  PutRequest,
  RequestOp,
  ResponseOp,
  TxnRequest,
  TxnResponse,
} from '../../wire/gen/etcd/rpc.js';
import { keyValueOf, rangeOf } from './convert.js';
import { ERRORS, etcdErrorOf, ownError } from './errors.js';
import type { EtcdCall } from './etcd-call.js';
import { joined, optionsOf } from './ranges.js';

/** Most comparisons, and most operations in a branch. Nested transactions share what is left. */
const MOST_OPERATIONS = 128;
/** By `Compare.CompareTarget`: the field, and the member of the union that it is compared with. */
const TARGETS = [
  [Field.Writes, 'version'],
  [Field.Created, 'createRevision'],
  [Field.Modified, 'modRevision'],
  [Field.Value, 'value'],
  [Field.Lease, 'lease'],
] as const;
/** By `Compare.CompareResult`. */
const RELATIONS = [Relation.Equal, Relation.Greater, Relation.Less, Relation.NotEqual] as const;
const LONG = { timeoutMs: LIMITS.timeoutMs } as const;
const NO_BYTES = asBuffer(null);

type Branches = Extract<Step, { type: 'transact' }>;

/** Carries out a transaction. Its answer is whole, whatever its size. */
export async function transact(call: EtcdCall, request: TxnRequest): Promise<TxnResponse> {
  const transaction = branchesOf(request, MOST_OPERATIONS);
  const { conditions, success, failure } = transaction;
  writesOf(success);
  writesOf(failure);
  if (call.sender.role === Role.User) checkPrevious(call, transaction);
  const asked = {
    type: 'transact',
    conditions,
    success,
    failure,
    isPaged: true,
    isStepwise: true,
  } as const;
  // Counting a million keys takes longer than an operation may. The client's deadline still holds.
  const isLong = success.some(deletesRange) || failure.some(deletesRange);
  const { ordered } = await call.ask(asked, isLong ? LONG : undefined);
  const isShort = ordered.results.some(({ restAt }) => restAt !== undefined);
  const steps = stepsThatRan(asked, ordered);
  const rests = isShort ? await restsOf(call, steps, ordered) : [];
  const { succeeded, revision } = ordered;
  const responses = new Responses(ordered, rests, steps).of(succeeded ? success : failure);
  return { header: call.header(revision), succeeded, responses };
}

function deletesRange(step: Step): boolean {
  if (step.type === 'transact') return stepsIn(step).some(deletesRange);
  return step.type === 'delete' && onlyKeyOf(step.range) === null;
}

function branchesOf({ compare, success, failure }: TxnRequest, most: number): Branches {
  const left = most - Math.max(compare.length, success.length, failure.length);
  if (left < 0) throw ERRORS.tooManyOperations;
  return {
    type: 'transact',
    conditions: compare.map(comparisonOf),
    success: success.map((operation) => stepOf(operation, left)),
    failure: failure.map((operation) => stepOf(operation, left)),
  };
}

function comparisonOf({ key, rangeEnd, target, result, targetUnion }: Compare): Comparison {
  if (key.length === 0) throw ERRORS.emptyKey;
  const [field, member] = TARGETS[target] ?? [];
  const relation = RELATIONS[result];
  if (field === undefined || relation === undefined) {
    throw ownError(
      'INVALID_ARGUMENT',
      'a comparison has an unknown target or result',
      'correct it',
    );
  }
  const given = targetUnion?.$case === member ? targetUnion?.value : undefined;
  const value = typeof given === 'object' ? given : NO_BYTES;
  const number = typeof given === 'object' ? 0 : int64Of(given ?? 0);
  return { range: rangeOf(key, rangeEnd), field, relation, number, value };
}

function stepOf({ request }: RequestOp, most: number): Step {
  switch (request?.$case) {
    case 'requestRange': {
      const { key, rangeEnd } = request.value;
      return { type: 'read', range: rangeOf(key, rangeEnd), options: optionsOf(request.value) };
    }
    case 'requestPut':
      return putOf(request.value);
    case 'requestDeleteRange':
      return deleteOf(request.value);
    case 'requestTxn':
      return branchesOf(request.value, most);
    case undefined:
      throw ERRORS.keyNotFound;
  }
}

function putOf({ key, value, lease, prevKv, ignoreValue, ignoreLease }: PutRequest): Step {
  if (key.length === 0) throw ERRORS.emptyKey;
  if (ignoreValue && value.length > 0) throw ERRORS.valueProvided;
  if (ignoreLease && lease !== '0') throw ERRORS.leaseProvided;
  return {
    type: 'put',
    key: toBinary(key),
    value,
    lease: int64Of(lease),
    keepsValue: ignoreValue,
    keepsLease: ignoreLease,
    countOnly: !prevKv,
  };
}

function deleteOf({ key, rangeEnd, prevKv }: DeleteRangeRequest): Step {
  if (key.length === 0) throw ERRORS.emptyKey;
  return { type: 'delete', range: rangeOf(key, rangeEnd), countOnly: !prevKv };
}

/** Returns what the steps may write. Throws if a key that they put may be written twice. */
function writesOf(steps: readonly Step[]): { puts: Set<Key>; deletes: KeyRange[] } {
  const puts = new Set<Key>();
  const deletes: KeyRange[] = [];
  const add = (key: Key): void => {
    // The core would refuse it, but only after this quadratic work.
    if (puts.size + deletes.length > LIMITS.transactionParts) throw ERRORS.tooManyOperations;
    if (puts.has(key) || deletes.some((range) => isInRange(key, range))) throw ERRORS.duplicateKey;
    puts.add(key);
  };
  // As in etcd, a delete without an end overlaps nothing.
  for (const step of steps) if (step.type === 'delete' && step.range.end) deletes.push(step.range);
  for (const step of steps) {
    if (step.type !== 'transact') continue;
    const [one, other] = [writesOf(step.success), writesOf(step.failure)];
    // Only one of the two branches runs.
    for (const key of new Set([...one.puts, ...other.puts])) add(key);
    deletes.push(...one.deletes, ...other.deletes);
  }
  for (const step of steps) if (step.type === 'put') add(step.key);
  return { puts, deletes };
}

/** Refuses `prev_kv` without the right to read, because the core would only omit the values. */
function checkPrevious({ server, served, sender }: EtcdCall, transaction: Branches): void {
  const { view, audit } = server.gateway;
  for (const step of stepsIn(transaction)) {
    if ((step.type !== 'put' && step.type !== 'delete') || step.countOnly === true) continue;
    const start = keyIn(served.space.number, commonStart(rangeOfStep(step)));
    if (mayRead(view!.users, sender.name, start)) continue;
    const why = `${sender.name} may not read the previous values in namespace ${served.space.name}`;
    audit?.refuse(sender, 'Transact', serviceError(Code.NotAllowed, why));
    throw ERRORS.permissionDenied;
  }
}

type Rest = { readonly kvs: KeyValue[]; readonly more: boolean } | undefined;

/** Reads the results that did not fit into the answer from the history. */
async function restsOf(call: EtcdCall, steps: Step[], answer: OrderedAnswer): Promise<Rest[]> {
  const rests: Rest[] = [];
  try {
    for (const [at, first] of answer.results.entries()) {
      const step = steps[at]!;
      if (first.restAt === undefined || step.type === 'transact') continue;
      const options = (step.type === 'read' && step.options) || PLAIN_READ;
      const range = rangeOfStep(step);
      rests[at] = await joined(call, { range, options, first, revision: first.restAt });
    }
    return rests;
  } catch (error) {
    if (steps.every(({ type }) => type === 'read' || type === 'transact')) throw error;
    // Any other status would mean that nothing was changed, or lead to a retry (D4).
    const why = `the transaction took effect at revision ${answer.revision}`;
    throw ownError('UNKNOWN', why, `its answer was not read: ${etcdErrorOf(error).details}`);
  }
}

function changes({ type }: Step, { count }: StepResult): boolean {
  return type === 'put' || (type === 'delete' && count > 0);
}

/** Turns the flat list of results into etcd's tree of responses. */
class Responses {
  private at = 0;
  /** Revision after the steps that have their responses. */
  private revision: number;

  constructor(
    private readonly answer: OrderedAnswer,
    private readonly rests: readonly Rest[],
    steps: readonly Step[],
  ) {
    this.revision =
      answer.revision - Number(steps.some((step, at) => changes(step, answer.results[at]!)));
  }

  of(steps: readonly Step[]): ResponseOp[] {
    return steps.map((step) => ({ response: this.next(step) }));
  }

  private next(step: Step): ResponseOp['response'] {
    if (changes(step, this.answer.results[this.at]!)) this.revision = this.answer.revision;
    // etcd leaves the header of a nested transaction empty.
    const revision = step.type === 'transact' ? 0 : this.revision;
    const header = { clusterId: '0', memberId: '0', revision, raftTerm: 0 };
    const rest = this.rests[this.at];
    const { versions, count, hasMore = false, succeeded = false } = this.answer.results[this.at++]!;
    if (step.type === 'transact') {
      const responses = this.of(succeeded ? step.success : step.failure);
      return { $case: 'responseTxn', value: { header, succeeded, responses } };
    }
    const kvs = rest?.kvs ?? versions.map(keyValueOf);
    if (step.type === 'put') return { $case: 'responsePut', value: { header, prevKv: kvs[0] } };
    if (step.type === 'delete') {
      return { $case: 'responseDeleteRange', value: { header, deleted: count, prevKvs: kvs } };
    }
    return { $case: 'responseRange', value: { header, kvs, more: rest?.more ?? hasMore, count } };
  }
}
