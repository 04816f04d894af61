import type { sendUnaryData, ServerUnaryCall } from '@grpc/grpc-js';

import { ConditionKind, Operation, OperationKind, type Result } from '../core/common/operation.js';
import { Code } from '../core/common/codes.js';
import { fromDecimal, toDecimal } from '../core/common/decimal.js';
import { LIMITS } from '../core/common/limits.js';
import type { KeyValueHandlers } from '../transport/methods.js';
import type { AuditLog } from '../transport/security/audit-log.js';
import { ExchangeServer } from '../transport/streams/exchange-server.js';
import { serviceError } from '../transport/grpc-errors.js';
import { senderOf } from '../transport/grpc/method.js';
import { userOf } from '../transport/security/identity.js';
import { withoutUsers } from '../core/view/view.js';
import { asBuffer, toBinary, WireError } from '../wire/binary.js';
import { clientIdOf } from '../wire/client-id.js';
import { conditionFromWire, recordToWire, writeFromWire } from '../wire/convert-operation.js';
import { viewToWire } from '../wire/convert-view.js';
import { AuditedOperations } from './audited-operations.js';
import type { Inbound } from './inbound.js';
import { UnaryRetries } from './unary-retries.js';

const DEFAULT_TIMEOUT_MS = 5000;
/** Share of the time until the deadline that is reserved for the answer. */
const ANSWER_SHARE = 0.1;
const MOST_SPARE_MS = 1000;

interface Caller {
  /** See `Operation.identity`. */
  readonly identity: string;
  /** Time for which the caller still waits. */
  readonly timeoutMs: number;
}

/** Optional fields of a unary write that make its retries safe. */
interface Numbered {
  readonly client: Uint8Array;
  readonly clientSequence: number;
}

/** The key-value service: frames for the library, unary calls for all other clients. */
export function keyValueService(inbound: Inbound, log: AuditLog | null): KeyValueHandlers {
  const gateway = new UnaryRetries(inbound);
  const place = (result: Result): { epoch: number; bucket: number; server: string } => ({
    epoch: result.epoch,
    bucket: result.bucket,
    server: inbound.view?.members.get(result.server)?.address ?? '',
  });
  /** Builds the operation, carries it out, and answers or refuses the call. */
  const serve = <Q, A>(
    call: ServerUnaryCall<Q, A>,
    done: sendUnaryData<A>,
    build: (request: Q, caller: Caller) => Operation,
    answer: (result: Result, operation: Operation) => A,
  ): void => {
    try {
      const sender = senderOf(call);
      const identity = userOf(sender) ?? '';
      const operation = build(call.request, { identity, timeoutMs: timeoutOf(call) });
      gateway.submit(operation, sender, (result) => {
        if (log !== null) new AuditedOperations(inbound, log, sender).record(operation, result);
        if (result.code === Code.Ok) done(null, answer(result, operation));
        else done(serviceError(result.code, result.detail));
      });
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      done(serviceError(Code.Invalid, error.message));
    }
  };
  const number = (request: Numbered, { identity }: Caller): ReturnType<UnaryRetries['number']> => {
    const { client, clientSequence } = request;
    if (client.length === 0) return gateway.number(identity);
    if (client.length !== 16 || clientSequence === 0) {
      throw new WireError('a client id has 16 bytes and goes with a request number from 1 on');
    }
    return { client: clientIdOf(identity, toBinary(client)), clientSequence, resolvedBelow: 0 };
  };
  return {
    exchange: (call) => {
      const { sender } = call;
      const sink = log === null ? inbound : new AuditedOperations(inbound, log, sender);
      return void new ExchangeServer(call, sink);
    },
    get: (call, done) =>
      serve(
        call,
        done,
        ({ key, confirm }, caller) => {
          const kind = confirm ? OperationKind.ConfirmedGet : OperationKind.Get;
          return operationOf(kind, toBinary(key), caller, READ, {});
        },
        (result) => ({
          found: result.found,
          value: asBuffer(result.value),
          version: result.version,
          ...place(result),
        }),
      ),
    set: (call, done) =>
      serve(
        call,
        done,
        (request, caller) => {
          const { value, ifVersion } = request;
          const condition = conditionOf(request);
          const key = toBinary(request.key);
          const parts = { value, condition, ifVersion };
          return operationOf(OperationKind.Set, key, caller, number(request, caller), parts);
        },
        (result) => ({ version: result.version, previous: result.previous, ...place(result) }),
      ),
    delete: (call, done) =>
      serve(
        call,
        done,
        (request, caller) => {
          const { ifVersion } = request;
          const condition = conditionOf(request);
          const key = toBinary(request.key);
          const parts = { condition, ifVersion };
          return operationOf(OperationKind.Delete, key, caller, number(request, caller), parts);
        },
        (result) => ({
          deleted: result.found,
          version: result.version,
          previous: result.previous,
          ...place(result),
        }),
      ),
    add: (call, done) =>
      serve(
        call,
        done,
        (request, caller) => {
          const parts = { value: toDecimal(request.amount) };
          const key = toBinary(request.key);
          return operationOf(OperationKind.Add, key, caller, number(request, caller), parts);
        },
        (result) => ({
          value: fromDecimal(result.value) ?? 0,
          version: result.version,
          ...place(result),
        }),
      ),
    setR: (call, done) =>
      serve(
        call,
        done,
        (request, caller) => {
          for (const write of request.writes) conditionOf(write);
          const writes = request.writes.map(writeFromWire);
          const key = writes[0]?.key ?? '';
          return operationOf(OperationKind.SetR, key, caller, number(request, caller), { writes });
        },
        ({ version, participants, epoch }, { client, clientSequence }) => {
          const id = Buffer.from(client, 'latin1').toString('hex');
          return { txid: `${id}-${clientSequence}`, version, participants, epoch };
        },
      ),
    getR: (call, done) =>
      serve(
        call,
        done,
        (request, caller) => {
          const reads = { keys: request.keys.map(toBinary), holdMs: 0 };
          return operationOf(OperationKind.GetR, reads.keys[0] ?? '', caller, READ, { reads });
        },
        ({ records, epoch }) => ({ records: records.map(recordToWire), epoch }),
      ),
    getServerView: (_call, done) => {
      const { view } = inbound;
      if (view !== null) done(null, { view: viewToWire(withoutUsers(view)) });
      else done(serviceError(Code.Unavailable, 'this server has no view yet'));
    },
  };
}

const READ = { client: '', clientSequence: 0, resolvedBelow: 0 };

/** Fields that only some kinds of operations have. */
type Parts = Partial<Pick<Operation, 'value' | 'condition' | 'ifVersion' | 'writes' | 'reads'>>;

function operationOf(
  kind: OperationKind,
  key: string,
  { identity, timeoutMs }: Caller,
  numbered: ReturnType<UnaryRetries['number']>,
  parts: Parts,
): Operation {
  const { client, clientSequence, resolvedBelow } = numbered;
  const operation = Operation.draft(kind, key);
  operation.value = parts.value ?? null;
  operation.condition = parts.condition ?? ConditionKind.None;
  operation.ifVersion = parts.ifVersion ?? 0;
  operation.client = client;
  operation.clientSequence = clientSequence;
  operation.resolvedBelow = resolvedBelow;
  operation.writes = parts.writes ?? null;
  operation.timeoutMs = timeoutMs;
  operation.reads = parts.reads ?? null;
  operation.identity = identity;
  return operation;
}

/** Returns the condition of a write. A version without its condition would have no effect. */
function conditionOf({
  condition,
  ifVersion,
}: {
  readonly condition: number;
  readonly ifVersion: number;
}): ConditionKind {
  const kind = conditionFromWire(condition);
  if (ifVersion === 0 || kind >= ConditionKind.IfVersion) {
    return kind;
  }
  throw new WireError('if_version goes with the condition CONDITION_KIND_IF_VERSION');
}

/** Returns the time until the caller's deadline, within the limits. */
function timeoutOf(call: ServerUnaryCall<unknown, unknown>): number {
  const deadline = call.getDeadline();
  const at = deadline instanceof Date ? deadline.getTime() : deadline;
  if (!Number.isFinite(at)) return DEFAULT_TIMEOUT_MS;
  const left = at - Date.now();
  // Otherwise the caller would not receive why the operation waits.
  const spare = Math.min(MOST_SPARE_MS, left * ANSWER_SHARE);
  return Math.min(LIMITS.timeoutMs, Math.max(1, left - spare));
}
