import { expect, test } from '@jest/globals';

import { Entry, EntryKind } from '../../../src/core/protocol/entry.js';
import { PreparedEntries } from '../../../src/core/replication/prepared-entries.js';
import { type PreparedKey, UncommittedKeys } from '../../../src/core/hashed/uncommitted-keys.js';
import { sweep } from '../../support/suite.js';
import {
  array,
  assert,
  boolean,
  constantFrom,
  integer,
  property,
  record,
} from '../../support/properties.js';

const { Add, Set, Delete, Commit, Digest } = EntryKind;

interface Step {
  readonly kind: EntryKind;
  readonly key: string;
  /** Entries that are committed after the write. */
  readonly commits: number;
  readonly asks: boolean;
}

const step = record<Step>({
  kind: constantFrom(Set, Add, Delete, Commit, Digest),
  key: integer({ min: 0, max: 200 }).map(String),
  commits: integer({ min: 0, max: 3 }),
  asks: boolean(),
});

/** Of a commit: it writes the key and deletes key 0. */
function entryOf(kind: EntryKind, sequence: number, key: string): Entry {
  const value = kind === Set ? new Uint8Array(1) : null;
  const writes = [
    { key, value: new Uint8Array(1) },
    { key: '0', value: null },
  ];
  const body = { coordinatorBucket: 0, participants: [0], writes, commit: true, detail: '' };
  const transaction = kind === Commit ? body : null;
  return Entry.of({ kind, sequence, ballot: 1, version: sequence, key, value, transaction });
}

test('prepared keys are known until they are committed, however many there are', async () => {
  const check = (steps: readonly Step[]): void => {
    const made = new UncommittedKeys();
    const list = new PreparedEntries(0);
    const model = new Map<string, PreparedKey>();
    for (const [index, { kind, key, commits, asks }] of steps.entries()) {
      const sequence = index + 1;
      list.append(entryOf(kind, sequence, key));
      const is = (exists: boolean): PreparedKey => ({
        version: exists ? sequence : 0,
        exists,
        sequence,
      });
      if (kind !== Digest) model.set(key, is(kind !== Delete));
      if (kind === Commit) model.set('0', is(false));
      for (let more = commits; more > 0 && list.base < list.last; more -= 1) list.shift();
      if (!asks) continue;
      for (const one of [key, '0', '1', '2']) {
        const wanted = model.get(one);
        const isPrepared = wanted !== undefined && wanted.sequence > list.base;
        expect(made.get(one, list)).toEqual(isPrepared ? wanted : undefined);
      }
    }
  };
  await assert(property(array(step, { maxLength: 600, size: 'max' }), check), {
    numRuns: sweep(200),
  });
});
