// What the primary accepts of a backup, and from which clients.
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import type { Operation } from '../../../src/core/common/operation.js';
import { type KeyVersion, RAISE, type RestorePart } from '../../../src/core/common/ordered.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { BEING_RESTORED } from '../../../src/core/ordered/restores.js';
import { mayCarryOut, Right } from '../../../src/core/view/access.js';
import { FIRST_ORDERED } from '../../../src/core/view/namespace.js';
import { rowOf, viewOf } from '../views.js';
import {
  ALL,
  answerOf,
  asked,
  keysOf,
  ordered,
  PREFIX,
  put,
  read,
  transaction,
} from './namespace.js';
import * as fc from '../../support/properties.js';
import { sweep } from '../../support/suite.js';

const KEY = { key: 'a', value: Uint8Array.of(1), created: 2, modified: 3, writes: 2, lease: 0 };

function part(more: Partial<RestorePart> = {}): Operation {
  const empty = { backup: 1, oldest: 5, keys: [], changes: [], leases: [], isLast: false };
  return asked({ type: 'restore', ...empty, ...more });
}

test('a half restored namespace is closed, also at the next primary', () => {
  const cluster = ordered();
  const watch = { type: 'changes', range: ALL, after: 0, waitMs: 1000, previous: false } as const;
  const waiting = cluster.submit(1, asked(watch));
  cluster.run(1, part({ keys: [KEY] }));
  expect(cluster.results.get(waiting)?.detail).toBe(BEING_RESTORED);
  const { namespaces } = cluster.node(1).machine.view;
  cluster.adopt({ ...viewOf(3, rowOf(3, [2, 3, 1]), [1, 2, 3]), namespaces });
  cluster.pass(1000);
  const key = `${PREFIX}a`;
  for (const operation of [asked(read()), asked(watch), cluster.get(key), cluster.set(key, '')]) {
    Object.assign(operation, { context: NO_CONTEXT, client: 'test-client-0002' });
    expect(cluster.run(2, operation)?.detail).toBe(BEING_RESTORED);
  }
  expect(cluster.run(2, part({ backup: 2 }))?.detail).toContain('another backup');
  cluster.run(2, part({ isLast: true }));
  expect(cluster.run(2, asked(transaction([put('b', '')])))?.ordered?.revision).toBe(6);
  expect(keysOf(cluster.run(2, asked(read())))).toEqual(['a', 'b']);
});

test('a part of another revision is refused with the revision that was begun', () => {
  const cluster = ordered();
  cluster.run(1, part({ keys: [KEY] }));
  const refused = cluster.run(1, part({ oldest: 9, isLast: true }));
  expect(refused).toMatchObject({ code: Code.Compacted, version: 5 });
  expect(cluster.run(1, asked(read()))?.detail).toBe(BEING_RESTORED);
});

test('a lease keeps the time that it has left, and a renewal gives it the whole time', () => {
  const cluster = ordered();
  const granted = { ttlMs: 60_000, leftMs: 3000, owner: '', endsWithKeys: false };
  const leases = [7, 8].map((lease) => ({ ...granted, lease }));
  const keys = [7, 8, 9].map((lease) => ({ ...KEY, key: `of ${lease}`, lease }));
  cluster.run(1, part({ keys, leases }));
  cluster.run(1, part({ isLast: true }));
  cluster.pass(2000);
  cluster.run(1, asked({ type: 'renew', leases: [8] }));
  expect(keysOf(cluster.run(1, asked(read())))).toEqual(['of 7', 'of 8']);
  cluster.pass(4000);
  expect(keysOf(cluster.run(1, asked(read())))).toEqual(['of 8']);
});

test('a namespace with a transaction is not changed, even before that is committed', () => {
  const cluster = ordered();
  cluster.submit(1, asked(transaction([put('b', '')])));
  expect(cluster.run(1, part({ keys: [KEY] }))?.ordered?.succeeded).toBe(false);
  expect(keysOf(cluster.run(1, asked(read())))).toEqual(['b']);
});

test.each(['new', 'half restored', 'in use'])(
  'in a namespace that is %s, a retry of each kind of write gets the first answer (D4)',
  (state) => {
    const writes = [
      () => part(),
      () => part({ keys: [KEY] }),
      () => part({ isLast: true }),
      () => part(RAISE),
      () => asked({ type: 'grant', lease: 7, ttlMs: 60_000 }),
      () => asked({ type: 'revoke', lease: 7 }),
      () => asked({ type: 'compact', revision: 2 }),
      () => asked(transaction([put('c', '')])),
    ];
    for (const write of writes) {
      const cluster = ordered();
      if (state === 'half restored') cluster.run(1, part());
      if (state === 'in use') cluster.run(1, asked(transaction([put('b', '')])));
      const operation = write();
      const { code, ordered: answer } = cluster.run(1, operation)!;
      expect(cluster.run(1, operation)).toMatchObject({ code, ordered: answer });
    }
  },
);

test('all rights for a namespace do not allow to restore it', () => {
  const grants = Object.values(Right).map((right) => ({
    namespace: FIRST_ORDERED,
    prefix: '',
    right,
  }));
  for (const isAdmin of [false, true]) {
    const user = { name: 'ann', isAdmin, grants, tokens: [] };
    expect(mayCarryOut(new Map([['ann', user]]), 'ann', part())).toBe(isAdmin);
  }
});

test.each<Partial<RestorePart>>([
  { keys: [KEY, KEY] },
  { keys: [{ ...KEY, key: '' }] },
  { keys: [{ ...KEY, key: 'a'.repeat(4100) }] },
  { keys: [{ ...KEY, created: 0 }] },
  { keys: [{ ...KEY, modified: 6 }] },
  { keys: [KEY], isLast: true },
  { changes: [{ revision: 6, versions: [] }] },
  { changes: [{ revision: 6, versions: [KEY] }] },
  { changes: [{ revision: 7, versions: [{ ...KEY, modified: 7 }] }] },
])('impossible part %# is refused', (more) => {
  expect(ordered().run(1, part(more))?.code).toBe(Code.Invalid);
});

test('a watch starts at the oldest revision of a backup that has its transaction', () => {
  const keys = [{ ...KEY, modified: 5 }];
  const watch = { type: 'changes', range: ALL, after: 4, waitMs: 10, previous: false } as const;
  // The keys lack the second one, as after the loss of a key (D7).
  const others = [[], [{ revision: 5, versions: [{ ...KEY, key: 'b', modified: 5 }] }]];
  const results = [...others, [{ revision: 5, versions: keys }]].map((changes) => {
    const cluster = ordered();
    cluster.run(1, part({ keys, changes }));
    cluster.run(1, part({ isLast: true }));
    return answerOf(cluster, 1, asked(watch));
  });
  expect(results).toMatchObject([
    { code: Code.Compacted, version: 5 },
    { code: Code.Compacted, version: 5 },
    { ordered: { revision: 5, changes: [{ revision: 5, versions: [{ key: 'a' }] }] } },
  ]);
});

test('a lease gets more keys than one entry can delete', () => {
  const cluster = ordered();
  const details = [1, 2].map((round) => {
    const names = Array.from({ length: 700 }, (_, at) => `${round} ${at}`.padEnd(4096));
    return cluster.run(1, part({ keys: names.map((key) => ({ ...KEY, key, lease: 7 })) }))?.detail;
  });
  expect(details).toEqual(['', '']);
});

test('a part is refused if its entry would not fit into a message between servers', () => {
  const value = new Uint8Array(2000);
  const keys = Array.from({ length: 1024 }, (_, at) => {
    return { ...KEY, key: String(at).padEnd(4096), value, lease: at + 1 };
  });
  expect(ordered().run(1, part({ keys }))?.code).toBe(Code.TooLarge);
});

test('invented histories leave a namespace that works, and no key of an unknown lease', async () => {
  const drawn = fc.record({
    key: fc.constantFrom('a', '\0', '\0\0s', '\0\0r'),
    value: fc.constantFrom(null, KEY.value, new Uint8Array(2000)),
    lease: fc.nat(2),
  });
  const transactions = fc.array(
    fc.uniqueArray(drawn, { minLength: 1, selector: ({ key }) => key }),
  );
  const property = fc.property(transactions, (all) => {
    const [first, ...changes] = all.map((some, at) => {
      const versions = some.map((one): KeyVersion => {
        const none = one.value === null && { created: 0, writes: 0, lease: 0 };
        return { ...KEY, ...one, ...none, modified: 5 + at };
      });
      return { revision: 5 + at, versions };
    });
    const keys = first?.versions.filter(({ value }) => value !== null) ?? [];
    const cluster = ordered({ ms: 100, bytes: 1e9 });
    expect(cluster.run(1, part({ keys, changes }))?.code).toBe(Code.Ok);
    cluster.run(1, part({ isLast: true }));
    expect(keysOf(cluster.run(1, asked(read(ALL, 5))))).toHaveLength(keys.length);
    cluster.pass(1200);
    const { versions } = cluster.run(1, asked(read()))!.ordered!.results[0]!;
    expect(versions.filter(({ lease }) => lease !== 0)).toEqual([]);
    expect(cluster.node(1).alarms).toEqual([]);
  });
  await fc.assert(property, { numRuns: sweep(20) });
});
