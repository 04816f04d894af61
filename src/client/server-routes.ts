import { isUp, type View } from '../core/view/view.js';
import { clock, sleep } from '../runtime/clock.js';
import type { ExchangeClient } from '../transport/streams/exchange-client.js';
import type { Links } from './links.js';

/** A search for any server has at most 40 steps of 25 ms. Each probes four more addresses. */
const SEARCH = { steps: 40, stepMs: 25, addresses: 4 } as const;
/** Failures after which a search gives an address up. A load balancer may choose a dead server. */
const FAILURES = 3;

/** What `ServerRoutes` needs of the source of views. */
interface Known {
  readonly view: View | null;
  readonly entries?: readonly string[];
}

/** Returns the advertised addresses of the servers that are up. */
export function addressesUp(view: View | null): string[] {
  if (view === null) return [];
  const up = Array.from(view.members.values()).filter(({ ordinal }) => isUp(view, ordinal));
  return up.map(({ address }) => address);
}

/**
 * Finds a way to a server whose advertised address cannot be reached from here. Any other server
 * forwards operations, and so does an entry: an address that the user gave. The direct way is
 * probed while it is wanted, and is used again as soon as it works.
 */
export class ServerRoutes {
  /** True once a server has been reached at its advertised address. */
  private isDirect = false;
  /** True while entries serve instead. Advertised addresses are then probed before their use. */
  private isDetoured = false;

  constructor(
    private readonly links: Links,
    private readonly known: Known,
    /** If there are any, no other address is used. */
    private readonly gateways: readonly string[],
  ) {}

  /** Returns where to send an attempt for the server at `wanted`. `last`: the previous address. */
  to(wanted: string, last: string): string {
    if (this.gateways.length > 0) return wanted;
    const link = this.linkTo(wanted);
    if (link.isOpen) {
      this.isDirect = true;
      this.isDetoured = false;
      return wanted;
    }
    if (link.failures === 0 && !this.isDetoured) return wanted;
    link.probe();
    return this.detour(wanted, last);
  }

  /** True for an advertised address that has never led to the cluster, which an entry does. */
  isBypassed(address: string): boolean {
    return this.isDetoured && !this.entries.includes(address);
  }

  /** Resolves to true if any server answers within a second, at any address. */
  async isAnswered(isWanted: () => boolean): Promise<boolean> {
    const beganMs = clock.now();
    const { gateways, entries, known } = this;
    const all = gateways.length > 0 ? gateways : [...addressesUp(known.view), ...entries];
    const links = Array.from(new Set(all), (address) => this.linkTo(address));
    links.sort((left, right) => Number(right.isOpen) - Number(left.isOpen));
    const atOnce = Math.max(SEARCH.addresses, Math.ceil((2 * links.length) / SEARCH.steps));
    for (let step = 1; step <= SEARCH.steps && isWanted(); step += 1) {
      // The first one usually answers, so no further connections are needed.
      const count = 1 + (step - 1) * atOnce;
      for (const link of links.slice(0, count)) link.probe();
      await sleep(SEARCH.stepMs, { ref: false });
      if (links.some(({ heardMs }) => heardMs >= beganMs)) return true;
      if (links.every(({ failures, failedMs }) => failures >= FAILURES && failedMs >= beganMs))
        break;
    }
    return false;
  }

  private get entries(): readonly string[] {
    return this.known.entries ?? [];
  }

  /** Entries come last where servers can be reached, because one may be the view leader. */
  private detour(wanted: string, last: string): string {
    const isOpen = (address: string): boolean => this.linkTo(address).isOpen;
    const mayWork = (address: string): boolean => this.linkTo(address).failures === 0;
    const servers = addressesUp(this.known.view).filter(mayWork);
    const entries = this.entries.filter(mayWork);
    const near = this.isDirect ? servers : servers.filter(isOpen);
    if (near.length === 0 && entries.length > 0) this.isDetoured = !this.isDirect;
    for (const entry of this.entries) if (!mayWork(entry)) this.linkTo(entry).probe();
    const failed = this.isDirect ? [wanted] : [...this.entries, wanted];
    const choices = [near, entries, servers, failed].find((some) => some.length > 0)!;
    const others = choices.filter((address) => address !== last);
    return others.find(isOpen) ?? others[0] ?? last;
  }

  private linkTo(address: string): ExchangeClient {
    return this.links.to(address, this.known.view?.clusterId);
  }
}
