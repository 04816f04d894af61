// The two extension points of grpc-js with which a channel controls its sockets. By itself, grpc-js
// cannot abort an attempt to connect, keeps its first certificates, and reports errors as text.
import type { Socket } from 'node:net';

import {
  CallCredentials,
  ChannelCredentials,
  type ChannelOptions,
  experimental,
  Metadata,
  status,
} from '@grpc/grpc-js';

import { endpointOf, isSocketPath } from '../address.js';
import { resolveName } from '../names.js';

const SCHEME = 'kvs';
const OPTION = 'kvs.dialer';

/** How one channel connects. */
export interface Dialer {
  readonly host: string;
  readonly port: number;
  /** Destroys all sockets of the channel, also those that are still connecting. */
  readonly signal: AbortSignal;
  /** Returns the socket for HTTP/2: the connected one, or TLS over it. Throws to refuse it. */
  secure(socket: Socket): Socket;
}

/** Returns the arguments for the constructor of a client of grpc-js. */
export function dialing(
  dialer: Dialer,
  options: ChannelOptions,
): [target: string, ChannelCredentials, ChannelOptions] {
  return [`${SCHEME}:process`, new DialedCredentials(dialer), { ...options, [OPTION]: dialer }];
}

/** Looks the host up once. grpc-js passes each address on to `net.connect`, with its signal. */
class DialedResolver implements experimental.Resolver {
  private dialer: Dialer | null;

  constructor(
    _: experimental.GrpcUri,
    private readonly listener: experimental.ResolverListener,
    options: ChannelOptions,
  ) {
    this.dialer = options[OPTION] as Dialer;
  }

  static getDefaultAuthority({ path }: experimental.GrpcUri): string {
    return path;
  }

  updateResolution(): void {
    if (this.dialer === null) return;
    const { host, port, signal } = this.dialer;
    this.dialer = null;
    const report = (result: experimental.StatusOr<experimental.Endpoint[]>): void => {
      if (!signal.aborted) this.listener(result, {}, null, '');
    };
    const records = isSocketPath(host) ? [host] : resolveName(host);
    const withSignal = (address: string) => ({
      ...endpointOf(address, port),
      // After a failure, grpc-js tries again even if the channel is closed by then. `net.connect`
      // would connect in spite of an aborted signal, and nothing would close that socket.
      get signal() {
        signal.throwIfAborted();
        return signal;
      },
    });
    Promise.resolve(records).then(
      (all) => report(experimental.statusOrFromValue([{ addresses: all.map(withSignal) }])),
      ({ message: details }: Error) => {
        const error = { code: status.UNAVAILABLE, details, metadata: new Metadata() };
        report(experimental.statusOrFromError(error));
      },
    );
  }

  destroy(): void {}
}

experimental.registerResolver(SCHEME, DialedResolver);

class DialedCredentials extends ChannelCredentials {
  constructor(private readonly dialer: Dialer) {
    super();
  }

  _isSecure(): boolean {
    return false;
  }

  _equals(other: ChannelCredentials): boolean {
    return other === this;
  }

  _createSecureConnector(): experimental.SecureConnector {
    return {
      connect: async (plain) => {
        // The signal destroys the socket with an error.
        plain.on('error', () => undefined);
        const socket = this.dialer.secure(plain);
        if (socket === plain) return { socket, secure: false };
        return new Promise((resolve, reject) => {
          socket.once('secureConnect', () => resolve({ socket, secure: true }));
          socket.on('error', reject).once('close', () => reject(new Error('closed')));
        });
      },
      waitForReady: async () => undefined,
      getCallCredentials: () => CallCredentials.createEmpty(),
      destroy: () => undefined,
    };
  }
}
