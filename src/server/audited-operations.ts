import { isUtf8 } from 'node:buffer';
import { createHash } from 'node:crypto';

import { status } from '@grpc/grpc-js';

import type { Key } from '../core/common/ids.js';
import { Code, CODES } from '../core/common/codes.js';
import {
  changesOf,
  ConditionKind,
  isGuard,
  isOfBucket,
  isRead,
  keysOf,
  NO_SUCH_VERSION,
  type Operation,
  OperationKind,
  type Result,
} from '../core/common/operation.js';
import { namespaceOf, plainKey } from '../core/view/namespace.js';
import { refusalError } from '../transport/kvs-error.js';
import { type AuditLog, originOf } from '../transport/security/audit-log.js';
import { type Identity, isForwarded } from '../transport/security/identity.js';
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

  record(operation: Operation, { code, version, detail }: Result): void {
    const { kind } = operation;
    const { name, grpcStatus } = CODES[code];
    const isDone = code === Code.Ok;
    if (!isDone && isTrial(operation)) return;
    const method = METHODS.get(kind)!;
    if (grpcStatus === status.PERMISSION_DENIED) {
      // The reason names the key of a transaction that was refused, or the range.
      const subject = keysOf(operation).length === 1 ? this.subjectOf(operation) : '';
      this.log.refuse(this.sender, method, refusalError(grpcStatus, name, detail), subject);
    } else if (!isRead(kind)) {
      const more = isDone ? `,"version":${version}` : '';
      this.log.write(this.origin, method, this.subjectOf(operation), name, more);
    }
  }

  /** Returns the keys, and the namespace if they belong to one. */
  private subjectOf(operation: Operation): string {
    const { key, kind, writes, reads } = operation;
    if (isOfBucket(kind)) return '';
    if (writes === null && reads === null && isPlain(key)) return `,"keys":["${key}"]`;
    // The first key of a transaction is among its writes, too. A lock is not written.
    const isSetr = kind === OperationKind.SetR;
    const keys = isSetr
      ? changesOf(operation)
          .filter((write) => !isGuard(write))
          .map((write) => write.key)
      : Array.from(new Set(keysOf(operation)));
    const number = namespaceOf(keys[0] ?? key);
    const name = this.inbound.view?.namespaces.get(number)?.name ?? String(number);
    const namespace = number === 0 ? '' : member('namespace', name);
    return namespace + keysText(keys);
  }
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

  answer(index: number, result: Result): void {
    this.audited.record(this.operations[index]!, result);
    this.answers.answer(this.ids[index]!, result);
  }
}

function member(name: string, value: unknown): string {
  return `,"${name}":${JSON.stringify(value)}`;
}

/** True for a write that only tests the server, such as those of `kvs-client status`. */
function isTrial({ condition, ifVersion }: Operation): boolean {
  return condition === ConditionKind.IfVersion && ifVersion === NO_SUCH_VERSION;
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
