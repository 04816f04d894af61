import { Buffer } from 'node:buffer';
import { setImmediate as nextTurn } from 'node:timers/promises';

import { BinaryWriter, WireType } from '@bufbuild/protobuf/wire';

import { serializes } from '../../transport/methods.js';
import type { KeyValue } from '../../wire/gen/etcd/mvcc.js';
import {
  DeleteRangeResponse,
  KVService,
  PutResponse,
  RangeResponse,
  type ResponseOp,
  TxnResponse,
  WatchService,
} from '../../wire/gen/etcd/rpc.js';
import type { Runnable } from './etcd-call.js';
import { encodeWatch } from './streams/events.js';

/** Keys of an answer that are encoded in one turn of the event loop. */
export const SLICE_KEYS = 4096;
/** Field numbers in `TxnResponse` and `ResponseOp`. */
const FIELDS = {
  responses: 3,
  responseRange: 1,
  responsePut: 2,
  responseDeleteRange: 3,
  responseTxn: 4,
} as const;

type Answer = NonNullable<ResponseOp['response']>;

/** The methods whose answers may have any number of keys. */
const SLICED: Readonly<Record<string, Answer['$case']>> = {
  [KVService.range.path]: 'responseRange',
  [KVService.deleteRange.path]: 'responseDeleteRange',
  [KVService.txn.path]: 'responseTxn',
};

const encodeRange = serializes(RangeResponse);
const encodePut = serializes(PutResponse);
const encodeDelete = serializes(DeleteRangeResponse);
const encodeTxn = serializes(TxnResponse);

/** Faster encoders for the most frequent responses. */
export const ENCODERS: Readonly<Record<string, (response: never) => Buffer>> = {
  [KVService.range.path]: unlessEncoded(encodeRange),
  [KVService.put.path]: encodePut,
  [KVService.deleteRange.path]: unlessEncoded(encodeDelete),
  [KVService.txn.path]: unlessEncoded(encodeTxn),
  [WatchService.watch.path]: encodeWatch,
};

function unlessEncoded<T>(encode: (response: T) => Buffer): (response: T) => Buffer {
  return (response) => (Buffer.isBuffer(response) ? response : encode(response));
}

/** Makes a method encode an answer with many keys in several turns, so heartbeats are not late. */
export function withSlicedAnswer<Method extends Runnable & { readonly path: string }>(
  method: Method,
): Method {
  const $case = SLICED[method.path];
  if ($case === undefined) return method;
  const handle: Runnable['handle'] = async (call, request, send) => {
    const answer = { $case, value: await method.handle(call, request, send) } as Answer;
    return keysIn(answer) <= SLICE_KEYS ? answer.value : Buffer.concat(await partsOf(answer));
  };
  return { ...method, handle };
}

function keysIn({ $case, value }: Answer): number {
  if ($case === 'responseRange') return value.kvs.length;
  if ($case === 'responseDeleteRange') return value.prevKvs.length;
  if ($case === 'responsePut') return 0;
  return value.responses.reduce((sum, { response }) => sum + keysIn(response!), 0);
}

/** Encoded messages that follow each other are one message with the elements of all. */
async function partsOf({ $case, value }: Answer): Promise<Uint8Array[]> {
  if ($case === 'responsePut') return [encodePut(value)];
  if ($case === 'responseRange') {
    const rest = await inSlices(value.kvs, (kvs) =>
      encodeRange({ header: undefined, kvs, more: false, count: 0 }),
    );
    return [encodeRange({ ...value, kvs: [] }), ...rest];
  }
  if ($case === 'responseDeleteRange') {
    const rest = await inSlices(value.prevKvs, (prevKvs) =>
      encodeDelete({ header: undefined, prevKvs, deleted: 0 }),
    );
    return [encodeDelete({ ...value, prevKvs: [] }), ...rest];
  }
  const parts: Uint8Array[] = [encodeTxn({ ...value, responses: [] })];
  for (const { response } of value.responses) {
    const inner = asField(FIELDS[response!.$case], await partsOf(response!));
    parts.push(...asField(FIELDS.responses, inner));
  }
  return parts;
}

async function inSlices(kvs: KeyValue[], encode: (kvs: KeyValue[]) => Buffer): Promise<Buffer[]> {
  const parts: Buffer[] = [];
  for (let at = 0; at < kvs.length; at += SLICE_KEYS) {
    parts.push(encode(kvs.slice(at, at + SLICE_KEYS)));
    await nextTurn();
  }
  return parts;
}

function asField(number: number, parts: readonly Uint8Array[]): Uint8Array[] {
  const bytes = parts.reduce((sum, { length }) => sum + length, 0);
  const head = new BinaryWriter().tag(number, WireType.LengthDelimited).uint32(bytes).finish();
  return [head, ...parts];
}
