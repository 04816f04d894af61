import { isUtf8 } from 'node:buffer';
import { createHash } from 'node:crypto';

import type { Key } from '../core/common/ids.js';
import { Code, CODES } from '../core/common/codes.js';
import { LIMITS } from '../core/common/limits.js';
import {
  changesOf,
  withoutChecks,
  ConditionKind,
  isWrite,
  keysOf,
  NO_SUCH_VERSION,
  type Operation,
  type Result,
} from '../core/common/operation.js';
import { isOfBucket, OperationKind } from '../core/common/operation-kinds.js';
import {
  onlyKeyOf,
  type OrderedRequest,
  type Step,
  stepsIn,
  stepsThatRan,
  versionsOf,
} from '../core/common/ordered.js';
import type { IndirectDeletion } from '../core/protocol/outbox.js';
import { namespaceOf, plainKey } from '../core/view/namespace.js';
import type { View } from '../core/view/view.js';
import { refusalError } from '../transport/grpc-errors.js';
import { STATUS } from '../transport/grpc/call-error.js';
import { type AuditLog, originOf } from '../transport/security/audit-log.js';
import { type Identity, isForwarded, userCalled } from '../transport/security/identity.js';
import type { Answers, OperationSink } from '../transport/streams/operation-sink.js';
import { fromBinary } from '../wire/binary.js';
import type { Inbound } from './inbound.js';

/**
 * Longest part of a key that is written, in characters. A longer key has the SHA-256 of the whole
 * in addition. So the line of a transaction with 256 keys has less than `MOST_SUBJECT`.
 */
const KEY_CHARACTERS = 64;
/** Text that would need long escapes, or confuse a terminal. */
const CONTROL = /\p{Cc}/u;
/** Text that needs no escapes in JSON and is the same in UTF-8. */
const PLAIN = /^[ !#-[\]-~]*$/;
const METHODS = new Map(Object.entries(OperationKind).map(([name, kind]) => [kind, name]));
const ORDERED_METHODS: Partial<Record<OrderedRequest['type'], string>> = {
  transact: 'Transact',
  grant: 'GrantLease',
  renew: 'RenewLease',
  revoke: 'RevokeLease',
  compact: 'Compact',
  restore: 'Restore',
};

/** Records the writes of one client, and what it was refused for lack of permission. */
export class AuditedOperations implements OperationSink {
  private readonly origin: string;

  constructor(
    private readonly inbound: Inbound,
    private readonly log: AuditLog,
    private readonly sender: Identity,
  ) {
    this.origin = originOf(sender);
  }

  get alone(): boolean {
    return this.inbound.alone;
  }

  submit(operations: readonly Operation[], ids: readonly number[], answers: Answers): void {
    // The server that took the operations from their client records them.
    if (isForwarded(operations[0]!, this.sender)) this.inbound.submit(operations, ids, answers);
    else {
      const indexes = ids.map((_, index) => index);
      this.inbound.submit(operations, indexes, new AuditedAnswers(this, operations, ids, answers));
    }
  }

  onRefused(operation: Operation | null, code: Code): void {
    this.inbound.onRefused(operation, code);
  }

  record(operation: Operation, result: Result): void {
    const { code, version, detail } = result;
    const { kind, ordered } = operation;
    const { name, grpcStatus } = CODES[code];
    const isDenied = grpcStatus === STATUS.PERMISSION_DENIED;
    if (!isDenied && !isWrite(operation)) return;
    if (code === Code.ConditionNotMet && isTrial(operation)) return;
    const { log } = this;
    const { view } = this.inbound;
    const method = (ordered && ORDERED_METHODS[ordered.type]) ?? METHODS.get(kind)!;
    if (isDenied) {
      // The reason names the key of a transaction that was refused, or the range.
      const isOfOne = keysOf(operation).length === 1 && ordered === null && !isOfBucket(kind);
      const [subject] = isOfOne ? subjectsOf([operation.key], view) : [''];
      log.refuse(this.sender, method, refusalError(grpcStatus, 'NOT_ALLOWED', detail), subject);
      return;
    }
    const more = code === Code.Ok ? `,"version":${version}` : '';
    if (operation.writes === null && !isOfBucket(kind) && isPlain(operation.key)) {
      log.write(this.origin, method, `,"keys":["${operation.key}"]`, name, more);
      return;
    }
    const keys = writtenBy(operation, result);
    const subjects = keys.length > 0 ? subjectsOf(keys, view) : [placeOf(operation.key, view)];
    const lease =
      ordered !== null && 'lease' in ordered ? member('lease', String(ordered.lease)) : '';
    for (const subject of subjects) log.write(this.origin, method, subject + lease, name, more);
  }
}

/** Records keys that a primary deleted, and that the line of no request has. */
export function recordDeletion(log: AuditLog, view: View, deletion: IndirectDeletion): void {
  const { cause, user, keys, revision, lease } = deletion;
  const origin = originOf(userCalled(user, ''));
  const named = lease !== 0 ? member('lease', String(lease)) : '';
  for (const subject of subjectsOf(keys, view)) {
    log.write(origin, cause, subject + named, CODES[Code.Ok].name, `,"version":${revision}`);
  }
}

/** Returns the stored keys that a request names and has changed, or may have without a result. */
function writtenBy(operation: Operation, result: Result): readonly Key[] {
  const { key: space, writes, ordered } = operation;
  // The first key of a transaction is among its writes, too. A lock is not written.
  if (writes !== null) return withoutChecks(changesOf(operation)).map(({ key }) => key);
  // The primary records the keys of a clear: see `recordDeletion`.
  if (ordered === null) return isOfBucket(operation.kind) ? [] : [operation.key];
  const isRestore = ordered.type === 'restore';
  const keys = isRestore ? versionsOf(ordered).map(({ key }) => key) : keysOfSteps(ordered, result);
  return Array.from(new Set(keys), (key) => space + key);
}

function keysOfSteps(request: OrderedRequest, { ordered: answer }: Result): Key[] {
  if (request.type !== 'transact') return [];
  const steps: readonly Step[] = answer === null ? stepsIn(request) : stepsThatRan(request, answer);
  return steps.flatMap((step, at) => {
    if ('key' in step) return step.key;
    const isChange = step.type === 'delete' && answer?.results[at]?.count !== 0;
    return (isChange ? onlyKeyOf(step.range) : null) ?? [];
  });
}

/** Returns the subjects of lines that have all stored keys. Each is of one namespace. */
function subjectsOf(keys: readonly Key[], view: View | null): string[] {
  const groups = new Map<number, Key[]>();
  for (const key of keys) groups.getOrInsert(namespaceOf(key), []).push(key);
  const subjects: string[] = [];
  for (const group of groups.values()) {
    for (let at = 0; at < group.length; at += LIMITS.setrWrites) {
      subjects.push(placeOf(group[0]!, view) + keysText(group.slice(at, at + LIMITS.setrWrites)));
    }
  }
  return subjects;
}

/** Returns the member that names the namespace of a stored key, if it has one. */
function placeOf(key: Key, view: View | null): string {
  const number = namespaceOf(key);
  if (number === 0) return '';
  return member('namespace', view?.namespaces.get(number)?.name ?? String(number));
}

/** Operations of one frame, which are known by their indexes until they are answered. */
class AuditedAnswers implements Answers {
  readonly from: object;

  constructor(
    private readonly audited: AuditedOperations,
    private readonly operations: readonly Operation[],
    private readonly ids: readonly number[],
    private readonly answers: Answers,
  ) {
    this.from = answers.from ?? audited;
  }

  objection(operation: Operation): Result | null {
    return this.answers.objection?.(operation) ?? null;
  }

  answer(index: number, result: Result): void {
    this.audited.record(this.operations[index]!, result);
    this.answers.answer(this.ids[index]!, result);
  }
}

function member(name: string, value: unknown): string {
  return `,"${name}":${JSON.stringify(value)}`;
}

/** True for a write that only tests the server, such as those of `kvs-client status`. */
function isTrial({ kind, condition, ifVersion }: Operation): boolean {
  return (
    kind === OperationKind.Set &&
    condition === ConditionKind.IfVersion &&
    ifVersion === NO_SUCH_VERSION
  );
}

function isPlain(key: Key): boolean {
  return key.length <= KEY_CHARACTERS && PLAIN.test(key);
}

function keysText(keys: readonly Key[]): string {
  const text: string[] = [];
  const base64: string[] = [];
  const long: object[] = [];
  for (const key of keys) {
    const bytes = fromBinary(plainKey(key));
    const plain = bytes.toString();
    const isText = isUtf8(bytes) && !CONTROL.test(plain);
    if (bytes.length > KEY_CHARACTERS) {
      const start = isText
        ? { start: plain.slice(0, KEY_CHARACTERS) }
        : { start_base64: bytes.toString('base64', 0, KEY_CHARACTERS / 2) };
      const sha256 = createHash('sha256').update(bytes).digest('hex');
      long.push({ ...start, bytes: bytes.length, sha256 });
    } else if (isText) text.push(plain);
    else base64.push(bytes.toString('base64'));
  }
  return [
    text.length > 0 ? member('keys', text) : '',
    base64.length > 0 ? member('keys_base64', base64) : '',
    long.length > 0 ? member('long_keys', long) : '',
  ].join('');
}
