import { type Context, NO_CONTEXT } from '../core/common/session-context.js';
import type { Key } from '../core/common/ids.js';
import { keyIn } from '../core/view/namespace.js';
import type { View } from '../core/view/view.js';
import { OperationKind, type Result } from '../core/common/operation.js';
import { covers, joined } from '../core/common/version-vector.js';
import { Code } from '../core/common/codes.js';
import { KvsError } from '../runtime/kvs-error.js';
import { asBuffer, WireError } from '../wire/binary.js';
import { checkRanges } from '../wire/check.js';
import { contextFromWire, contextToWire } from '../wire/convert-causal.js';
import { Context as WireContext } from '../wire/gen/kvs/v1/kv.js';
import {
  check,
  checkCount,
  keyFrom,
  NO_OPTIONS,
  SESSION_SET_OPTIONS,
  valueFrom,
} from './arguments.js';
import { TokenScope } from './token-scope.js';
import type { Bytes, Deleted, ValueOptions, Value, Written } from './types.js';

const HINT = 'begin a new session';

/** Carries out an operation in a causal namespace. */
export type AskCausal = (
  kind: OperationKind,
  key: Key,
  value: Uint8Array | null,
  parts: { readonly context: Context; readonly ttlMs: number },
) => Promise<Result>;

/** Refuses the options of `KvsClient`, because a session cannot keep their promises. */
type NoOptions = Readonly<Record<string, never>>;

/**
 * A session in a causal namespace. It sees its own writes, never goes backwards, and never sees an
 * effect without its cause, whichever server answers (D5). Run one operation at a time. The state
 * of a session takes a few bytes for each server, and a token carries it to another process.
 *
 * @example
 * const cart = await kvs.session('carts');
 * await cart.set('anna', 'apples');
 * const later = await kvs.session('carts', cart.token);
 */
export class CausalSession {
  constructor(
    readonly namespace: string,
    private readonly origin: TokenScope,
    private readonly ask: AskCausal,
    private readonly written: (result: Result) => Written,
    private context: Context,
  ) {}

  /** State of the session for `KvsClient.session`. */
  get token(): string {
    const bytes = WireContext.encode(contextToWire(this.context)).finish();
    return this.origin.at(Buffer.from(bytes).toString('base64'));
  }

  /** Returns null if the key does not exist in the state that the session depends on. */
  async get(key: Bytes, options: NoOptions = {}): Promise<Value | null> {
    checkCount(arguments.length, 2);
    check('options', options, NO_OPTIONS);
    const result = await this.carryOut(OperationKind.Get, key, null);
    if (!result.found) return null;
    const { version, epoch, bucket, server } = this.written(result);
    return { value: asBuffer(result.value), version, epoch, bucket, server };
  }

  /** Resolves when the write is durable on one replica. The others receive it later. */
  async set(key: Bytes, value: Bytes, options: Pick<ValueOptions, 'ttlMs'> = {}): Promise<Written> {
    checkCount(arguments.length, 3);
    check('options', options, SESSION_SET_OPTIONS);
    const { ttlMs = 0 } = options;
    return this.written(await this.carryOut(OperationKind.Set, key, valueFrom(value), ttlMs));
  }

  async delete(key: Bytes, options: NoOptions = {}): Promise<Deleted> {
    checkCount(arguments.length, 2);
    check('options', options, NO_OPTIONS);
    const result = await this.carryOut(OperationKind.Delete, key, null);
    return { deleted: result.found, ...this.written(result) };
  }

  private async carryOut(
    kind: OperationKind,
    key: Bytes,
    value: Uint8Array | null,
    ttlMs = 0,
  ): Promise<Result> {
    const name = keyIn(this.origin.namespace, keyFrom(key));
    const result = await this.ask(kind, name, value, { context: this.context, ttlMs });
    if (result.context !== null) this.context = bothOf(this.context, result.context);
    return result;
  }
}

/** Merges two contexts, because operations that ran at the same time do not include each other. */
function bothOf(left: Context, right: Context): Context {
  // A merged context has no proof, so one that includes the other is kept as it is.
  const epoch = Math.max(left.epoch, right.epoch);
  if (includes(right, left)) return { ...right, epoch };
  if (includes(left, right)) return { ...left, epoch };
  return {
    clock: Math.max(left.clock, right.clock),
    epoch,
    seen: joined(left.seen, right.seen),
    ended: Math.max(left.ended, right.ended),
  };
}

function includes(context: Context, other: Context): boolean {
  const isLater = context.clock >= other.clock && context.ended >= other.ended;
  return isLater && covers(context.seen, other.seen);
}

/**
 * Decodes the state of a session from its token; '' for a new session. Refuses a token of another
 * cluster. It names writes that never reach this cluster, so every read that depends on them would
 * time out. Also refuses that of a deleted namespace, whose writes the session would miss. A
 * session may continue in another namespace, because a context covers all of them.
 */
export function contextOf(token: string, { clusterId, namespaces }: View): Context {
  if (token === '') return NO_CONTEXT;
  const parts = TokenScope.split(token);
  if (parts === null || !/^[\w+/]*=*$/.test(parts.position)) throw unusable('cannot be read');
  parts.origin.assertCluster(clusterId, 'the token of the session', HINT);
  const space = namespaces.get(parts.origin.namespace);
  if (space?.deleted === true) {
    const why = `the token of the session is of namespace ${space.name}, which was deleted`;
    throw KvsError.ofCode(Code.WrongNamespace, why, HINT);
  }
  const bytes = Buffer.from(parts.position, 'base64');
  try {
    checkRanges('Context', bytes);
    return contextFromWire(WireContext.decode(bytes));
  } catch (error) {
    if (error instanceof WireError) throw unusable(`cannot be read: ${error.message}`);
    throw error;
  }
}

function unusable(why: string): KvsError {
  return KvsError.ofCode(Code.Invalid, `the token of the session ${why}; ${HINT}`);
}
