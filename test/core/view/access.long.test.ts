// Decisions about permissions, compared with a model that looks at each key byte by byte.
import { describe, expect, test } from '@jest/globals';

import { ConditionKind, Operation } from '../../../src/core/common/operation.js';
import { isRead, OperationKind, TRAITS } from '../../../src/core/common/operation-kinds.js';
import {
  accessObjection,
  type Grant,
  isAdmin,
  mayCarryOut,
  Right,
  ROOT,
  type User,
  type Users,
} from '../../../src/core/view/access.js';
import { isInRange } from '../../../src/core/common/ordered.js';
import { justAfter } from '../../../src/core/records/scan-pages.js';
import {
  FIRST_ORDERED,
  isNamed,
  keyIn,
  Mode,
  type Namespace,
  plainKey,
  storedRange,
} from '../../../src/core/view/namespace.js';
import { sweep } from '../../support/suite.js';
import * as fc from '../../support/properties.js';

const { Add, Get, GetR, Set, SetR, ScanLog, Count, Snapshot, Follow } = OperationKind;
const OF_KEYS = Object.values(OperationKind).filter((kind) =>
  ['key', 'keys'].includes(TRAITS[kind].target),
);

function usersWith(grants: readonly Grant[], more: Partial<User> = {}): Users {
  const user = { name: 'ann', isAdmin: false, grants, tokens: [], ...more };
  return new Map([[user.name, user]]);
}

interface Parts {
  readonly prefix?: string;
  readonly others?: readonly string[];
}

function operation(kind: OperationKind, key: string, { prefix = '', others = [] }: Parts = {}) {
  const keys = [key, ...others];
  const { None } = ConditionKind;
  const writes = keys.map((one) => ({ key: one, value: null, condition: None, ifVersion: 0 }));
  const plain = Operation.of({ kind, key, timeoutMs: 5 });
  return Object.assign(Object.create(Operation.prototype), plain, {
    writes: kind === SetR ? writes : null,
    reads: kind === GetR ? { keys, holdMs: 0 } : null,
    identity: 'ann',
    // The range of a count is that of the prefix.
    end: kind === Count ? justAfter(plainKey(key)) : '',
    prefix,
  }) as Operation;
}

/** Few different bytes, so that prefixes often match. */
const bytes = fc
  .array(fc.constantFrom(0, 1, 0x61, 0xfe, 0xff), { maxLength: 6 })
  .map((list) => String.fromCharCode(...list));
const namespace = fc.constantFrom(0, 1, 2, 0xff00, 0xffff);
const grants = fc.array(
  fc.record({ namespace, prefix: bytes, right: fc.constantFrom(Right.Read, Right.Write) }),
  { maxLength: 4 },
);

/** The bytes that a stored key begins with if the grant covers it. */
function headOf({ namespace: number, prefix }: Grant): number[] {
  const head = number === 0 ? [] : [0xff, 0xff, number >> 8, number & 0xff];
  return [...head, ...Buffer.from(prefix, 'latin1')];
}

/** The model: the key has all bytes of a grant, and is in a namespace only if the grant is. */
function isCovered(all: readonly Grant[], right: Right, key: string): boolean {
  const stored = Buffer.from(key, 'latin1');
  const isInSpace = stored[0] === 0xff && stored[1] === 0xff;
  return all.some((grant) => {
    if (grant.right !== right || isInSpace !== grant.namespace > 0) return false;
    return headOf(grant).every((byte, at) => stored[at] === byte);
  });
}

describe('a watch of hashed keys', () => {
  const watch = (key: string, start: string, end: string): Operation => {
    const range = { start, end };
    const asked = { type: 'follow', range, after: 0, epoch: 0, waitMs: 0, log: 0, server: 0 };
    return Object.assign(operation(Follow, key), { ordered: asked });
  };

  test('needs the right to read all of its keys', () => {
    const users = usersWith([{ namespace: 255, prefix: 'a', right: Right.Read }]);
    const space = keyIn(255, '');
    expect(mayCarryOut(users, 'ann', watch(space, 'a', 'b'))).toBe(true);
    expect(mayCarryOut(users, 'ann', watch(space, 'ab', 'ac'))).toBe(true);
    expect(mayCarryOut(users, 'ann', watch(space, 'a', 'c'))).toBe(false);
    expect(mayCarryOut(users, 'ann', watch(space, '', ''))).toBe(false);
    expect(mayCarryOut(users, 'ann', watch('', 'a', 'b'))).toBe(false);
    expect(mayCarryOut(users, 'ann', watch(keyIn(1, ''), 'a', 'b'))).toBe(false);
  });

  test('never has keys of another namespace', async () => {
    await fc.assert(
      fc.property(namespace, bytes, bytes, namespace, bytes, (number, start, end, other, key) => {
        const stored = keyIn(other, key);
        if (number === other || (other === 0 && isNamed(key)) || number >= FIRST_ORDERED) return;
        expect(isInRange(stored, storedRange(keyIn(number, ''), { start, end }))).toBe(false);
      }),
      { numRuns: sweep(2000) },
    );
  });
});

describe('a key', () => {
  test('is read and written only with the right for it', async () => {
    await fc.assert(
      fc.property(grants, namespace, bytes, fc.boolean(), (all, number, key, isRaw) => {
        const stored = isRaw ? key : keyIn(number, key);
        const users = usersWith(all);
        const mayRead = isCovered(all, Right.Read, stored);
        const mayWrite = isCovered(all, Right.Write, stored);
        for (const kind of OF_KEYS) {
          const may = isRead(kind) ? mayRead : mayWrite && (kind !== Add || mayRead);
          expect(mayCarryOut(users, 'ann', operation(kind, stored))).toBe(may);
        }
        expect(mayCarryOut(users, 'bob', operation(Get, stored))).toBe(false);
      }),
      { numRuns: sweep(2000) },
    );
  });

  test('counts with all others of its operation', async () => {
    await fc.assert(
      fc.property(grants, fc.array(bytes, { minLength: 1, maxLength: 3 }), (all, keys) => {
        const [first = '', ...others] = keys;
        const users = usersWith(all);
        const may = (kind: OperationKind): boolean =>
          mayCarryOut(users, 'ann', operation(kind, first, { others }));
        expect(may(GetR)).toBe(keys.every((key) => isCovered(all, Right.Read, key)));
        expect(may(SetR)).toBe(keys.every((key) => isCovered(all, Right.Write, key)));
      }),
      { numRuns: sweep(2000) },
    );
  });
});

describe('a range of keys', () => {
  /** Keys that the server returns: they have the prefix, and the kind of the first key. */
  const returned = (start: string, prefix: string, key: string): boolean =>
    key.startsWith(prefix) && isNamed(key) === isNamed(start);

  test('is read only if every key in it may be read', async () => {
    await fc.assert(
      fc.property(grants, bytes, bytes, fc.array(bytes), (all, start, prefix, rest) => {
        const users = usersWith(all);
        const keys = rest.flatMap((one) => [prefix + one, start + one, one]);
        const mayScan = mayCarryOut(users, 'ann', operation(ScanLog, start, { prefix }));
        const mayCount = mayCarryOut(users, 'ann', operation(Count, prefix));
        for (const key of keys) {
          const mayRead = isCovered(all, Right.Read, key);
          if (mayScan && returned(start, prefix, key)) expect(mayRead).toBe(true);
          if (mayCount && returned(prefix, prefix, key)) expect(mayRead).toBe(true);
        }
      }),
      { numRuns: sweep(5000) },
    );
  });

  test('is read if one permission covers it', async () => {
    await fc.assert(
      fc.property(grants, namespace, bytes, (all, number, key) => {
        const users = usersWith(all);
        const prefix = keyIn(number, key);
        const wanted = isCovered(all, Right.Read, prefix);
        fc.pre(number > 0 || !isNamed(key));
        expect(mayCarryOut(users, 'ann', operation(ScanLog, prefix, { prefix }))).toBe(wanted);
        expect(mayCarryOut(users, 'ann', operation(Count, prefix))).toBe(wanted);
      }),
      { numRuns: sweep(2000) },
    );
  });

  test('of all namespaces is for administrators', () => {
    const users = usersWith([
      { namespace: 0, prefix: '', right: Right.Read },
      { namespace: 1, prefix: '', right: Right.Read },
    ]);
    // These scans have no prefix.
    expect(mayCarryOut(users, 'ann', operation(ScanLog, ''))).toBe(true);
    expect(mayCarryOut(users, 'ann', operation(ScanLog, keyIn(1, '')))).toBe(false);
    expect(mayCarryOut(users, 'ann', operation(Count, '\xff\xff'))).toBe(false);
    expect(mayCarryOut(users, ROOT, operation(ScanLog, keyIn(1, '')))).toBe(true);
  });
});

test('administrators and root may do everything', () => {
  const users = usersWith([], { isAdmin: true });
  for (const kind of Object.values(OperationKind)) {
    expect(mayCarryOut(users, 'ann', operation(kind, 'k'))).toBe(true);
    expect(mayCarryOut(new Map(), ROOT, operation(kind, 'k'))).toBe(true);
    expect(mayCarryOut(new Map(), 'ann', operation(kind, 'k'))).toBe(false);
  }
  expect([isAdmin(users, 'ann'), isAdmin(users, ROOT), isAdmin(users, 'bob')]).toEqual([
    true,
    true,
    false,
  ]);
  const reader = usersWith([{ namespace: 0, prefix: '', right: Right.Read }]);
  expect(mayCarryOut(reader, 'ann', operation(Snapshot, ''))).toBe(false);
});

test('a refusal names the client, what is missing, and keys only if they are printable', () => {
  const carts: Namespace = {
    number: 1,
    name: 'carts',
    mode: Mode.Strong,
    ttlMs: 0,
    replicas: 0,
    pool: 0,
    deleted: false,
  };
  const view = { users: new Map(), namespaces: new Map([[1, carts]]) };
  const said = (one: Operation): string | null => accessObjection(one, view);
  expect(said(operation(Set, keyIn(1, 'a')))).toBe('ann may not write the key "a"');
  view.users.set('ann', { grants: [{ namespace: 1, prefix: 'z', right: Right.Read }] });
  expect(said(operation(Get, 'a b'))).toBe('ann may not read the key "a b"');
  expect(said(operation(Set, keyIn(1, 'a')))).toBe(
    'ann may not write the key "a" in namespace carts',
  );
  expect(said(operation(Add, 'a'))).toBe('ann may not both read and write the key "a"');
  expect(said(operation(Get, 'a\n'))).toBe('ann may not read the key');
  expect(said(operation(Get, 'a'.repeat(101)))).toBe('ann may not read the key');
  const prefix = keyIn(1, 'a');
  expect(said(operation(ScanLog, prefix, { prefix }))).toBe(
    'ann may not read all keys that begin with "a" in namespace carts',
  );
  expect(said(operation(Count, ''))).toBe('ann may not read all keys');
  expect(said(operation(Snapshot, ''))).toBe(
    'only an administrator may use snapshots, and ann is not one',
  );
});
