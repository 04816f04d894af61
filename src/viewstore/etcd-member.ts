import { isIP } from 'node:net';
import { connect as connectSecure, type SecureContextOptions } from 'node:tls';

import type { StoreProblem } from '../runtime/error-code.js';
import type { KvsError } from '../runtime/kvs-error.js';
import { CallError, STATUS } from '../transport/grpc/call-error.js';
import type { Callable } from '../transport/grpc/channel.js';
import { GrpcJsChannel } from '../transport/grpc/grpc-js-channel.js';
import { type Credentials, PLAIN } from '../transport/security/credentials.js';
import { connectionError, storeError, unavailable } from './remote.js';

const CONNECT_MS = 3000;
/** Least time between two attempts to open a connection that no call needs yet. */
const WARM_AGAIN_MS = 1000;
/** etcd closes a connection on which pings are frequent. */
const CHANNEL = { pingMs: Infinity, answerBytes: 64 * 2 ** 20 } as const;
const TLS_HINT = 'check --etcd-cacert, --etcd-cert and --etcd-key against the settings of etcd';
const LOGIN_HINT = 'check --etcd-user and its password';

/** etcd uses one gRPC status for several causes, and its API defines a text for each. */
const REFUSALS: readonly (readonly [RegExp, StoreProblem, string])[] = [
  [
    /permission denied/,
    'DENIED',
    'in etcd, grant the user readwrite permission on the key /kvs/NAME (NAME is the end of the ' +
      'URL)',
  ],
  [/authentication failed|user name is empty/, 'LOGIN', LOGIN_HINT],
  [/has been compacted/, 'COMPACTED', 'read a later revision'],
  [/space exceeded/, 'FULL', 'compact and defragment etcd, then run etcdctl alarm disarm'],
  [/too large|larger than max/, 'TOO_LARGE', 'raise --max-request-bytes of etcd'],
];

export interface EtcdMethod<Request, Response> extends Callable<Request, Response> {
  /** For a stream of responses: the call finishes with the first one for which this is true. */
  readonly isWanted?: (response: Response) => boolean;
}

/** An answer with a gRPC status other than OK. */
export class Refusal {
  constructor(
    /** One of `STATUS`. */
    readonly code: number,
    readonly error: KvsError,
  ) {}
}

/** gRPC calls with one answer to one member of etcd. */
export class EtcdMember {
  /** Number of connections so far. After a new one, the member may have other settings. */
  connections = 0;
  /** The channel for new calls, and its promise while the certificates are read. */
  private channel: GrpcJsChannel | Promise<GrpcJsChannel> | null = null;
  /** Includes those that take no new calls. */
  private readonly open = new Set<GrpcJsChannel>();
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
    let channel: GrpcJsChannel | null = null;
    try {
      channel = await this.connected();
      signal.throwIfAborted();
      const answer = await send(channel, { method, request, token }, signal);
      if (!(answer instanceof CallError)) return answer;
      const isOfConnection = answer.status === STATUS.UNAVAILABLE && !channel.isReady;
      if (!isOfConnection && !signal.aborted) return this.refusal(answer);
      throw channel.socketError ?? answer;
    } catch (error) {
      // The connection may have been cut silently. Calls that are still open on it may finish.
      if (channel !== null) this.retire(channel);
      if (signal.aborted) throw unavailable(this.store, `no answer from ${this.address} in time`);
      throw connectionError(this.store, this.address, error, TLS_HINT);
    }
  }

  close(): void {
    this.isClosed = true;
    for (const channel of this.open) channel.close();
  }

  private refusal({ status, details }: CallError): Refusal {
    const what = `${this.address} answers "${details}"`;
    const known = REFUSALS.find(([text]) => text.test(details));
    if (known === undefined) return new Refusal(status, unavailable(this.store, what));
    return new Refusal(status, storeError(this.store, known[1], what, known[2]));
  }

  private retire(channel: GrpcJsChannel): void {
    if (this.channel === channel) this.channel = null;
    channel.retire(() => this.open.delete(channel));
  }

  private async connected(): Promise<GrpcJsChannel> {
    if (this.channel instanceof GrpcJsChannel && !this.channel.isUsable) this.retire(this.channel);
    this.channel ??= this.connect().then(
      (channel) => (this.channel = channel),
      (error: unknown) => {
        this.channel = null;
        throw error;
      },
    );
    return this.channel;
  }

  private async connect(): Promise<GrpcJsChannel> {
    this.connectedAtMs = performance.now();
    const tls = await this.tls();
    if (this.isClosed) throw new Error('the view store is closed');
    const channel = new GrpcJsChannel(this.address, {
      ...CHANNEL,
      credentials: credentialsOf(tls),
    });
    this.open.add(channel);
    const late = setTimeout(() => channel.close('no connection in time'), CONNECT_MS);
    // Before the first call, so that no answer arrives on a connection that is not counted.
    await new Promise<void>((resolve) => channel.whenSettled(resolve));
    clearTimeout(late);
    if (channel.isReady) this.connections += 1;
    return channel;
  }
}

/** Never `PLAIN` itself, for which a channel would suggest the TLS options of kvs. */
function credentialsOf(tls: SecureContextOptions | null): Credentials {
  return {
    ...PLAIN,
    connect: (host, port, _, socket) => {
      if (tls === null) return socket!;
      const named = isIP(host) === 0 && { servername: host };
      return connectSecure({ host, port, socket, ALPNProtocols: ['h2'], ...named, ...tls });
    },
  };
}

/** Resolves to the one answer of a call, or to the wanted one of a stream. */
function send<Request, Response>(
  channel: GrpcJsChannel,
  sent: { method: EtcdMethod<Request, Response>; request: Request; token: string },
  signal: AbortSignal,
): Promise<Response | CallError> {
  const { method, request, token } = sent;
  // With `hasleader`, a member that knows of no leader refuses instead of waiting for one.
  const fields: [string, string][] = [['hasleader', 'true']];
  if (token !== '') fields.push(['token', token]);
  return new Promise((resolve) => {
    let last: Response | undefined;
    const cancel = (): void => {
      // At once, so that the caller's next call does not use this connection.
      resolve(new CallError(STATUS.CANCELLED, 'aborted'));
      call.cancel();
    };
    const onMessage = (response: Response): void => {
      if (method.isWanted === undefined) last = response;
      else if (method.isWanted(response)) {
        resolve(response);
        call.cancel();
      }
    };
    const onEnd = (error: CallError | null): void => {
      signal.removeEventListener('abort', cancel);
      resolve(
        error ?? last ?? new CallError(STATUS.INTERNAL, 'the call was closed without an answer'),
      );
    };
    const call = channel.stream(method, { fields }, { onMessage, onEnd });
    signal.addEventListener('abort', cancel);
    call.write(request);
    call.end();
  });
}
