import { describe, expect, test } from '@jest/globals';

import { EntryRun } from '../../../src/core/protocol/entry-run.js';
import { Entry, EntryKind } from '../../../src/core/protocol/entry.js';
import type { ReplicaMeta } from '../../../src/core/protocol/messages.js';
import type { LogRecord } from '../../../src/core/protocol/outbox.js';
import { ByteWriter } from '../../../src/storage/codec/bytes.js';
import {
  decodeMeta,
  encodeMeta,
  headOf,
  readHead,
  readRecord,
  writeRecord,
} from '../../../src/storage/codec/record-codec.js';
import { delta, result, view } from '../../wire/support.js';
import { logged } from '../support.js';
import * as fc from '../../support/properties.js';
import { sweep } from '../../support/suite.js';

const count = fc.integer({ min: 0, max: Number.MAX_SAFE_INTEGER });
const EMPTY = new Uint8Array(0);
const small = fc.integer({ min: 0, max: 2 ** 32 - 1 });
const bucket = fc.integer({ min: 0, max: 65_535 });
const value = fc.option(
  fc.uint8Array({ maxLength: 300 }).map((array) => Uint8Array.from(array)),
  { nil: null },
);
const binary = fc
  .uint8Array({ maxLength: 40 })
  .map((array) => Buffer.from(array).toString('latin1'));

const transaction = fc.record({
  coordinatorBucket: bucket,
  participants: fc.array(bucket, { maxLength: 4 }),
  writes: fc.array(fc.record({ key: binary, value }), { maxLength: 4 }),
  commit: fc.boolean(),
  detail: fc.string({ unit: 'grapheme', maxLength: 20 }),
});

const entry = fc
  .tuple(
    fc.constantFrom(...Object.values(EntryKind)),
    fc.tuple(count, count, count, count, count),
    binary,
    fc.tuple(count, count),
    binary,
    value,
    fc.option(transaction, { nil: null }),
  )
  .map(([kind, [sequence, ballot, version, previous, atMs], client, [number, settled], ...rest]) =>
    Entry.of({
      kind,
      sequence,
      ballot,
      version,
      previous,
      atMs,
      client,
      clientSequence: number,
      resolvedBelow: settled,
      key: rest[0],
      value: rest[1],
      transaction: rest[2],
    }),
  );

const vector = fc
  .uniqueArray(fc.tuple(small, count), { selector: ([server]) => server, maxLength: 3 })
  .map((list): ReadonlyMap<number, number> => new Map(list));
const clock = fc.integer({ min: 0, max: 2 ** 52 - 1 });
const causalRecord = fc
  .record({
    key: binary,
    value,
    clock,
    origin: small,
    writer: small,
    number: count,
    past: vector,
    epoch: count,
    expires: count,
    ended: count,
    loss: fc.option(fc.record({ clock, fingerprint: fc.nat() }), { freq: 2 }),
  })
  .map(({ loss, ...one }) =>
    loss === null
      ? { ...one, number: one.number || 1 }
      : { ...one, number: 0, expires: 0, ended: 0, loss },
  );
const marks = fc.array(fc.tuple(fc.nat(), fc.integer({ min: 1 })), { maxLength: 3 });
const causalChange = fc.record({
  records: fc.array(causalRecord, { maxLength: 3 }),
  gone: fc.array(fc.record({ key: binary, clock: count, writer: small, number: count }), {
    maxLength: 3,
  }),
  known: vector,
  marked: marks.map((entries) => new Map(entries)),
  horizon: count,
  whole: fc.option(fc.boolean()),
  former: fc.option(fc.array(small, { maxLength: 3 })),
  dropped: fc.boolean(),
});

/** Only what the log really has: see the tests of the wire for entries of every kind. */
const run = fc
  .tuple(small, fc.array(fc.tuple(entry, value), { minLength: 1, maxLength: 4 }))
  .map(([first, list]) =>
    EntryRun.of(
      list.map(([one, bytes], index) => {
        const { ballot, version, previous, atMs, client, clientSequence, resolvedBelow, key } = one;
        return Entry.of({
          kind: EntryKind.Set,
          sequence: first + 1 + index,
          ballot,
          version,
          previous,
          atMs,
          client,
          clientSequence,
          resolvedBelow,
          key,
          value: bytes ?? EMPTY,
        });
      }),
    ),
  );

const buckets = fc.array(bucket, { minLength: 1, maxLength: 3 });

const meta: fc.Arbitrary<ReplicaMeta> = fc.record({
  buckets,
  sequence: count,
  ballot: count,
  version: count,
  clockMs: count,
  life: count,
  dedup: fc.array(
    fc.record({
      client: binary,
      floor: count,
      atMs: count,
      results: fc.array(fc.tuple(count, result), { maxLength: 3 }),
    }),
    { maxLength: 3 },
  ),
  intents: fc.oneof(
    fc.constant([]),
    run.map(({ entries }) => entries),
  ),
  decisions: fc.oneof(
    fc.constant([]),
    run.map(({ entries }) => entries),
  ),
  origins: fc.array(fc.record({ log: small, first: count, last: count, buckets }), {
    maxLength: 3,
  }),
  causal: fc.option(
    fc.record({
      known: fc.array(fc.tuple(small, count), { maxLength: 3 }),
      former: fc.array(small, { maxLength: 3 }),
      unsafe: fc.array(causalRecord, { maxLength: 3 }),
      number: count,
      clock: count,
      marked: marks,
      horizon: count,
      whole: fc.boolean(),
    }),
  ),
});

const record: fc.Arbitrary<LogRecord> = fc.oneof(
  fc.record({ type: fc.constant('entries' as const), log: small, run, commitPoint: count }),
  fc.record({ type: fc.constant('cut' as const), log: small, sequence: count }),
  fc.record({ type: fc.constant('installed' as const), log: small, meta }),
  fc.record({
    type: fc.constant('installed' as const),
    log: small,
    meta: fc.tuple(meta, fc.option(binary), count).map(([rest, cursor, records]) => {
      return {
        ...rest,
        backfill: { cursor, received: { records, bytes: 7 } },
      };
    }),
  }),
  fc.record({
    type: fc.constant('unread' as const),
    storeIds: fc.array(small),
    due: fc.constantFrom('pass', 'backfill', 'none'),
  }),
  fc.record({ type: fc.constant('received' as const), log: small, records: small, bytes: small }),
  fc.record({ type: fc.constant('copied' as const), log: small }),
  fc.record({ type: fc.constant('committed' as const), log: small, sequence: small }),
  fc.record({ type: fc.constant('dropped' as const), log: small, buckets }),
  fc.record({
    type: fc.constant('regrouped' as const),
    former: fc.array(small, { maxLength: 3 }),
    successors: fc.array(fc.record({ log: small, buckets }), { maxLength: 3 }),
  }),
  fc.record({ type: fc.constant('causal' as const), bucket, change: causalChange }),
  fc.record({ type: fc.constant('view' as const), view }),
  fc.record({ type: fc.constant('viewDelta' as const), delta }),
);

function encode(each: LogRecord): Buffer {
  const out = new ByteWriter(16);
  writeRecord(out, each);
  return out.written();
}

/** Returns the code of the refusal; null if the bytes were decoded. */
function refused(part: Buffer, read: (payload: Buffer) => unknown = readRecord): string | null {
  try {
    read(part);
    return null;
  } catch (error) {
    return (error as { code?: string }).code ?? String(error);
  }
}

describe('the record codec', () => {
  test('gives back every record, and its head', async () => {
    await fc.assert(
      fc.property(record, (each) => {
        const payload = encode(each);
        expect(readRecord(payload)).toEqual(each);
        expect(readHead(payload)).toEqual(headOf(each));
      }),
      { numRuns: sweep(300) },
    );
  });

  test('gives back every meta', async () => {
    await fc.assert(
      fc.property(meta, (each) => {
        expect(decodeMeta(encodeMeta(each))).toEqual(each);
      }),
    );
  });

  test('copies values, so that they do not pin what they were read from', () => {
    const payload = encode(logged(1, 1, 'value'));
    const first = readRecord(payload);
    payload.fill(0);
    expect(first).toEqual(logged(1, 1, 'value'));
  });

  test('refuses what is too short, too long, or of an unknown type', () => {
    const payload = encode(logged(1, 1));
    for (let length = 0; length < payload.length; length++) {
      expect(refused(payload.subarray(0, length))).toBe('DAMAGED');
    }
    expect(refused(Buffer.concat([payload, Buffer.from([0])]))).toBe('DAMAGED');
    expect(refused(Buffer.concat([Buffer.from([9]), payload.subarray(1)]))).toBe('DAMAGED');
  });

  test('decodes changed bytes, or refuses them as damaged', async () => {
    await fc.assert(
      fc.property(record, fc.nat(), fc.nat(255), (each, at, byte) => {
        const payload = encode(each);
        payload[at % payload.length] = byte;
        for (const read of [readRecord, readHead]) {
          expect(refused(payload, read) ?? 'DAMAGED').toBe('DAMAGED');
        }
      }),
    );
  });

  test('refuses an entry of an unknown kind', () => {
    const strange = Entry.of({
      kind: 99 as EntryKind,
      sequence: 1,
      ballot: 1,
      version: 1,
      key: 'k',
    });
    const later = encode({
      type: 'entries',
      log: 1,
      run: EntryRun.of([strange]),
      commitPoint: 0,
    });
    expect(refused(later)).toBe('DAMAGED');
  });
});
