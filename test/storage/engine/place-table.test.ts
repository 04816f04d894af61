import { describe, expect, test } from '@jest/globals';

import { murmur3 } from '../../../src/core/common/hash.js';
import { KeyHash } from '../../../src/storage/engine/key-hash.js';
import { NOWHERE, PlaceTable } from '../../../src/storage/engine/place-table.js';
import * as fc from '../../support/properties.js';

/** Places with this hash, in numeric order. */
function placesOf(table: PlaceTable, hash: number): number[] {
  const places: number[] = [];
  for (let pair = table.first(hash); table.placeAt(pair) !== NOWHERE; pair = table.next(pair)) {
    if (table.hashAt(pair) === hash) places.push(table.placeAt(pair));
  }
  return places.toSorted((a, b) => a - b);
}

describe('the table of places', () => {
  // The last ones begin at the end of the table, and go on at its start.
  const hashes = [0, 1, 2 ** 30, -1, -2, -(2 ** 31), -(2 ** 26)];

  test('has what was added and not removed, however hashes collide', async () => {
    const change = fc.record({ hash: fc.constantFrom(...hashes), adds: fc.boolean() });
    await fc.assert(
      fc.property(fc.array(change, { maxLength: 400, size: 'max' }), (changes) => {
        const table = new PlaceTable();
        const held = new Map(hashes.map((hash) => [hash, [] as number[]]));
        for (const [place, { hash, adds }] of changes.entries()) {
          const places = held.get(hash)!;
          if (adds || places.length === 0) {
            table.add(hash, place);
            places.push(place);
          } else table.remove(hash, places.splice(place % places.length, 1)[0]!);
        }
        for (const hash of hashes) {
          expect(placesOf(table, hash)).toEqual(held.get(hash)!.toSorted((a, b) => a - b));
          expect(table.find(hash) === NOWHERE).toBe(held.get(hash)!.length === 0);
        }
      }),
    );
  });
});

describe('the hash of a key', () => {
  test('depends on its seed, and on every byte', () => {
    const names = ['', 'a', 'b', 'ab', 'abc', 'abcd', 'abcde', 'abcd\0', 'abcd\xff'];
    const hashes = [1, 2].flatMap((seed) => names.map((name) => new KeyHash([seed, 7]).of(name)));
    expect(new Set(hashes).size).toBe(2 * names.length);
  });

  test('differs for keys that were made to have the same murmur3', () => {
    const alike = keysOfOneHash(1000);
    expect(new Set(alike.map((name) => murmur3(name))).size).toBe(1);
    const hash = new KeyHash([1, 2]);
    expect(new Set(alike.map((name) => hash.of(name))).size).toBe(1000);
  });
});

/** Murmur3 can be run backwards: the second half of each key makes up for the first. */
function keysOfOneHash(count: number): string[] {
  const names: string[] = [];
  for (let first = 1; names.length < count; first += 1) {
    const state = mix(0, first);
    // The block that leads from there to 0.
    const wanted = Math.imul(0 - 0xe6546b64, 0xcccccccd);
    const scrambled = ((wanted >>> 13) | (wanted << 19)) ^ state;
    const turned = Math.imul(scrambled, inverse(0x1b873593));
    const block = Math.imul((turned >>> 15) | (turned << 17), inverse(0xcc9e2d51));
    names.push(textOf(first) + textOf(block));
  }
  return names;
}

function mix(hash: number, block: number): number {
  const mixed = Math.imul(block, 0xcc9e2d51);
  const next = hash ^ Math.imul((mixed << 15) | (mixed >>> 17), 0x1b873593);
  return (Math.imul((next << 13) | (next >>> 19), 5) + 0xe6546b64) | 0;
}

/** Of an odd number, modulo 2³² (Newton). */
function inverse(odd: number): number {
  let result = odd;
  for (let round = 0; round < 5; round += 1) {
    result = Math.imul(result, 2 - Math.imul(odd, result));
  }
  return result;
}

function textOf(block: number): string {
  return String.fromCharCode(...[0, 8, 16, 24].map((shift) => (block >>> shift) & 0xff));
}
