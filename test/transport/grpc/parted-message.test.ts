// Messages that are produced while they are sent, as gRPC clients and the JSON gateway see them.
import { Buffer } from 'node:buffer';
import { connect } from 'node:http2';
import { setTimeout as pause } from 'node:timers/promises';

import { credentials, status } from '@grpc/grpc-js';
import { expect, test } from '@jest/globals';

import type { KeyVersion } from '../../../src/core/common/ordered.js';
import { keyValueOf } from '../../../src/server/etcd/convert.js';
import { jsonGateway } from '../../../src/server/etcd/json/gateway.js';
import {
  encodeKeyValues,
  eventBytes,
  TAGS,
  writeEvent,
} from '../../../src/server/etcd/key-values.js';
import { PartedMessage } from '../../../src/transport/grpc/parted-message.js';
import type { StreamCall } from '../../../src/transport/grpc/stream-call.js';
import type { UnaryCall } from '../../../src/transport/grpc/unary-call.js';
import { Memory } from '../../../src/transport/http2/memory.js';
import { Listener } from '../../../src/transport/listener.js';
import * as rpc from '../../../src/wire/gen/etcd/rpc.js';
import { undo, until } from '../support.js';

const VERSIONS: KeyVersion[] = [0, 1, 127, 128, 16_384, 300_000, 5].map((size, at) => ({
  key: `k\xff${at}`,
  value: Buffer.alloc(size, at),
  created: 2 ** (7 * at),
  modified: 2 ** 53 - 1,
  writes: at,
  lease: [0, -1, 2n ** 62n, 2 ** 40][at % 4]!,
}));
const RANGE = encodeKeyValues(TAGS.rangeKvs, VERSIONS);

/** Cuts through tags, lengths and values. */
function* cut(bytes: Buffer): Generator<Buffer> {
  for (let at = 0, size = 1; at < bytes.length; at += size, size = Math.ceil(size * 1.2)) {
    yield bytes.subarray(at, at + size);
  }
}

/** Range answers with the message. A watch gets it between two others. */
async function open(message: () => PartedMessage) {
  const memory = new Memory();
  const gateway = jsonGateway({ checks: {} as never, acceptsHost: () => true, mostCalls: 0 });
  const listener = new Listener([], { gateway, memory });
  listener.addService(rpc.KVService, {
    range: (call: UnaryCall) => call.answerInParts(message(), () => undefined),
    put: (_: UnaryCall, done: (error: null, value: unknown) => void) => done(null, {}),
  });
  listener.addService(rpc.WatchService, {
    watch: (call: StreamCall) => {
      call.writeAll([rpc.WatchResponse.create({ watchId: '1' }), message()]);
      call.write(rpc.WatchResponse.create({ watchId: '3' }));
      call.end();
    },
  });
  const address = await listener.listen('127.0.0.1:0');
  const kv = new rpc.KVClient(address, credentials.createInsecure());
  const watch = new rpc.WatchClient(address, credentials.createInsecure());
  undo.push(async () => {
    kv.close();
    watch.close();
    await listener.stop(0);
    await until(() => memory.used === 0);
  });
  return {
    address,
    range: () =>
      new Promise((resolve) =>
        kv.range(rpc.RangeRequest.create(), (error, value) => resolve(error?.code ?? value)),
      ),
    watch: (): Promise<rpc.WatchResponse[]> => watch.watch().toArray(),
    json: async (path: string) =>
      (await fetch(`http://${address}/v3/${path}`, { method: 'POST', body: '{}' })).text(),
  };
}

test('a unary answer in parts is the message of the generated encoder', async () => {
  const expected = rpc.RangeResponse.create({ kvs: VERSIONS.map(keyValueOf) });
  expect(RANGE.equals(rpc.RangeResponse.encode(expected).finish())).toBe(true);
  const port = await open(() => new PartedMessage(RANGE.length, cut(RANGE)));
  const answer = (await port.range()) as rpc.RangeResponse;
  expect(RANGE.equals(rpc.RangeResponse.encode(answer).finish())).toBe(true);
  const { kvs } = JSON.parse(await port.json('kv/range'));
  expect(kvs.map(({ value = '', lease = '0' }) => [value, lease])).toEqual(
    expected.kvs.map(({ value, lease }) => [value.toString('base64'), lease]),
  );
});

test('later messages of a stream wait behind one in parts', async () => {
  const [put, previous] = [VERSIONS[5]!, VERSIONS[3]!];
  const deletion = { ...previous, value: null };
  const bytes = Buffer.alloc(eventBytes(put) + eventBytes(deletion, previous));
  expect(writeEvent(bytes, writeEvent(bytes, 0, put), deletion, previous)).toBe(bytes.length);
  const port = await open(() => new PartedMessage(bytes.length, cut(bytes)));
  const responses = await port.watch();
  expect(responses.map(({ watchId }) => watchId)).toEqual(['1', '0', '3']);
  expect(responses[1]!.events[1]).toMatchObject({
    type: 1,
    kv: { modRevision: previous.modified, createRevision: 0 },
    prevKv: keyValueOf(previous),
  });
  const lines = (await port.json('watch')).trim().split('\n');
  expect(lines.map((line) => JSON.parse(line).result.events?.length)).toEqual([
    undefined,
    2,
    undefined,
  ]);
});

function* failing(): Generator<Buffer> {
  yield RANGE;
  throw { code: status.OUT_OF_RANGE, details: 'compacted' };
}

test.each([
  ['fail after the last byte', () => new PartedMessage(RANGE.length, failing()), 11],
  ['fail in the middle', () => new PartedMessage(RANGE.length + 9, failing()), 11],
  ['are too short', () => new PartedMessage(RANGE.length + 1, [RANGE]), 13],
  ['are too long', () => new PartedMessage(RANGE.length, [RANGE, RANGE]), 13],
])('no client gets a message whose parts %s', async (_, message, code) => {
  const port = await open(message);
  expect(await port.range()).toBe(code);
  await expect(port.watch()).rejects.toMatchObject({ code });
  expect(JSON.parse(await port.json('kv/range'))).toMatchObject({ code });
});

test('a client that does not read holds back only its own parts, until it is gone', async () => {
  let taken = 0;
  let isClosed = false;
  function* endless(): Generator<Buffer> {
    try {
      for (; ; taken += 1) yield RANGE;
    } finally {
      isClosed = true;
    }
  }
  const { address } = await open(() => new PartedMessage(2 ** 31 - 1, endless()));
  const session = connect(`http://${address}`);
  undo.push(() => session.destroy());
  const call = (path: string) =>
    session
      .request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' })
      .end(Buffer.alloc(5));
  const unread = call(rpc.KVService.range.path);
  await pause(100);
  expect(await call(rpc.KVService.put.path).toArray()).toEqual([Buffer.alloc(5)]);
  expect(taken).toBeLessThan(3);
  unread.destroy();
  await until(() => isClosed);
});
