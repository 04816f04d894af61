import { clock, sleep } from './clock.js';

/** The longest pause before the first retry, and before any retry, ms. */
export interface Backoff {
  readonly least: number;
  readonly most: number;
}

/**
 * Returns the pause before a retry, ms. Its limit doubles with each of the earlier `retries`. The
 * pause is drawn from the upper half, so that callers that failed together do not retry together.
 */
export function backoffMs(retries: number, { least, most }: Backoff): number {
  return Math.min(most, least * 2 ** retries) * (0.5 + Math.random() / 2);
}

/**
 * Runs `attempt` until it resolves to something else than null, or rejects. Resolves to null if the
 * next attempt would begin after `deadlineMs`, a time of `clock.now`. `options`: those of `sleep`.
 */
export async function retryUntil<T>(
  deadlineMs: number,
  backoff: Backoff,
  attempt: (retries: number) => Promise<T | null>,
  options: Parameters<typeof sleep>[1] = {},
): Promise<T | null> {
  for (let retries = 0; ; retries += 1) {
    const result = await attempt(retries);
    if (result !== null) return result;
    const pauseMs = backoffMs(retries, backoff);
    if (clock.now() + pauseMs >= deadlineMs) return null;
    await sleep(pauseMs, options);
  }
}
