import { sleep } from '../../runtime/clock.js';

const LOOK_MS = 20;

/** The last call of each connection that waits. */
const lastWaiting = new WeakMap<object, Promise<void>>();

/**
 * Resolves when `take` has succeeded, or the call has closed. The calls of a connection wait in the
 * order of their arrival, and only the first one tries, because there may be thousands.
 */
export function untilTaken(
  memory: object,
  signal: AbortSignal,
  take: () => boolean,
): Promise<void> {
  const keepTrying = async (): Promise<void> => {
    while (!signal.aborted && !take()) await sleep(LOOK_MS);
  };
  const waiting = (lastWaiting.get(memory) ?? Promise.resolve()).then(keepTrying);
  lastWaiting.set(memory, waiting);
  return waiting;
}
