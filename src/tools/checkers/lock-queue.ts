import type { KeyRange, Revision } from '../../core/common/ordered.js';
import { type State, within } from './ordered-model.js';

/** A client has concluded that it has a lock. */
interface Grant {
  readonly client: string;
  /** The keys of the lock's queue. */
  readonly queue: KeyRange;
  /** Number of clients that may have the lock at once. */
  readonly holders: number;
  /** The transaction in which the client joined the queue. */
  readonly token: Revision;
  /** Newest transaction that any client had seen at the grant. */
  readonly seen: Revision;
}

/**
 * Checks that a lock is granted only when fewer than `holders` older keys are in its queue (L1). An
 * older key of a waiter means that the order is broken. An older key of a holder means one holder
 * too many, because the store accepts the writes of each client whose key exists.
 */
export class LockQueue {
  private readonly grants: Grant[] = [];
  private judged = 0;

  constructor(private readonly violated: (what: string) => void) {}

  granted(grant: Grant): void {
    this.grants.push(grant);
  }

  /** Call with each known state, in order. A later state has no older key that a former lacks. */
  judge(revision: Revision, state: State): void {
    for (; (this.grants[this.judged]?.seen ?? Infinity) <= revision; this.judged += 1) {
      const { client, queue, holders, token } = this.grants[this.judged]!;
      const older = within(state, queue).filter(({ created }) => created < token);
      if (older.length < holders) continue;
      const before = this.grants.slice(0, this.judged);
      const others = older.map(({ created }) => {
        return `${before.some((one) => one.token === created) ? 'holder' : 'waiter'} ${created}`;
      });
      const what = `got a lock for ${holders} with token ${token}`;
      this.violated(`${client} ${what}, and revision ${revision} has ${others.join(', ')}`);
    }
  }
}
