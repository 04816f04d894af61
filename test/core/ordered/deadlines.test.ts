import { expect, test } from '@jest/globals';

import { Shares } from '../../../src/core/common/shares.js';
import { type Deadline, Deadlines, touches } from '../../../src/core/ordered/leases/deadlines.js';
import { Prng } from '../../../src/tools/checkers/prng.js';

function leasesOf(deadlines: Iterable<Deadline>): string {
  return Array.from(deadlines, ({ lease }) => String(lease))
    .toSorted()
    .join();
}

test('finds exactly the passed deadlines of a range while it grows and shrinks', () => {
  const random = new Prng(1);
  const key = (): string => String(random.whole(0, 9999));
  const shares = Shares.of('leases');
  const deadlines = new Deadlines(shares);
  const all = new Map<number, Deadline>();
  for (let round = 0; round < 12_000; round += 1) {
    const lease = random.whole(1, 1500);
    if (random.chance(round < 4000 ? 0.9 : 0.02)) {
      const endMs = random.whole(0, 9999);
      all.set(lease, { lease, endMs, owner: '', start: key(), isSingle: random.chance(0.9) });
      deadlines.set(all.get(lease)!);
    } else if (all.delete(lease)) deadlines.delete(lease);
    if (round % 50 > 0) continue;
    const range = { start: key(), end: random.pick(['', key()]) };
    const wallMs = random.pick([30, 300, 9999]);
    const due = Array.from(all.values()).filter(
      (one) => one.endMs <= wallMs && touches(one, range),
    );
    expect([leasesOf(deadlines.due(range, wallMs)), shares.total]).toEqual([
      leasesOf(due),
      all.size,
    ]);
  }
});
