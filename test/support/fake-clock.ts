import { jest } from '@jest/globals';

import { clock } from '../../src/runtime/clock.js';

/**
 * Installs the fake timers of Jest, and makes `clock` follow them, which it otherwise never does.
 * Returns the function that undoes both.
 */
export function useFakeClock(): () => void {
  const real = { ...clock };
  jest.useFakeTimers();
  Object.assign(clock, {
    now: () => performance.now(),
    wallMs: () => Date.now(),
    setTimeout,
    setInterval,
    clear: clearTimeout,
  });
  return () => {
    Object.assign(clock, real);
    jest.useRealTimers();
  };
}
