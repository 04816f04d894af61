import { expect, test } from '@jest/globals';

import { type Member, MemberState } from '../../src/core/view/view.js';
import { isReplaceableIn } from '../../src/server/replaceable.js';
import { rowOf, viewOf } from '../core/views.js';

const DOWN = { state: MemberState.Down };

/** Judges server 1. `changes`: how servers 1 and 2 differ from one that is up. */
function judge(replicas: number[], changes: Partial<Member>[], clusterId = 'test'): boolean {
  const view = viewOf(1, rowOf(1, replicas), [1, 2]);
  const members = new Map(view.members);
  for (const [one, member] of members) members.set(one, { ...member, ...changes[one - 1] });
  return isReplaceableIn({ ...view, members }, { clusterId, ordinal: 1 });
}

test('a damaged copy is replaced if the cluster continues without it', () => {
  expect(judge([2], [DOWN])).toBe(true);
  expect(judge([2], [{ state: MemberState.Replaced }])).toBe(true);
});

test('D6: it stays while it may be needed', () => {
  expect(judge([2, 1], [DOWN])).toBe(false);
  expect(judge([2], [DOWN, DOWN])).toBe(false);
  expect(judge([2], [DOWN], 'another cluster')).toBe(false);
});

test('a server that was taken out, or that runs elsewhere, does not join as a new one', () => {
  for (const own of [{ ...DOWN, drained: true }, { ...DOWN, givenUp: 1 }, {}]) {
    expect(judge([2], [own])).toBe(false);
  }
});
