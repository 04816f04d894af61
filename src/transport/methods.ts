import { Buffer } from 'node:buffer';

import { BinaryWriter } from '@bufbuild/protobuf/wire';

import {
  DeleteResponse,
  GetResponse,
  KeyValueServiceService,
  SetResponse,
} from '../wire/gen/kvs/v1/kv.js';
import { PeerServiceService, type SendResponse } from '../wire/gen/kvs/v1/peer.js';
import type { FrameCall } from './streams/frame-call.js';
import type { Done, Handlers, MethodDefinition, ServiceDefinition } from './grpc/handlers.js';

/** A server to which gRPC services can be added. */
export interface ServiceHost {
  /** `handlers`: by method name. Methods without a handler are not served. */
  addService(service: ServiceDefinition, handlers: object): void;
}

const raw = (bytes: Buffer): Buffer => bytes;

/** `Exchange` with frames as bytes: `wire/exchange-codec.ts` writes and reads them. */
export const EXCHANGE: MethodDefinition<Buffer, Buffer> = {
  ...KeyValueServiceService.exchange,
  requestSerialize: raw,
  requestDeserialize: raw,
  responseSerialize: raw,
  responseDeserialize: raw,
};

/** `Send` with frames as bytes: `wire/peer-codec.ts` writes and reads them. */
export const SEND: MethodDefinition<Buffer, SendResponse> = {
  ...PeerServiceService.send,
  requestSerialize: raw,
  requestDeserialize: raw,
};

/** Encoder of a generated message. */
interface Encoding<T> {
  encode(message: T, writer: BinaryWriter): BinaryWriter;
}

/** Reused, because creating a writer takes longer than encoding a small message. */
let writer = new BinaryWriter();
/** A writer keeps the memory of its largest message, so it is replaced after a larger one. */
const KEPT_BYTES = 1024 * 1024;

/** Returns a faster encoder than the one in the generated definition of a method. */
export function serializes<T>(encoding: Encoding<T>): (message: T) => Buffer {
  return (message) => {
    try {
      const { buffer, byteOffset, length } = encoding.encode(message, writer).finish();
      if (length > KEPT_BYTES) writer = new BinaryWriter();
      return Buffer.from(buffer, byteOffset, length);
    } catch (error) {
      // Discards the bytes that the writer holds after a failure.
      writer = new BinaryWriter();
      throw error;
    }
  };
}

const { get, set, delete: remove } = KeyValueServiceService;

/** Unary calls for clients of other languages. The most frequent answers have a fast encoder. */
export const KEY_VALUE_METHODS = {
  ...KeyValueServiceService,
  get: { ...get, responseSerialize: serializes(GetResponse) },
  set: { ...set, responseSerialize: serializes(SetResponse) },
  delete: { ...remove, responseSerialize: serializes(DeleteResponse) },
  exchange: EXCHANGE,
};
export const PEER_METHODS = { ...PeerServiceService, send: SEND };

/** Handlers of `PEER_METHODS`. */
export type PeerHandlers = {
  send: (call: FrameCall, done: Done<SendResponse>) => void;
  identify?: Handlers<typeof PeerServiceService>['identify'];
};
