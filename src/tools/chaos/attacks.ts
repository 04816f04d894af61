import { Buffer } from 'node:buffer';

import type { Prng } from '../checkers/prng.js';
import {
  Flag,
  frameOf,
  FrameType,
  PREFACE,
  Setting,
  settingsOf,
  windowUpdate,
} from '../../transport/http2/frame.js';
import { encodeFields, type HeaderFields } from '../../transport/http2/hpack.js';
import { fileDescriptorSetBase64 } from '../../wire/gen/descriptors.js';
import { WatchService } from '../../wire/gen/etcd/rpc.js';
import { KeyValueServiceService } from '../../wire/gen/kvs/v1/kv.js';
import {
  METHODS,
  methodsOf,
  randomMethod,
  randomRequest,
  randomRequestText,
} from './etcd/attacks.js';

/** Returns the parts that one connection sends. `token`: of a user of etcd; '' without TLS. */
export type Attack = (random: Prng, token: string) => Buffer[];

const PATHS = methodsOf(fileDescriptorSetBase64).map(({ path }) => path);
const MOST_PARTS = 40;
const FRAME_BYTES = 16_384;
/** Limits of 32-bit and 64-bit fields, and of JavaScript's numbers. */
const EXTREMES = [0n, 1n, 127n, 2n ** 31n - 1n, 2n ** 32n, 2n ** 53n, 2n ** 63n, 2n ** 64n - 1n];
const REALS = [0, -0, -1, 5e-324, 1e308, Infinity, -Infinity, Number.NaN];
const HELLO = Buffer.concat([PREFACE, settingsOf([])]);

function randomBytes(random: Prng, most: number): Buffer {
  return Buffer.from(Array.from({ length: random.whole(0, most) }, () => random.whole(0, 255)));
}

function varint(value: bigint): Buffer {
  const bytes: number[] = [];
  let rest = value;
  for (; rest > 127n; rest >>= 7n) bytes.push(Number(rest & 127n) | 128);
  return Buffer.from([...bytes, Number(rest)]);
}

/** Returns a random protobuf message with existing fields and extreme values. */
function randomMessage(random: Prng, depth = 0): Buffer {
  const fields = Array.from({ length: random.whole(0, 8) }, () => {
    const tag = random.whole(1, 20) * 8;
    const kind = random.whole(0, 3);
    if (kind === 0) return Buffer.concat([varint(BigInt(tag)), varint(random.pick(EXTREMES))]);
    if (kind === 1) {
      const real = Buffer.alloc(8);
      real.writeDoubleLE(random.pick(REALS));
      return Buffer.concat([varint(BigInt(tag + 1)), real]);
    }
    const isNested = depth < 4 && kind === 2;
    const inside = isNested ? randomMessage(random, depth + 1) : randomBytes(random, 40);
    return Buffer.concat([varint(BigInt(tag + 2)), varint(BigInt(inside.length)), inside]);
  });
  return Buffer.concat(fields);
}

function request(random: Prng, stream: number): Buffer {
  const path = random.chance(0.05) ? '/a/b' : random.pick(PATHS);
  return headersOf(stream, path, random.chance(0.05) ? 'text/html' : 'application/grpc');
}

function headersOf(stream: number, path: string, type: string, more: HeaderFields = []): Buffer {
  const block = encodeFields([
    [':method', 'POST'],
    [':scheme', 'http'],
    [':path', path],
    [':authority', 'x'],
    ['te', 'trailers'],
    ['content-type', type],
    ...more,
  ]);
  return frameOf(FrameType.Headers, Flag.EndHeaders, stream, block);
}

function body(random: Prng, stream: number, message = randomMessage(random)): Buffer {
  return framesOf(stream, prefixed(message), random.chance(0.7));
}

function prefixed(message: Buffer): Buffer {
  const prefix = Buffer.alloc(5);
  prefix.writeUInt32BE(message.length, 1);
  return Buffer.concat([prefix, message]);
}

function framesOf(stream: number, content: Buffer, isWhole: boolean): Buffer {
  const frames: Buffer[] = [];
  for (let at = 0; at < content.length; at += FRAME_BYTES) {
    const flags = isWhole && at + FRAME_BYTES >= content.length ? Flag.EndStream : 0;
    frames.push(frameOf(FrameType.Data, flags, stream, content.subarray(at, at + FRAME_BYTES)));
  }
  return Buffer.concat(frames);
}

function parts(random: Prng, make: () => Buffer): Buffer[] {
  return Array.from({ length: random.whole(1, MOST_PARTS) }, make);
}

/** A key with a large value, which `greed` reads. */
export const LARGE_KEY = 'large';

/** Valid requests that take much time or memory. The sender may not read the answers. */
const GREED: readonly Attack[] = [
  (random, token) => {
    // A watcher of the empty range from `b` to `a`, which is refused without an operation.
    const one = prefixed(Buffer.from('0a060a0162120161', 'hex'));
    const flood = Buffer.alloc(one.length * random.whole(1, 50_000), one);
    const head = headersOf(1, WatchService.watch.path, 'application/grpc', [['token', token]]);
    return [HELLO, head, framesOf(1, flood, true)];
  },
  (random, token) => {
    const [start, repeated] = random.pick([
      ['', '{}'],
      ['{"a":', '['],
      ['{"ID":', '9'],
      ['{"value":"', '\\u0041'],
      ['{"success":[', '{},'],
    ] as const);
    return [jsonRequest(random, token, start + repeated.repeat(random.whole(1, 500_000)))];
  },
  (random) => {
    const key = Buffer.concat([Buffer.of(10, LARGE_KEY.length), Buffer.from(LARGE_KEY)]);
    const { get, scan, watch } = KeyValueServiceService;
    // An empty request scans all keys, and field 4 asks a watch for a snapshot of them.
    const [{ path }, message] = random.pick([
      [get, key],
      [scan, Buffer.alloc(0)],
      [watch, Buffer.of(32, 1)],
    ] as const);
    const gets = Array.from({ length: random.whole(1, 700) }, (_, at) => {
      const stream = 2 * at + 1;
      const head = headersOf(stream, path, 'application/grpc');
      return Buffer.concat([head, body(random, stream, message)]);
    });
    const window = random.pick([0, 65_535, 2 ** 31 - 1]);
    const open = windowUpdate(0, 2 ** 31 - 65_536);
    const updates = Array.from({ length: random.whole(0, 20_000) }, () => windowUpdate(0, 1));
    const hello = [PREFACE, settingsOf([[Setting.InitialWindowSize, window]])];
    return [Buffer.concat([...hello, ...(window > 0 ? [open] : []), ...gets, ...updates])];
  },
  (random) => {
    const field = ['x', 'y'.repeat(random.whole(0, 15_000))] as const;
    const requests = Array.from({ length: random.whole(1, 1000) }, (_, at) =>
      headersOf(2 * at + 1, random.pick(PATHS), 'application/grpc', [field]),
    );
    return [HELLO, ...requests];
  },
  (random) => {
    const bytes = Buffer.alloc(random.whole(1, 8 * 1024 * 1024));
    const head = Buffer.alloc(9);
    head.writeUIntBE(bytes.length + 1, 0, 3);
    head[3] = random.whole(0, 9);
    const direct = [PREFACE, settingsOf([[Setting.Direct, 1]])];
    return [Buffer.concat([...direct, request(random, 1)]), head, bytes];
  },
  (random) => {
    const repeated = Buffer.alloc(random.whole(1, 4) * 1024 * 1024);
    const tag = random.whole(1, 15) * 8 + 2;
    for (let at = 0; at < repeated.length; at += 2) repeated[at] = tag;
    return [HELLO, request(random, 1), framesOf(1, prefixed(repeated), true)];
  },
];

/** Returns a call of etcd's API: valid requests with extreme fields, or random ones. */
function etcdCall(random: Prng, stream: number, token: string): Buffer {
  const { path, input, takesStream } = randomMethod(random);
  const fields: HeaderFields = [
    ['token', random.chance(0.9) ? token : 'x'],
    ['hasleader', String(random.chance(0.2))],
  ];
  const message = (): Buffer =>
    prefixed(random.chance(0.8) ? randomRequest(random, input) : randomMessage(random));
  const content = Buffer.concat(takesStream ? parts(random, message) : [message()]);
  const head = headersOf(stream, path, 'application/grpc', fields);
  return Buffer.concat([head, framesOf(stream, content, random.chance(0.9))]);
}

const JSON_FIELDS = (
  'key range_end value name lease ID TTL limit revision start_revision sort_order target compare ' +
  'success request_put request_range request_txn create_request cancel_request __proto__'
).split(' ');

/** Returns JSON with the fields of etcd's requests, and values of any type. */
function randomJson(random: Prng, depth = 0): string {
  const kind = depth === 0 ? 0 : random.whole(depth < 4 ? 0 : 2, 5);
  const some = (make: () => string): string[] => Array.from({ length: random.whole(0, 3) }, make);
  const inner = (): string => randomJson(random, depth + 1);
  if (kind === 0) return `{${some(() => `"${random.pick(JSON_FIELDS)}":${inner()}`).join()}}`;
  if (kind === 1) return `[${some(inner).join()}]`;
  if (kind === 2) return `${random.pick(['', '-'])}${random.pick(EXTREMES)}`;
  if (kind === 3) return random.pick(['null', 'true', '1e999', '"\\ud800"', '"MOD"']);
  return `"${randomBytes(random, 40).toString('base64')}"`;
}

/** Returns a request to the JSON gateway over HTTP/1.1, which may be damaged. */
function jsonRequest(random: Prng, token: string, given?: string): Buffer {
  const { route, input } = randomMethod(random);
  const text =
    given ?? (random.chance(0.5) ? randomRequestText(random, input) : randomJson(random));
  const length = Buffer.byteLength(text);
  const framed = random.chance(0.5)
    ? `content-length: ${length}\r\n\r\n${text}`
    : `transfer-encoding: chunked\r\n\r\n${length.toString(16)}\r\n${text}\r\n0\r\n\r\n`;
  const target = random.chance(0.1) ? 'GET /health' : `POST ${route}`;
  const bytes = Buffer.from(`${target} HTTP/1.1\r\nauthorization: ${token}\r\n${framed}`);
  if (random.chance(0.1)) bytes[random.whole(0, bytes.length - 1)] = random.whole(0, 255);
  return bytes;
}

/** The methods that each attack calls over gRPC. A run begins with a call of each. */
export const CALLS: Readonly<Record<string, readonly string[]>> = {
  messages: PATHS,
  etcd: METHODS.map(({ path }) => path),
};

/** Returns an attack of one call with a random message. */
export function callOf(path: string): Attack {
  return (random, token) => [
    HELLO,
    headersOf(1, path, 'application/grpc', [['token', token]]),
    framesOf(1, prefixed(randomMessage(random)), true),
  ];
}

/** Attacks that any process on the network can run against a port, by name. */
export const ATTACKS: Readonly<Record<string, Attack>> = {
  bytes: (random) => parts(random, () => randomBytes(random, 2000)),
  frames: (random) => {
    const frame = (): Buffer =>
      frameOf(
        random.whole(0, 11),
        random.whole(0, 255),
        random.whole(0, 9),
        randomBytes(random, 100),
      );
    return [HELLO, ...parts(random, frame)];
  },
  /** Valid frames in any order. */
  order: (random) => {
    const number = Buffer.alloc(4);
    const makers: ((stream: number) => Buffer)[] = [
      (stream) => request(random, stream),
      (stream) => body(random, stream),
      (stream) => frameOf(FrameType.ResetStream, 0, stream, number),
      (stream) =>
        frameOf(FrameType.WindowUpdate, 0, random.pick([0, stream]), Buffer.of(0, 0, 9, 0)),
      () => frameOf(FrameType.Ping, 0, 0, Buffer.alloc(8)),
      () => settingsOf([[random.whole(1, 6), random.pick([0, 1, 16_384, 2 ** 31])]]),
    ];
    return [HELLO, ...parts(random, () => random.pick(makers)(random.whole(0, 9)))];
  },
  /** Regular calls with random messages. */
  messages: (random) => {
    let stream = -1;
    const call = (): Buffer => {
      stream += 2;
      return Buffer.concat([request(random, stream), body(random, stream)]);
    };
    return [HELLO, ...parts(random, call)];
  },
  etcd: (random, token) => {
    let stream = -1;
    return [HELLO, ...parts(random, () => etcdCall(random, (stream += 2), token))];
  },
  json: (random, token) => parts(random, () => jsonRequest(random, token)),
  greed: (random, token) => random.pick(GREED)(random, token),
};
