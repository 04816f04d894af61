import { expect, test } from '@jest/globals';

import { HashedStore } from '../../src/client/store/hashed-store.js';
import { SessionStore } from '../../src/client/store/session-store.js';
import { NO_CONTEXT } from '../../src/core/common/session-context.js';
import { ABSORBED } from '../../src/core/common/version-vector.js';
import { viewOfCarts } from '../core/causal/carts.js';

test('a session drops the removed servers that an answer has dropped, and keeps its proof', () => {
  const first = viewOfCarts(9, [1], [1], [1, 2, 3]);
  const members = new Map(first.members);
  for (const [server, givenUp] of [
    [2, 5],
    [3, 8],
  ] as const) {
    members.set(server, { ...members.get(server)!, givenUp });
  }
  const view = { ...first, members, parameters: { ...first.parameters, absorbedEpoch: 8 } };
  const parent = new HashedStore({ views: { view } } as never, view.namespaces.get(1)!);
  const session = new SessionStore(parent, '');
  session['take']({
    ...NO_CONTEXT,
    epoch: 4,
    seen: new Map([
      [2, 20],
      [3, 30],
    ]),
  });
  // The server's view is older than that of the client.
  const seen = new Map([
    [3, 30],
    [ABSORBED, 5],
  ]);
  const answered = { ...NO_CONTEXT, epoch: 9, seen, proof: { server: 1, epoch: 9, tag: 7 } };
  session['take'](answered);
  expect(session['context']).toEqual(answered);
});
