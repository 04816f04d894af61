import { Buffer } from 'node:buffer';
import { gzipSync } from 'node:zlib';

import { describe, expect, test } from '@jest/globals';

import { TRUSTED } from '../../../src/transport/security/identity.js';
import { Rule } from '../../../src/transport/security/rules.js';
import { StreamCall } from '../../../src/transport/grpc/stream-call.js';
import { frameOf, FrameType, Setting, settingsOf } from '../../../src/transport/http2/frame.js';
import { EXCHANGE } from '../../../src/transport/methods.js';
import { headers, played, REQUEST } from '../http2/played.js';
import { data, message } from '../raw-client.js';
import { until } from '../support.js';
import {
  array,
  assert,
  constantFrom,
  integer,
  property,
  uint8Array,
} from '../../support/properties.js';

const DIRECT = settingsOf([[Setting.Direct, 1]]);
const NOTHING = Buffer.alloc(0);

/** A call over a socket that the test plays; what its handler heard. */
function called(
  isRead = true,
  hello = DIRECT,
): ReturnType<typeof played> & { heard: string[]; call: () => StreamCall } {
  const heard: string[] = [];
  let call: StreamCall | null = null;
  const handle = (begun: unknown): void => {
    call = begun as StreamCall;
    heard.push('begun');
    call.on('data', (bytes: Buffer) => heard.push(bytes.toString('latin1')));
    call.on('end', () => heard.push('end'));
    call.on('cancelled', () => heard.push('cancelled'));
    call.on('error', () => heard.push('refused'));
  };
  const read = (bytes: Buffer): Buffer => bytes;
  const method = {
    definition: EXCHANGE as never,
    handle,
    read,
    rule: Rule.User,
    refusal: () => null,
  };
  const server = played(
    (stream, { fields }) => new StreamCall(stream, method, fields, TRUSTED),
    hello,
    isRead,
  );
  return { ...server, heard, call: () => call! };
}

describe('what a server reads', () => {
  test('does not depend on how the bytes are cut: into packets, and into frames', async () => {
    const bytes = uint8Array({ maxLength: 40 });
    const cuts = array(integer({ min: 1, max: 30 }), { minLength: 1 });
    const check = async (
      texts: readonly Uint8Array[],
      frames: number[],
      packets: number[],
    ): Promise<void> => {
      const messages = Buffer.concat(texts.map((text) => message(Buffer.from(text))));
      const parts = cut(messages, frames).map((part) => data(1, part));
      const { push, heard } = called();
      for (const packet of cut(
        Buffer.concat([headers(1), ...parts, data(1, NOTHING, 1)]),
        packets,
      )) {
        push(packet);
      }
      // On a slow machine it is read in several turns.
      for (let turn = 0; turn < 1000 && heard.at(-1) !== 'end'; turn += 1) {
        await new Promise(setImmediate);
      }
      const said = texts.map((text) => Buffer.from(text).toString('latin1'));
      expect(heard).toEqual(['begun', ...said, 'end']);
    };
    await assert(property(array(bytes), cuts, cuts, check));
  });

  test('is never more than it allows, and no nonsense makes it throw', async () => {
    const huge = Buffer.from([0, 0xff, 0xff, 0xff, 0xff]);
    const { push, heard, call } = called();
    push(headers(1));
    push(data(1, huge));
    call().write(NOTHING);
    push(data(1, message(NOTHING)));
    expect(heard).toEqual(['begun', 'refused']);
    const kinds = constantFrom(0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 200);
    const flags = integer({ min: 0, max: 255 });
    await assert(
      property(kinds, flags, uint8Array(), (kind, flag, payload) => {
        const server = called();
        server.push(headers(1));
        server.push(frameOf(kind, flag, 1, Buffer.from(payload)));
        expect(server.heard[0]).toBe('begun');
      }),
    );
  });

  test('keeps its order when messages are compressed, and while the handler pauses', async () => {
    const { push, heard, call } = called();
    push(headers(1, 4, [...REQUEST, ['grpc-encoding', 'gzip']]));
    const packed = message(gzipSync('two'));
    packed[0] = 1;
    push(data(1, Buffer.concat([message(Buffer.from('one')), packed])));
    push(data(1, message(Buffer.from('three'))));
    await until(() => heard.length === 4);
    call().pause();
    push(data(1, message(Buffer.from('four')), 1));
    expect(heard).toEqual(['begun', 'one', 'two', 'three']);
    call().resume();
    expect(heard).toEqual(['begun', 'one', 'two', 'three', 'four', 'end']);
  });
});

describe('a server that is asked for too much', () => {
  test('stops reading while its answers to pings and settings are not read', async () => {
    const { push, isPaused } = called(false);
    const pings = Buffer.concat(
      Array.from({ length: 1000 }, () => frameOf(6, 0, 0, Buffer.alloc(8))),
    );
    let sent = 0;
    for (; !isPaused() && sent < 2000; sent += 1) {
      push(pings);
      // Much at once is read in several turns.
      for (let turn = 0; turn < 100 && (turn === 0 || isPaused()); turn += 1) {
        await new Promise(setImmediate);
      }
    }
    expect(sent).toBeLessThan(2000);
    expect(sent).toBeGreaterThan(100);
  });

  test('has one stream for each connection of our own clients', () => {
    const { push, heard } = called();
    push(Buffer.concat([headers(1), headers(3)]));
    expect(heard).toEqual(['begun']);
  });

  test('writes frames of a size that the client accepts', async () => {
    const { push, written, call } = called();
    push(headers(1));
    await until(() => written.length === 1);
    call().write(Buffer.alloc(60_000));
    await until(() => Buffer.concat(written).length > 60_000);
    const sizes = framesOf(Buffer.concat(written)).filter(([type]) => type === FrameType.Data);
    expect(sizes.map(([, size]) => size)).toEqual([16_384, 16_384, 16_384, 60_005 - 3 * 16_384]);
  });

  test('opens the windows of a client that sends much', async () => {
    const { push, written } = called();
    push(headers(1));
    await until(() => written.length === 1);
    const large = message(Buffer.alloc(1024 * 1024));
    push(data(1, large.subarray(0, 600_000)));
    await until(() => written.length === 2);
    expect(written[1]!.toString('hex')).toMatch(
      /^0000040800(?:0{8})\w{8}0000040800(?:0{7}1)\w{8}$/,
    );
  });
});

/** Type and size of each frame. */
function framesOf(bytes: Buffer): [number, number][] {
  const frames: [number, number][] = [];
  for (let at = 0; at < bytes.length; at += 9 + bytes.readUIntBE(at, 3)) {
    frames.push([bytes[at + 3]!, bytes.readUIntBE(at, 3)]);
  }
  return frames;
}

/** Pieces of these sizes, again and again. */
function cut(bytes: Buffer, sizes: readonly number[]): Buffer[] {
  const parts: Buffer[] = [];
  for (let at = 0, index = 0; at < bytes.length; index += 1) {
    const size = sizes[index % sizes.length]!;
    parts.push(bytes.subarray(at, at + size));
    at += size;
  }
  return parts;
}
