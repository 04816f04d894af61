import { getEventListeners } from 'node:events';
import { isIP } from 'node:net';

import {
  type ChannelOptions,
  connectivityState,
  experimental,
  InterceptingCall,
  type Interceptor,
} from '@grpc/grpc-js';

import { LeaderServiceClient } from '../../wire/gen/kvs/v1/leader.js';
import { parseAddress } from '../address.js';
import type { Credentials } from '../security/credentials.js';

const SCHEME = 'kvs-ip';
const SIGNAL_OPTION = 'kvs.signal';
/** Number of listeners that an open socket has on its signal. */
const SOCKET_LISTENERS = 2;

/**
 * Resolves an IP address to itself and an abort signal, which the gRPC library passes on to
 * `net.connect`. Without it, a socket to a machine that drops packets outlives its channel, and
 * keeps the process from exiting for two minutes.
 */
class AbortableAddress implements experimental.Resolver {
  private isResolved = false;

  constructor(
    private readonly target: experimental.GrpcUri,
    private readonly listener: experimental.ResolverListener,
    private readonly options: ChannelOptions,
  ) {}

  static getDefaultAuthority({ path }: experimental.GrpcUri): string {
    return path;
  }

  updateResolution(): void {
    if (this.isResolved) return;
    this.isResolved = true;
    const [host, port] = parseAddress(this.target.path, null);
    const signal = this.options[SIGNAL_OPTION] as AbortSignal;
    const address = {
      host,
      port,
      // Node.js keeps a listener for each socket that has closed. Only the newest can be open.
      get signal(): AbortSignal {
        for (const listener of getEventListeners(signal, 'abort').slice(0, -SOCKET_LISTENERS)) {
          signal.removeEventListener('abort', listener as () => void);
        }
        return signal;
      },
    };
    const endpoints = experimental.statusOrFromValue([{ addresses: [address] }]);
    process.nextTick(() => this.isResolved && this.listener(endpoints, {}, null, ''));
  }

  destroy(): void {
    this.isResolved = false;
  }
}

experimental.registerResolver(SCHEME, AbortableAddress);

/** One gRPC channel to a view leader or a server. */
export class Connection {
  readonly client: LeaderServiceClient;
  /** `Credentials.version` of the channel. */
  readonly version: number;
  private readonly aborter = new AbortController();
  private openCalls = 0;
  private onUnused: (() => void) | null = null;

  /** `name`: the address whose host the certificate must have. */
  constructor(address: string, name: string, credentials: Credentials, options: ChannelOptions) {
    this.version = credentials.version;
    const target = isIP(parseAddress(address, null)[0]) === 0 ? address : `${SCHEME}:${address}`;
    const all = { ...options, [SIGNAL_OPTION]: this.aborter.signal, interceptors: [this.count] };
    this.client = new LeaderServiceClient(target, credentials.channel(name), all);
  }

  get state(): connectivityState {
    return this.client.getChannel().getConnectivityState(false);
  }

  /** Connects. Calls `done` when that has succeeded or failed, but not after `mostMs`. */
  open(mostMs: number, done: () => void): void {
    const channel = this.client.getChannel();
    const state = channel.getConnectivityState(this.state !== connectivityState.SHUTDOWN);
    if (state !== connectivityState.IDLE && state !== connectivityState.CONNECTING) done();
    else {
      channel.watchConnectivityState(state, Date.now() + mostMs, (error) => {
        if (error === undefined) this.open(mostMs, done);
      });
    }
  }

  /**
   * Closes the channel when its calls have ended, and then calls `done`. Closing it earlier would
   * end them with the next keepalive ping.
   */
  retire(done: () => void): void {
    // The end of one call may begin the next one.
    this.onUnused = () => {
      setImmediate(() => {
        if (this.openCalls > 0 || this.onUnused === null) return;
        this.close();
        done();
      });
    };
    this.onUnused();
  }

  /** Undoes `retire`. Call it while a call is open, or when that ends. */
  keep(): void {
    this.onUnused = null;
  }

  /** Also ends an attempt to connect. */
  close(): void {
    const { state } = this;
    if (state === connectivityState.SHUTDOWN) return;
    this.client.close();
    // A socket that the library is about to create would ignore an earlier signal.
    if (state !== connectivityState.READY) setImmediate(() => this.aborter.abort());
  }

  private readonly count: Interceptor = (options, nextCall) =>
    new InterceptingCall(nextCall(options), {
      start: (metadata, _listener, next) => {
        this.openCalls += 1;
        next(metadata, {
          onReceiveStatus: (status, pass) => {
            this.openCalls -= 1;
            if (this.openCalls === 0) this.onUnused?.();
            pass(status);
          },
        });
      },
    });
}
