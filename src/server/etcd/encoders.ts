import { Buffer } from 'node:buffer';

import { serializes } from '../../transport/methods.js';
import {
  DeleteRangeResponse,
  KVService,
  LeaseLeasesResponse,
  LeaseService,
  LeaseTimeToLiveResponse,
  PutResponse,
  RangeResponse,
  type ResponseOp,
  TxnResponse,
  WatchService,
} from '../../wire/gen/etcd/rpc.js';
import { asField, type List, type Piece } from './long-answer.js';
import { encodeWatch } from './streams/events.js';

/** Tags in `TxnResponse` and `ResponseOp`. */
const TAGS = {
  responses: 0x1a,
  responseRange: 0x0a,
  responsePut: 0x12,
  responseDeleteRange: 0x1a,
  responseTxn: 0x22,
} as const;

export type Answer = NonNullable<ResponseOp['response']>;

const encodeRange = serializes(RangeResponse);
const encodePut = serializes(PutResponse);
const encodeDelete = serializes(DeleteRangeResponse);
const encodeTxn = serializes(TxnResponse);
export const encodeLeases = serializes(LeaseLeasesResponse);
export const encodeTimeToLive = serializes(LeaseTimeToLiveResponse);

/** Faster encoders for the most frequent responses, and for those that may be encoded already. */
export const ENCODERS: Readonly<Record<string, (response: never) => Buffer>> = {
  [KVService.range.path]: unlessEncoded(encodeRange),
  [KVService.put.path]: unlessEncoded(encodePut),
  [KVService.deleteRange.path]: unlessEncoded(encodeDelete),
  [KVService.txn.path]: unlessEncoded(encodeTxn),
  [LeaseService.leaseLeases.path]: unlessEncoded(encodeLeases),
  [LeaseService.leaseTimeToLive.path]: unlessEncoded(encodeTimeToLive),
  [WatchService.watch.path]: encodeWatch,
};

function unlessEncoded<T>(encode: (response: T) => Buffer): (response: T) => Buffer {
  return (response) => (Buffer.isBuffer(response) ? response : encode(response));
}

/**
 * Encodes an answer whose keys `listOf` returns. Encoded messages that follow each other are one
 * message with the fields of all.
 */
export function piecesOf({ $case, value }: Answer, listOf: (response: object) => List): Piece[] {
  if ($case === 'responsePut') return [encodePut(value), listOf(value)];
  if ($case === 'responseRange') return [encodeRange(value), listOf(value)];
  if ($case === 'responseDeleteRange') return [encodeDelete(value), listOf(value)];
  const inner = value.responses.flatMap(({ response }) =>
    asField(TAGS.responses, asField(TAGS[response!.$case], piecesOf(response!, listOf))),
  );
  return [encodeTxn({ ...value, responses: [] }), ...inner];
}
