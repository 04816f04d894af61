// The addresses on which a daemon listens, and those that it gives to other machines.
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { isIPv6 } from 'node:net';

import { Code } from '../core/common/codes.js';
import { KvsError } from '../runtime/kvs-error.js';
import { formatAddress, isLoopback, isSocketPath, parseAddress } from './address.js';
import { externalHosts, isOwnName, resolveName } from './names.js';

const ALL_INTERFACES = '0.0.0.0';

/**
 * Returns the host under which other machines reach this one: its address if it has only one, and
 * else `name`, because they know best which address that stands for.
 */
export function externalHost(name: string): string {
  const hosts = externalHosts();
  const four = hosts.filter((host) => !isIPv6(host));
  const [only, ...others] = four.length > 0 ? four : hosts;
  return only === undefined || others.length > 0 ? name : only;
}

/** Returns the host to bind. The machine's own name stands for all of its addresses. */
export async function hostToBind(host: string): Promise<string> {
  return !isSocketPath(host) && (await isOwnName(host)) ? ALL_INTERFACES : host;
}

/**
 * Returns where a daemon with only `--advertise` listens: at that address, or on all interfaces if
 * this machine does not have it, as behind NAT.
 */
export async function listenFor(advertise: string, defaultPort: number): Promise<string> {
  const [host, port] = parseAddress(advertise, defaultPort);
  if (isLoopback(host) || (await isOwnName(host))) return formatAddress(host, port);
  const records = await resolveName(host).catch(() => []);
  const own = records.find((one) => isLoopback(one) || externalHosts().includes(one));
  return formatAddress(own ?? (isIPv6(host) ? '::' : ALL_INTERFACES), port);
}

/**
 * Returns the source address that the system uses for packets to an IP address. A connected
 * datagram socket has it. Nothing is sent, so no process need run there.
 */
export async function sourceTowards(address: string, port: number): Promise<string> {
  await using socket = createSocket(isIPv6(address) ? 'udp6' : 'udp4');
  socket.connect(port, address);
  await once(socket, 'connect');
  return socket.address().address;
}

/** Returns the error of a port that cannot be opened. `flag`: the option that names it. */
export function bindError(address: string, flag: string, error: NodeJS.ErrnoException): KvsError {
  if (error.code === 'EADDRINUSE') {
    const hint = `stop that process or choose another address with ${flag}`;
    return KvsError.ofProcess('ADDRESS_IN_USE', `${address} is in use by another process`, hint);
  }
  if (error.code === 'EACCES') {
    const hint = 'choose a port above 1023';
    return KvsError.ofProcess('NO_ACCESS', `this user may not listen on ${address}`, hint, error);
  }
  const own = ['127.0.0.1', ...externalHosts()].join(', ');
  const hint = `give ${flag} an address of this machine (${own}), or ${ALL_INTERFACES} for all`;
  return KvsError.ofCode(Code.Invalid, `cannot listen on ${address}: ${error.message}`, hint);
}
