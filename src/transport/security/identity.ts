import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';

import { clock } from '../../runtime/clock.js';
import { isUserName } from '../../core/view/access.js';
import { type Chain, chainOf, endOf } from './chain.js';

/** `Trusted`: the cluster has no certificates, so every client may do everything. */
export const Role = { Unknown: 0, User: 1, Server: 2, Trusted: 3 } as const;
export type Role = (typeof Role)[keyof typeof Role];

/** The sender of a request. */
export interface Identity {
  readonly role: Role;
  /**
   * Name in the certificate or of the token; '' if the sender is trusted. An unknown sender has the
   * name that its token claims, if there is such a user.
   */
  readonly name: string;
  /** Address from which the client has connected. */
  readonly address: string;
  /** Why the sender is unknown, for people; '' if it is known. */
  readonly problem: string;
  /** True when the certificate or token of the sender is not accepted any more. */
  readonly isOver: () => boolean;
  /** SHA-256 of the sender's token in hexadecimal; absent if it has sent none. */
  readonly tokenHash?: string | undefined;
  /** When the user's token or certificate expires, ms since 1970; absent if it never does. */
  readonly endsMs?: number;
}

const never = (): boolean => false;

export function trusted(address: string): Identity {
  return { role: Role.Trusted, name: '', address, problem: '', isOver: never };
}

export const TRUSTED = trusted('');

export function unknown(address: string, problem: string, name = ''): Identity {
  return { role: Role.Unknown, name, address, problem, isOver: never };
}

export function userCalled(
  name: string,
  address: string,
  isOver = never,
  tokenHash?: string,
): Identity {
  return { role: Role.User, name, address, problem: '', isOver, tokenHash };
}

/**
 * True if a server forwards the operation, which another server has taken from its client. Without
 * certificates, only the operation itself shows that.
 */
export function isForwarded({ hops }: { readonly hops: number }, { role }: Identity): boolean {
  return hops > 0 && role !== Role.User;
}

/** Returns the longest timeout that an operation of the sender may have (promise S2), ms. */
export function timeLeftOf({ endsMs }: Identity): number {
  return endsMs === undefined ? Infinity : Math.max(1, endsMs - clock.wallMs());
}

/** Owner of the share of all senders without an identity. No user has this name. */
export const STRANGERS = '(unknown)';
/** Owner of what servers use, and of everything in a cluster without certificates. */
export const UNLIMITED = '';

/** Returns the owner of the share that the sender uses of a port's resources (promise R2). */
export function ownerOf({ role, name }: Identity): string {
  if (role === Role.User) return name;
  return role === Role.Unknown ? STRANGERS : UNLIMITED;
}

/** Returns the address of the connection's client. */
export function addressOf({ remoteAddress = '' }: Socket): string {
  // A socket for IPv6 shows the addresses of IPv4 so.
  return remoteAddress.replace(/^::ffff:(?=[\d.]+$)/, '');
}

/** True if the sender is the server that registered with this certificate; '': with none. */
export function isOf({ role, name }: Identity, certificate: string | undefined): boolean {
  if (role !== Role.Server) return role === Role.Trusted;
  return certificate === '' || name === certificate;
}

/**
 * Returns the user for operations that the sender of a call sends. Null: each operation names its
 * user, because a server forwards them. '': no user, and no rules.
 */
export function userOf({ role, name }: Identity): string | null {
  return role === Role.Server ? null : name;
}

/**
 * Returns the identity in the certificate of the connection's client. `isAccepted` returns false
 * when the certificate has expired, or its CA was removed.
 */
export function identityOfPeer(socket: TLSSocket, isAccepted: (chain: Chain) => boolean): Identity {
  const address = addressOf(socket);
  // The chain of a stranger is not read, because it may be long.
  const chain = socket.authorized ? chainOf(socket) : [];
  const [certificate = socket.getPeerX509Certificate()] = chain;
  if (certificate === undefined)
    return unknown(address, 'the request has no certificate and no token');
  if (chain.length === 0) {
    // Documented as an error, but a code such as `CERT_HAS_EXPIRED`.
    return unknown(
      address,
      `the certificate is not accepted (${String(socket.authorizationError)})`,
    );
  }
  const isOver = (): boolean => !isAccepted(chain);
  const [name, unit] = ['CN', 'OU'].map((part) => partOf(certificate.subject, part));
  if (name === undefined)
    return unknown(address, 'the certificate has no name (CN) that identifies the client');
  if (unit !== 'node') {
    return isUserName(name)
      ? { ...userCalled(name, address, isOver), endsMs: endOf([certificate]) }
      : unknown(address, 'the name in the certificate is not a valid user name');
  }
  return { role: Role.Server, name, address, problem: '', isOver };
}

/** `subject`: a line for each part, such as `CN=name`. */
function partOf(subject: string, part: string): string | undefined {
  const values = subject.split('\n').filter((line) => line.startsWith(`${part}=`));
  return values.length === 1 ? values[0]!.slice(part.length + 1) : undefined;
}
