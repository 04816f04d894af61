import { describe, expect, test } from '@jest/globals';

import { EntryIndex } from '../../../src/storage/log/entry-index.js';
import type { RecordHead } from '../../../src/storage/codec/record-codec.js';
import { sweep } from '../../support/suite.js';
import {
  array,
  assert,
  constantFrom,
  integer,
  nat,
  property,
  record,
} from '../../support/properties.js';

const LOGS = 3;
/** Records that end what is known of entries, or some of it. */
const REPLACING = ['cut', 'installed', 'dropped', 'regrouped'];

/** What may happen to a replicated log; `back`: how far from its end. */
const step = record({
  log: integer({ min: 0, max: LOGS - 1 }),
  type: constantFrom(...Array<string>(5).fill('entries'), ...REPLACING),
  back: constantFrom(0, 0, 0, 1, 2, 5),
  /** Entries of a run after its first. */
  more: constantFrom(0, 0, 1, 3),
});

/** A log as servers write it: entries follow each other, but for cuts and replacements. */
function headsOf(
  steps: readonly { log: number; type: string; back: number; more: number }[],
): RecordHead[] {
  const ends = new Map<number, number>();
  return steps.map(({ log, type, back, more }): RecordHead => {
    const end = ends.get(log) ?? 0;
    const sequence = {
      entries: Math.max(1, end + 1 - back),
      cut: Math.max(0, end - back),
      installed: end + back,
    }[type];
    const last = (sequence ?? 0) + (type === 'entries' ? more : 0);
    ends.set(log, last);
    const head = { type: type as RecordHead['type'], sequence: sequence ?? 0, last };
    return type === 'regrouped'
      ? { ...head, of: 0, former: [log] }
      : { ...head, of: log, former: [] };
  });
}

function indexOf(heads: readonly RecordHead[], from: number, to: number): EntryIndex {
  const index = new EntryIndex();
  for (let position = from; position < to; position++) index.note(heads[position]!, position);
  return index;
}

/** Position of each entry from `from` on. */
function positions(index: EntryIndex, log: number, from: number): number[] | null {
  const places = index.placesFrom(log, from);
  if (places === null) return null;
  let next = from;
  return places.flatMap(({ position, first, last }) => {
    expect(first).toBe(next);
    next = last + 1;
    return Array.from({ length: last - first + 1 }, () => position);
  });
}

function contents(index: EntryIndex): unknown {
  return Array.from({ length: LOGS }, (_, log) =>
    Array.from({ length: 40 }, (__, from) => positions(index, log, from)),
  );
}

/** Places of the entries that logs had before they were dropped or regrouped. */
function formerContents(index: EntryIndex): unknown {
  return Array.from({ length: LOGS }, (_, log) =>
    Array.from({ length: 40 }, (__, from) => index.formerPlacesFrom(log, from)),
  );
}

/** The same, from a list of all entries. */
function entryByEntry(heads: readonly RecordHead[], log: number): unknown {
  let first: number | null = null;
  let list: number[] = [];
  const cutFrom = (sequence: number): void => {
    const isApart = first === null || sequence < first || sequence > first + list.length;
    list = isApart ? [] : list.slice(0, sequence - (first ?? 0));
    if (isApart) first = sequence;
  };
  for (const [position, head] of heads.entries()) {
    const isConcerned = head.type === 'regrouped' ? head.former.includes(log) : head.of === log;
    if (!isConcerned) continue;
    const { type, sequence, last } = head;
    if (type === 'entries') {
      cutFrom(sequence);
      for (let at = sequence; at <= last; at += 1) list.push(position);
    } else if (type === 'cut') {
      if (first !== null && sequence + 1 < first + list.length) cutFrom(sequence + 1);
    } else {
      first = type === 'installed' ? sequence + 1 : null;
      list = [];
    }
  }
  return Array.from({ length: 40 }, (_, from) =>
    first === null || from < first ? null : list.slice(from - first),
  );
}

describe('the index of a log', () => {
  test('says of every entry which record holds it', async () => {
    await assert(
      property(array(step, { maxLength: 40 }), (steps) => {
        const heads = headsOf(steps);
        const logs = Array.from({ length: LOGS }, (_, log) => log);
        const index = indexOf(heads, 0, heads.length);
        expect(contents(index)).toEqual(logs.map((log) => entryByEntry(heads, log)));
      }),
      { numRuns: sweep(2000) },
    );
  });
});

describe('a log that was given up', () => {
  test.each(['dropped', 'regrouped'])('is still found as a former one: %s', (type) => {
    const run = { log: 0, type: 'entries', back: 0, more: 2 };
    const heads = headsOf([run, run, { ...run, type, more: 0 }]);
    const index = indexOf(heads, 0, heads.length);
    expect(index.placesFrom(0, 2)).toBeNull();
    expect(index.formerPlacesFrom(0, 2)).toEqual([
      { position: 0, first: 2, last: 3 },
      { position: 1, first: 4, last: 6 },
    ]);
    expect(index.formerPlacesFrom(0, 7)).toBeNull();
    index.forgetBefore(1);
    expect(index.formerPlacesFrom(0, 3)).toBeNull();
    expect(index.formerPlacesFrom(0, 4)).toHaveLength(1);
    index.forgetBefore(3);
    expect(index.formerPlacesFrom(0, 4)).toBeNull();
  });
});

describe('the index of a log that is read in two parts', () => {
  test('is that of the whole, wherever the parts meet', async () => {
    await assert(
      property(array(step, { maxLength: 40 }), nat(40), (steps, cut) => {
        const heads = headsOf(steps);
        const middle = Math.min(cut, heads.length);
        const index = indexOf(heads, middle, heads.length);
        index.adopt(indexOf(heads, 0, middle));
        const whole = indexOf(heads, 0, heads.length);
        expect(contents(index)).toEqual(contents(whole));
        expect(formerContents(index)).toEqual(formerContents(whole));
      }),
      { numRuns: sweep(2000) },
    );
  });

  test('takes in nothing that has gone meanwhile', () => {
    const heads = headsOf(
      Array.from({ length: 10 }, () => ({ log: 0, type: 'entries', back: 0, more: 0 })),
    );
    const index = indexOf(heads, 5, 10);
    index.forgetBefore(7);
    const older = indexOf(heads, 0, 5);
    older.forgetBefore(7);
    index.adopt(older);
    expect(index.placesFrom(0, 7)).toBeNull();
    expect(positions(index, 0, 8)).toEqual([7, 8, 9]);
  });
});
