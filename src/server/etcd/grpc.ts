import type { Buffer } from 'node:buffer';

import { STATUS } from '../../transport/grpc/call-error.js';
import type { MethodDefinition, ServiceError } from '../../transport/grpc/handlers.js';
import type { Handler } from '../../transport/grpc/method.js';
import type { PartedMessage } from '../../transport/grpc/parted-message.js';
import type { StreamCall } from '../../transport/grpc/stream-call.js';
import type { UnaryCall } from '../../transport/grpc/unary-call.js';
import type { Listener } from '../../transport/listener.js';
import { scheduler } from '../../transport/scheduler.js';
import type { Identity } from '../../transport/security/identity.js';
import { ENCODERS } from './encoders.js';
import { ERRORS, EtcdError } from './errors.js';
import { EtcdCall, type Send } from './etcd-call.js';
import type { EtcdServer } from './etcd-server.js';
import { decodeRequest, ETCD_METHODS, type ServedMethod } from './methods.js';
import { AT_ONCE } from './streams/watch-stream.js';

/** Serves etcd's API over gRPC. */
export function addEtcdServices(listener: Listener, server: EtcdServer): void {
  const { requestBytes } = server.settings;
  for (const method of ETCD_METHODS) {
    const definition = {
      ...method,
      requestDeserialize: (bytes: Buffer) => decodeRequest(method, bytes, requestBytes),
      responseSerialize: ENCODERS[method.path] ?? method.responseSerialize,
    } as unknown as MethodDefinition;
    const serve = method.responseStream ? serveStream : serveUnary;
    const handler: Handler = (call, done) => serve(server, method, call as never, done);
    listener.addService({ definition }, { definition: handler }, rewordRefusal);
  }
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
  const send: Send<unknown> = ([message], written) =>
    void unary.answerInParts(message as PartedMessage, written!);
  call.run(method, request, send).then((response) => answer(null, response), answer);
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
    for (let count = 0; !call.cancelled;) {
      if (next instanceof EtcdError) throw next;
      if (next !== undefined) {
        // The backlogs of all streams would otherwise be one chain of promises (R1).
        if (!stream.hasBacklog) count = 0;
        else if (count++ % AT_ONCE === 0) await scheduler.turn(stream.memory);
        yield next;
        next = undefined;
        stream.resume();
      } else if (isRead) return;
      else await new Promise<void>((resolve) => (wake = resolve));
    }
  })();
}
