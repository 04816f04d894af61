import { describe, expect, test } from '@jest/globals';

import * as message from '../../src/core/protocol/messages.js';
import { Result } from '../../src/core/common/operation.js';
import { Code } from '../../src/core/common/codes.js';
import { WireError } from '../../src/wire/binary.js';
import { leaderMessageFromWire, leaderMessageToWire } from '../../src/wire/convert-leader.js';
import {
  operationFromWire,
  operationToWire,
  resultFromWire,
  resultToWire,
} from '../../src/wire/convert-operation.js';
import { readRequest } from '../../src/wire/exchange-codec.js';
import { peerMessageFromWire, peerMessageToWire } from '../../src/wire/convert-peer.js';
import * as kv from '../../src/wire/gen/kvs/v1/kv.js';
import { HeartbeatRequest } from '../../src/wire/gen/kvs/v1/leader.js';
import { PeerMessage } from '../../src/wire/gen/kvs/v1/peer.js';
import { answer, log, messages, operation, seal, small, some, term, whole } from './support.js';
import * as fc from '../support/properties.js';

describe('between servers', () => {
  for (const [kind, arbitrary] of Object.entries(messages)) {
    test(`${kind} arrives as it was sent`, async () => {
      await fc.assert(
        fc.property(arbitrary, (sent) => {
          const packed = PeerMessage.encode(peerMessageToWire(sent)).finish();
          expect(peerMessageFromWire(PeerMessage.decode(packed))).toEqual(sent);
        }),
      );
    });
  }

  test('what this server does not know is refused, not guessed', () => {
    expect(() => peerMessageFromWire({ message: undefined })).toThrow(WireError);
  });
});

describe('to the view leader', () => {
  test('heartbeats and proposals arrive as they were sent', async () => {
    const transfer = fc.record({
      to: small,
      log: small,
      pages: whole,
      recordsPlanned: whole,
      recordsSent: whole,
      bytesPlanned: whole,
      bytesSent: whole,
    });
    const difference = fc.record({ bucket: small, sequence: whole, server: small });
    const heldCopy = fc.record({
      log,
      ballot: whole,
      last: whole,
      commitPoint: whole,
      records: whole,
      exact: fc.boolean(),
    });
    const sent = fc.oneof(
      fc
        .record({
          ordinal: small,
          incarnation: small,
          epoch: whole,
          records: whole,
          bytes: whole,
          primaryRecords: whole,
          highestVersion: whole,
          transfers: some(transfer),
          leaving: fc.boolean(),
          unheard: some(small),
          damaged: some(small),
          differences: some(difference),
          census: some(fc.record({ bucket: small, records: whole, bytes: whole })),
          sizes: some(fc.record({ log, namespace: small, records: whole, bytes: whole })),
          begun: some(log),
          unverified: some(small),
          unreleased: some(small),
          recordsChecked: whole,
          recordsToCheck: whole,
          handsOverTo: some(small),
          lastCausalWrite: small,
          absorbedEpoch: small,
          keptForDamage: some(small),
          isRepairing: fc.boolean(),
          loadPercent: fc.nat(100),
          settling: some(log),
          seals: some(seal),
          copies: some(heldCopy),
          heard: some(small),
          isFull: fc.boolean(),
          isTight: fc.boolean(),
          disk: fc.option(
            fc.record({
              dataBytes: whole,
              logBytes: whole,
              reserveBytes: whole,
              freeBytes: whole,
              minFreeBytes: whole,
              fileSystem: fc.string({ maxLength: 20 }),
            }),
          ),
          outdated: some(small),
          marks: some(term),
          keptBuckets: small,
          isClockWrong: fc.boolean(),
          stall: fc.option(fc.record({ buckets: some(small), awaited: some(small), ms: whole })),
        })
        .map((fields): message.LeaderMessage => message.Heartbeat.of(fields)),
      fc
        .record({
          log,
          bucketEpoch: whole,
          admit: small,
          evict: small,
          recordsSent: whole,
          recordsTaken: whole,
          bytesSent: whole,
        })
        .map(message.reconfigure),
    );
    await fc.assert(
      fc.property(sent, (one) => {
        const packed = HeartbeatRequest.encode(leaderMessageToWire(one)).finish();
        expect(leaderMessageFromWire(HeartbeatRequest.decode(packed))).toEqual(one);
      }),
    );
  });
});

describe('between clients and servers', () => {
  test('operations arrive as they were sent', async () => {
    await fc.assert(
      fc.property(operation, small, (sent, id) => {
        const wire = kv.Operation.decode(kv.Operation.encode(operationToWire(sent, id)).finish());
        expect(wire.id).toBe(id);
        expect(operationFromWire(wire, sent.client, sent.resolvedBelow, null)).toEqual(sent);
      }),
    );
  });

  test('results arrive as they were sent; no value is no value', async () => {
    await fc.assert(
      fc.property(answer, (sent) => {
        const packed = kv.OperationResult.encode(resultToWire(sent, 7)).finish();
        expect(resultFromWire(kv.OperationResult.decode(packed))).toEqual(sent);
      }),
    );
  });

  test('unknown kinds and codes, and client ids of another length, are refused', () => {
    const request = (text: string): Buffer => Buffer.from(text, 'hex');
    // An operation of kind 99, and a client id of one byte.
    for (const bytes of [request('1a0408011063'), request('0a0141')]) {
      expect(() => readRequest(bytes, null, () => undefined)).toThrow(WireError);
    }
    const { Ok } = Code;
    const plain = Result.of({ code: Ok });
    expect(() => resultFromWire({ ...resultToWire(plain, 1), code: 99 as never })).toThrow(
      WireError,
    );
  });
});
