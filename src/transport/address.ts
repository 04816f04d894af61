import { BlockList, isIP } from 'node:net';

import { commandText } from '../core/common/advice.js';
import { Code } from '../core/common/codes.js';
import { KvsError } from '../runtime/kvs-error.js';

/** Prefix of the address of a Unix socket, as in gRPC. Embedded stores listen on such addresses. */
const UNIX = 'unix:';

/** The port of a view leader whose address has none. */
export const LEADER_PORT = 7400;
/** The same for its HTTP port. */
export const LEADER_HTTP_PORT = 7480;

/** True if the host is the path of a Unix socket. Its port has no meaning. */
export function isSocketPath(host: string): boolean {
  return host.startsWith('/');
}

/**
 * Parses `HOST:PORT`, `[IPv6]:PORT`, `unix:/PATH`, or `HOST` with a default port into host and
 * port.
 */
export function parseAddress(text: string, defaultPort: number | null): [string, number] {
  if (text.startsWith(`${UNIX}/`)) return [text.slice(UNIX.length), 1];
  const match = /^(?:\[([0-9a-fA-F:.]+)\]|([^\s:[\]/@?#]+))(?::(\d{1,5}))?$/.exec(text.trim());
  const host = match?.[1] ?? match?.[2];
  const port = match?.[3] === undefined ? defaultPort : Number(match[3]);
  // A number alone is a port.
  if (host === undefined || /^\d+$/.test(host) || port === null || port > 65_535) {
    const form = defaultPort === null ? 'HOST:PORT' : 'HOST[:PORT]';
    // The user and the query of a URL may be secrets.
    const shown = /[@?#]/.test(text)
      ? 'the given text (not shown, because it has @, ? or # and may hold a password or token)'
      : `"${text}"`;
    const hint = /^:|::/.test(text)
      ? 'write an IPv6 address in brackets, and 0.0.0.0 for all interfaces'
      : undefined;
    throw KvsError.ofCode(Code.Invalid, `${shown} is not an address of the form ${form}`, hint);
  }
  return [host, port];
}

const LOOPBACK = new BlockList();
LOOPBACK.addSubnet('127.0.0.0', 8);
LOOPBACK.addAddress('::1', 'ipv6');
const WILDCARD = new BlockList();
WILDCARD.addAddress('0.0.0.0');
WILDCARD.addAddress('::', 'ipv6');

function isIn(list: BlockList, host: string): boolean {
  const family = isIP(host);
  return family !== 0 && list.check(host, family === 6 ? 'ipv6' : 'ipv4');
}

/** True if only processes on the same machine can connect to the host. */
export function isLoopback(host: string): boolean {
  return host === 'localhost' || isSocketPath(host) || isIn(LOOPBACK, host);
}

/** True for an address that means "all interfaces". Servers can listen on it, not connect to it. */
export function isWildcard(host: string): boolean {
  return isIn(WILDCARD, host);
}

/** Throws if the text cannot be the address at which a daemon is reached. */
export function checkAdvertised(text: string, defaultPort: number | null): void {
  const [host, port] = parseAddress(text, defaultPort);
  if (port !== 0 && !isWildcard(host)) return;
  const why = port === 0 ? 'port 0 is not a fixed port' : `${host} does not identify a machine`;
  throw KvsError.ofCode(
    Code.Invalid,
    `no process can connect to "${text}": ${why}; give this machine's HOST[:PORT] (--advertise)`,
  );
}

/** Returns the option that a daemon needs in a cluster whose view leader is at this address. */
export function securityOptions(leader: string, hasTls: boolean): string[] {
  if (hasTls) return ['--certs-dir=DIR'];
  return /^(?:127\.|localhost\b|\[::1\]|unix:)/.test(leader) ? [] : ['--insecure'];
}

/** Returns the command that starts a view leader at this address. */
export function leaderCommand(address: string, hasTls: boolean): string {
  return commandText('kvs-viewleader --listen', address, ...securityOptions(address, hasTls));
}

export function formatAddress(host: string, port: number): string {
  if (isSocketPath(host)) return UNIX + host;
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Where this process finds the Unix sockets whose addresses are in the folder `name`. */
export interface SocketRoute {
  readonly name: string;
  readonly folder: string;
}

/**
 * The processes that share an embedded store see its sockets at different paths, but get the same
 * addresses from its view. The set is global, because both packages have a copy of this module.
 */
export function socketRoutes(): Set<SocketRoute> {
  const shared = globalThis as { [key: symbol]: Set<SocketRoute> | undefined };
  return (shared[Symbol.for('kvs.socketRoutes')] ??= new Set());
}

/** Returns the options with which `node:net` listens on, or connects to, a parsed address. */
export function endpointOf(
  host: string,
  port: number,
): { path: string } | { host: string; port: number } {
  if (!isSocketPath(host)) return { host, port };
  const route = Array.from(socketRoutes()).findLast(({ name }) => host.startsWith(`${name}/`));
  return { path: route === undefined ? host : route.folder + host.slice(route.name.length) };
}

/** Parses `HOST[:PORT],…` into a list of `HOST:PORT`. */
export function parseAddresses(text: string, defaultPort: number | null): string[] {
  return text.split(',').map((part) => formatAddress(...parseAddress(part, defaultPort)));
}

/** The parts of `kvs://HOST[:PORT],…[/NAMESPACE]`, or with TLS of `kvss://…`. */
export interface ClusterUrl {
  /** `HOST[:PORT],…` */
  readonly addresses: string;
  readonly isSecure: boolean;
  readonly namespace: string | undefined;
  /** From `?failFast=true` or `?failFast=false`. Only the library uses it. */
  readonly failFast?: boolean;
}

const URL_FORM = /^kvs(s?):\/\/([^/?#@]+)(?:\/([^/?#@]*))?(?:\?failFast=(true|false))?$/i;

/**
 * Parses a URL, or addresses alone. The error names the `source` and not the text, which may have a
 * password.
 */
export function parseUrl(text: string, source: string): ClusterUrl {
  if (!text.includes('://')) return { addresses: text, isSecure: false, namespace: undefined };
  const [, secure, addresses, name, flag] = URL_FORM.exec(text.trim()) ?? [];
  if (addresses === undefined) {
    const hint =
      'begin it with kvs:// or kvss://; pass a token and other settings as options, ' +
      'except for ?failFast=true';
    throw KvsError.ofCode(
      Code.Invalid,
      `${source} is not a URL of the form kvs://HOST:PORT/NAMESPACE`,
      hint,
    );
  }
  const query = flag === undefined ? {} : { failFast: flag.toLowerCase() === 'true' };
  return { addresses, isSecure: secure !== '', namespace: name || undefined, ...query };
}
