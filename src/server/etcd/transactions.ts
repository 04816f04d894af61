import { Code } from '../../core/common/codes.js';
import { int64Of } from '../../core/common/int64.js';
import type { Key } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import { sizeOf } from '../../core/common/operation.js';
import {
  type Comparison,
  Field,
  isInRange,
  type KeyRange,
  type OrderedAnswer,
  PLAIN_READ,
  rangeOfStep,
  Relation,
  type Revision,
  type Step,
  type StepResult,
  stepsIn,
  stepsThatRan,
} from '../../core/common/ordered.js';
import { hasRange } from '../../core/ordered/transactions.js';
import { isShort } from '../../core/ordered/evaluation.js';
import { commonStart, mayRead } from '../../core/view/access.js';
import { keyIn } from '../../core/view/namespace.js';
import { serviceError } from '../../transport/grpc-errors.js';
import { Role } from '../../transport/security/identity.js';
import { asBuffer, toBinary } from '../../wire/binary.js';
import type {
  Compare,
  DeleteRangeRequest,
  PutRequest,
  RequestOp,
  ResponseOp,
  TxnRequest,
} from '../../wire/gen/etcd/rpc.js';
import { keyValueOf, rangeOf } from './convert.js';
import { writesIn } from './earlier-writes.js';
import { type Answer, piecesOf } from './encoders.js';
import { ERRORS, type EtcdError, etcdErrorOf, ownError } from './errors.js';
import type { EtcdCall } from './etcd-call.js';
import type { Encoded } from './handlers.js';
import { HistoryHold } from './history-hold.js';
import { TAGS } from './key-values.js';
import { type List, LongAnswer } from './long-answer.js';
import { includeWrites, type LongRead, readPatiently } from './range-pages.js';
import { areFew, listOf, optionsOf } from './ranges.js';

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

/**
 * Carries out a transaction. Its answer is whole, whatever its size. `isAlone`: the answer is that
 * of its only operation.
 */
export async function transact(
  call: EtcdCall,
  request: TxnRequest,
  isAlone = false,
): Promise<Answer['value'] | Encoded> {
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
  const isLong = hasRange(asked);
  const { ordered } = await (isLong && stepsIn(asked).every(readsOnly)
    ? readPatiently(call, asked, () => call.served.findLeader())
    : call.ask(asked, isLong ? LONG : undefined));
  const { succeeded, revision } = ordered;
  const ran = stepsThatRan(asked, ordered);
  const lists = areFew(ordered.results) ? null : new Lists(call, ran, ordered);
  const responses = new Responses(ordered, lists, ran).of(succeeded ? success : failure);
  const header = call.header(revision);
  const answer: Answer = isAlone
    ? responses[0]!.response!
    : { $case: 'responseTxn', value: { header, succeeded, responses } };
  Object.assign(answer.value, { header });
  return lists === null ? answer.value : lists.finish(answer);
}

function readsOnly({ type }: Step): boolean {
  return type === 'read' || type === 'transact';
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
      'a comparison in the transaction has an unknown `target` or `result`',
      'correct the comparison',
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

const LIST_TAGS = { read: TAGS.rangeKvs, put: TAGS.putPrevKv, delete: TAGS.deletePrevKvs } as const;

/** The keys of a large answer. What the store's answer lacks is read from the history. */
class Lists {
  private readonly answer: LongAnswer;
  private readonly revision: Revision;
  /** Indexes of the steps that have changed keys. */
  private readonly writers: number[];
  /** By the responses that they belong to. */
  private readonly lists = new Map<object, { readonly list: List; readonly read: LongRead }>();
  /** Lists that must be read again with the writes of the first `at` steps. */
  private readonly merged: { readonly read: LongRead; readonly at: number }[] = [];
  /** False if the whole results are dropped, too, and read again when there is memory. */
  private readonly hasCapacity: boolean;

  constructor(
    private readonly call: EtcdCall,
    private readonly steps: readonly Step[],
    { revision, results }: OrderedAnswer,
  ) {
    this.revision = revision;
    this.writers = steps.flatMap(({ type }, at) =>
      type === 'put' || (type === 'delete' && results[at]!.count > 0) ? [at] : [],
    );
    this.answer = new LongAnswer(call, (error) => this.errorOf(error));
    const bytes = sizeOf(results.flatMap((one) => one.versions));
    // A call that may wait for further pages holds only spare memory: see `LongAnswer`.
    const mayWait = steps.some((step, at) => isShort(step, results[at]!));
    this.hasCapacity = mayWait ? call.memory.hasSpare(bytes) : call.memory.hasCapacity(bytes, true);
  }

  /** Adds the keys of the result with this index to its response. */
  add(response: object, at: number, result: StepResult): void {
    const { versions, hasMore = false, restAt } = result;
    const { call, answer, steps } = this;
    const step = steps[at] as Extract<Step, { type: keyof typeof LIST_TAGS }>;
    const given = (step.type === 'read' && step.options) || PLAIN_READ;
    const range = rangeOfStep(step);
    const options = { ...given, revision: restAt ?? 0 };
    const read = { call, range, options, tag: LIST_TAGS[step.type], more: false };
    const isDropped = restAt !== undefined && !this.hasCapacity;
    const isOfNow = (isDropped || isShort(step, result)) && given.revision === 0;
    const writers = isOfNow ? this.writers.filter((one) => writesIn(steps[one]!, range)) : [];
    const isMerged = writers.some((one) => one < at) && writers.some((one) => one >= at);
    if (isMerged) this.merged.push({ read, at });
    const isReadAgain = isDropped || isMerged;
    const list = listOf(answer, read, isReadAgain ? [] : versions, isReadAgain || hasMore);
    this.lists.set(response, { list, read });
  }

  async finish(answer: Answer): Promise<Encoded> {
    const { call, steps, lists, revision } = this;
    const [oldest] = Array.from(lists.values())
      .flatMap(({ list, read }) => (list.rest === null ? [] : read))
      .toSorted((one, other) => one.options.revision - other.options.revision);
    if (oldest) this.answer.hold = new HistoryHold(call, oldest.range, oldest.options.revision);
    for (const { read, at } of this.merged) {
      await includeWrites(read, steps.slice(0, at), revision).catch((error: unknown) => {
        throw this.errorOf(error);
      });
    }
    return this.answer.finish(() => {
      for (const [response, { read }] of lists) if ('more' in response) response.more = read.more;
      return piecesOf(answer, (response) => lists.get(response)!.list);
    });
  }

  /** After a change, any other status would mean that there was none, or lead to a retry (D4). */
  private errorOf(error: unknown): EtcdError {
    if (this.writers.length === 0) return etcdErrorOf(error);
    const why = `the transaction took effect at revision ${this.revision}`;
    return ownError(
      'UNKNOWN',
      why,
      `only its answer could not be sent: ${etcdErrorOf(error).details}`,
    );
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
    private readonly lists: Lists | null,
    steps: readonly Step[],
  ) {
    this.revision =
      answer.revision - Number(steps.some((step, at) => changes(step, answer.results[at]!)));
  }

  of(steps: readonly Step[]): ResponseOp[] {
    return steps.map((step) => ({ response: this.next(step) }));
  }

  private next(step: Step): ResponseOp['response'] {
    const at = this.at++;
    const result = this.answer.results[at]!;
    if (changes(step, result)) this.revision = this.answer.revision;
    // etcd leaves the header of a nested transaction empty.
    const revision = step.type === 'transact' ? 0 : this.revision;
    const header = { clusterId: '0', memberId: '0', revision, raftTerm: 0 };
    const { versions, count, hasMore: more = false, succeeded = false } = result;
    if (step.type === 'transact') {
      const responses = this.of(succeeded ? step.success : step.failure);
      return { $case: 'responseTxn', value: { header, succeeded, responses } };
    }
    const kvs = this.lists === null ? versions.map(keyValueOf) : [];
    let response: Answer;
    if (step.type === 'put') response = { $case: 'responsePut', value: { header, prevKv: kvs[0] } };
    else if (step.type === 'delete') {
      response = { $case: 'responseDeleteRange', value: { header, deleted: count, prevKvs: kvs } };
    } else response = { $case: 'responseRange', value: { header, kvs, more, count } };
    this.lists?.add(response.value, at, result);
    return response;
  }
}
