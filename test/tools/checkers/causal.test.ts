import { describe, expect, test } from '@jest/globals';

import { CausalHistory } from '../../../src/tools/checkers/causal.js';

const CLOCK = 7;

/** Returns a history in which a session has seen its own value expire. */
function expired(): CausalHistory {
  const history = new CausalHistory();
  history.answered(history.begin(1, 'k', 'brief', 10), CLOCK);
  history.read(1, 'k', null, CLOCK);
  return history;
}

describe('the checker of causal sessions', () => {
  test('reports an expired value that returns while all clocks are right', () => {
    const history = expired();
    history.read(1, 'k', 'brief', CLOCK);
    expect(history.violations).toMatchObject([{ promise: 'D5' }]);
  });

  test('reports a deleted value that returns, also with a wrong clock', () => {
    const history = expired();
    history.isTimeRight = () => false;
    history.answered(history.begin(1, 'k', null), CLOCK + 1);
    history.read(1, 'k', 'brief', CLOCK);
    expect(history.violations).toMatchObject([{ promise: 'D5' }]);
  });
});

test.each([true, false])('a write that yielded to a later one is lost with it (%s)', (isLost) => {
  const history = new CausalHistory();
  const record = { key: 'k', value: null, clock: 9, origin: 1, writer: 2, number: 5, expires: 0 };
  history.answered(history.begin(1, 'k', 'old'), 7);
  history.took(record as never, 0);
  history.answered(history.begin(1, 'k', 'new'), 8);
  history.read(1, 'k', 'old', 7);
  history.forgive((_, writer, number) => isLost && writer === 2 && number === 5);
  expect(history.violations).toHaveLength(isLost ? 0 : 1);
});
