import { createHash } from 'node:crypto';

import type { User } from '../../../src/core/view/access.js';

/** Returns the hash of a token as the view has it. */
export function hashOf(token: string): string {
  return createHash('sha256').update(token).digest('hex');
}

/** Returns an entry of `View.users`. */
export function userOf(
  name: string,
  tokenHash = '',
  tokenExpiresMs = 0,
  isAdmin = false,
): [string, User] {
  const tokens = tokenHash === '' ? [] : [{ hash: tokenHash, expiresMs: tokenExpiresMs }];
  return [name, { name, isAdmin, grants: [], tokens }];
}
