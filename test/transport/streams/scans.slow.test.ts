// Scans on a stream of operations, which other users may share through their server.
import { Duplex } from 'node:stream';

import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Operation, type Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { Memory } from '../../../src/transport/http2/memory.js';
import { TRUSTED } from '../../../src/transport/security/identity.js';
import { ExchangeServer } from '../../../src/transport/streams/exchange-server.js';
import type { Answers } from '../../../src/transport/streams/operation-sink.js';
import { beginRequest, writeOperation } from '../../../src/wire/exchange-codec.js';
import { readResponse } from '../../../src/wire/result-codec.js';
import { ProtobufWriter } from '../../../src/wire/protobuf-writer.js';
import { get, resultOf, sinkOf, until } from '../support.js';

const scan = Operation.of({ kind: OperationKind.ScanLog, key: '', limit: 10, timeoutMs: 1000 });

function frameOf(operations: readonly Operation[], timeoutMs = 1000): Buffer {
  const out = new ProtobufWriter();
  beginRequest(out, '', 0);
  for (const [index, one] of operations.entries())
    writeOperation(out, one, index + 1, 0, timeoutMs);
  return out.take();
}

type Serve = Parameters<typeof sinkOf>[0];

/** A stream that is served by `serve` and whose client reads everything. */
function streamOf(
  serve: Serve,
  memory = new Memory(),
): { readonly call: Duplex; readonly codes: Map<number, Code> } {
  const codes = new Map<number, Code>();
  const call = new Duplex({ objectMode: true, read: () => undefined });
  const write = (frame: Buffer, done: () => void): boolean => {
    readResponse(frame, ({ code }: Result, id) => codes.set(id, code));
    setImmediate(done);
    return true;
  };
  const share = memory.share(() => undefined);
  Object.assign(call, { write, memory: share, sender: TRUSTED, quota: null });
  expect(new ExchangeServer(call as never, sinkOf(serve))).toBeDefined();
  return { call, codes };
}

test('a frame may be full of scans', async () => {
  const { call, codes } = streamOf((_, answer) => answer(resultOf(1)));
  call.push(frameOf([get('before'), ...Array.from({ length: 254 }, () => scan), get('after')]));
  await until(() => codes.size === 256);
  expect(new Set(codes.values())).toEqual(new Set([Code.Ok]));
});

test('large answers that exceed the limit of the stream are read again, and all arrive', async () => {
  const memory = new Memory();
  const large = resultOf(1, Buffer.alloc(2 ** 20));
  let peakBytes = 0;
  const { call, codes } = streamOf((_, answer) => {
    answer(large);
    peakBytes = Math.max(peakBytes, memory.used);
  }, memory);
  call.push(
    frameOf(
      Array.from({ length: 200 }, () => get('large')),
      60_000,
    ),
  );
  await until(() => codes.size === 200);
  expect(new Set(codes.values())).toEqual(new Set([Code.Ok]));
  expect([peakBytes < 40 * 2 ** 20, memory.used]).toEqual([true, 0]);
});

test('no operation begins after its client has left', async () => {
  let batch: Answers | undefined;
  const call = new Duplex({ objectMode: true, read: () => undefined });
  Object.assign(call, {
    memory: new Memory().share(() => undefined),
    sender: TRUSTED,
    quota: null,
  });
  const submit = (_operations: unknown, _ids: unknown, answers: Answers) => void (batch = answers);
  const server = new ExchangeServer(call as never, { alone: false, submit });
  call.push(frameOf([get('k')]));
  await until(() => batch !== undefined);
  expect(batch!.objection!(get('k'))).toBeNull();
  call.emit('cancelled');
  expect([server.isOpen, batch!.objection!(get('k'))?.code]).toEqual([false, Code.Unavailable]);
});

test('scans begin when there is memory for their answers, and others do not wait for them', async () => {
  const memory = new Memory(64 * 1024 * 1024);
  const scans: (() => void)[] = [];
  let isWritten = false;
  const { call, codes } = streamOf(({ kind }, answer) => {
    if (kind === OperationKind.ScanLog) scans.push(() => answer(resultOf(1)));
    else {
      isWritten = true;
      answer(resultOf(1));
    }
  }, memory);
  for (let frame = 0; frame < 10; frame += 1) {
    call.push(frameOf(Array.from({ length: 60 }, () => scan)));
  }
  call.push(frameOf([get('other')]));
  await until(() => isWritten);
  // Each may take 1.5 MB, and half of the memory is for other requests.
  expect(scans.length).toBeGreaterThan(10);
  expect(scans.length).toBeLessThan(25);
  expect(memory.used).toBeLessThan(memory.bytes / 2 + 2 ** 20);
  let answered = 0;
  for (let next = scans.shift(); next !== undefined; next = scans.shift()) {
    next();
    answered += 1;
  }
  expect(answered).toBe(600);
  await until(() => codes.size === 60);
  expect(new Set(codes.values())).toEqual(new Set([Code.Ok]));
  expect(memory.used).toBe(0);
});

test('a client that does not read has few scans under way, and leaves none behind', async () => {
  const memory = new Memory(64 * 1024 * 1024);
  const large = resultOf(1, Buffer.alloc(2 ** 20));
  let begun = 0;
  const { call } = streamOf((_, answer) => {
    begun += 1;
    setImmediate(() => answer(large));
  }, memory);
  Object.assign(call, { write: () => false });
  for (let frame = 0; frame < 4; frame += 1) {
    call.push(frameOf(Array.from({ length: 60 }, () => scan)));
  }
  await until(() => begun > 20);
  for (let turn = 0; turn < 200; turn += 1) await new Promise(setImmediate);
  expect(begun).toBeLessThan(40);
  call.emit('cancelled');
  expect(memory.used).toBe(0);
});

test('small reads run side by side again after large answers have filled the stream', async () => {
  const large = resultOf(1, Buffer.alloc(2 ** 20));
  let isSmall = false;
  let [open, most] = [0, 0];
  const { call, codes } = streamOf((_, answer) => {
    most = Math.max(most, (open += 1));
    setTimeout(() => {
      open -= 1;
      answer(isSmall ? resultOf(1) : large);
    }, 1);
  });
  call.push(
    frameOf(
      Array.from({ length: 2000 }, () => get('shrinks')),
      60_000,
    ),
  );
  await until(() => most === 2000 && open < 100);
  [isSmall, most] = [true, 0];
  await until(() => codes.size === 2000);
  expect(most).toBeGreaterThan(100);
});
