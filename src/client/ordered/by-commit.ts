import { Code } from '../../core/common/codes.js';
import { LIMITS } from '../../core/common/limits.js';
import type { ConditionalWrite } from '../../core/common/operation.js';
import { answerAt, type OrderedAnswer, type OrderedRequest } from '../../core/common/ordered.js';
import type { TransactRequest } from '../../core/ordered/evaluate.js';
import { type FixedWrites, fixedWritesOf, readsFor } from '../../core/ordered/fixed-writes.js';
import { sizeOfResults } from '../../core/ordered/page.js';
import { transactionObjection } from '../../core/view/validate-operation.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { untilUndisturbed } from '../locked-writes.js';

/**
 * Carries out a transaction under the lock of another namespace: see `fixed-writes.ts`. `commit`
 * stores writes under that lock, or only checks the lock if there are none. That is enough for a
 * transaction without changes, because a lock that is held after the read was held during it.
 */
export async function transactByCommit(
  transaction: TransactRequest,
  ask: (request: OrderedRequest) => Promise<OrderedAnswer>,
  commit: (writes: readonly ConditionalWrite[]) => Promise<unknown>,
  timeoutMs: number,
): Promise<OrderedAnswer> {
  const objection = transactionObjection(transaction);
  if (objection !== null) throw KvsError.ofCode(objection.code, objection.detail);
  return untilUndisturbed(timeoutMs, async () => {
    const fixed = fixedWritesOf(transaction, await ask(readsFor(transaction)));
    checkSize(fixed);
    // If the commit fails, these leases end by themselves.
    for (const grant of fixed.grants) await ask({ type: 'grant', ...grant });
    await commit(fixed.writes);
    return answerAt(0, fixed);
  });
}

function checkSize({ results, writes }: FixedWrites): void {
  // `evaluate` has skipped steps in this case.
  if (sizeOfResults(results) > LIMITS.getrBytes) {
    throw KvsError.ofCode(Code.TooLarge, 'the transaction reads more than 3 MiB');
  }
  if (writes.length <= LIMITS.setrWrites) return;
  const most = `at most ${LIMITS.setrWrites - 1} keys`;
  const why = `under the lock of another namespace, a transaction with ranges changes ${most}`;
  const hint = 'nothing was changed; use smaller ranges, or a lock of the same namespace';
  throw KvsError.ofCode(Code.TooLarge, why, hint);
}
