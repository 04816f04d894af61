/** Time for all conversions of a process in one turn of the event loop, ms. */
const TURN_MS = 5;

/** Waiting steps by their owner. */
const waiting = new Map<object, Set<() => void>>();
let isScheduled = false;

/**
 * Runs a short step of a conversion soon, once, however often it is added until then. Owners take
 * turns, and so do the steps of one owner (promise R2). The step must not throw.
 */
export function inTurn(owner: object, step: () => void): void {
  waiting.set(owner, (waiting.get(owner) ?? new Set<() => void>()).add(step));
  if (!isScheduled) setImmediate(run);
  isScheduled = true;
}

function run(): void {
  const endMs = performance.now() + TURN_MS;
  for (const [owner, steps] of waiting) {
    const step = steps.values().next().value!;
    steps.delete(step);
    waiting.delete(owner);
    if (steps.size > 0) waiting.set(owner, steps);
    step();
    if (performance.now() >= endMs) break;
  }
  isScheduled = waiting.size > 0;
  if (isScheduled) setImmediate(run);
}
