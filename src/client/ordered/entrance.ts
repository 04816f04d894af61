import { deferred } from '../../runtime/deferred.js';

/** Contenders of one client that join the queue of one lock at a time. */
const AT_ONCE = 16;

/** Resolves to the outage that ends the wait, or to undefined. */
type Turn = ReturnType<typeof deferred<unknown>>;

interface Line {
  readonly joining: Set<Turn>;
  /** In the order of arrival. */
  readonly waiting: Set<Turn>;
}

/** The place of a contender before the queue of a lock. */
export interface Admission {
  /** Resolves when it may join the queue; null if it may at once. */
  readonly turn: Promise<void> | null;
  /** Gives the place up. With `outage`, those that wait fail with it. Later calls do nothing. */
  end(outage?: unknown): void;
}

const LINES = new WeakMap<object, Map<string, Line>>();

/**
 * Lets the contenders of a client join the queue of a lock a few at a time. Otherwise hundreds of
 * requests would share one timeout, which a busy cluster misses for all of them.
 */
export function enter(client: object, lock: string): Admission {
  const lines = LINES.get(client) ?? new Map<string, Line>();
  const line = lines.get(lock) ?? { joining: new Set(), waiting: new Set() };
  LINES.set(client, lines.set(lock, line));
  const { joining, waiting } = line;
  const own = deferred<unknown>();
  const waits = joining.size >= AT_ONCE;
  (waits ? waiting : joining).add(own);
  const end = (outage?: unknown): void => {
    waiting.delete(own);
    if (!joining.delete(own)) return;
    for (const next of waiting) {
      waiting.delete(next);
      next.resolve(outage);
      if (outage !== undefined) continue;
      joining.add(next);
      break;
    }
    if (joining.size === 0) lines.delete(lock);
  };
  return { turn: waits ? own.promise.then(failWith) : null, end };
}

function failWith(outage: unknown): void {
  if (outage !== undefined) throw outage;
}
