import { setAssertionHandler } from '../../core/common/assert.js';
import type { Violation } from '../checkers/history.js';
import type { Clock } from './clock.js';

/** The `promise` of a violation that an assertion has found, and not a checker. */
export const ASSERTION = 'assertion';

/** The `promise` of a run that an exception has ended. */
export const BUG = 'bug';

/**
 * Records the first failed assertion of a run. The run continues as if the assertion did not exist,
 * so it also shows whether the checkers find the fault.
 */
export class FailedAssertion {
  private first: Violation | null = null;

  constructor(private readonly clock: Clock) {}

  get violations(): Violation[] {
    return this.first === null ? [] : [this.first];
  }

  async during<Result>(work: () => Promise<Result>): Promise<Result> {
    const former = setAssertionHandler((invariant) => {
      const aroundMs = this.clock.now;
      const what = `${invariant}, at ${aroundMs.toFixed(1)} ms`;
      this.first ??= { promise: ASSERTION, what, keys: [], aroundMs };
    });
    try {
      return await work();
    } finally {
      setAssertionHandler(former);
    }
  }
}

/** True if a checker has found one of the violations. */
export function isCaughtByChecker(violations: readonly Violation[]): boolean {
  return violations.some(({ promise }) => promise !== ASSERTION && promise !== BUG);
}
