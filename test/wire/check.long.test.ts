// Every field of every request has a range, and nothing outside of it gets in (promise R1).
import { Buffer } from 'node:buffer';

import { describe, expect, test } from '@jest/globals';

import { Code } from '../../src/core/common/codes.js';
import { WireError } from '../../src/wire/binary.js';
import { checkRanges, described, fieldName, OutOfRange } from '../../src/wire/check.js';
import { ENUMS, FIELDS, REQUESTS } from '../../src/wire/gen/fields.js';
import { Context } from '../../src/wire/gen/kvs/v1/kv.js';
import type { FieldRange } from '../../src/wire/range-kinds.js';
import { RANGES, type RequestMessage } from '../../src/wire/ranges.js';
import { packedPage } from '../support/packages.js';
import * as fc from '../support/properties.js';

interface Field {
  readonly message: RequestMessage;
  readonly name: string;
  readonly number: number;
  readonly type: string;
  readonly range: FieldRange;
}

const fields: Field[] = Object.entries(RANGES).flatMap(([message, ranges]) =>
  Object.entries(ranges as Record<string, FieldRange>).map(([field, range]) => {
    const all: Readonly<Record<string, readonly [number, string, ...unknown[]]>> =
      FIELDS[message as RequestMessage];
    const [number, type] = all[field]!;
    const name = fieldName(message, field);
    return { message: message as RequestMessage, name, number, type, range };
  }),
);

function varint(value: bigint): Buffer {
  const bytes: number[] = [];
  for (let rest = BigInt.asUintN(64, value); ; rest >>= 7n) {
    if (rest < 128n) return Buffer.from([...bytes, Number(rest)]);
    bytes.push(Number(rest & 127n) | 128);
  }
}

function whole(number: number, value: number | bigint): Buffer {
  return Buffer.concat([varint(BigInt(number * 8)), varint(BigInt(value))]);
}

function real(number: number, value: number): Buffer {
  const bytes = Buffer.alloc(8);
  bytes.writeDoubleLE(value);
  return Buffer.concat([varint(BigInt(number * 8 + 1)), bytes]);
}

function text(number: number, bytes: Buffer): Buffer {
  return Buffer.concat([varint(BigInt(number * 8 + 2)), varint(BigInt(bytes.length)), bytes]);
}

/** Encodings of the field with values that are just outside of the range, or far. */
function outside({ number, type, range }: Field): Buffer[] {
  switch (range.kind) {
    case 'whole': {
      const values = [BigInt(range.most) + 1n, 2n ** 64n - 1n];
      if (range.least > 0) values.push(BigInt(range.least) - 1n);
      return values.map((value) => whole(number, value));
    }
    case 'signed':
      // The encodings of -2^53 and 2^53, and the largest of all.
      return [2n ** 54n - 1n, 2n ** 54n, 2n ** 64n - 1n].map((value) => whole(number, value));
    case 'real':
      return [range.least - 0.001, range.most * 2, Infinity, -Infinity, Number.NaN].map((value) =>
        real(number, value),
      );
    case 'size': {
      const sizes = [range.most + 1];
      if (range.least > 0) sizes.push(range.isOptional ? range.least - 1 : 0);
      return sizes.map((size) => text(number, Buffer.alloc(size)));
    }
    case 'choice': {
      const numbers = ENUMS[type as keyof typeof ENUMS];
      const values = [Math.max(...numbers) + 1, ...(range.isOptional ? [] : [0])];
      return values.map((value) => whole(number, value));
    }
    case 'many': {
      const least = range.each?.kind === 'whole' ? range.each.least : 0;
      const one = /int\d+$/.test(type) ? whole(number, least) : text(number, Buffer.alloc(0));
      return [Buffer.concat(Array.from({ length: range.most + 1 }, () => one))];
    }
  }
}

function refusalOf(message: RequestMessage, bytes: Buffer): unknown {
  try {
    checkRanges(message, bytes);
    return null;
  } catch (error) {
    return error;
  }
}

describe('a request is refused, and its refusal names the field', () => {
  const byMessage = new Map<string, Field[]>();
  for (const field of fields) {
    byMessage.set(field.message, [...(byMessage.get(field.message) ?? []), field]);
  }

  test.each(Array.from(byMessage))('of %s', (message, its) => {
    for (const field of its) {
      for (const bytes of outside(field)) {
        const refusal = refusalOf(message as RequestMessage, bytes);
        expect(refusal).toBeInstanceOf(WireError);
        // An element that is empty can be out of its own range before there are too many.
        if (field.range.kind === 'many') continue;
        expect(refusal).toBeInstanceOf(OutOfRange);
        expect((refusal as OutOfRange).field).toBe(field.name);
        expect([Code.Invalid, Code.TooLarge]).toContain((refusal as OutOfRange).code);
      }
    }
  });

  test('when a field is absent that must be there', () => {
    const refusal = refusalOf('RegisterRequest', text(2, Buffer.from('host:1')));
    expect(String(refusal)).toContain('RegisterRequest.id is empty; accepted: 1 to 64 bytes');
  });

  test('a message that ends too early is refused, and one with unknown fields is not', () => {
    expect(refusalOf('GetRequest', Buffer.from([10, 5, 65]))).toBeInstanceOf(WireError);
    expect(refusalOf('GetRequest', whole(1000, 7))).toBeNull();
  });
});

test('no field escapes its check under a number that the decoder reads as another one', () => {
  // Protobuf has numbers from 1 to 2^29 - 1. The decoder keeps 32 bits of a tag, and stops at 0.
  for (const { message, number } of fields) {
    for (const alias of [0, 2 ** 29 + number, 2 ** 40 + number]) {
      expect(() => checkRanges(message, whole(alias, 1))).toThrow('invalid number');
    }
  }
});

test('what passes the check can be decoded', async () => {
  const byte = fc.constantFrom<number>(0, 1, 2, 3, 8, 16, 18, 24, 26, 34, 128, 255);
  const property = fc.property(fc.array(byte, { maxLength: 12 }), (bytes) => {
    try {
      checkRanges('Context', Buffer.from(bytes));
    } catch (error) {
      if (error instanceof WireError) return;
      throw error;
    }
    expect(() => Context.decode(Buffer.from(bytes))).not.toThrow();
  });
  const examples: [number[]][] = [[[34, 8, 128, 18, 8, 8, 64, 128, 0, 18]]];
  await fc.assert(property, { numRuns: 2000, examples });
});

test('a field that is there once cannot be repeated a million times', () => {
  const repeated = Buffer.alloc(1_000_000);
  for (let at = 0; at < repeated.length; at += 2) repeated[at] = 10;
  expect(String(refusalOf('GetRequest', repeated))).toContain('the same fields too often');
});

test('the view of the largest cluster is none too large', () => {
  const sixteen = Buffer.alloc(16, 1);
  const row = Buffer.concat([text(4, sixteen), text(5, sixteen), text(8, sixteen)]);
  const logs = Array.from({ length: 32_767 }, (_, at) =>
    text(5, Buffer.concat([whole(1, at), text(2, varint(BigInt(at))), row])),
  );
  expect(refusalOf('View', Buffer.concat(logs))).toBeNull();
});

test('a few bytes cannot stand for millions of elements', () => {
  const packed = Buffer.alloc(1_000_000, 1);
  const started = refusalOf('Heartbeat', text(10, packed));
  expect(started).toBeInstanceOf(WireError);
});

test('docs/internals/ranges.md lists the ranges of every request', () => {
  const page = packedPage('docs/internals/ranges.md');
  const rows = fields.map(({ name, type, range }) => `| \`${name}\` | ${described(range, type)} |`);
  const listed = page.split('\n').filter((line) => line.startsWith('| `'));
  expect(listed).toEqual(rows);
  expect(Object.keys(REQUESTS).length).toBeGreaterThan(0);
});
