import { clock, sleep } from '../runtime/clock.js';
import { Code } from '../core/common/codes.js';
import {
  type ConditionalWrite,
  ConditionKind,
  type Operation,
  OperationKind,
  type Result,
} from '../core/common/operation.js';
import { keyIn } from '../core/view/namespace.js';
import { KvsError } from '../runtime/kvs-error.js';
import { keyFrom } from './arguments.js';
import type { OperationFactory } from './operation-factory.js';
import type { Lock } from './ordered/lock.js';
import type { Committed } from './types.js';

const CONFLICT_PAUSE_MS = { least: 5, most: 200 } as const;

/** Transactions on hashed keys, which may depend on a lock. */
export class Transactions {
  constructor(
    private readonly factory: OperationFactory,
    /** Sends an operation. Also resolves with refusals. */
    private readonly outcome: (operation: Operation) => Promise<Result>,
    private readonly timeoutMs: number,
  ) {}

  /**
   * `lock`: see `lockOf`. Conflicts with other transactions are retried, with jitter. `deleted` is
   * the number of existing keys that the transaction deleted.
   */
  async commit(
    changes: readonly ConditionalWrite[],
    lock: ConditionalWrite | null,
  ): Promise<Committed & { readonly deleted: number }> {
    const writes = lock === null ? changes : [lock, ...changes];
    // The lock is in a namespace.
    const parts = lock === null ? { writes } : { writes, context: this.factory.viewContext };
    const deadline = clock.now() + this.timeoutMs;
    for (let attempt = 1; ; attempt += 1) {
      const left = deadline - clock.now();
      const key = writes[0]?.key ?? '';
      const timeoutMs = Math.max(1, Math.ceil(left));
      const options = { ...parts, timeoutMs };
      const operation = this.factory.make(OperationKind.SetR, key, null, options);
      const { code, detail, version, participants, epoch, count } = await this.outcome(operation);
      if (code !== Code.Conflict || left <= CONFLICT_PAUSE_MS.most) {
        if (code !== Code.Ok) throw KvsError.ofCode(code, detail);
        return { txid: idOf(operation), version, participants, epoch, deleted: count };
      }
      const { least, most } = CONFLICT_PAUSE_MS;
      const ceiling = Math.min(most, least * 2 ** Math.min(attempt, 10));
      await sleep(ceiling * Math.random());
    }
  }
}

/** Returns the first part of a transaction that depends on the lock. `space`: its namespace. */
export function lockIn(space: number, { condition, token }: Lock): ConditionalWrite {
  const key = keyIn(space, keyFrom(condition.key));
  return { key, value: null, condition: ConditionKind.IfHeld, ifVersion: token };
}

function idOf({ client, clientSequence }: Operation): string {
  return `${Buffer.from(client, 'latin1').toString('hex')}-${clientSequence}`;
}
