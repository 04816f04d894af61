import { isIP, type Socket } from 'node:net';
import {
  connect as connectTls,
  createSecureContext,
  type SecureContext,
  type TLSSocket,
} from 'node:tls';

import { clock, type Timer } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { lookup } from '../names.js';
import { connectPlain } from '../plain-socket.js';
import { CertificateFiles, type Pem } from './certificate-files.js';
import { type Chain, chainOf } from './chain.js';
import { GivenCertificates, type PemOptions } from './given-certificates.js';

/** Interval at which the certificates of open connections are checked again, ms. */
const RECHECK_MS = 500;

/** How a process connects to others and proves its identity. */
export interface Credentials {
  /** Identifies equal credentials within the process; '' without TLS. */
  readonly name: string;
  /** Value of the field `authorization` of requests; '' if they have none. */
  readonly authorization: string;
  /** Changes when the certificates were replaced. Channels of earlier versions still work. */
  readonly version: number;
  /**
   * `name`: the host that the certificate of the server must have. Default: `host`. With '' any
   * certificate of the CA is accepted, which is safe only for a port of this process. `over`: an
   * established connection to that port, which is used instead of a new one.
   */
  connect(host: string, port: number, name?: string, over?: Socket): Socket;
}

/** Options of a client that decide how it connects. */
export interface ClientIdentity {
  /** Directory with `ca.crt` and certificates of clients. Changed files are read again. */
  readonly certsDir?: string;
  /** TLS without a directory; `{}` trusts the roots of Node.js and sends no certificate. */
  readonly tls?: PemOptions;
  /** Selects a certificate in `certsDir`. */
  readonly user?: string;
  readonly token?: string;
}

/** Returns the credentials of a client. Throws `CERTIFICATES` if they cannot be used. */
export function credentialsOf(identity: ClientIdentity): Credentials {
  const { certsDir, tls, user = '', token = '' } = identity;
  // A file ends with a line break.
  const bearer = token.trim();
  if (!/^[\x21-\x7e]*$/.test(bearer)) throw badToken();
  if (certsDir !== undefined) {
    return new TlsCredentials(CertificateFiles.ofClient(certsDir, user, bearer !== ''), bearer);
  }
  if (user === '' && tls !== undefined) {
    return new TlsCredentials(new GivenCertificates(tls), bearer);
  }
  if (user === '' && token === '') return PLAIN;
  throw KvsError.ofProcess(
    'CERTIFICATES',
    user === ''
      ? 'a token is given without TLS, so it would be sent unencrypted'
      : 'a user is given without the directory of the certificates',
    'name the directory that has ca.crt (option tls.directory, or --certs-dir), or use a token ' +
      'with a kvss:// URL',
  );
}

/** The error does not show the token. */
function badToken(): KvsError {
  return KvsError.ofProcess(
    'INVALID',
    'the token contains an invalid character',
    'copy it as a whole from where `kvs-client token create` wrote it',
  );
}

/** For clusters without certificates. */
export const PLAIN: Credentials = {
  name: '',
  authorization: '',
  version: 0,
  connect: (host, port, _, over) => over ?? connectPlain(host, port),
};

/** What a process trusts and shows: see `CertificateFiles`. */
interface Certificates {
  readonly name: string;
  readonly content: Partial<Pem>;
  readonly version: number;
  look(): boolean;
  accepts(chain: Chain): boolean;
}

/** Connects with TLS. The process proves its identity with its certificate or a token. */
export class TlsCredentials implements Credentials {
  readonly name: string;
  readonly authorization: string;
  /** Open connections with the certificates of their servers. */
  private readonly open = new Map<Socket, Chain>();
  /** The parsed certificates. To parse them takes milliseconds, also if a connection is refused. */
  private readonly contexts = new WeakMap<Partial<Pem>, SecureContext>();
  private timer: Timer | undefined;

  constructor(
    readonly certificates: Certificates,
    /** '' if the process has a certificate. */
    token = '',
  ) {
    this.authorization = token === '' ? '' : `Bearer ${token}`;
    this.name = `${certificates.name} ${token}`;
  }

  get version(): number {
    this.certificates.look();
    return this.certificates.version;
  }

  connect(host: string, port: number, name = host, over?: Socket): Socket {
    const { content } = this.certificates;
    const options = { ...content, minVersion: 'TLSv1.3' } as const;
    if (!this.contexts.has(content)) this.contexts.set(content, createSecureContext(options));
    const socket = connectTls({
      ...options,
      secureContext: this.contexts.get(content),
      host,
      port,
      lookup,
      socket: over,
      ALPNProtocols: ['h2'],
      // The certificate must have the name, or the address if there is none.
      ...(name !== '' && isIP(name) === 0 && { servername: name }),
      ...(name === '' && { checkServerIdentity: () => undefined }),
    }).setNoDelay(true);
    return socket.once('secureConnect', () => this.watch(socket));
  }

  /** Closes the connection when the certificate of its server expires, or its CA is retired. */
  private watch(socket: TLSSocket): void {
    const { open } = this;
    if (socket.destroyed) return;
    const chain = chainOf(socket);
    if (open.size === 0) {
      this.timer = clock
        .setInterval(() => open.forEach((its, one) => this.check(one, its)), RECHECK_MS)
        .unref();
    }
    open.set(socket, chain);
    socket.once('close', () => {
      open.delete(socket);
      if (open.size === 0) clock.clear(this.timer);
    });
    // The files may have changed during the handshake.
    this.check(socket, chain);
  }

  private check(socket: Socket, chain: Chain): void {
    if (this.certificates.accepts(chain)) return;
    socket.destroy(
      new Error(
        'the certificate of the server is not accepted any more: it has expired, or its CA is no ' +
          'longer trusted',
      ),
    );
  }
}
