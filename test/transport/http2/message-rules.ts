// What a client may not send in messages and their fields (RFC 9113, section 8; RFC 7541), and what
// the server must answer. See `frame-rules.ts`.
import { Buffer } from 'node:buffer';

import { frameOf as frame, FrameType, Reason } from '../../../src/transport/http2/frame.js';
import { encodeFields, type HeaderFields } from '../../../src/transport/http2/hpack.js';
import { data, headers } from '../raw-client.js';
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
  WHOLE,
} from './rule.js';

const { Protocol, Compression } = Reason;
const fields = (more: HeaderFields, base = CHECK): Buffer => headers(1, [...base, ...more]);
const without = (name: string): HeaderFields => CHECK.filter((field) => field[0] !== name);
const block = (...values: number[]): Buffer =>
  frame(FrameType.Headers, WHOLE | END, 1, Buffer.concat([encodeFields(CHECK), bytes(...values)]));

export const MESSAGE_RULES: readonly Rule[] = [
  // Messages
  rule(
    '8.1',
    'a second HEADERS frame that does not end the stream',
    [open, headers(1, [['a', 'b']], WHOLE)],
    onStream(Protocol),
  ),
  rule(
    '8.1',
    'pseudo-header fields in trailers',
    [open, headers(1, [[':path', '/']])],
    onStream(Protocol),
  ),
  rule(
    '8.1.1',
    'less content than content-length says',
    [headers(1, [...CHECK, ['content-length', '7']], WHOLE), data(1, EMPTY_MESSAGE, END)],
    onStream(Protocol),
  ),
  rule(
    '8.1.1',
    'more content than content-length says',
    [headers(1, [...CHECK, ['content-length', '4']], WHOLE), data(1, EMPTY_MESSAGE)],
    onStream(Protocol),
  ),
  rule(
    '8.2.1',
    'capital letters in the name of a field',
    [fields([['Abc', 'd']])],
    onStream(Protocol),
  ),
  rule('8.2.1', 'a space in the name of a field', [fields([['a b', 'd']])], onStream(Protocol)),
  rule('8.2.1', 'a colon within the name of a field', [fields([['a:b', 'd']])], onStream(Protocol)),
  rule(
    '8.2.1',
    'a zero, a line feed or a carriage return in a value',
    [fields([['a', 'b\nc']])],
    onStream(Protocol),
  ),
  rule(
    '8.2.1',
    'a value that begins or ends with a space',
    [fields([['a', 'b ']])],
    onStream(Protocol),
  ),
  rule(
    '8.2.2',
    'fields that belong to a connection',
    [fields([['connection', 'keep-alive']])],
    onStream(Protocol),
  ),
  rule(
    '8.2.2',
    'TE with another value than "trailers"',
    [fields([['te', 'gzip']])],
    onStream(Protocol),
  ),
  rule(
    '8.3',
    'unknown pseudo-header fields',
    [fields([], [...CHECK.slice(0, 4), [':test', 'x'], ...CHECK.slice(4)])],
    onStream(Protocol),
  ),
  rule(
    '8.3',
    'pseudo-header fields of responses',
    [fields([], [[':status', '200'], ...CHECK])],
    onStream(Protocol),
  ),
  rule(
    '8.3',
    'pseudo-header fields after others',
    [fields([[':authority', 'x']], without(':authority'))],
    onStream(Protocol),
  ),
  rule(
    '8.3',
    'repeated pseudo-header fields',
    [fields([], [[':path', '/'], ...CHECK])],
    onStream(Protocol),
  ),
  rule(
    '8.3.1',
    'an empty :path',
    [fields([], [[':path', ''], ...without(':path')])],
    onStream(Protocol),
  ),
  rule('8.3.1', 'no :method', [fields([], without(':method'))], onStream(Protocol)),
  rule('8.3.1', 'no :scheme', [fields([], without(':scheme'))], onStream(Protocol)),
  rule('8.3.1', 'no :path', [fields([], without(':path'))], onStream(Protocol)),
  // RFC 7541
  rule('HPACK 2.3.3', 'an index beyond the table', [block(0xff, 0x20)], onConnection(Compression)),
  rule('HPACK 4.2', 'a size of the table within a block', [block(0x21)], onConnection(Compression)),
  rule(
    'HPACK 5.1',
    'a number without end',
    [block(0xff, ...Array.from({ length: 20 }, () => 0xff))],
    onConnection(Compression),
  ),
  rule(
    'HPACK 5.2',
    'Huffman code with more than 7 bits of padding',
    [block(0, 1, 0x61, 0x82, 0x1f, 0xff)],
    onConnection(Compression),
  ),
  rule(
    'HPACK 5.2',
    'Huffman code padded with zeros',
    [block(0, 1, 0x61, 0x81, 0x18)],
    onConnection(Compression),
  ),
  rule(
    'HPACK 5.2',
    'Huffman code with the end-of-string symbol',
    [block(0, 1, 0x61, 0x84, 0xff, 0xff, 0xff, 0xff)],
    onConnection(Compression),
  ),
  rule('HPACK 6.1', 'the index 0', [block(0x80)], onConnection(Compression)),
  rule(
    'HPACK 6.3',
    'a table larger than SETTINGS_HEADER_TABLE_SIZE',
    [frame(FrameType.Headers, WHOLE, 1, bytes(0x3f, 0xff, 0xff, 0x03))],
    onConnection(Compression),
  ),
];
