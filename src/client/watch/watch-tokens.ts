import { Code } from '../../core/common/codes.js';
import type { Revision } from '../../core/common/ordered.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { TokenScope } from '../token-scope.js';

const HINT = 'begin a new watch with the option `snapshot`, which first yields the current keys';
/** Longest time in which a server reports progress, ms. */
const PROGRESS_MS = 2000;

/** Returns the longest time that a request of a watch waits for a change, ms. */
export function progressFor(timeoutMs: number, progressMs = 0): number {
  return Math.max(1, Math.min(PROGRESS_MS, progressMs || Infinity, Math.floor(timeoutMs / 2)));
}

/** The tokens of the watches of one namespace. */
export class WatchTokens extends TokenScope {
  /** Returns the position in a token, or throws. `read` returns null for a wrong position. */
  positionIn<T>(token: string, read: (text: string) => T | null): T {
    const parts = TokenScope.split(token);
    if (parts === null) throw refusal('is not a watch token');
    parts.origin.assertEquals(this, 'the token to resume from', HINT);
    const position = read(parts.position);
    if (position === null) throw refusal('belongs to a watch of other keys');
    return position;
  }

  revisionIn(token: string): Revision {
    return this.positionIn(token, (text) => (/^\d{1,15}$/.test(text) ? Number(text) : null));
  }
}

function refusal(why: string): KvsError {
  return KvsError.ofCode(Code.Invalid, `the token to resume from ${why}`, HINT);
}
