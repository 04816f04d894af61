import { Buffer } from 'node:buffer';
import { isIP, type Socket } from 'node:net';
import { checkServerIdentity, connect as connectTls, type TLSSocket } from 'node:tls';

import { type ChannelCredentials, credentials, Metadata } from '@grpc/grpc-js';

import { parseAddress } from '../address.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { connectPlain } from '../plain-socket.js';
import { CertificateFiles } from './certificate-files.js';
import { type Chain, chainOf } from './chain.js';

/** Interval at which the certificates of open connections are checked again, ms. */
const RECHECK_MS = 500;

/** How a process connects to others and proves its identity. */
export interface Credentials {
  /** Identifies equal credentials within the process. */
  readonly name: string;
  /** Value of the field `authorization` of requests; '' if they have none. */
  readonly authorization: string;
  /** Changes when the certificates were replaced. Channels of earlier versions still work. */
  readonly version: number;
  connect(host: string, port: number): Socket;
  /** Returns the credentials of a gRPC channel to `HOST:PORT`. */
  channel(address: string): ChannelCredentials;
}

/** Options of a client that decide how it connects. */
export interface ClientIdentity {
  readonly certsDir?: string;
  readonly user?: string;
  readonly token?: string;
}

/** Returns the credentials of a client. Throws `CERTIFICATES` if its files cannot be used. */
export function credentialsOf({ certsDir, user = '', token = '' }: ClientIdentity): Credentials {
  if (certsDir !== undefined) {
    // A file ends with a line break.
    const bearer = token.trim();
    if (!/^[\x21-\x7e]*$/.test(bearer)) throw badToken();
    return new TlsCredentials(CertificateFiles.ofClient(certsDir, user, bearer !== ''), bearer);
  }
  if (user === '' && token === '') return PLAIN;
  throw KvsError.ofProcess(
    'CERTIFICATES',
    'a user or a token is given without the directory of the certificates',
    'name the directory that has ca.crt (--certs-dir)',
  );
}

/** The error does not show the token. */
function badToken(): KvsError {
  return KvsError.ofProcess(
    'INVALID',
    'the token has a character that no token has',
    'copy it as a whole from where `kvs-client token create` wrote it',
  );
}

/** For clusters without certificates. */
export const PLAIN: Credentials = {
  name: '',
  authorization: '',
  version: 0,
  connect: connectPlain,
  channel: () => credentials.createInsecure(),
};

function bytesOf(pem: string | undefined): Buffer | null {
  return pem === undefined ? null : Buffer.from(pem);
}

/** Connects with TLS. The process proves its identity with its certificate or a token. */
export class TlsCredentials implements Credentials {
  readonly name: string;
  readonly authorization: string;
  /** Open connections with the certificates of their servers. */
  private readonly open = new Map<Socket, Chain>();
  private timer: NodeJS.Timeout | undefined;

  constructor(
    private readonly files: CertificateFiles,
    /** '' if the process has a certificate. */
    token = '',
  ) {
    this.authorization = token === '' ? '' : `Bearer ${token}`;
    this.name = `${files.directory} ${files.own} ${token}`;
  }

  get version(): number {
    this.files.look();
    return this.files.version;
  }

  connect(host: string, port: number): Socket {
    const socket = connectTls({
      ...this.files.content,
      host,
      port,
      minVersion: 'TLSv1.3',
      ALPNProtocols: ['h2'],
      // The certificate must have the name, or the address if there is none.
      ...(isIP(host) === 0 && { servername: host }),
    }).setNoDelay(true);
    return socket.once('secureConnect', () => this.watch(socket));
  }

  /** Closes the connection when the certificate of its server ends, or its CA is retired. */
  private watch(socket: TLSSocket): void {
    const { open } = this;
    if (socket.destroyed) return;
    const chain = chainOf(socket);
    if (open.size === 0) {
      this.timer = setInterval(
        () => open.forEach((its, one) => this.check(one, its)),
        RECHECK_MS,
      ).unref();
    }
    open.set(socket, chain);
    socket.once('close', () => {
      open.delete(socket);
      if (open.size === 0) clearInterval(this.timer);
    });
    // A channel reconnects with the CAs that it was created with.
    this.check(socket, chain);
  }

  private check(socket: Socket, chain: Chain): void {
    if (this.files.accepts(chain)) return;
    socket.destroy(new Error('the certificate of the server is not accepted any more'));
  }

  channel(address: string): ChannelCredentials {
    const { ca, cert, key } = this.files.content;
    const [host] = parseAddress(address, null);
    const channel = credentials.createSsl(bytesOf(ca), bytesOf(key), bytesOf(cert), {
      // The library passes the name in `channelOptions`.
      checkServerIdentity: (_, certificate) => checkServerIdentity(host, certificate),
    });
    // The library has no other way to the sockets of a channel.
    const create = channel['_createSecureConnector'].bind(channel);
    channel['_createSecureConnector'] = (...given) => {
      const connector = create(...given);
      const connect = connector.connect.bind(connector);
      connector.connect = async (plain) => {
        const connected = await connect(plain);
        this.watch(connected.socket as TLSSocket);
        if (connected.socket.destroyed) throw connected.socket.errored ?? new Error('closed');
        return connected;
      };
      return connector;
    };
    if (this.authorization === '') return channel;
    const metadata = new Metadata();
    metadata.set('authorization', this.authorization);
    const call = credentials.createFromMetadataGenerator((_, done) => done(null, metadata));
    return credentials.combineChannelCredentials(channel, call);
  }
}
