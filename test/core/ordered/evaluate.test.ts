import { expect, test } from '@jest/globals';

import {
  type Comparison,
  Field,
  type KeyRange,
  only,
  Relation,
  type Step,
} from '../../../src/core/common/ordered.js';
import { evaluate, type TransactRequest } from '../../../src/core/ordered/evaluate.js';
import { toBytes } from '../../../src/tools/checkers/history.js';
import {
  after,
  carriedOut,
  type State,
  textOf,
  textOfResults,
  within,
} from '../../../src/tools/checkers/ordered-model.js';
import { Prng } from '../../../src/tools/checkers/prng.js';

const KEYS = ['a', 'a\0', 'a\xff', 'b', 'c'];

function rangeFrom(random: Prng): KeyRange {
  if (random.chance(0.5)) return only(random.pick(KEYS));
  return { start: random.pick(['', ...KEYS]), end: random.pick(['', ...KEYS]) };
}

function comparisonFrom(random: Prng): Comparison {
  const value = toBytes(String(random.whole(0, 3)));
  const field = random.pick(Object.values(Field));
  const relation = random.pick(Object.values(Relation));
  return { range: rangeFrom(random), field, relation, number: random.whole(0, 4), value };
}

function stepsFrom(random: Prng): Step[] {
  return Array.from({ length: random.whole(0, 5) }, (): Step => {
    const type = random.pick(['put', 'put', 'read', 'delete'] as const);
    if (type !== 'put') return { type, range: rangeFrom(random) };
    const value = toBytes(String(random.whole(0, 3)));
    return { type, key: random.pick(KEYS), value, lease: random.whole(0, 2) };
  });
}

test('transactions do and answer the same as on a copy of the whole state', () => {
  const random = new Prng(1);
  let state: State = new Map();
  let changes = 0;
  for (let revision = 1; revision < 2000; revision += 1) {
    const transaction: TransactRequest = {
      type: 'transact',
      conditions: Array.from({ length: random.whole(0, 2) }, () => comparisonFrom(random)),
      success: stepsFrom(random),
      failure: stepsFrom(random),
    };
    const expected = carriedOut(transaction, state, revision);
    const present = (range: KeyRange) => within(state, range);
    const { succeeded, results, changed } = evaluate(transaction, present, revision);
    expect(succeeded).toBe(expected.succeeded);
    expect(textOfResults(results)).toBe(textOfResults(expected.results));
    expect(textOf([...changed.values()])).toBe(textOf(expected.changed));
    state = after(state, { revision, versions: expected.changed });
    if (changed.size > 0) changes += 1;
  }
  expect(changes).toBeGreaterThan(500);
});
