import { Code } from '../../core/common/codes.js';
import type { Key } from '../../core/common/ids.js';
import type { Result } from '../../core/common/operation.js';
import { isOfBucket, type OperationKind } from '../../core/common/operation-kinds.js';
import { bothOf, type Context, NO_CONTEXT } from '../../core/common/session-context.js';
import { absorbedIn, shortened } from '../../core/view/absorption.js';
import { namespaceNumbered, namespaceText } from '../../core/view/namespace.js';
import type { View } from '../../core/view/view.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { decoded, WireError } from '../../wire/binary.js';
import { checkRanges } from '../../wire/check.js';
import { contextFromWire, contextToWire } from '../../wire/convert-causal.js';
import { Context as WireContext } from '../../wire/gen/kvs/v1/kv.js';
import { HashedStore } from './hashed-store.js';
import type { OperationParts } from './operation-factory.js';
import { TokenScope } from '../token-scope.js';

const HINT = 'begin a new session';

/** The store of one session in a causal namespace. Each request carries what it has seen (D5). */
export class SessionStore extends HashedStore {
  private context: Context;

  /** Throws if the token cannot be used; '' begins a new session. */
  constructor({ connection, space }: HashedStore, token: string) {
    super(connection, space);
    const view = connection.views.view!;
    const context = contextOf(token, view);
    // A server that has not received the namespace yet waits for the view that contains it.
    this.context = { ...context, epoch: Math.max(context.epoch, view.epoch) };
  }

  get token(): string {
    const bytes = WireContext.encode(contextToWire(this.context)).finish();
    return this.scope.at(Buffer.from(bytes).toString('base64'));
  }

  override ask<T>(
    kind: OperationKind,
    key: Key,
    value: Uint8Array | null,
    parts: OperationParts,
    read: (result: Result) => T,
  ): Promise<T> {
    if (isOfBucket(kind)) {
      const hint = 'use the namespace without a session for ranges of keys';
      throw KvsError.ofCode(
        Code.Invalid,
        'a range of keys was requested in a causal session, which supports only single keys',
        hint,
      );
    }
    return super.ask(kind, key, value, { ...parts, context: this.context }, (result) => {
      if (result.context !== null) this.take(result.context);
      return read(result);
    });
  }

  /** Drops the entries that the server has dropped, or the merged context would keep them. */
  private take(answered: Context): void {
    const { proof: _, ...own } = this.context;
    const seen = shortened(this.connection.views.view!, own.seen, absorbedIn(answered.seen));
    this.context = bothOf(seen === own.seen ? this.context : { ...own, seen }, answered);
  }
}

/**
 * Decodes the state of a session from its token; '' for a new session. Refuses a token of another
 * cluster. It names writes that never reach this cluster, so every read that depends on them would
 * time out. Also refuses that of a deleted namespace, whose writes the session would miss. A
 * session may continue in another namespace, because a context covers all of them.
 */
function contextOf(token: string, { clusterId, namespaces }: View): Context {
  if (token === '') return NO_CONTEXT;
  const parts = TokenScope.split(token);
  if (parts === null || !/^[\w+/]*=*$/.test(parts.position)) throw unusable('cannot be read');
  parts.origin.assertCluster(clusterId, 'the session token', HINT);
  const space = namespaceNumbered({ namespaces }, parts.origin.namespace);
  if (space?.deleted === true) {
    const why = `the session token belongs to ${namespaceText(space.name)}, which was deleted`;
    throw KvsError.ofCode(Code.WrongNamespace, why, HINT);
  }
  const bytes = Buffer.from(parts.position, 'base64');
  try {
    checkRanges('Context', bytes);
    return contextFromWire(decoded(WireContext, bytes));
  } catch (error) {
    if (error instanceof WireError) throw unusable(`cannot be read: ${error.message}`);
    throw error;
  }
}

function unusable(why: string): KvsError {
  return KvsError.ofCode(Code.Invalid, `the session token ${why}; ${HINT}`);
}
