import { performance } from 'node:perf_hooks';

/**
 * Returns a function that reports for how long the event loop has not waited for input, ms. Only
 * a wait shows that all heartbeats that have arrived were read. Call it with each tick.
 */
export function backlogClock(): () => number {
  let [idleMs, idledAtMs] = [-1, 0];
  return () => {
    const { idleTime } = performance.nodeTiming;
    const now = performance.now();
    if (idleTime !== idleMs) [idleMs, idledAtMs] = [idleTime, now];
    return now - idledAtMs;
  };
}
