import { clock } from '../../runtime/clock.js';

/** Resolves to true with the first answer that is true, and to false if none is. */
export function anyOf(answers: readonly Promise<boolean>[]): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const all = answers.map(async (answer) => {
      if (await answer) resolve(true);
    });
    Promise.all(all).then(() => resolve(false), reject);
  });
}

/**
 * Resolves to true if `work` has not finished after `ms`, and to false when it finishes earlier.
 */
export function isLaterThan(work: Promise<unknown>, ms: number): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = clock.setTimeout(() => resolve(true), ms);
    const end = (): void => {
      clock.clear(timer);
      resolve(false);
    };
    work.then(end, end);
  });
}
