import { expect, test } from '@jest/globals';

import type { KeyVersion } from '../../../src/core/common/ordered.js';
import {
  type Ancestry,
  ancestryAfter,
  APART,
  beforeNewest,
  blockRow,
  firstIn,
  heldKeyIn,
  heldRow,
  keyOfNewest,
  leaseIn,
  leaseRow,
  newestRow,
  packVersion,
  unpackFormer,
  unpackVersion,
  valueRow,
  versionIn,
} from '../../../src/core/ordered/rows.js';
import { Packer } from '../../../src/core/records/packing.js';
import { Prng } from '../../../src/tools/checkers/prng.js';

const BYTES = ['\0', '\x01', '\x02', 'a', '\xfe', '\xff'];

function keyFrom(random: Prng): string {
  return Array.from({ length: random.whole(1, 4) }, () => random.pick(BYTES)).join('');
}

function numberFrom(random: Prng): number {
  const near = 2 ** random.whole(0, 52) + random.whole(-2, 2);
  return Math.min(Number.MAX_SAFE_INTEGER, Math.max(1, near));
}

test('rows of keys are in the order of the keys, after all other rows', () => {
  const random = new Prng(3);
  for (let round = 0; round < 500; round += 1) {
    const [one, other] = [keyFrom(random), keyFrom(random)];
    expect(newestRow(one) < newestRow(other)).toBe(one < other);
    expect(keyOfNewest(newestRow(one))).toBe(one);
    expect(beforeNewest(one) < newestRow(one)).toBe(true);
    expect(beforeNewest('') < newestRow(one)).toBe(true);
    expect(valueRow(one, 1) < beforeNewest(other)).toBe(true);
  }
});

test('rows of blocks, values and leases are in the order of their numbers', () => {
  const random = new Prng(2);
  for (let round = 0; round < 500; round += 1) {
    const [one, other] = [numberFrom(random), numberFrom(random)];
    expect(blockRow(one) < blockRow(other)).toBe(one < other);
    expect(firstIn(blockRow(one))).toBe(one);
    expect(leaseIn(leaseRow(one))).toBe(one);
    const key = keyFrom(random);
    expect(versionIn(valueRow(key, one))).toEqual({ key, revision: one });
    expect(heldKeyIn(heldRow(one, key))).toBe(key);
    expect(heldRow(other, '') < heldRow(one, key)).toBe(other <= one);
  }
});

/** Returns the row of a key without its stamp. */
function rowOf(version: KeyVersion, ancestry: Ancestry): Uint8Array {
  const packer = new Packer();
  packVersion(packer, version, ancestry);
  return packer.take().subarray(8);
}

test('versions are read as they were written, whatever came before them', () => {
  const numbers = { created: 3, writes: 2, lease: 2 ** 48 };
  let ancestry: Ancestry | null = null;
  for (let modified = 10; modified < 600; modified += 1) {
    ancestry = ancestryAfter(ancestry, { revision: modified, block: modified - (modified % 7) });
    for (const value of [new Uint8Array(0), Uint8Array.of(0, 255), new Uint8Array(2000)]) {
      const version = { key: 'a\0\xff', value, modified, ...numbers };
      const row = rowOf(version, ancestry);
      const isLarge = value.length > 1024;
      expect(unpackVersion(version.key, row)).toEqual({
        ...version,
        value: isLarge ? APART : value,
      });
      expect(unpackVersion(version.key, row).value === APART).toBe(isLarge);
      const apartBytes = isLarge ? value.length : 0;
      expect(unpackFormer(row)).toEqual({ ...ancestry, ...numbers, row, apartBytes });
    }
    const deleted = { key: 'b', value: null, created: 0, modified, writes: 0, lease: 0 };
    const row = rowOf(deleted, ancestry);
    expect(unpackVersion('b', row)).toEqual(deleted);
    const none = { created: 0, writes: 0, lease: 0, apartBytes: 0 };
    expect(unpackFormer(row)).toEqual({ ...ancestry, ...none, row });
  }
});
