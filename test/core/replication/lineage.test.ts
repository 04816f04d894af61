// Where the earlier entries of a bucket are, after its logs were divided and joined.
import { expect, test } from '@jest/globals';

import { originsOf, placeAfter } from '../../../src/core/replication/lineage.js';

const FIRST = { id: 1, buckets: [0, 1], origins: [], last: 80 };
const OTHER = { id: 2, buckets: [2], origins: [], last: 200 };

function joined(buckets: readonly number[], former: Parameters<typeof originsOf>[1]) {
  return { id: 9, buckets, origins: originsOf(buckets, former) };
}

test('entries before the present log are in the former one of the bucket', () => {
  const log = joined([0, 1, 2], [FIRST, OTHER]);
  expect(placeAfter(log, 0, 30)).toEqual({ log: 1, after: 30, last: 80, buckets: [0, 1] });
  expect(placeAfter(log, 2, 30)).toEqual({ log: 2, after: 30, last: 200, buckets: [2] });
  expect(placeAfter(log, 2, 200)).toMatchObject({ log: 9, after: 200, buckets: [0, 1, 2] });
  expect(placeAfter(log, 0, 250)).toMatchObject({ log: 9, after: 250, buckets: [0, 1, 2] });
});

test('the end of a former log is followed by the present one, but only for its buckets', () => {
  const log = joined([0, 1, 2], [FIRST, OTHER]);
  // Bucket 2 has entries between 80 and 200.
  expect(placeAfter(log, 0, 80)).toEqual({ log: 9, after: 200, last: Infinity, buckets: [0, 1] });
});

test('a split log keeps the origins of its buckets', () => {
  const log = joined([0, 1, 2], [FIRST, OTHER]);
  const part = joined([1], [{ ...log, last: 300 }]);
  expect(placeAfter(part, 1, 20)).toEqual({ log: 1, after: 20, last: 80, buckets: [1] });
  expect(placeAfter(part, 1, 80)).toEqual({ log: 9, after: 200, last: 300, buckets: [1] });
  expect(placeAfter(part, 1, 300)).toMatchObject({ log: 9, after: 300 });
});

test('all logs that are joined are remembered, however many', () => {
  const former = Array.from({ length: 64 }, (_, at) => {
    return { id: at + 1, buckets: [at], origins: [], last: 1000 - at };
  });
  const log = joined(
    former.flatMap(({ buckets }) => buckets),
    former,
  );
  expect(former.map(({ buckets: [one = 0], last }) => placeAfter(log, one, last - 1)?.log)).toEqual(
    former.map(({ id }) => id),
  );
  // The parts of a log that come together again are one origin.
  const parts = [0, 1].map((one) => ({
    ...joined([one], [{ ...log, last: 2000 }]),
    id: 100 + one,
  }));
  const again = joined(
    [0, 1],
    parts.map((part) => ({ ...part, last: 3000 })),
  );
  expect(placeAfter(again, 0, 1500)).toMatchObject({ log: 9, buckets: [0, 1] });
});

test('what is not known any more is refused, and never skipped', () => {
  let log = joined([0], [FIRST]);
  for (let round = 1; round <= 40; round += 1) {
    log = joined([0], [{ ...log, id: 10 + round, last: 80 + 10 * round }]);
  }
  expect(log.origins.length).toBeLessThan(40);
  expect(placeAfter(log, 0, 85)).toBeNull();
  expect(placeAfter(log, 0, 470)).not.toBeNull();
});
