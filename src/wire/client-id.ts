import { createHash } from 'node:crypto';

import type { ClientId } from '../core/common/ids.js';
import { tagOf } from '../core/common/shares.js';
import { CLIENT_ID_BYTES } from './binary.js';

let last = { user: '', client: '', own: '' };

/**
 * Returns the id under which the results of a user's writes are kept. It depends on the user, so
 * that a user cannot number the writes of another one, whose client ids may be known. It begins
 * with the user's tag: see `tagOf`.
 */
export function clientIdOf(user: string, client: ClientId): ClientId {
  if (user === '' || client === '') return client;
  if (user !== last.user || client !== last.client) {
    const hash = createHash('sha256').update(`${user}\n`).update(client, 'latin1').digest();
    hash.write(tagOf(user), 'latin1');
    last = { user, client, own: hash.toString('latin1', 0, CLIENT_ID_BYTES) };
  }
  return last.own;
}
