import { Semaphore } from '../../../transport/fair-queue.js';
import { STATUS } from '../../../transport/grpc/call-error.js';
import { deadlineOf } from '../../../transport/grpc/method.js';
import { type HeaderField, type HeaderFields, valueOf } from '../../../transport/http2/hpack.js';
import type { RequestHead } from '../../../transport/http2/request-head.js';
import type { CallStream, StreamOwner } from '../../../transport/http2/stream.js';
import { type HttpGateway, IGNORES } from '../../../transport/listener.js';
import { BEARER } from '../../../transport/security/guard.js';
import { ETCD_VERSION } from '../settings.js';
import { NO_TRAILERS, sendHead, sendText } from '../../../transport/http-answers.js';
import type { Signpost } from '../../../transport/signpost.js';
import { errorText } from './answers.js';
import { JsonCall } from './call.js';
import type { JsonCodec } from './codec.js';
import { type Checks, PROBE_PATHS, sendProbe } from './probes.js';
import { ROUTES } from './routes.js';

/** Older clients, such as etcd3gw 2.0, use the earlier prefixes unless they are configured. */
const PREFIX = /^\/v3(?:alpha|beta)?\//;
const METADATA = 'grpc-metadata-';
const VERSION = JSON.stringify({
  etcdserver: ETCD_VERSION,
  etcdcluster: ETCD_VERSION.replace(/\d+$/, '0'),
});

export interface JsonGatewayOptions {
  readonly checks: Checks;
  /** Returns true if requests may have this Host header. */
  readonly acceptsHost: (header: string | undefined) => boolean;
  /** See `EtcdSettings.jsonCalls`. */
  readonly mostCalls: number;
  readonly signpost?: Signpost;
}

/** Returns etcd's JSON gateway: `/version`, the probes, and each gRPC method below `/v3/`. */
export function jsonGateway(options: JsonGatewayOptions): HttpGateway {
  let codecs: Promise<{ codecOf(path: string): JsonCodec }> | null = null;
  // Only users of the view and of certificates have a name here.
  const semaphores = new Map<string, Semaphore>();
  const semaphoreOf = (user: string): Semaphore => {
    if (!semaphores.has(user)) semaphores.set(user, new Semaphore(options.mostCalls || Infinity));
    return semaphores.get(user)!;
  };
  return (stream, head, call) => {
    const objection = objectionTo(head.fields, options);
    if (objection !== '') return refuse(stream, head, 403, STATUS.PERMISSION_DENIED, objection);
    const [path = '', query] = head.path.split('?', 2);
    if (path === '/version' || PROBE_PATHS.has(path)) {
      if (head.method !== 'GET') return refuse(stream, head, 405, STATUS.UNIMPLEMENTED, 'use GET');
      if (path === '/version') sendText(stream, 200, VERSION);
      else void sendProbe(stream, options.checks, path, new URLSearchParams(query));
      return IGNORES;
    }
    const method = PREFIX.test(path) ? ROUTES.get(path.replace(PREFIX, '')) : undefined;
    if (method === undefined) {
      const why =
        "Not Found: this port serves gRPC, and etcd's /v3/…, /version, /health, /livez and /readyz";
      return refuse(
        stream,
        head,
        404,
        STATUS.NOT_FOUND,
        [why, options.signpost?.at('gRPC') ?? []].flat().join('; '),
      );
    }
    if (head.method !== 'POST') return refuse(stream, head, 501, STATUS.UNIMPLEMENTED, 'use POST');
    codecs ??= import('./codec.js');
    const inner = { ...head, path: method, fields: metadataOf(head.fields) };
    return new JsonCall(stream, {
      deadline: deadlineOf(inner.fields),
      codec: codecs.then((loaded) => loaded.codecOf(method)),
      semaphoreOf,
      begin: (own) => call(own, inner),
    });
  };
}

/**
 * Returns why a request is taken for that of a web page; '' if it is not. A page can make a browser
 * send requests to the user's own machine or network, and with the user's client certificate.
 */
function objectionTo(fields: HeaderFields, { acceptsHost }: JsonGatewayOptions): string {
  // Browsers send the field with every POST, also to a name that was rebound to this server.
  if (valueOf(fields, 'origin') !== undefined) {
    return 'the request has an Origin header, and requests of web pages are refused; omit it';
  }
  if (acceptsHost(valueOf(fields, ':authority') ?? valueOf(fields, 'host'))) return '';
  return (
    'the Host header names another server; connect by IP address or localhost, or start this ' +
    'server with --certs-dir'
  );
}

/** Returns the gRPC metadata that the header of a request stands for. */
function metadataOf(fields: HeaderFields): HeaderFields {
  return fields.flatMap(([field, value]): HeaderField[] => {
    if (field === 'grpc-timeout') return [[field, value]];
    if (field.startsWith(METADATA)) return [[field.slice(METADATA.length), value]];
    if (field !== 'authorization' || value === '') return [];
    return [[field, value.startsWith(BEARER) ? value : BEARER + value]];
  });
}

function refuse(
  stream: CallStream,
  { method }: RequestHead,
  httpStatus: number,
  ...error: [code: number, message: string]
): StreamOwner {
  if (method === 'HEAD') {
    sendHead(stream, httpStatus, null);
    stream.end(NO_TRAILERS);
  } else sendText(stream, httpStatus, errorText(...error));
  return IGNORES;
}
