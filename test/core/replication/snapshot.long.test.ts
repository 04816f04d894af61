// A server can join whatever the bucket has to tell it beside its records (V4).
import { expect, test } from '@jest/globals';

import { piecesOf, wholeOf } from '../../../src/core/protocol/meta-pieces.js';
import type { DedupRow, SnapshotChunk } from '../../../src/core/protocol/messages.js';
import { Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import type { Completion } from '../../../src/core/protocol/outbox.js';
import { Code } from '../../../src/core/common/codes.js';
import { ProtobufWriter } from '../../../src/wire/protobuf-writer.js';
import { writePeerMessage } from '../../../src/wire/peer-codec.js';
import { Cluster } from '../cluster.js';
import { LOG, rowOf, viewOf } from '../views.js';
import { WRITE_RESULT } from '../write-result.js';

/** Bytes of a chunk on the wire. */
function bytesOf(chunk: SnapshotChunk): number {
  const out = new ProtobufWriter();
  writePeerMessage(out, chunk);
  return out.at;
}

/** A write of a client that writes once. */
function setBy(client: number): Operation {
  const id = String(client).padStart(16, '0');
  const value = new Uint8Array(1);
  const { Set } = OperationKind;
  return Operation.of({
    kind: Set,
    key: 'k',
    value,
    client: id,
    clientSequence: 1,
    timeoutMs: 5000,
  });
}

test('a bucket that many clients wrote to is copied in messages of a limited size', () => {
  const cluster = new Cluster([1, 2]);
  cluster.adopt(viewOf(1, rowOf(1, [1]), [1, 2]));
  cluster.pass(1000);
  const clients = 30_000;
  for (let client = 0; client < clients; client += 1) cluster.submit(1, setBy(client));
  cluster.settle();
  const sizes: number[] = [];
  cluster.lost = ({ message }) => {
    if (message.type === 'snapshotChunk') sizes.push(bytesOf(message));
    return false;
  };
  cluster.adopt(viewOf(2, rowOf(1, [1], [1, 2]), [1, 2]));
  cluster.pass(3000);
  expect(Math.max(...sizes)).toBeLessThan(256 * 1024);
  const [first, second] = [1, 2].map((server) => {
    return cluster.node(server).machine.held().get(LOG)?.state;
  });
  expect(second?.commitPoint).toBeGreaterThanOrEqual(clients);
  expect(second?.dedup.rows()).toEqual(first?.dedup.rows());

  // The new replica knows what each client did (D4).
  cluster.adopt(viewOf(3, rowOf(3, [2]), [1, 2]));
  cluster.pass(3000);
  expect(cluster.run(2, setBy(7))).toMatchObject({ code: Code.Ok, version: 8 });
});

test('a server that gives up a bucket does not get it back from a page that is being written', () => {
  const cluster = new Cluster([1, 2]);
  cluster.adopt(viewOf(1, rowOf(1, [1]), [1, 2]));
  cluster.pass(1000);
  cluster.run(1, cluster.set('k', 'v'));
  const learner = cluster.node(2);
  const { machine } = learner;
  const complete = machine.complete.bind(machine);
  const held: Completion[] = [];
  machine.complete = (completion, now, outbox) => {
    if (completion.type === 'writtenBack') held.push(completion);
    else complete(completion, now, outbox);
  };
  cluster.adopt(viewOf(2, rowOf(1, [1], [1, 2]), [1, 2]));
  while (held.length === 0) cluster.pass(20);

  cluster.deliver(viewOf(3, rowOf(3, [1]), [1, 2]), 2);
  for (const completion of held) complete(completion, cluster.now, learner);
  cluster.settle();
  expect(learner.log.map(({ type }) => type)).not.toContain('copied');
});

test('pieces of the state beside the records make the same whole', () => {
  const dedup = Array.from({ length: 500 }, (_, client): DedupRow => ({
    client: `client ${client}`,
    floor: client,
    atMs: 1,
    results: Array.from({ length: client }, (_unused, number) => [number, WRITE_RESULT] as const),
  }));
  const numbers = { sequence: 5, ballot: 6, version: 7, clockMs: 8, life: 0, causal: null };
  const meta = { ...numbers, buckets: [0], dedup, intents: [], decisions: [], origins: [] };
  const pieces = piecesOf(meta, 65_536);
  expect(pieces.length).toBeGreaterThan(10);
  expect(wholeOf(pieces)).toEqual(meta);
  expect(piecesOf({ ...meta, dedup: [] }, 65_536)).toHaveLength(1);
  expect(wholeOf([])).toBeNull();
});
