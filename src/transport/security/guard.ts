import { constants, createHash } from 'node:crypto';
import type { Socket } from 'node:net';
import type { Server as TlsServer, TlsOptions, TLSSocket } from 'node:tls';

import { isAdmin, isExpired, MONITOR, seesAll, type Users } from '../../core/view/access.js';
import { isLoopback, parseAddress } from '../address.js';
import { STATUS } from '../grpc/call-error.js';
import type { ServiceError } from '../grpc/handlers.js';
import { type HeaderField, type HeaderFields, valueOf } from '../http2/hpack.js';
import { refusalError } from '../grpc-errors.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { CertificateFiles, type Validity, type OnProblem } from './certificate-files.js';
import { type Credentials, PLAIN, TlsCredentials } from './credentials.js';
import {
  addressOf,
  type Identity,
  identityOfPeer,
  Role,
  trusted,
  unknown,
  userCalled,
} from './identity.js';
import { Rule } from './rules.js';

/** The error for a call whose certificate or token has expired or was revoked after it started. */
export const IS_OVER = 'the certificate or token is not accepted any more';
/** The prefix of a token in the header `authorization`. */
export const BEARER = 'Bearer ';
/** Header with the name of the user whose call a server forwards. */
export const USER_FIELD = 'kvs-user';
/** Header with the network address of the user whose call a server forwards. */
export const ADDRESS_FIELD = 'kvs-address';
/**
 * Header with the hash of the forwarded call's token. The receiver checks it again, because the
 * forwarding server's view may be out of date.
 */
export const TOKEN_FIELD = 'kvs-token-hash';
/** Header with the expiry time of the certificate of a forwarded call's user, ms since 1970. */
const ENDS_FIELD = 'kvs-ends';

/** Returns the headers with which a daemon forwards a call on behalf of its sender. */
export function fieldsFor({ role, name, address, tokenHash, endsMs }: Identity): HeaderField[] {
  if (role !== Role.User) return [];
  const fields: HeaderField[] = [
    [USER_FIELD, name],
    [ADDRESS_FIELD, address],
  ];
  if (tokenHash !== undefined) fields.push([TOKEN_FIELD, tokenHash]);
  else if (endsMs !== undefined) fields.push([ENDS_FIELD, String(endsMs)]);
  return fields;
}

/** Interval at which a TLS listener looks for changed certificate files, ms. */
const RENEW_MS = 500;
/** Timeout of a TLS handshake, ms. */
const HANDSHAKE_MS = 5000;

/** Protects the ports of a daemon: identifies clients, and decides which methods each may call. */
export interface Guard {
  /** Null if connections are not encrypted. */
  readonly tls: TlsOptions | null;
  /** Credentials for the daemon's outgoing connections. */
  readonly credentials: Credentials;
  readonly validity: readonly Validity[];
  /**
   * Throws `INSECURE` if listening on this address would let other machines use the daemon without
   * authentication.
   */
  checkAddress(address: string): void;
  /** Makes `server` use changed certificate files for its new connections. Returns `server`. */
  renews<T extends TlsServer>(server: T): T;
  identityOfPeer(socket: Socket): Identity;
  /** True if the sender may learn the names and sizes of all namespaces and users (S4). */
  seesAll(sender: Identity): boolean;
  /**
   * Returns who sent a request. That is `peer`, the identity from the connection's certificate,
   * unless the headers have a token, or name the user for whom a server forwards the request.
   */
  identityOf(peer: Identity, fields: HeaderFields): Identity;
  /**
   * Returns why the sender may not call a method with this rule now; null if it may. `method` is
   * the method's name or path.
   */
  refusal(rule: Rule, sender: Identity, method: string): Partial<ServiceError> | null;
}

/** Called for every request that is refused for lack of an identity or a permission. */
export type OnRefusal = (sender: Identity, method: string, why: Partial<ServiceError>) => void;

/** Command-line options of both daemons. */
export interface GuardOptions {
  /** Directory of the certificates; absent if there are none. */
  readonly certsDir?: string;
  /** Listen on all addresses even without certificates. */
  readonly insecure: boolean;
}

/**
 * Creates a daemon's guard. `warn` is called if a port is open without certificates, or if changed
 * certificate files cannot be used.
 */
export function guardOf(
  { certsDir, insecure }: GuardOptions,
  users: () => Users,
  warn: OnProblem,
  onRefusal: OnRefusal = () => undefined,
): Guard {
  if (certsDir === undefined) return new OpenGuard(insecure, warn);
  return new TlsGuard(CertificateFiles.ofNode(certsDir, warn), users, onRefusal);
}

/** For daemons without certificates, whose clients are all trusted. */
export class OpenGuard implements Guard {
  readonly tls = null;
  readonly credentials = PLAIN;
  readonly validity = [];

  /** `isInsecure`: the daemon may listen on addresses that other machines reach. */
  constructor(
    private readonly isInsecure: boolean,
    private readonly warn: (what: string) => void = () => undefined,
  ) {}

  checkAddress(address: string): void {
    if (isLoopback(parseAddress(address, 0)[0])) return;
    const risk = 'every process that reaches the port can read, change and delete all data';
    if (this.isInsecure) {
      this.warn(
        `${address} is open to anyone, because this process has no TLS certificates: ${risk}`,
      );
      return;
    }
    const what = address.endsWith(':0') ? `a port of ${address.slice(0, -2)}` : address;
    throw KvsError.ofProcess(
      'INSECURE',
      `without certificates, ${what} would be open: ${risk}`,
      'give --certs-dir (`kvs-client cert` creates certificates), or accept that with --insecure',
    );
  }

  renews<T>(server: T): T {
    return server;
  }

  identityOfPeer(socket: Socket): Identity {
    return trusted(addressOf(socket));
  }

  identityOf(peer: Identity): Identity {
    return peer;
  }

  seesAll(): boolean {
    return true;
  }

  refusal(): null {
    return null;
  }
}

/** Accepts TLS connections only, and identifies clients by their certificates and tokens. */
export class TlsGuard implements Guard {
  readonly tls: TlsOptions;
  readonly credentials: Credentials;

  constructor(
    private readonly files: CertificateFiles,
    /** Returns the users of the newest view. */
    private readonly users: () => Users,
    private readonly onRefusal: OnRefusal = () => undefined,
  ) {
    this.credentials = new TlsCredentials(files);
    this.tls = {
      ...files.content,
      minVersion: 'TLSv1.3',
      requestCert: true,
      // Unknown clients pass the handshake, so that each request can be refused with a reason.
      rejectUnauthorized: false,
      handshakeTimeout: HANDSHAKE_MS,
      // Disables TLS session tickets, because a resumed session would skip the check of the
      // certificate.
      secureOptions: constants.SSL_OP_NO_TICKET,
    };
  }

  get validity(): readonly Validity[] {
    return this.files.validity;
  }

  checkAddress(): void {}

  renews<T extends TlsServer>(server: T): T {
    let { version } = this.files;
    const look = setInterval(() => {
      const { content } = this.files;
      if (version === this.files.version) return;
      ({ version } = this.files);
      server.setSecureContext({ ...this.tls, ...content });
    }, RENEW_MS).unref();
    return server.once('close', () => clearInterval(look));
  }

  identityOfPeer(socket: Socket): Identity {
    return identityOfPeer(socket as TLSSocket, (chain) => this.files.accepts(chain));
  }

  identityOf(peer: Identity, fields: HeaderFields): Identity {
    if (peer.isOver()) return unknown(peer.address, 'the certificate is not accepted any more');
    if (peer.role === Role.Server) {
      const name = valueOf(fields, USER_FIELD);
      const address = valueOf(fields, ADDRESS_FIELD) ?? peer.address;
      if (name === undefined) return peer;
      const hash = valueOf(fields, TOKEN_FIELD);
      if (hash === undefined) {
        const endsMs = Number(valueOf(fields, ENDS_FIELD));
        return { ...userCalled(name, address, peer.isOver), ...(endsMs > 0 && { endsMs }) };
      }
      const user = this.bearer(name, hash, address);
      return { ...user, isOver: () => user.isOver() || peer.isOver() };
    }
    // etcd's clients send their token in the header `token`, which may be empty before they have
    // called `Authenticate`.
    const authorization =
      valueOf(fields, 'authorization') ?? (valueOf(fields, 'token') || undefined);
    return authorization === undefined ? peer : this.identityOfToken(authorization, peer.address);
  }

  private identityOfToken(authorization: string, address: string): Identity {
    const token = authorization.startsWith(BEARER) ? authorization.slice(BEARER.length) : '';
    const name = token.slice(0, Math.max(0, token.lastIndexOf('.')));
    return this.bearer(name, createHash('sha256').update(token).digest('hex'), address);
  }

  /** Returns the identity of the bearer of the token with this hash. */
  private bearer(name: string, hash: string, address: string): Identity {
    const problem = this.problemOfToken(name, hash);
    if (problem !== '') {
      return { ...unknown(address, problem, this.users().has(name) ? name : ''), tokenHash: hash };
    }
    const user = userCalled(name, address, () => this.problemOfToken(name, hash) !== '', hash);
    const { expiresMs } = this.users()
      .get(name)!
      .tokens.find((token) => token.hash === hash)!;
    return expiresMs === 0 ? user : { ...user, endsMs: expiresMs };
  }

  /** Returns why a token is refused; '' if it is valid. */
  private problemOfToken(name: string, hash: string): string {
    // Not constant-time: timing could reveal at most a hash, from which no token can be computed.
    for (const token of this.users().get(name)?.tokens ?? []) {
      if (token.hash === hash) return isExpired(token, Date.now()) ? 'the token has expired' : '';
    }
    return 'the token is not valid';
  }

  refusal(rule: Rule, sender: Identity, method: string): Partial<ServiceError> | null {
    const why = this.objection(rule, sender);
    if (why !== null) this.onRefusal(sender, method, why);
    return why;
  }

  seesAll(sender: Identity): boolean {
    return this.objection(Rule.Monitor, sender) === null;
  }

  private objection(
    rule: Rule,
    { role, name, problem, isOver }: Identity,
  ): Partial<ServiceError> | null {
    if (rule === Rule.Anyone) return null;
    if (isOver()) return refusalError(STATUS.UNAUTHENTICATED, 'UNAUTHENTICATED', IS_OVER);
    if (role === Role.Server) return null;
    if (role === Role.Unknown) {
      return refusalError(STATUS.UNAUTHENTICATED, 'UNAUTHENTICATED', problem);
    }
    if (rule === Rule.User) return null;
    if (rule === Rule.Admin && isAdmin(this.users(), name)) return null;
    if (rule === Rule.Monitor && seesAll(this.users(), name)) return null;
    const also = rule === Rule.Monitor ? ` and the user ${MONITOR}` : '';
    const who = rule === Rule.Server ? 'servers' : `administrators${also}`;
    return refusalError(
      STATUS.PERMISSION_DENIED,
      'NOT_ALLOWED',
      `${name} may not call this method: only ${who} may`,
    );
  }
}
