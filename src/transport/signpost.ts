// What a port answers to a caller that needs another port of kvs.
import { formatAddress, isWildcard, parseAddress } from './address.js';

/** The ports of one daemon. */
export class Signpost {
  /** The address under which other processes reach the gRPC port; '' until it is open. */
  grpc = '';
  /** The actual address of the HTTP port; '' if there is none. */
  http = '';

  /** `elsewhere` says where the other kind of daemon is. */
  constructor(
    private readonly daemon: 'view leader' | 'server',
    private readonly elsewhere: () => string,
  ) {}

  /** Returns `http` with a host to which a client can connect. */
  get httpAddress(): string {
    const [host, port] = parseAddress(this.http, 0);
    const isOpen = isWildcard(host) && this.grpc !== '';
    return isOpen ? formatAddress(parseAddress(this.grpc, 0)[0], port) : this.http;
  }

  /** Says which port the caller has reached, and where the others are. */
  at(port: 'gRPC' | 'HTTP'): string {
    const { daemon, grpc, http, elsewhere } = this;
    const pages = daemon === 'server' ? 'health checks' : 'the console, health checks';
    const other =
      port === 'HTTP'
        ? grpc && `its port for clients is ${grpc}`
        : http && `${pages} and metrics are at ${this.httpAddress} on its machine`;
    return [`this is the ${port} port of a kvs ${daemon}`, other, elsewhere()]
      .filter((part) => part !== '')
      .join('; ');
  }
}
