import { expect, test } from '@jest/globals';

import { Numbering } from '../../src/client/numbering.js';

test('numbers grow; the settled mark passes only over what is settled (D4)', () => {
  const numbering = new Numbering();
  expect([numbering.next(), numbering.next(), numbering.next()]).toEqual([1, 2, 3]);
  expect(numbering.resolvedBelow).toBe(1);
  numbering.resolve(2);
  expect(numbering.resolvedBelow).toBe(1);
  numbering.resolve(1);
  expect(numbering.resolvedBelow).toBe(3);
  numbering.resolve(3);
  expect(numbering.resolvedBelow).toBe(4);
});

test('a new connection continues the client id of a closed one, and never shares it with an open one', () => {
  const closed = Numbering.take();
  const abandoned = closed.next();
  closed.release();
  const [next, other] = [Numbering.take(), Numbering.take()];
  // A call on the closed connection takes a number, but is not sent.
  closed.next();
  expect(next.id).toBe(closed.id);
  expect(other.id).not.toBe(closed.id);
  expect([next.resolvedBelow, next.next()]).toEqual([abandoned + 1, abandoned + 1]);
});
