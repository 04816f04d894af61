import { isIP, isIPv6 } from 'node:net';
import { setTimeout as pause } from 'node:timers/promises';

import { formatAddress, isLoopback, isWildcard, parseAddress } from '../transport/address.js';
import type { Listener } from '../transport/listener.js';
import { externalHosts, isOwnName, resolveName } from '../transport/names.js';
import { externalHost, listenFor, sourceTowards } from '../transport/this-machine.js';
import type { Logger } from '../runtime/logger.js';
import { LoggedProblem } from '../runtime/logged-problem.js';

const RETRY_MS = 500;
/** Names often resolve only some seconds after the start of a machine or a pod. */
const WARN_MS = 10_000;
/** Interval at which a server checks that its machine still has the address that it chose. */
const CHECK_MS = 2000;
const LOOPBACK = '127.0.0.1';

export interface AddressOptions {
  readonly listen?: string;
  readonly advertise?: string;
}

/**
 * Opens the port of a server, and knows the address at which other processes reach it. Unless an
 * option names that, it is the one from which this machine reaches the view leader.
 */
export class OwnAddress {
  /** The actual listen address. */
  bound = '';
  /** The advertised host. */
  private host = '';
  private isChosen = false;
  private timer: NodeJS.Timeout | undefined;

  constructor(
    private readonly options: AddressOptions,
    private readonly leaders: readonly string[],
    private readonly listener: Pick<Listener, 'listen'>,
    private readonly log: Logger,
  ) {}

  get advertised(): string {
    const [, port] = parseAddress(this.bound, 0);
    const { advertise } = this.options;
    return advertise === undefined
      ? formatAddress(this.host, port)
      : formatAddress(...parseAddress(advertise, port));
  }

  /** Waits until there is a network, and listens. */
  async open(): Promise<void> {
    const { advertise, listen = advertise && (await listenFor(advertise, 0)) } = this.options;
    const [given] = listen === undefined ? [] : parseAddress(listen, 0);
    this.isChosen = advertise === undefined && (given === undefined || isWildcard(given));
    this.host = this.isChosen ? await this.waitForHost() : given!;
    this.bound = await this.listener.listen(listen ?? formatAddress(this.host, 0));
  }

  /** Calls `onMoved` when the machine has lost the chosen address, and has another one. */
  follow(onMoved: () => void): void {
    if (!this.isChosen || isIP(this.host) === 0 || isLoopback(this.host)) return;
    const problem = new LoggedProblem(this.log);
    const check = async (): Promise<void> => {
      try {
        if (await this.move()) onMoved();
        problem.resolve();
      } catch (error) {
        const what = `this machine has lost the address ${this.host}`;
        problem.report('warn', `${what}: ${(error as Error).message}`, WARN_MS);
      }
      this.timer?.refresh();
    };
    this.timer = setTimeout(() => void check(), CHECK_MS).unref();
  }

  stop(): void {
    clearTimeout(this.timer);
    this.timer = undefined;
  }

  private async move(): Promise<boolean> {
    if (externalHosts().includes(this.host)) return false;
    const host = await this.findHost();
    if (host === this.host || isLoopback(host) || this.timer === undefined) return false;
    if (this.options.listen === undefined) {
      this.bound = await this.listener.listen(formatAddress(host, 0));
    }
    this.host = host;
    return true;
  }

  private async waitForHost(): Promise<string> {
    const problem = new LoggedProblem(this.log);
    for (;;) {
      try {
        const host = await this.findHost();
        problem.resolve();
        return host;
      } catch (error) {
        const what = `waiting for a network route to the view leader at ${this.leaders.join(', ')}`;
        problem.report('info', `${what}: ${String(error)}`);
        problem.report('warn', `${what}: ${String(error)}`, WARN_MS);
      }
      await pause(RETRY_MS);
    }
  }

  private async findHost(): Promise<string> {
    const found = await Promise.allSettled(this.leaders.map((one) => this.hostTowards(one)));
    const hosts = found.flatMap((one) => (one.status === 'fulfilled' ? [one.value] : []));
    if (hosts.length === 0) throw (found[0] as PromiseRejectedResult).reason;
    return hosts.find((one) => !isLoopback(one)) ?? LOOPBACK;
  }

  private async hostTowards(leader: string): Promise<string> {
    const [name, port] = parseAddress(leader, null);
    // The route to the machine's own name is loopback, but other machines use that name, too.
    if (await isOwnName(name)) return externalHosts().length > 0 ? externalHost(name) : LOOPBACK;
    const records = await resolveName(name);
    const isOnlyFour = this.options.listen?.startsWith('0.0.0.0') === true;
    const record = records.find((one) => !isOnlyFour || !isIPv6(one)) ?? records[0] ?? name;
    if (isOnlyFour && isIPv6(record) && !isLoopback(record)) {
      throw new Error(
        'the view leader has an IPv6 address, but this server listens only on IPv4 (0.0.0.0); ' +
          "use --listen '[::]'",
      );
    }
    return sourceTowards(record, port);
  }
}
