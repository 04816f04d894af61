import type { OrderedCall, State } from './ordered-model.js';

/** Checks that a transaction `under` a lock is refused if, and only if, the lock is lost (L1). */
export class TransactionLocks {
  private readonly refusals: OrderedCall[] = [];

  constructor(private readonly violated: (what: string) => void) {}

  /** Notes a refusal with `LOCK_LOST`. */
  refused(call: OrderedCall): void {
    this.refusals.push(call);
  }

  /** Call for every transaction, with the state that it was judged by. */
  carriedOut(call: OrderedCall, state: State): void {
    if (isHeld(call, state) === false) {
      this.violated(`${call.client}: a transaction was carried out under a lost lock`);
    }
    const wrong = this.refusals.find((one) => one.endedMs < call.begunMs && isHeld(one, state));
    if (wrong !== undefined) {
      this.violated(`${wrong.client}: a lock was reported as lost, and was held after that`);
    }
  }
}

/** Returns null if the call names no lock. */
function isHeld({ request }: OrderedCall, state: State): boolean | null {
  if (request.type !== 'transact' || request.under === undefined) return null;
  return state.get(request.under.key)?.created === request.under.created;
}
