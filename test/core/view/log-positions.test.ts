// How far a watch of hashed keys has come.
import { expect, test } from '@jest/globals';

import * as fc from '../../support/properties.js';
import { spansOf } from '../../../src/core/view/bucket-spans.js';
import { answerAt, type Change } from '../../../src/core/common/ordered.js';
import { LogPositions, SnapshotFilter } from '../../../src/core/view/log-positions.js';

function change(revision: number, ...keys: string[]): Change {
  const numbers = { created: 0, modified: revision, writes: 0, lease: 0 };
  return { revision, versions: keys.map((key) => ({ key, value: null, ...numbers })) };
}

/** A key begins with the number of its bucket. */
const bucketOf = (key: string): number => Number(key[0]);

function taken(
  positions: LogPositions,
  after: number,
  upTo: number,
  buckets: readonly number[],
  changes: readonly Change[] = [],
): string[] {
  const answer = answerAt(upTo, { buckets: spansOf(buckets), changes });
  const all = positions.take({ after, epoch: 7, answer }, bucketOf);
  return Array.from(all).flatMap(({ versions }) => versions.map(({ key }) => key));
}

test('a token has a part for each group of buckets, and continues exactly there', () => {
  const positions = new LogPositions(0, 4);
  taken(positions, 0, 5, [0, 1]);
  taken(positions, 0, 9, [2, 3]);
  expect(positions.token).toBe('0.2-5-7.2-9-7');
  const again = LogPositions.read(positions.token, 0, 4);
  expect(again?.token).toBe(positions.token);
  expect(again?.next([0, 1, 2, 3])).toEqual({ bucket: 0, after: 5, epoch: 7 });
});

test('a change is taken once, whichever answers have it', () => {
  const positions = new LogPositions(0, 3);
  const both = [change(2, '0a', '1a'), change(3, '0b')];
  expect(taken(positions, 0, 3, [0, 1], both)).toEqual(['0a', '1a', '0b']);
  expect(taken(positions, 0, 3, [0, 1], both)).toEqual([]);
  // Bucket 2 is behind the answer, so its change would leave a gap.
  expect(taken(positions, 3, 4, [0, 1, 2], [change(4, '1c', '2c')])).toEqual(['1c']);
  expect(positions.sequenceOf(2)).toBe(0);
});

test('runs of buckets behave like a position for each bucket', async () => {
  const watched = [2, 3, 4, 5, 6, 7];
  const some = fc.shuffledSubarray([0, 1, ...watched, 8, 9]);
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(3), fc.nat(9), some)), (answers) => {
      const positions = new LogPositions(2, watched.length);
      let model = watched.map(() => 0);
      for (const [after, upTo, buckets] of answers) {
        taken(positions, after, upTo, buckets);
        model = model.map((was, at) => {
          return buckets.includes(watched[at]!) && was >= after ? Math.max(was, upTo) : was;
        });
        expect(watched.map((bucket) => positions.sequenceOf(bucket))).toEqual(model);
        expect(positions.next(watched).bucket).toBe(watched[model.indexOf(Math.min(...model))]);
      }
    }),
  );
});

test.each(['', '0', '0.3-5-7', '0.5-5-7', '4.4-5-7', '0.4-5-0', '0.4-5', '0.0-1-1.4-5-7', 'x'])(
  'the token %j is refused',
  (token) => {
    expect(LogPositions.read(token, 0, 4)).toBeNull();
  },
);

test('a snapshot hides the changes that it has', () => {
  const filter = new SnapshotFilter();
  filter.begin(spansOf([0]), 10);
  filter.noteRead('0old', 0, 9);
  filter.noteRead('0new', 0, 12);
  const versions = [11, 12, 13].flatMap((revision) => change(revision, '0old', '0new').versions);
  const shown = versions.filter((one) => filter.isNew(one));
  expect(shown.map(({ key, modified }) => `${key} ${modified}`)).toEqual([
    '0old 11',
    '0old 12',
    '0old 13',
    '0new 13',
  ]);
});
