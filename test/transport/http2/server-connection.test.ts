import { Buffer } from 'node:buffer';
import { once } from 'node:events';
import { connect } from 'node:http2';
import { type AddressInfo, createServer } from 'node:net';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { afterEach, describe, expect, test } from '@jest/globals';

import {
  frameOf,
  FrameType,
  HEAD_BYTES,
  Reason,
  resetFrame,
  Setting,
  settingsOf,
} from '../../../src/transport/http2/frame.js';
import { encodeFields, type HeaderFields } from '../../../src/transport/http2/hpack.js';
import { type Serve, ServerConnection } from '../../../src/transport/http2/server-connection.js';
import { PART_MS, scheduler } from '../../../src/transport/scheduler.js';
import { undo, until } from '../support.js';
import { headers, played } from './played.js';
import { sweep } from '../../support/suite.js';
import {
  array,
  assert,
  constantFrom,
  integer,
  property,
  uint8Array,
} from '../../support/properties.js';

const OK = encodeFields([['grpc-status', '0']]);

/** Answers each request with more than the client's window. */
const ANSWERS: Serve = (stream) => ({
  onData: (_chunk, _start, _end, last) => {
    if (!last) return;
    stream.write(Buffer.alloc(HEAD_BYTES + 100_000));
    stream.end(OK);
  },
  onGone: () => stream.finish(),
});

test('header fields arrive as any client of HTTP/2 encodes them', async () => {
  const heard: HeaderFields[] = [];
  const texts = ['', 'a', 'a b', 'ÿ¡', 'x'.repeat(3000), ...Array.from({ length: 200 }, String)];
  const server = createServer((socket) => {
    void new ServerConnection(socket, (stream, { fields }) => {
      heard.push(fields);
      stream.end(encodeFields([[':status', '200']]));
      return { onData: () => undefined, onGone: () => undefined };
    });
  });
  undo.push(() => server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = server.address() as AddressInfo;
  // It insists on hearing that nobody uses a table which it has no room for.
  const settings = { headerTableSize: 0 };
  const session = connect(`http://127.0.0.1:${port}`, { settings });
  undo.push(() => session.close());
  for (const [at, text] of texts.entries()) {
    const request = session.request({ ':path': '/', [`x-${at % 7}`]: text, 'x-same': 'same' });
    await once(request.resume(), 'close');
  }
  const values = heard.map((fields) => fields.find(([name]) => /^x-\d/.test(name))?.[1]);
  expect(values).toEqual(texts.map((text) => Buffer.from(text, 'latin1').toString('latin1')));
});

describe('a connection that waits for its turn', () => {
  afterEach(() => nextTurn());

  test('does not begin the calls that its client has cancelled meanwhile', async () => {
    const begun: number[] = [];
    const { push, isOpen } = played((stream, head) => {
      begun.push(stream.id);
      return ANSWERS(stream, head);
    });
    scheduler.spend(PART_MS);
    push(Buffer.concat([headers(1), headers(3), frameOf(FrameType.Data, 0, 1, Buffer.alloc(5))]));
    push(resetFrame(1, Reason.Cancel));
    await until(() => begun.length > 0);
    expect([begun, isOpen()]).toEqual([[3], true]);
  });

  test('still receives the middle of a large request', () => {
    let received = 0;
    const { push, isPaused } = played(
      () => ({ onData: (_, start, end) => void (received += end - start), onGone: () => {} }),
      settingsOf([[Setting.Direct, 1]]),
    );
    const frame = frameOf(FrameType.Data, 0, 1, Buffer.alloc(3000));
    push(Buffer.concat([headers(1), frame.subarray(0, -2000)]));
    scheduler.spend(PART_MS);
    push(frame.subarray(-2000, -1000));
    expect([received, isPaused()]).toEqual([2000, false]);
    push(frame.subarray(-1000));
    expect([received, isPaused()]).toEqual([2000, true]);
  });
});

describe('a connection', () => {
  test('survives any frame, or is closed: nothing makes the server throw', async () => {
    const frame = integer({ min: 0, max: 10 }).chain((type) =>
      uint8Array({ maxLength: 30 }).chain((payload) =>
        constantFrom(0, 1, 4, 5, 8, 0x20, 0x2d).chain((flags) =>
          constantFrom(0, 1, 2, 3, 5).map((stream) =>
            frameOf(type, flags, stream, Buffer.from(payload)),
          ),
        ),
      ),
    );
    await assert(
      property(array(frame, { maxLength: 12 }), (frames) => {
        const { push, written } = played(ANSWERS);
        push(headers(1));
        for (const bytes of frames) push(bytes);
        expect(written.length).toBeGreaterThanOrEqual(0);
      }),
      { numRuns: sweep(1000) },
    );
  });

  test('does not depend on how the bytes are cut', async () => {
    const bytes = Buffer.concat([
      headers(1),
      frameOf(FrameType.Data, 8, 1, Buffer.from('\x03hello\0\0\0', 'latin1')),
      frameOf(0xbb, 0, 1, Buffer.alloc(20)),
      frameOf(FrameType.Data, 1, 1, Buffer.from(' you')),
      headers(3, 0),
      frameOf(FrameType.Continuation, 4, 3, encodeFields([['a', 'b']])),
      frameOf(FrameType.Data, 9, 3, Buffer.from('\x01!\0', 'latin1')),
    ]);
    const check = (sizes: number[]): void => {
      const heard: string[] = [];
      const { push } = played(({ id }, { fields }) => {
        heard.push(`${id}: ${fields.length} fields`);
        return {
          onData: (chunk, start, end, last) => {
            heard.push(chunk.toString('latin1', start, end));
            if (last) heard.push('end');
          },
          onGone: () => heard.push('gone'),
        };
      });
      for (let at = 0, index = 0; at < bytes.length; index += 1) {
        const size = sizes[index % sizes.length]!;
        push(bytes.subarray(at, at + size));
        at += size;
      }
      expect(heard.join('')).toBe('1: 3 fieldshello youend3: 4 fields!end');
    };
    await assert(property(array(integer({ min: 1, max: 40 }), { minLength: 1 }), check));
  });

  test('forgets a call that was given up, before and after its answer', () => {
    const { push, connection, isOpen } = played(ANSWERS);
    for (const [stream, last] of [
      [1, false],
      [3, true],
    ] as const) {
      push(headers(stream));
      if (last) push(frameOf(FrameType.Data, 1, stream, Buffer.alloc(0)));
      push(frameOf(FrameType.ResetStream, 0, stream, Buffer.alloc(4)));
    }
    expect(isOpen()).toBe(true);
    connection.drain();
    expect(isOpen()).toBe(false);
  });
});

describe('frames whose writers wait for them', () => {
  /** Writes one frame on each stream. `ends` gets true for each that has left, else false. */
  async function writeOn(count: number) {
    const streams: Parameters<Serve>[0][] = [];
    const peer = played((stream) => {
      streams.push(stream);
      return { onData: () => undefined, onGone: () => undefined };
    });
    for (let at = 0; at < count; at += 1) peer.push(headers(2 * at + 1));
    await until(() => streams.length === count);
    await nextTurn();
    peer.written.length = 0;
    const ends: boolean[] = [];
    for (const one of streams) one.write(Buffer.alloc(HEAD_BYTES + 1), (e) => ends.push(!e));
    return { ...peer, ends };
  }

  test('leave at once from a single stream', async () => {
    expect((await writeOn(1)).written).toHaveLength(1);
  });

  test('share one write if there are many streams, as with watches', async () => {
    const { written, ends } = await writeOn(50);
    await until(() => ends.length === 50);
    expect(written.map(({ length }) => length)).toEqual([50 * (HEAD_BYTES + 1)]);
    expect(ends).not.toContain(false);
  });

  test('fail if the connection is closed before that write', async () => {
    const { connection, ends } = await writeOn(50);
    connection.close('the test ends it');
    await until(() => ends.length === 50);
    expect(ends).not.toContain(true);
  });
});
