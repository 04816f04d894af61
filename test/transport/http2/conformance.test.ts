// Promise R1: every violation of RFC 9113 ends in the error that it names, and in nothing else.
import { Buffer } from 'node:buffer';

import { describe, expect, test } from '@jest/globals';

import {
  Flag,
  frameOf,
  FrameType,
  PREFACE,
  Reason,
  Setting,
  settingsOf,
  windowUpdate,
} from '../../../src/transport/http2/frame.js';
import { EXCHANGE, KEY_VALUE_METHODS } from '../../../src/transport/methods.js';
import type { FrameCall } from '../../../src/transport/streams/frame-call.js';
import { data, headers, message, type RawClient, rawClient, requestFields } from '../raw-client.js';
import { listen, until } from '../support.js';
import { FRAME_RULES } from './frame-rules.js';
import { MESSAGE_RULES } from './message-rules.js';
import type { Outcome } from './rule.js';

const RULES = [...FRAME_RULES, ...MESSAGE_RULES];
const PING = Buffer.from('whatever');
const CHECK = requestFields('/grpc.health.v1.Health/Check');

async function answers(client: RawClient): Promise<boolean> {
  client.send(frameOf(FrameType.Ping, 0, 0, PING));
  return (await client.find(({ payload }) => payload.equals(PING))) !== null;
}

async function expectOutcome(client: RawClient, outcome: Outcome): Promise<void> {
  if (outcome === 'continues') {
    expect(await answers(client)).toBe(true);
    expect(client.frames.filter(({ type }) => type === FrameType.GoAway)).toEqual([]);
    return;
  }
  const isGoodbye = 'connection' in outcome;
  const wanted = isGoodbye ? FrameType.GoAway : FrameType.ResetStream;
  const stream = isGoodbye ? 0 : (outcome.id ?? 1);
  const end = await client.find((frame) => frame.type === wanted && frame.stream === stream);
  const reason = end?.payload.readUInt32BE(isGoodbye ? 4 : 0);
  expect(reason).toBe(isGoodbye ? outcome.connection : outcome.stream);
  if (isGoodbye) await until(() => client.isClosed);
  else expect(await answers(client)).toBe(true);
}

describe('a client that breaks a rule meets the error that the standard names:', () => {
  test.each(RULES)('§$section $rule', async ({ answered, send, outcome }) => {
    const client = await rawClient(await listen(() => undefined));
    if (answered !== undefined) {
      client.send(...answered);
      const isLast = (flags: number): boolean => (flags & Flag.EndStream) !== 0;
      await client.find(({ type, flags }) => type === FrameType.Headers && isLast(flags));
    }
    client.send(...send);
    await expectOutcome(client, outcome);
  });

  test('§5.1.2 more streams than the one of a direct connection', async () => {
    const hello = settingsOf([[Setting.Direct, 1]]);
    const client = await rawClient(await listen(() => undefined), hello);
    client.send(headers(1, CHECK, Flag.EndHeaders), headers(3, CHECK, Flag.EndHeaders));
    await expectOutcome(client, { stream: Reason.Refused, id: 3 });
  });

  test('§3.4 the preface and the first SETTINGS are missing', async () => {
    const address = await listen(() => undefined);
    const client = await rawClient(address, frameOf(FrameType.Ping, 0, 0, PING));
    await expectOutcome(client, { connection: Reason.Protocol });
    const other = await rawClient(address, settingsOf([]), Buffer.from('GET / HTTP/1.1\r\n\r\n'));
    await expectOutcome(other, { connection: Reason.Protocol });
    expect(PREFACE).toHaveLength(24);
  });
});

describe('the server keeps the rules itself:', () => {
  test('§6.5.3 settings are acknowledged, §6.7 pings are answered once', async () => {
    const client = await rawClient(await listen(() => undefined));
    const isAck = (type: number, flags: number): boolean => (flags & Flag.Ack) !== 0 && type !== 0;
    expect(await client.find(({ type, flags }) => type === 4 && isAck(type, flags))).not.toBe(null);
    expect(client.frames[0]).toMatchObject({ type: FrameType.Settings, flags: 0 });
    client.send(frameOf(FrameType.Ping, Flag.Ack, 0, Buffer.from('answered')));
    expect(await answers(client)).toBe(true);
    expect(client.frames.filter(({ type }) => type === FrameType.Ping)).toHaveLength(1);
  });

  test('§6.9 no more is sent than the windows allow, also when they shrink below zero', async () => {
    const hello = settingsOf([[Setting.InitialWindowSize, 3]]);
    const client = await rawClient(await listen(() => undefined), hello);
    client.send(headers(1, CHECK, Flag.EndHeaders), data(1, message(Buffer.alloc(0)), 1));
    const sent = (): number =>
      client.frames.reduce((sum, { type, payload }) => sum + (type === 0 ? payload.length : 0), 0);
    await until(() => sent() === 3);
    client.send(settingsOf([[Setting.InitialWindowSize, 1]]), windowUpdate(1, 2));
    expect(await answers(client)).toBe(true);
    expect(sent()).toBe(3);
    client.send(windowUpdate(1, 1));
    await until(() => sent() === 4);
    client.send(settingsOf([[Setting.InitialWindowSize, 100]]));
    const isLast = (flags: number): boolean => (flags & Flag.EndStream) !== 0;
    expect(await client.find(({ flags, stream }) => stream === 1 && isLast(flags))).not.toBe(null);
  });

  test('§6.9.1 a client that sends more than its window is reset', async () => {
    const handlers = { exchange: (call: FrameCall) => call.pause() };
    const client = await rawClient(
      await listen((listener) => listener.addService(KEY_VALUE_METHODS, handlers)),
    );
    client.send(headers(1, requestFields(EXCHANGE.path), Flag.EndHeaders));
    const part = data(1, Buffer.alloc(16_384));
    for (let sent = 0; sent < 16; sent += 1) client.send(part);
    expect(await answers(client)).toBe(true);
    expect(client.frames.filter(({ stream }) => stream === 1)).toEqual([]);
    client.send(part);
    await expectOutcome(client, { stream: Reason.FlowControl });
  });
});
