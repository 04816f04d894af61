import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { isIPv6 } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';

import { formatAddress, isLoopback, isWildcard, parseAddress } from '../transport/address.js';
import { resolveName } from '../transport/names.js';
import type { Logger } from '../runtime/logger.js';
import { LoggedProblem } from '../runtime/logged-problem.js';

const RETRY_MS = 500;
/** Names often resolve only some seconds after the start of a machine or a pod. */
const WARN_MS = 10_000;
const LOOPBACK = '127.0.0.1';

export interface AddressOptions {
  readonly listen?: string;
  readonly advertise?: string;
}

/** The address on which a server listens, and the one at which other processes reach it. */
export class OwnAddress {
  private constructor(
    readonly listen: string,
    /** Undefined: the listen address. */
    private readonly host: string | undefined,
    private readonly advertise: string | undefined,
  ) {}

  /**
   * Completes missing addresses with the one from which this machine reaches the view leader. Waits
   * until there is a network.
   */
  static async find(
    { listen, advertise }: AddressOptions,
    leaders: readonly string[],
    log: Logger,
  ): Promise<OwnAddress> {
    if (listen === undefined) {
      const port = advertise === undefined ? 0 : parseAddress(advertise, 0)[1];
      const host = await hostTowards(leaders, log);
      return new OwnAddress(formatAddress(host, port), undefined, advertise);
    }
    const isOpen = advertise === undefined && isWildcard(parseAddress(listen, 0)[0]);
    const host = isOpen ? await hostTowards(leaders, log) : undefined;
    return new OwnAddress(listen, host, advertise);
  }

  /** `bound`: the actual listen address, including the port. */
  advertised(bound: string): string {
    if (this.advertise !== undefined) return this.advertise;
    return this.host === undefined ? bound : formatAddress(this.host, parseAddress(bound, 0)[1]);
  }
}

async function hostTowards(leaders: readonly string[], log: Logger): Promise<string> {
  const problem = new LoggedProblem(log);
  for (;;) {
    const found = await Promise.allSettled(leaders.map(localHost));
    const hosts = found.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : []));
    const host = hosts.find((one) => !isLoopback(one)) ?? hosts[0];
    if (host !== undefined) {
      problem.resolve();
      return isLoopback(host) ? LOOPBACK : host;
    }
    const [why] = found.flatMap((one) => (one.status === 'rejected' ? [String(one.reason)] : []));
    const what = `waiting for a way to the view leader at ${leaders.join(', ')}: ${why}`;
    problem.report('info', what);
    problem.report('warn', what, WARN_MS);
    await pause(RETRY_MS);
  }
}

/**
 * Returns the source address that the system uses for packets to `leader`. A connected datagram
 * socket has it. Nothing is sent, so the view leader need not run.
 */
async function localHost(leader: string): Promise<string> {
  const [name, port] = parseAddress(leader, null);
  const [address = name] = await resolveName(name);
  const socket = createSocket(isIPv6(address) ? 'udp6' : 'udp4');
  try {
    socket.connect(port, address);
    await once(socket, 'connect');
    return socket.address().address;
  } finally {
    socket.close();
  }
}
