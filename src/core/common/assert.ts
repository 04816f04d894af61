/**
 * Assertions state the invariants of docs/internals/. A failed one is a bug, and crashes the
 * process. So the condition must hold whatever arrives from clients, peers, the view store or the
 * disk: such input is refused, never asserted. On a hot path, a condition takes constant time and
 * allocates nothing.
 */

/** Receives the invariant that does not hold. If it returns, `assert` returns, too. */
export type AssertionHandler = (invariant: string) => void;

let handler: AssertionHandler = (invariant) => {
  throw assertionError(invariant);
};

/**
 * Replaces the default, which throws, and returns the former handler. Servers and view leaders exit
 * in the handler, so that no `catch` lets them continue.
 */
export function setAssertionHandler(next: AssertionHandler): AssertionHandler {
  const former = handler;
  handler = next;
  return former;
}

export function assertionError(invariant: string): Error {
  return new Error(`assertion failed: ${invariant}`);
}

export function assert(holds: boolean, invariant: string): void {
  if (!holds) handler(invariant);
}

/** Reports a failed assertion after which the caller cannot continue. */
export function violated(invariant: string): never {
  handler(invariant);
  throw assertionError(invariant);
}
