import { Buffer } from 'node:buffer';
import { type ClientHttp2Session, connect, constants, type IncomingHttpHeaders } from 'node:http2';
import { connect as connectPlain, isIP, type Socket } from 'node:net';
import { unescape } from 'node:querystring';
import { connect as connectSecure, type SecureContextOptions } from 'node:tls';

import { status } from '@grpc/grpc-js';

import { parseAddress } from '../transport/address.js';
import type { KvsError } from '../runtime/kvs-error.js';
import { connectionError, type Problem, storeError, unavailable } from './remote.js';

const CONNECT_MS = 3000;
/** Least time between two attempts to open a connection that no call needs yet. */
const WARM_AGAIN_MS = 1000;
const KEEPALIVE_MS = 10_000;
/** Time for the calls that are still open on a connection on which another call has failed. */
const RETIRED_MS = 10_000;
const MOST_ANSWER_BYTES = 64 * 2 ** 20;
/** A gRPC message begins with a flag for compression and its length. */
const PREFIX_BYTES = 5;
const TLS_HINT = 'check --etcd-cacert, --etcd-cert and --etcd-key against the settings of etcd';
const LOGIN_HINT = 'check --etcd-user and its password';

/** etcd uses one gRPC status for several causes, and its API defines a text for each. */
const REFUSALS: readonly (readonly [RegExp, Problem, string])[] = [
  [/permission denied/, 'DENIED', 'grant the user readwrite on the key /kvs/NAME in etcd'],
  [/authentication failed|user name is empty/, 'LOGIN', LOGIN_HINT],
  [/has been compacted/, 'COMPACTED', 'read a later revision'],
  [/space exceeded/, 'FULL', 'compact and defragment etcd, then run etcdctl alarm disarm'],
  [/too large|larger than max/, 'TOO_LARGE', 'raise --max-request-bytes of etcd'],
];

export interface EtcdMethod<Request, Response> {
  readonly path: string;
  readonly requestSerialize: (request: Request) => Buffer;
  readonly responseDeserialize: (bytes: Buffer) => Response;
  /** For a stream of responses: the call ends with the first one for which this is true. */
  readonly isWanted?: (response: Response) => boolean;
}

/** An answer with a gRPC status other than OK. */
export class Refusal {
  constructor(
    readonly code: status,
    readonly error: KvsError,
  ) {}
}

/**
 * gRPC calls with one answer to one member of etcd. They use `node:http2`, because a channel of
 * grpc-js keeps its first certificates and reports a failed handshake only as text.
 */
export class EtcdMember {
  /** Number of connections so far. After a new one, the member may have other settings. */
  connections = 0;
  private session: Promise<ClientHttp2Session> | null = null;
  /** Includes those that take no new calls. Only its socket ends a session with a silent peer. */
  private readonly sockets = new Map<ClientHttp2Session, Socket>();
  private connectedAtMs = -Infinity;
  private isClosed = false;

  constructor(
    private readonly store: string,
    readonly address: string,
    /** Called for each connection, so that renewed certificates are used. Null without TLS. */
    private readonly tls: () => Promise<SecureContextOptions | null>,
  ) {}

  /** Opens a connection in the background, so that a failover needs no handshake. */
  warm(): void {
    if (performance.now() - this.connectedAtMs >= WARM_AGAIN_MS) this.connected().catch(() => null);
  }

  /** Sends the request at most once. Rejects with a `KvsError` if no answer arrives. */
  async call<Request, Response>(
    method: EtcdMethod<Request, Response>,
    request: Request,
    token: string,
    signal: AbortSignal,
  ): Promise<Response | Refusal> {
    const connection = this.connected();
    try {
      const session = await connection;
      signal.throwIfAborted();
      const headers = { ':path': method.path, ...(token !== '' && { token }) };
      const { isWanted, responseDeserialize: decode } = method;
      const isLast = isWanted && ((message: Buffer) => isWanted(decode(message)));
      const message = method.requestSerialize(request);
      const [fields, body] = await send(session, { headers, message, isLast }, signal);
      const code = Number(fields['grpc-status']);
      if (code === status.OK) return decode(body.subarray(PREFIX_BYTES));
      return this.refusal(code, unescape(String(fields['grpc-message'])));
    } catch (error) {
      // The connection may have been cut silently. Calls that are still open on it may finish.
      if (this.session === connection) this.session = null;
      connection.then((session) => this.retire(session)).catch(() => null);
      if (signal.aborted) throw unavailable(this.store, `no answer from ${this.address} in time`);
      throw connectionError(this.store, this.address, error, TLS_HINT);
    }
  }

  close(): void {
    this.isClosed = true;
    for (const socket of this.sockets.values()) socket.destroy();
  }

  private refusal(code: status, details: string): Refusal {
    const what = `${this.address} answers "${details}"`;
    const known = REFUSALS.find(([text]) => text.test(details));
    if (known === undefined) return new Refusal(code, unavailable(this.store, what));
    return new Refusal(code, storeError(this.store, known[1], what, known[2]));
  }

  private retire(session: ClientHttp2Session): void {
    session.close();
    setTimeout(() => this.sockets.get(session)?.destroy(), RETIRED_MS).unref();
  }

  private connected(): Promise<ClientHttp2Session> {
    if (this.session !== null) return this.session;
    this.connectedAtMs = performance.now();
    const forget = (): void => {
      if (this.session === connection) this.session = null;
    };
    const connection = this.connect(forget);
    connection.catch(forget);
    this.session = connection;
    return connection;
  }

  /** Resolves when the member has sent its settings, and so has accepted our certificate. */
  private async connect(onEnd: () => void): Promise<ClientHttp2Session> {
    const tls = await this.tls();
    if (this.isClosed) throw new Error('the store is closed');
    const [host, port] = parseAddress(this.address, null);
    const named = isIP(host) === 0 && { servername: host };
    const socket: Socket =
      tls === null
        ? connectPlain({ host, port })
        : connectSecure({ host, port, ALPNProtocols: ['h2'], ...named, ...tls });
    socket.setKeepAlive(true, KEEPALIVE_MS);
    const origin = `${tls === null ? 'http' : 'https'}://${this.address}`;
    const session = connect(origin, { createConnection: () => socket });
    this.sockets.set(session, socket);
    const late = setTimeout(() => socket.destroy(new Error('no connection in time')), CONNECT_MS);
    return new Promise((resolve, reject) => {
      const end = (error: Error): void => {
        clearTimeout(late);
        this.sockets.delete(session);
        socket.destroy();
        onEnd();
        reject(error);
      };
      socket.on('error', end).on('close', () => end(new Error('the connection was closed')));
      session.on('error', end).on('goaway', onEnd);
      session.once('remoteSettings', () => {
        clearTimeout(late);
        this.connections += 1;
        resolve(session);
      });
    });
  }
}

interface Sent {
  readonly headers: Record<string, string>;
  readonly message: Buffer;
  /** Set for a stream of responses. */
  readonly isLast: ((message: Buffer) => boolean) | undefined;
}

/** Resolves to the headers and trailers of the answer, and to its last message. */
function send(
  session: ClientHttp2Session,
  { headers, message, isLast }: Sent,
  signal: AbortSignal,
): Promise<[IncomingHttpHeaders, Buffer]> {
  return new Promise((resolve, reject) => {
    // With `hasleader`, a member that knows of no leader refuses instead of waiting for one.
    const grpc = { 'content-type': 'application/grpc', te: 'trailers', hasleader: 'true' };
    const stream = session.request({ ':method': 'POST', ...grpc, ...headers }, { signal });
    const onAbort = (): void => reject(new Error('aborted'));
    signal.addEventListener('abort', onAbort);
    const fields: IncomingHttpHeaders = {};
    let parts: Buffer[] = [];
    let sizeBytes = 0;
    const finish = (): void => {
      signal.removeEventListener('abort', onAbort);
      if ('grpc-status' in fields) resolve([fields, Buffer.concat(parts)]);
      else reject(new Error('the call ended without an answer'));
    };
    const findLast = (): void => {
      while (sizeBytes >= PREFIX_BYTES) {
        const end = PREFIX_BYTES + Buffer.concat(parts, PREFIX_BYTES).readUInt32BE(1);
        if (sizeBytes < end) return;
        const all = Buffer.concat(parts);
        [parts, sizeBytes] = [[all.subarray(end)], sizeBytes - end];
        if (!isLast!(all.subarray(PREFIX_BYTES, end))) continue;
        resolve([{ 'grpc-status': String(status.OK) }, all.subarray(0, end)]);
        stream.close(constants.NGHTTP2_CANCEL);
        return;
      }
    };
    stream.on('response', (more) => Object.assign(fields, more));
    stream.on('trailers', (more) => Object.assign(fields, more));
    stream.on('data', (part: Buffer) => {
      parts.push(part);
      sizeBytes += part.length;
      if (sizeBytes > MOST_ANSWER_BYTES) stream.destroy(new Error('the answer is too large'));
      else if (isLast !== undefined) {
        try {
          findLast();
        } catch (error) {
          stream.destroy(error as Error);
        }
      }
    });
    stream.on('error', reject).on('end', finish).on('close', finish);
    const prefix = Buffer.alloc(PREFIX_BYTES);
    prefix.writeUInt32BE(message.length, 1);
    stream.end(Buffer.concat([prefix, message]));
  });
}
