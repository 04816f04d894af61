import { Buffer } from 'node:buffer';
import { setImmediate as nextTurn } from 'node:timers/promises';

import type { MethodDefinition, ServiceError } from '@grpc/grpc-js';

import { STATUS } from '../../transport/grpc/call-error.js';
import type { Handler } from '../../transport/grpc/method.js';
import type { StreamCall } from '../../transport/grpc/stream-call.js';
import type { UnaryCall } from '../../transport/grpc/unary-call.js';
import type { Listener } from '../../transport/listener.js';
import { serializes } from '../../transport/methods.js';
import type { Identity } from '../../transport/security/identity.js';
import {
  DeleteRangeResponse,
  KVService,
  PutResponse,
  RangeResponse,
  TxnResponse,
  WatchService,
} from '../../wire/gen/etcd/rpc.js';
import { ERRORS, EtcdError } from './errors.js';
import { EtcdCall, type Send } from './etcd-call.js';
import type { EtcdServer } from './etcd-server.js';
import { decodeRequest, ETCD_METHODS, type ServedMethod } from './methods.js';
import { encodeWatch } from './streams/events.js';

/** Keys of an answer that are encoded in one turn of the event loop. */
const SLICE_KEYS = 4096;
const encodeRange = serializes(RangeResponse);
/** Faster encoders for the most frequent responses. */
const ENCODERS: Readonly<Record<string, (response: never) => Buffer>> = {
  [KVService.range.path]: (response: RangeResponse | Buffer) =>
    Buffer.isBuffer(response) ? response : encodeRange(response),
  [KVService.put.path]: serializes(PutResponse),
  [KVService.deleteRange.path]: serializes(DeleteRangeResponse),
  [KVService.txn.path]: serializes(TxnResponse),
  [WatchService.watch.path]: encodeWatch,
};

/** Serves etcd's API over gRPC. */
export function addEtcdServices(listener: Listener, server: EtcdServer): void {
  const { requestBytes } = server.settings;
  for (const method of ETCD_METHODS) {
    const definition = {
      ...method,
      requestDeserialize: (bytes: Buffer) => decodeRequest(method, bytes, requestBytes),
      responseSerialize: ENCODERS[method.path] ?? method.responseSerialize,
    } as unknown as MethodDefinition<unknown, unknown>;
    const serve = method.responseStream ? serveStream : serveUnary;
    const served = method.path === KVService.range.path ? inSlices(method) : method;
    const handler: Handler = (call, done) => serve(server, served, call as never, done);
    listener.addService({ definition }, { definition: handler }, rewordRefusal);
  }
}

/**
 * Encodes the answer to a long range in several turns, so that heartbeats are not late. Encoded
 * messages that follow each other are one message with the elements of all.
 */
function inSlices(method: ServedMethod): ServedMethod {
  const handle: ServedMethod['handle'] = async (call, request, send) => {
    const response = (await method.handle(call, request, send)) as RangeResponse;
    const { kvs } = response;
    if (kvs.length <= SLICE_KEYS) return response;
    const parts = [encodeRange({ ...response, kvs: [] })];
    for (let at = 0; at < kvs.length; at += SLICE_KEYS) {
      const slice = kvs.slice(at, at + SLICE_KEYS);
      parts.push(encodeRange({ header: undefined, kvs: slice, more: false, count: 0 }));
      await nextTurn();
    }
    return Buffer.concat(parts);
  };
  return { ...method, handle };
}

/** Returns etcd's form of a refusal by the guard. Clients authenticate again after the last two. */
export function rewordRefusal({ code }: Partial<ServiceError>, sender: Identity): EtcdError {
  if (code === STATUS.PERMISSION_DENIED) return ERRORS.permissionDenied;
  return sender.tokenHash === undefined ? ERRORS.noUser : ERRORS.invalidToken;
}

type Done = Parameters<Handler>[1];

function serveUnary(
  server: EtcdServer,
  method: ServedMethod,
  unary: UnaryCall,
  answer: Done,
): void {
  const { request } = unary;
  if (request instanceof EtcdError) {
    answer(request);
    return;
  }
  const call = new EtcdCall(server, unary);
  unary.onCancelled = () => call.end(ERRORS.cancelled);
  call.run(method, request).then((response) => answer(null, response), answer);
}

function serveStream(
  server: EtcdServer,
  method: ServedMethod,
  stream: StreamCall,
  answer: Done,
): void {
  const { request, quota } = stream;
  const isRefused = (quota?.admit() ?? null) !== null;
  if (request instanceof EtcdError || isRefused) {
    answer(isRefused ? ERRORS.tooManyRequests : (request as EtcdError));
    return;
  }
  const call = new EtcdCall(server, stream);
  for (const event of ['cancelled', 'error']) stream.on(event, () => call.end(ERRORS.cancelled));
  const send: Send<unknown> = (responses, written) => stream.writeAll(responses, written);
  const input = method.requestStream ? requestsOf(stream, call) : request;
  call.run(method, input, send).then(() => answer(null), answer);
}

/** Yields each request when the handler wants one. The stream counts those that wait. */
function requestsOf(stream: StreamCall, call: EtcdCall): AsyncIterable<unknown> {
  let next: unknown;
  let isRead = false;
  let wake: (() => void) | undefined;
  stream.on('data', (request: unknown) => {
    next = request;
    stream.pause(false);
    wake?.();
  });
  stream.on('end', () => {
    isRead = true;
    wake?.();
  });
  return (async function* () {
    call.signal.addEventListener('abort', () => wake?.());
    while (!call.cancelled) {
      if (next instanceof EtcdError) throw next;
      if (next !== undefined) {
        yield next;
        next = undefined;
        stream.resume();
      } else if (isRead) return;
      else await new Promise<void>((resolve) => (wake = resolve));
    }
  })();
}
