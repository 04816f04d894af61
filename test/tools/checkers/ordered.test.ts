// The simulator's sabotages test the rest of this checker.
import { expect, test } from '@jest/globals';

import { answerAt, only, type Step } from '../../../src/core/common/ordered.js';
import { toBytes } from '../../../src/tools/checkers/history.js';
import { OrderedHistory } from '../../../src/tools/checkers/ordered.js';

/** Key `a` is put as 2 and 4, and deleted as 3 and 5. Null: the outcome of a delete is unknown. */
function promisesBrokenBy(answers: readonly (number | null)[]): string[] {
  const history = new OrderedHistory(1);
  const begin = (step: Step) =>
    history.begin('ann', { type: 'transact', conditions: [], success: [step], failure: [] }, 0);
  const deletes = answers.map(() => begin({ type: 'delete', range: only('a'), countOnly: true }));
  const changes = [2, 3, 4, 5].map((modified) => {
    const [value, writes] = modified % 2 === 0 ? [toBytes(`${modified}`), 1] : [null, 0];
    if (value !== null) begin({ type: 'put', key: 'a', value, lease: 0 });
    const version = { key: 'a', value, created: modified * writes, modified, writes, lease: 0 };
    return { revision: modified, versions: [version] };
  });
  for (const [at, revision] of answers.entries()) {
    const answer = answerAt(revision ?? 0, { results: [{ versions: [], count: 1 }] });
    if (revision !== null) history.answered(deletes[at]!, answer, false, 1);
  }
  const [range, answer] = [{ start: '', end: '' }, answerAt(5, { changes })];
  history.sawChanges({ client: 'bob', range, after: 1, previous: false, answer }, true, 1);
  history.judge();
  return history.violations.map(({ promise }) => promise);
}

test('each transaction that only deletes needs a request of its own', () => {
  expect(promisesBrokenBy([3, 5])).toEqual([]);
  expect(promisesBrokenBy([null, 3])).toEqual([]);
  for (const answers of [[3], [null], [3, 3], [3, 4]]) {
    expect(promisesBrokenBy(answers)).not.toEqual([]);
  }
});
