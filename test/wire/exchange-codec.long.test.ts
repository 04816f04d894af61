// The codec by hand against the generated code: the same bytes, the same values, or a refusal.
import type { LogId } from '../../src/core/common/ids.js';
import { Buffer } from 'node:buffer';

import { describe, expect, test } from '@jest/globals';

import { EntryRun } from '../../src/core/protocol/entry-run.js';
import { Entry, EntryKind } from '../../src/core/protocol/entry.js';
import { MAX_INCARNATION } from '../../src/core/common/ids.js';
import { type PeerMessage, Prepare } from '../../src/core/protocol/messages.js';
import { Operation, Result } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { Code } from '../../src/core/common/codes.js';
import { fromBinary, toBinary, WireError } from '../../src/wire/binary.js';
import {
  operationFromWire,
  operationToWire,
  resultFromWire,
  resultToWire,
} from '../../src/wire/convert-operation.js';
import { checkRanges } from '../../src/wire/check.js';
import { peerMessageFromWire, peerMessageToWire } from '../../src/wire/convert-peer.js';
import { beginRequest, readRequest, writeOperation } from '../../src/wire/exchange-codec.js';
import { readResponse, writeResult } from '../../src/wire/result-codec.js';
import { FIELDS } from '../../src/wire/gen/fields.js';
import { ExchangeRequest, ExchangeResponse } from '../../src/wire/gen/kvs/v1/kv.js';
import { SendRequest } from '../../src/wire/gen/kvs/v1/peer.js';
import { ProtobufWriter } from '../../src/wire/protobuf-writer.js';
import { readPeerRequest, writePeerMessage } from '../../src/wire/peer-codec.js';
import { fieldOf, fieldsOf, varintOf } from './fields.js';
import { answer, messages, operation, some } from './support.js';
import { sweep } from '../support/suite.js';
import * as fc from '../support/properties.js';

const MOST = Number.MAX_SAFE_INTEGER;
const CLIENT = 'a client of 16 b';

/** One writer for all, as on a stream: what one frame leaves in it must not show in the next. */
const out = new ProtobufWriter();

/** A frame's operations or results, each with its id; of a frame of servers its head, too. */
type Read = (bytes: Buffer) => unknown;

/** One kind of frame, by hand and by the generated code. */
interface Kind {
  readonly hot: Read;
  readonly generated: Read;
  /** Frames as the generated code writes them. */
  readonly frames: fc.Arbitrary<Buffer>;
  readonly message: Message;
}

type Message = keyof typeof FIELDS;

/** Returns the type of a field as the schema has it, or '' for an unknown field. */
function typeOf(message: Message, number: number): string {
  const fields: (readonly [number, string, ...unknown[]])[] = Object.values(FIELDS[message]);
  return fields.find(([known]) => known === number)?.[1] ?? '';
}

const isMessage = (type: string): type is Message => Object.hasOwn(FIELDS, type);

/**
 * True if every nested message is complete, and every number fits its type. The generated code
 * reads past the end of a damaged message, so it is no reference for other frames.
 */
function isWhole(bytes: Buffer, message: Message): boolean {
  return (
    fieldsOf(bytes)?.every(({ number, wireType, value, content }) => {
      const type = typeOf(message, number);
      if (isMessage(type)) return wireType !== 2 || isWhole(content, type);
      return value < 2 ** 32 || type === '' || type.endsWith('64');
    }) ?? false
  );
}

function requestOf(sent: readonly Operation[], client: string, resolvedBelow: number): Buffer {
  const operations = sent.map((each, index) => operationToWire(each, index));
  const request = { client: fromBinary(client), resolvedBelow, operations };
  return Buffer.from(ExchangeRequest.encode(request).finish());
}

function responseOf(sent: readonly Result[]): Buffer {
  const results = sent.map((each, index) => resultToWire(each, index));
  return Buffer.from(ExchangeResponse.encode({ results }).finish());
}

const NO_HEAD = { clusterId: '', from: 0, incarnation: 0, to: 0 };

function sendOf(sent: readonly PeerMessage[], head = NO_HEAD): Buffer {
  const request = { ...head, messages: sent.map(peerMessageToWire) };
  return Buffer.from(SendRequest.encode(request).finish());
}

const request: Kind = {
  hot: (bytes) => {
    const list: [Operation, number][] = [];
    readRequest(bytes, null, (each, id) => list.push([each, id]));
    return list;
  },
  generated: (bytes) => {
    checkRanges('ExchangeRequest', bytes);
    const { client, resolvedBelow, operations } = ExchangeRequest.decode(bytes);
    return operations.map((each) => [
      operationFromWire(each, toBinary(client), resolvedBelow, null),
      each.id,
    ]);
  },
  frames: fc
    .tuple(some(operation), fc.constantFrom('', CLIENT), fc.maxSafeNat())
    .map((fields) => requestOf(...fields)),
  message: 'ExchangeRequest',
};

const response: Kind = {
  hot: (bytes) => {
    const list: [Result, number][] = [];
    readResponse(bytes, (each, id) => list.push([each, id]));
    return list;
  },
  generated: (bytes) =>
    ExchangeResponse.decode(bytes).results.map((each) => {
      return [resultFromWire(each), each.id];
    }),
  frames: some(answer).map(responseOf),
  message: 'ExchangeResponse',
};

const anyMessage = fc.oneof(
  messages.prepare,
  messages.prepareAck,
  messages.copyPage,
  ...Object.values(messages),
);
const head = fc.record({
  clusterId: fc.string({ maxLength: 9 }),
  from: fc.nat(),
  incarnation: fc.nat(MAX_INCARNATION),
  to: fc.nat(),
});

const send: Kind = {
  hot: (bytes) => {
    const read = readPeerRequest(bytes);
    const { clusterId, from, incarnation, to } = read.head ?? NO_HEAD;
    return { clusterId, from, incarnation, to, messages: read.messages };
  },
  generated: (bytes) => {
    checkRanges('SendRequest', bytes);
    const { messages: list, ...rest } = SendRequest.decode(bytes);
    return { ...rest, messages: list.map(peerMessageFromWire) };
  },
  frames: fc
    .tuple(some(anyMessage), fc.option(head, { nil: NO_HEAD }))
    .map((fields) => sendOf(...fields)),
  message: 'SendRequest',
};

const kinds = { request, response, send };

/** What was read, or null when it was refused. Nothing but a WireError is a refusal. */
function outcome(read: Read, bytes: Buffer): { readonly value: unknown } | null {
  try {
    return { value: read(bytes) };
  } catch (error) {
    if (error instanceof WireError) return null;
    throw error;
  }
}

/** The same of the generated code, which refuses with all kinds of errors. */
function generatedOutcome(read: Read, bytes: Buffer): { readonly value: unknown } | null {
  try {
    return { value: read(bytes) };
  } catch {
    return null;
  }
}

/** Fields that no message here knows. */
const unknown = fc.oneof(
  fc.maxSafeNat().map((value) => Buffer.concat([varintOf(500 * 8), varintOf(value)])),
  fc.uint8Array({ maxLength: 9 }).map((content) => fieldOf(500, content)),
  fc
    .uint8Array({ minLength: 8, maxLength: 8 })
    .map((content) => Buffer.concat([varintOf(500 * 8 + 1), content])),
  fc
    .uint8Array({ minLength: 4, maxLength: 4 })
    .map((content) => Buffer.concat([varintOf(500 * 8 + 5), content])),
);

/** The message with its fields in another order, and with others between them, at each depth. */
function stirred(
  bytes: Buffer,
  message: Message,
  order: () => number,
  others: readonly Buffer[],
): Buffer {
  const fields = (fieldsOf(bytes) ?? []).map(({ number, content, raw }) => {
    const type = typeOf(message, number);
    return isMessage(type) ? fieldOf(number, stirred(content, type, order, others)) : raw;
  });
  const all = [...fields, ...others].map((raw) => ({ raw, at: order() }));
  return Buffer.concat(all.toSorted((a, b) => a.at - b.at).map(({ raw }) => raw));
}

describe('frames by hand are written as the generated code writes them', () => {
  test('requests', async () => {
    await fc.assert(
      fc.property(some(operation), fc.maxSafeNat(), (sent, resolvedBelow) => {
        beginRequest(out, CLIENT, resolvedBelow);
        for (const [id, each] of sent.entries()) {
          writeOperation(out, each, id, each.bucketEpoch, each.timeoutMs);
        }
        expect(out.take()).toEqual(requestOf(sent, CLIENT, resolvedBelow));
      }),
    );
  });

  test('an attempt brings its own epoch and time', async () => {
    await fc.assert(
      fc.property(
        operation,
        fc.maxSafeNat(),
        fc.double({ noNaN: true, min: 0, max: 9e4 }),
        (sent, ...own) => {
          const [bucketEpoch, timeoutMs] = own;
          beginRequest(out, '', 0);
          writeOperation(out, sent, 7, bucketEpoch, timeoutMs);
          const wire = operationToWire(sent, 7);
          const operations = [{ ...wire, bucketEpoch, timeoutMs: Math.ceil(timeoutMs) }];
          const expected = { client: Buffer.alloc(0), resolvedBelow: 0, operations };
          expect(out.take()).toEqual(Buffer.from(ExchangeRequest.encode(expected).finish()));
        },
      ),
    );
  });

  test('responses', async () => {
    await fc.assert(
      fc.property(some(answer), (sent) => {
        for (const [id, each] of sent.entries()) writeResult(out, each, id);
        expect(out.take()).toEqual(responseOf(sent));
      }),
    );
  });

  test('messages between servers', async () => {
    await fc.assert(
      fc.property(some(anyMessage), (sent) => {
        for (const each of sent) writePeerMessage(out, each);
        expect(out.take()).toEqual(sendOf(sent));
      }),
      { numRuns: sweep(300) },
    );
  });

  test('at every size around which a length takes another byte', () => {
    const edges = [0, 1, 32, 33, 0x80, 0x4000, 64 * 1024, 0x200000];
    const sizes = edges.flatMap((edge) => {
      const near = Array.from({ length: 160 }, (_, index) => edge - 140 + index);
      return near.filter((size) => size >= 0 && (edge < 0x4000 || size % 7 === 0));
    });
    for (const size of sizes) {
      const value = Buffer.alloc(size, 5);
      const key = 'k'.repeat(Math.min(size, 1000));
      const { Set } = OperationKind;
      const set = Operation.of({
        kind: Set,
        key,
        value,
        client: CLIENT,
        clientSequence: 1,
        timeoutMs: 9,
      });
      beginRequest(out, CLIENT, 0);
      writeOperation(out, set, 0, 0, 9);
      expect(out.take().equals(requestOf([set], CLIENT, 0))).toBe(true);
      const got = Result.of({
        code: Code.Ok,
        found: true,
        value,
        version: MOST,
        previous: MOST,
        epoch: 1,
        bucket: 1,
        server: 1,
        more: true,
      });
      writeResult(out, got, 0);
      expect(out.take().equals(responseOf([got]))).toBe(true);
      const list = [1, 2, 3].map((sequence) => {
        return Entry.of({
          kind: EntryKind.Set,
          sequence,
          ballot: MOST,
          version: MOST,
          previous: MOST,
          atMs: MOST,
          client: CLIENT,
          clientSequence: MOST,
          resolvedBelow: MOST,
          key,
          value,
        });
      });
      const writes = [1, 2].map(() => ({ key, value }));
      const participants = Array.from({ length: size % 200 }, () => 2 ** 32 - 1);
      const commit = { coordinatorBucket: 1, participants, writes, commit: true, detail: key };
      const { Commit } = EntryKind;
      list.push(
        Entry.of({
          kind: Commit,
          sequence: 4,
          ballot: MOST,
          version: MOST,
          previous: MOST,
          atMs: MOST,
          client: CLIENT,
          clientSequence: MOST,
          resolvedBelow: MOST,
          transaction: commit,
        }),
      );
      const made = new Prepare(1, MOST, 0, MOST, MOST, true, EntryRun.of(list));
      writePeerMessage(out, made);
      expect(out.take().equals(sendOf([made]))).toBe(true);
    }
  });
});

describe('frames by hand are read as the generated code reads them', () => {
  for (const [name, { hot, generated, frames, message }] of Object.entries(kinds)) {
    test(`${name}: what the generated code wrote`, async () => {
      await fc.assert(
        fc.property(frames, (bytes) => {
          expect(outcome(hot, bytes)).toEqual({ value: generated(bytes) });
        }),
        { numRuns: sweep(300) },
      );
    });

    test(`${name}: fields in another order, and fields that are unknown`, async () => {
      const others = fc.array(unknown, { maxLength: 2 });
      const orders = fc.iterator(fc.nat(1000), { minLength: Infinity });
      await fc.assert(
        fc.property(frames, orders, others, (bytes, order, added) => {
          const next = (): number => order.next().value ?? 0;
          const mixed = stirred(bytes, message, next, added);
          // Entries that changed places are refused by both.
          expect(outcome(hot, mixed)).toEqual(generatedOutcome(generated, mixed));
        }),
        { numRuns: sweep(300) },
      );
    });

    test(`${name}: a frame cut anywhere, or with bytes changed, is the same or refused`, async () => {
      let compared = 0;
      const damage = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 2 });
      await fc.assert(
        fc.property(frames, fc.nat(), damage, (bytes, cut, changes) => {
          const hurt = Buffer.from(
            changes.length > 0 ? bytes : bytes.subarray(0, cut % (bytes.length + 1)),
          );
          for (const [at, byte] of changes) if (hurt.length > 0) hurt[at % hurt.length] = byte;
          const got = outcome(hot, hurt);
          if (got === null || !isWhole(hurt, message)) return;
          compared += 1;
          expect(got).toEqual(generatedOutcome(generated, hurt));
        }),
        { numRuns: sweep(1000) },
      );
      expect(compared).toBeGreaterThan(0);
    });

    test(`${name}: random bytes are read or refused, and nothing else`, async () => {
      const tags = fc.constantFrom(8, 10, 16, 18, 26, 34, 58, 114, 122, 130);
      const inner = fc.tuple(tags, fc.uint8Array({ maxLength: 30 }));
      const framed = inner.map(([tag, content]) => {
        const field = Buffer.concat([Buffer.from([tag]), content]);
        return Buffer.concat([1, 3, 4].map((number) => fieldOf(number, field)));
      });
      const any = fc.uint8Array({ maxLength: 60 }).map((bytes) => Buffer.from(bytes));
      await fc.assert(
        fc.property(fc.oneof(framed, any), (bytes) => {
          const got = outcome(hot, bytes);
          if (got === null || !isWhole(bytes, message)) return;
          expect(got).toEqual(generatedOutcome(generated, bytes));
        }),
        { numRuns: sweep(2000) },
      );
    });

    test(`${name}: what was read keeps nothing of the frame`, async () => {
      await fc.assert(
        fc.property(frames, (bytes) => {
          const read = hot(bytes);
          const before = generated(bytes);
          bytes.fill(0xaa);
          expect(read).toEqual(before);
        }),
      );
    });
  }
});

test('one operation that is out of range is refused alone', () => {
  // Three setr of one key; the second has the condition 33.
  const frame = Buffer.from(
    '1a07080110011a01411a12080210011a014182010808011202100118011a07080310011a0141',
    'hex',
  );
  const [taken, refused]: [number[], number[]] = [[], []];
  const take = (_: unknown, id: number): void => void taken.push(id);
  readRequest(frame, null, take, (_, id) => refused.push(id));
  expect([taken, refused]).toEqual([[1, 3], [2]]);
});

test('a frame with too many operations is refused before they are listed', () => {
  const frame = Buffer.alloc(1_000_000);
  for (let at = 0; at < frame.length; at += 2) frame[at] = 0x1a;
  expect(() => readRequest(frame, null, () => undefined)).toThrow(/at most 4096 operations/);
});

describe('numbers', () => {
  /** Of each kind of frame one field that is read by hand and one that is read by generated code. */
  const places: Record<string, [Kind, (value: Buffer) => Buffer]> = {
    resolvedBelow: [request, (value) => Buffer.concat([varintOf(16), value])],
    'the id of an operation': [request, (value) => numbered(3, 8, value, [16, 1])],
    'the version of a scan': [request, (value) => numbered(3, 48, value, [16, 14])],
    'the version of a result': [response, (value) => numbered(1, 40, value, [16, 1])],
    'the version of a refusal': [response, (value) => numbered(1, 40, value, [16, 2, 82, 1, 65])],
    'the ballot of an acknowledgement': [send, (value) => numbered(4, 16, value, [], 2)],
    'the ballot of a probe': [send, (value) => numbered(4, 16, value, [], 6)],
  };

  function numbered(
    field: number,
    tag: number,
    value: Buffer,
    rest: readonly number[],
    inside?: number,
  ): Buffer {
    const fields = Buffer.concat([Buffer.from([tag]), value, Buffer.from(rest)]);
    return fieldOf(field, inside === undefined ? fields : fieldOf(inside, fields));
  }

  for (const [name, [{ hot, generated }, frame]] of Object.entries(places)) {
    test(`${name}: up to 2^53 - 1, and no more`, () => {
      expect(hot(frame(varintOf(MOST)))).toEqual(generated(frame(varintOf(MOST))));
      for (const above of [2n ** 53n, 2n ** 53n + 1n, 2n ** 60n, 2n ** 64n - 1n]) {
        expect(() => hot(frame(varintOf(above)))).toThrow(WireError);
      }
      // A number that does not end.
      expect(() => hot(frame(Buffer.alloc(12, 0xff)))).toThrow(WireError);
    });
  }
});

test('the name of the client comes from the connection, unless the sender is a server', () => {
  const make = (identity: string, told: Operation['context']): Operation =>
    Object.assign(
      Operation.of({ kind: OperationKind.Get, key: 'k', client: CLIENT, timeoutMs: 9 }),
      { identity, context: told },
    );
  // With a context, the generated code reads the operation.
  for (const said of [null, { clock: 1, seen: new Map(), epoch: 1, ended: 0 }]) {
    const read = (identity: string | null): string[] => {
      beginRequest(out, CLIENT, 0);
      writeOperation(out, make('ann', said), 1, 0, 9);
      const names: string[] = [];
      readRequest(out.take(), identity, (each) => names.push(each.identity));
      return names;
    };
    expect(read(null)).toEqual(['ann']);
    expect(read('bob')).toEqual(['bob']);
    expect(read('')).toEqual(['']);
  }
});

test('fields that are reserved for servers are not believed from a user', () => {
  const range = { start: '', end: '' };
  const follow = { type: 'follow', range, after: 0, epoch: 1, waitMs: 0, previous: false } as const;
  const read = (identity: string | null, parts: Partial<Operation>): Operation | undefined => {
    const get = Operation.of({
      kind: OperationKind.Get,
      key: 'k',
      client: CLIENT,
      timeoutMs: 9,
      hops: 2,
    });
    beginRequest(out, CLIENT, 0);
    writeOperation(out, Object.assign(get, parts), 1, 0, 9);
    const all: Operation[] = [];
    readRequest(out.take(), identity, (each) => all.push(each));
    return all[0];
  };
  const partsWith = (number: number): Partial<Operation>[] => [
    { hops: number },
    { hops: number, kind: OperationKind.GetR, reads: { keys: ['k'], holdMs: number } },
    {
      hops: number,
      kind: OperationKind.Follow,
      ordered: { ...follow, log: number as LogId, server: number },
    },
  ];
  expect(partsWith(2).map((parts) => read(null, parts))).toMatchObject(partsWith(2));
  expect(partsWith(2).map((parts) => read('ann', parts))).toMatchObject(partsWith(0));
});
