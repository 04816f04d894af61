import { expect, test } from '@jest/globals';

import { isRead, OperationKind, Part, takes } from '../../../src/core/common/operation-kinds.js';
import * as wire from '../../../src/wire/gen/kvs/v1/kv.js';

const KINDS = Object.entries(OperationKind);

test('the kinds of the core are those on the wire, with the same numbers', () => {
  const sent = Object.entries(wire.OperationKind)
    .filter(([, number]) => typeof number === 'number' && number > 0)
    .map(([name, number]) => [name.replace(/^OPERATION_KIND|_/g, ''), number]);
  expect(KINDS.map(([name, number]) => [name.toUpperCase(), number])).toEqual(sent);
});

test('only a write has something to store, and each write can follow earlier ones (D8)', () => {
  const stored = [Part.Value, Part.Ttl, Part.Writes];
  const wrong = KINDS.filter(([, kind]) =>
    isRead(kind) ? stored.some((part) => takes(kind, part)) : !takes(kind, Part.After),
  );
  expect(wrong).toEqual([]);
});
