/** Requests that the streams of one owner carry out in one turn of the event loop. */
export const TURN_REQUESTS = 256;

/** The owners that had requests in this turn. */
const turns = new Map<object, { left: number; readonly waiting: (() => void)[] }>();

/**
 * Resolves when a stream may carry out its next request. Requests that wait would otherwise be
 * carried out in one chain of promises, which blocks the event loop (R1).
 */
export function turnOf(owner: object): Promise<void> | undefined {
  if (turns.size === 0) setImmediate(beginTurn);
  const own = turns.get(owner) ?? { left: TURN_REQUESTS, waiting: [] };
  turns.set(owner, own);
  own.left -= 1;
  return own.left >= 0 ? undefined : new Promise((resolve) => own.waiting.push(resolve));
}

function beginTurn(): void {
  for (const [owner, own] of turns) {
    const woken = own.waiting.splice(0, TURN_REQUESTS);
    own.left = TURN_REQUESTS - woken.length;
    if (woken.length === 0) turns.delete(owner);
    for (const wake of woken) wake();
  }
  if (turns.size > 0) setImmediate(beginTurn);
}
