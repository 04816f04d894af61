// What a client may not do with frames and streams by RFC 9113, and what the server must answer.
// `conformance.test.ts` runs these rules.
import { Buffer } from 'node:buffer';

import {
  frameOf as frame,
  FrameType,
  LARGEST_WINDOW_BYTES,
  Reason,
  Setting,
  settingsOf,
  windowUpdate,
} from '../../../src/transport/http2/frame.js';
import { encodeFields } from '../../../src/transport/http2/hpack.js';
import { data, headers, requestFields, reset } from '../raw-client.js';
import {
  bytes,
  CHECK,
  EMPTY_MESSAGE,
  END,
  onConnection,
  onStream,
  open,
  type Rule,
  rule,
  WATCH,
  WHOLE,
} from './rule.js';

const { Protocol, FrameSize, FlowControl, StreamClosed, Compression, Calm } = Reason;
const NOTHING = Buffer.alloc(0);
const PADDED = 8;
const check = [headers(1, CHECK, WHOLE), data(1, EMPTY_MESSAGE, END)];
const watch = [headers(1, WATCH, WHOLE), data(1, EMPTY_MESSAGE, END)];

export const FRAME_RULES: readonly Rule[] = [
  // Frames
  rule('4.1', 'frames of unknown types are ignored', [frame(0xbb, 0, 0, bytes(1, 2))], 'continues'),
  rule(
    '4.1',
    'flags without a meaning are ignored',
    [frame(FrameType.Ping, 0xfe, 0, Buffer.alloc(8))],
    'continues',
  ),
  rule(
    '4.1',
    'the reserved bit is ignored',
    [frame(FrameType.Ping, 0, 2 ** 31, Buffer.alloc(8))],
    'continues',
  ),
  rule(
    '4.2',
    'frames of 16,384 bytes are accepted',
    [open, data(1, Buffer.concat([EMPTY_MESSAGE, Buffer.alloc(16_379)]))],
    'continues',
  ),
  rule(
    '4.2',
    'a frame larger than SETTINGS_MAX_FRAME_SIZE',
    [open, data(1, Buffer.alloc(16_385))],
    onConnection(FrameSize),
  ),
  rule(
    '4.2',
    'a field block in a frame that is too large',
    [frame(FrameType.Headers, WHOLE, 1, Buffer.alloc(16_385))],
    onConnection(FrameSize),
  ),
  rule(
    '4.3',
    'a field block that cannot be decoded',
    [frame(FrameType.Headers, WHOLE, 1, bytes(0x40))],
    onConnection(Compression),
  ),
  rule(
    '4.3',
    'another frame within a field block',
    [headers(1, CHECK, 0), frame(FrameType.Priority, 0, 1, Buffer.alloc(5))],
    onConnection(Protocol),
  ),
  rule(
    '4.3',
    'a frame of another stream within a field block',
    [headers(1, CHECK, 0), headers(3, CHECK)],
    onConnection(Protocol),
  ),
  // Streams
  rule('5.1', 'idle: DATA', [data(1, NOTHING)], onConnection(Protocol)),
  rule('5.1', 'idle: RST_STREAM', [reset(1)], onConnection(Protocol)),
  rule('5.1', 'idle: WINDOW_UPDATE', [windowUpdate(1, 10)], onConnection(Protocol)),
  rule(
    '5.1',
    'idle: PRIORITY is accepted',
    [frame(FrameType.Priority, 0, 1, Buffer.alloc(5))],
    'continues',
  ),
  rule('5.1', 'half-closed (remote): DATA', [...watch, data(1, NOTHING)], onStream(StreamClosed)),
  rule(
    '5.1',
    'half-closed (remote): HEADERS',
    [...watch, headers(1, WATCH)],
    onStream(StreamClosed),
  ),
  rule(
    '5.1',
    'half-closed (remote): WINDOW_UPDATE and PRIORITY are accepted',
    [...watch, windowUpdate(1, 10), frame(FrameType.Priority, 0, 1, Buffer.alloc(5))],
    'continues',
  ),
  rule(
    '5.1',
    'closed by RST_STREAM of the client: DATA',
    [open, reset(1), data(1, NOTHING)],
    onConnection(StreamClosed),
  ),
  rule(
    '5.1',
    'closed by RST_STREAM of the client: HEADERS',
    [open, reset(1), headers(1, WATCH)],
    onConnection(StreamClosed),
  ),
  rule('5.1', 'closed by both sides: DATA', [data(1, NOTHING)], onConnection(StreamClosed), check),
  rule(
    '5.1',
    'closed by both sides: HEADERS',
    [headers(1, CHECK)],
    onConnection(StreamClosed),
    check,
  ),
  rule(
    '5.1',
    'closed: WINDOW_UPDATE, RST_STREAM and PRIORITY are accepted',
    [windowUpdate(1, 10), reset(1), frame(FrameType.Priority, 0, 1, Buffer.alloc(5))],
    'continues',
    check,
  ),
  rule(
    '5.1',
    'closed by the server: DATA and trailers that were on their way are dropped',
    [data(1, EMPTY_MESSAGE), headers(1, [['a', 'b']])],
    'continues',
    [headers(1, requestFields('/not/served'), WHOLE)],
  ),
  rule(
    '5.1.1',
    'a client begins a stream with an even number',
    [headers(2, CHECK)],
    onConnection(Protocol),
  ),
  rule(
    '5.1.1',
    'a stream with a lower number than the last',
    [headers(5, CHECK), headers(3, CHECK)],
    onConnection(Protocol),
  ),
  rule(
    '5.5',
    'a frame of an extension within a field block',
    [headers(1, CHECK, 0), frame(0xbb, 0, 1, NOTHING)],
    onConnection(Protocol),
  ),
  // Frame definitions
  rule('6.1', 'DATA of stream 0', [data(0, NOTHING)], onConnection(Protocol)),
  rule(
    '6.1',
    'DATA with more padding than payload',
    [open, data(1, bytes(4, 0, 0, 0), PADDED)],
    onConnection(Protocol),
  ),
  rule('6.2', 'HEADERS of stream 0', [headers(0, CHECK)], onConnection(Protocol)),
  rule(
    '6.2',
    'HEADERS with more padding than payload',
    [frame(FrameType.Headers, WHOLE | PADDED, 1, bytes(9, 0x82))],
    onConnection(Protocol),
  ),
  rule(
    '6.2',
    'HEADERS with padding and priority are accepted',
    [
      frame(
        FrameType.Headers,
        0x2d,
        1,
        Buffer.concat([bytes(2, 0, 0, 0, 0, 9), encodeFields(CHECK), bytes(0, 0)]),
      ),
    ],
    'continues',
  ),
  rule(
    '6.2',
    'HEADERS too short for the priority that they name',
    [frame(FrameType.Headers, 0x24, 1, bytes(0, 0))],
    onConnection(FrameSize),
  ),
  rule(
    '6.3',
    'PRIORITY of stream 0',
    [frame(FrameType.Priority, 0, 0, Buffer.alloc(5))],
    onConnection(Protocol),
  ),
  rule(
    '6.3',
    'PRIORITY of another length than 5',
    [open, frame(FrameType.Priority, 0, 1, Buffer.alloc(4))],
    onStream(FrameSize),
  ),
  rule('6.4', 'RST_STREAM of stream 0', [reset(0)], onConnection(Protocol)),
  rule(
    '6.4',
    'RST_STREAM of another length than 4',
    [open, frame(FrameType.ResetStream, 0, 1, Buffer.alloc(3))],
    onConnection(FrameSize),
  ),
  rule(
    '6.5',
    'SETTINGS with ACK and a payload',
    [frame(FrameType.Settings, 1, 0, Buffer.alloc(6))],
    onConnection(FrameSize),
  ),
  rule(
    '6.5',
    'SETTINGS on a stream other than 0',
    [frame(FrameType.Settings, 0, 1, NOTHING)],
    onConnection(Protocol),
  ),
  rule(
    '6.5',
    'SETTINGS of a length that is no multiple of 6',
    [frame(FrameType.Settings, 0, 0, Buffer.alloc(3))],
    onConnection(FrameSize),
  ),
  rule(
    '6.5.2',
    'SETTINGS_ENABLE_PUSH is neither 0 nor 1',
    [settingsOf([[Setting.EnablePush, 2]])],
    onConnection(Protocol),
  ),
  rule(
    '6.5.2',
    'SETTINGS_INITIAL_WINDOW_SIZE above 2³¹ − 1',
    [settingsOf([[Setting.InitialWindowSize, 2 ** 31]])],
    onConnection(FlowControl),
  ),
  rule(
    '6.5.2',
    'SETTINGS_MAX_FRAME_SIZE below 2¹⁴',
    [settingsOf([[Setting.MaxFrameSize, 16_383]])],
    onConnection(Protocol),
  ),
  rule(
    '6.5.2',
    'SETTINGS_MAX_FRAME_SIZE above 2²⁴ − 1',
    [settingsOf([[Setting.MaxFrameSize, 2 ** 24]])],
    onConnection(Protocol),
  ),
  rule('6.5.2', 'unknown settings are ignored', [settingsOf([[0xff, 1]])], 'continues'),
  rule(
    '6.6',
    'PUSH_PROMISE from a client',
    [
      open,
      frame(
        FrameType.PushPromise,
        WHOLE,
        1,
        Buffer.concat([bytes(0, 0, 0, 2), encodeFields(CHECK)]),
      ),
    ],
    onConnection(Protocol),
  ),
  rule(
    '6.7',
    'PING on a stream other than 0',
    [frame(FrameType.Ping, 0, 1, Buffer.alloc(8))],
    onConnection(Protocol),
  ),
  rule(
    '6.7',
    'PING of another length than 8',
    [frame(FrameType.Ping, 0, 0, Buffer.alloc(6))],
    onConnection(FrameSize),
  ),
  rule(
    '6.8',
    'GOAWAY on a stream other than 0',
    [frame(FrameType.GoAway, 0, 1, Buffer.alloc(8))],
    onConnection(Protocol),
  ),
  rule(
    '6.8',
    'GOAWAY too short for its fields',
    [frame(FrameType.GoAway, 0, 0, Buffer.alloc(7))],
    onConnection(FrameSize),
  ),
  rule(
    '6.9',
    'WINDOW_UPDATE of 0 bytes for the connection',
    [windowUpdate(0, 0)],
    onConnection(Protocol),
  ),
  rule(
    '6.9',
    'WINDOW_UPDATE of 0 bytes for a stream',
    [open, windowUpdate(1, 0)],
    onStream(Protocol),
  ),
  rule(
    '6.9',
    'WINDOW_UPDATE of another length than 4',
    [frame(FrameType.WindowUpdate, 0, 0, Buffer.alloc(3))],
    onConnection(FrameSize),
  ),
  rule(
    '6.9.1',
    'a window of the connection above 2³¹ − 1',
    [windowUpdate(0, LARGEST_WINDOW_BYTES)],
    onConnection(FlowControl),
  ),
  rule(
    '6.9.1',
    'a window of a stream above 2³¹ − 1',
    [open, windowUpdate(1, LARGEST_WINDOW_BYTES)],
    onStream(FlowControl),
  ),
  rule(
    '6.9.2',
    'settings that make a window larger than 2³¹ − 1',
    [
      open,
      windowUpdate(1, 65_535),
      settingsOf([[Setting.InitialWindowSize, LARGEST_WINDOW_BYTES]]),
    ],
    onConnection(FlowControl),
  ),
  rule(
    '6.10',
    'CONTINUATION without a field block before it',
    [open, frame(FrameType.Continuation, WHOLE, 1, NOTHING)],
    onConnection(Protocol),
  ),
  rule(
    '6.10',
    'CONTINUATION of stream 0',
    [headers(1, CHECK, 0), frame(FrameType.Continuation, WHOLE, 0, NOTHING)],
    onConnection(Protocol),
  ),
  rule(
    '6.10',
    'several CONTINUATION frames are accepted',
    [
      headers(1, CHECK, END),
      frame(FrameType.Continuation, 0, 1, encodeFields([['a', 'b']])),
      frame(FrameType.Continuation, WHOLE, 1, NOTHING),
    ],
    'continues',
  ),
  rule(
    '10.5',
    'a field block that never ends',
    [
      headers(1, CHECK, 0),
      ...Array.from({ length: 30 }, () => frame(FrameType.Continuation, 0, 1, NOTHING)),
    ],
    onConnection(Calm),
  ),
];
