import type { Socket } from 'node:net';

import { Client, connectivityState, Metadata, type StatusObject } from '@grpc/grpc-js';

import { clock } from '../../runtime/clock.js';
import { parseAddress } from '../address.js';
import { MESSAGE_BYTES } from '../limits.js';
import { type Credentials, PLAIN } from '../security/credentials.js';
import {
  NO_ANSWER,
  CallError,
  CODE_FIELD,
  LEADER_FIELD,
  reasonOfGrpcJs,
  STATUS,
} from './call-error.js';
import {
  ANSWER_MS,
  type Call,
  type Callable,
  type CallCallbacks,
  type CallOptions,
  Channel,
  type ChannelOptions,
  NO_TLS,
} from './channel.js';
import { dialing } from './grpc-js-dialer.js';
import { callerFields, timeoutFields } from './request-fields.js';

const CLOSED = 'the connection was closed';
/** grpc-js does not say why it has given a connection up. */
const LOST = 'the server has closed the connection, or has not answered a ping';
/** Lets the system find a connection that was cut silently, if the channel sends no pings, ms. */
const TCP_KEEPALIVE_MS = 10_000;
/** Size of the head of an HTTP/2 frame. */
const FRAME_HEAD_BYTES = 9;
/**
 * Saves round trips for a large view. It is not larger, because the answer to a ping waits behind
 * one window of data, and must arrive within `ANSWER_MS`.
 */
const WINDOW_BYTES = 512 * 1024;
/** Statuses that grpc-js gives to the calls of a connection that closes. */
const CUT: ReadonlySet<number> = new Set([STATUS.UNAVAILABLE, STATUS.INTERNAL, STATUS.CANCELLED]);

export interface GrpcJsOptions extends ChannelOptions {
  /** Largest answer. Default: `MESSAGE_BYTES`. */
  readonly answerBytes?: number;
}

export interface PausableCall<Request> extends Call<Request> {
  /**
   * While paused, the server can send no more than one window of the stream. If the call fails
   * meanwhile, grpc-js drops the last messages.
   */
  setPaused(isPaused: boolean): void;
}

/** A channel on grpc-js. Open calls keep the process alive. With `pingMs: Infinity`, no pings. */
export class GrpcJsChannel extends Channel {
  /** The error of the socket that has closed the channel, which has a `code`. */
  socketError: Error | null = null;
  private readonly client: Client;
  private readonly credentials: Credentials;
  private readonly sockets = new AbortController();
  /** Each cancels an open call. */
  private readonly calls = new Set<(status: number, why: string) => void>();
  private wasReady = false;

  /** Throws if the address is not `HOST:PORT`. */
  constructor(address: string, options: GrpcJsOptions = {}) {
    const { credentials = PLAIN, name = address, pingMs = 1000 } = options;
    super(address, credentials.version);
    this.credentials = credentials;
    const [host, port] = parseAddress(address, null);
    const [expected] = parseAddress(name, null);
    let isConnected = false;
    const secure = (plain: Socket): Socket => {
      // grpc-js would connect again, perhaps to another process.
      if (isConnected) throw new Error(CLOSED);
      isConnected = true;
      plain.setKeepAlive(true, TCP_KEEPALIVE_MS);
      return this.watchSocket(credentials.connect(host, port, expected, plain));
    };
    const dialer = { host, port, signal: this.sockets.signal, secure };
    this.client = new Client(
      ...dialing(dialer, {
        'grpc.default_authority': address.startsWith('unix:') ? 'localhost' : address,
        'grpc.enable_retries': 0,
        'grpc.enable_channelz': 0,
        // Variables such as http_proxy are for traffic that leaves the network.
        'grpc.enable_http_proxy': 0,
        'grpc.use_local_subchannel_pool': 1,
        'grpc.max_receive_message_length': options.answerBytes ?? MESSAGE_BYTES,
        'grpc-node.flow_control_window': WINDOW_BYTES,
        'grpc.keepalive_time_ms': pingMs < Infinity ? pingMs : -1,
        'grpc.keepalive_timeout_ms': ANSWER_MS,
      }),
    );
    this.watchState(this.client.getChannel().getConnectivityState(true));
    // A pending connection repeats its packets ever more rarely.
    const look = setInterval(() => {
      if (this.isUnused && !this.wasReady) this.close(NO_ANSWER);
    }, ANSWER_MS).unref();
    this.whenSettled(() => clearInterval(look));
  }

  stream<Request, Response>(
    method: Callable<Request, Response>,
    options: CallOptions,
    callbacks: CallCallbacks<Response>,
  ): PausableCall<Request> {
    const { timeoutMs = Infinity, clusterId = '', fields = [] } = options;
    const refuse = (status: number, why: string): PausableCall<Request> => {
      setImmediate(() => callbacks.onEnd(new CallError(status, why)));
      return UNSENT;
    };
    if (!this.isUsable) return refuse(STATUS.UNAVAILABLE, this.problem);
    if (timeoutMs <= 0) return refuse(STATUS.DEADLINE_EXCEEDED, NO_ANSWER);
    const metadata = new Metadata();
    const own = [...callerFields(clusterId, this.credentials), ...timeoutFields(timeoutMs)];
    for (const [name, value] of [...own, ...fields]) {
      try {
        metadata.add(name, value);
      } catch {
        // The error of grpc-js shows the value, which may be a token.
        return refuse(
          STATUS.INVALID_ARGUMENT,
          `the gRPC metadata field ${name} is not printable ASCII`,
        );
      }
    }
    // All four kinds of methods look alike on the wire, so this one form serves them.
    const call = this.client.makeBidiStreamRequest(
      method.path,
      method.requestSerialize,
      method.responseDeserialize,
      metadata,
    );
    // Unlike a deadline of grpc-js, this lets an answer count if only the event loop is late.
    const timeOut = (): void => abort(STATUS.DEADLINE_EXCEEDED, NO_ANSWER);
    const timer =
      timeoutMs < Infinity ? clock.setTimeout(() => setImmediate(timeOut), timeoutMs) : null;
    const finish = (error: CallError | null): void => {
      if (!this.calls.delete(abort)) return;
      clock.clear(timer);
      if (error !== null) error.isSent = this.wasReady;
      setImmediate(() => callbacks.onEnd(error));
      this.closeIfUnused();
    };
    const abort = (status: number, why: string): void => {
      finish(new CallError(status, why));
      call.cancel();
    };
    const isOpen = (): boolean => this.calls.has(abort);
    this.calls.add(abort);
    let isCancelled = false;
    call.on('data', (message: Response) => {
      if (isOpen()) setImmediate(() => isCancelled || callbacks.onMessage(message));
    });
    // The status arrives before the messages that wait in a paused stream, and `end` after them.
    call.on('error', () => undefined);
    call.once('status', (status: StatusObject) => {
      if (call.readableEnded) finish(this.errorOf(status));
      else call.once('end', () => finish(this.errorOf(status)));
    });
    return {
      write: (request, written) => {
        if (isOpen()) call.write(request, () => written?.());
      },
      end: () => void (isOpen() && call.end()),
      setPaused: (isPaused) => void (isPaused ? call.pause() : call.resume()),
      cancel: (why = 'the call was cancelled') => {
        isCancelled ||= isOpen();
        abort(STATUS.CANCELLED, why);
      },
    };
  }

  close(why = CLOSED): void {
    this.problem ||= why;
    this.isReady = false;
    for (const abort of this.calls) abort(STATUS.UNAVAILABLE, this.problem);
    this.settle();
    if (this.sockets.signal.aborted) return;
    this.sockets.abort();
    this.client.close();
  }

  protected get isUnused(): boolean {
    return this.calls.size === 0;
  }

  /**
   * Returns `socket`, whose close reason explains the failure of calls better than grpc-js does.
   */
  private watchSocket(socket: Socket): Socket {
    const onEnd = (why: string): void => {
      // A port with TLS answers with an alert, which is shorter than a frame, or with nothing.
      const isCut = this.credentials === PLAIN && socket.bytesRead < FRAME_HEAD_BYTES;
      if (this.wasReady) this.refuseCalls(why);
      else this.close(isCut ? NO_TLS : why);
    };
    socket.on('error', (error) => {
      if (this.isUsable) this.socketError = error;
      onEnd(error.message);
    });
    return socket.once('close', () => onEnd(CLOSED));
  }

  private watchState(known: connectivityState): void {
    const channel = this.client.getChannel();
    channel.watchConnectivityState(known, Infinity, () => {
      if (!this.isUsable) return;
      const state = channel.getConnectivityState(false);
      // A channel becomes idle only after it was ready.
      this.isReady = state === connectivityState.READY;
      this.wasReady ||= this.isReady || state === connectivityState.IDLE;
      if (this.isReady) this.settle();
      if (this.wasReady && !this.isReady) this.refuseCalls(LOST);
      else if (state === connectivityState.TRANSIENT_FAILURE) this.explainFailure();
      else this.watchState(state);
    });
  }

  /** grpc-js reveals why it could not connect only in the status of a call. */
  private explainFailure(): void {
    const done = (error: StatusObject | null): void =>
      this.close(reasonOfGrpcJs(error?.details ?? CLOSED));
    this.client.makeUnaryRequest('/', Buffer.from, String, '', done);
  }

  /**
   * A server that stops still answers open calls. grpc-js cancels them when its next ping is due.
   */
  private refuseCalls(why: string): void {
    this.problem ||= why;
    this.isReady = false;
    this.settle();
    this.closeIfUnused();
  }

  private errorOf({ code, details, metadata }: StatusObject): CallError | null {
    if (code === STATUS.OK) return null;
    const text = (name: string): string => String(metadata.get(name)[0] ?? '');
    const refusal = text(CODE_FIELD);
    if (refusal !== '') return new CallError(code, details, refusal, text(LEADER_FIELD));
    if (code === STATUS.DEADLINE_EXCEEDED) return new CallError(code, NO_ANSWER);
    if (!this.isUsable && CUT.has(code)) return new CallError(STATUS.UNAVAILABLE, this.problem);
    return new CallError(code, reasonOfGrpcJs(details));
  }
}

const nothing = (): void => undefined;
const UNSENT = { write: nothing, end: nothing, setPaused: nothing, cancel: nothing };
