import { isIP } from 'node:net';

import { formatAddress, isLoopback, parseAddress } from '../address.js';
import { resolveName } from '../names.js';
import { clock } from '../../runtime/clock.js';

/** Most addresses that are kept from one name, and from the answers of view leaders. */
const MOST_ADDRESSES = 32;
/** Age from which a use of records causes the next lookup, ms. */
const RECORDS_MS = 1000;

/** Returns the IP addresses of a host. */
export type Resolve = (host: string) => Promise<readonly string[]>;

/** An address that the user gave. */
interface Given {
  readonly isName: boolean;
  /** One address for each DNS record; the name itself if it has none. Empty before the lookup. */
  records: readonly string[];
  lookup: Promise<void> | null;
  lookedUpMs: number;
}

/**
 * The addresses at which the active view leader may be: the given ones, each DNS record of a given
 * name, and those that view leaders have reported.
 */
export class Candidates {
  private readonly given = new Map<string, Given>();
  private learned: readonly string[] = [];

  constructor(
    addresses: readonly string[],
    /** Called when a lookup has finished, or addresses were learned. */
    private readonly onChange: () => void,
    private readonly resolve: Resolve = resolveName,
  ) {
    for (const address of addresses) {
      const [host] = parseAddress(address, null);
      // Both records of localhost lead to one process.
      const isName = isIP(host) === 0 && !isLoopback(host);
      const records = isName ? [] : [address];
      this.given.set(address, { isName, records, lookup: null, lookedUpMs: -Infinity });
    }
  }

  get all(): string[] {
    const records = Array.from(this.given.values(), (given) => given.records);
    return [...new Set([...records.flat(), ...this.learned])];
  }

  /** The only candidate; null if there may be several. */
  get only(): string | null {
    const { all } = this;
    return this.given.size === 1 && all.length === 1 ? all[0]! : null;
  }

  /** True if the user gave this address and no other one. It may be that of a load balancer. */
  isOnlyGiven(address: string): boolean {
    const records = Array.from(this.given.values()).flatMap((given) => given.records);
    return records.length === 1 && records[0] === address;
  }

  get isLookingUp(): boolean {
    return this.given.values().some((given) => given.lookup !== null);
  }

  /** Returns the given address of which `address` is a record, otherwise `address`. */
  nameOf(address: string): string {
    if (this.given.has(address)) return address;
    for (const [name, { records }] of this.given) if (records.includes(address)) return name;
    return address;
  }

  /** Returns the records of a given address. Waits only for its first lookup. */
  async recordsOf(address: string): Promise<readonly string[]> {
    const given = this.given.get(address);
    if (given === undefined) return [address];
    if (given.records.length === 0) await (given.lookup ??= this.lookUp(address, given));
    else this.refresh(RECORDS_MS);
    return given.records;
  }

  /** Looks the names up again whose records are older than `ageMs`. */
  refresh(ageMs: number): void {
    for (const [address, given] of this.given) {
      if (!given.isName || clock.now() - given.lookedUpMs < ageMs) continue;
      given.lookup ??= this.lookUp(address, given);
    }
  }

  /** Adds reported addresses. `isComplete`: those that were reported earlier are dropped. */
  learn(reported: readonly string[], isComplete: boolean): void {
    const before = this.learned;
    const all = new Set([...reported.filter(isAddress), ...(isComplete ? [] : before)]);
    this.learned = [...all].slice(0, MOST_ADDRESSES);
    const isSame = all.size === before.length && before.every((address) => all.has(address));
    if (!isSame) this.onChange();
  }

  private async lookUp(address: string, given: Given): Promise<void> {
    const [host, port] = parseAddress(address, null);
    const hosts = await this.resolve(host).catch(() => []);
    const records = hosts.slice(0, MOST_ADDRESSES).map((one) => formatAddress(one, port));
    if (records.length > 0) given.records = records;
    else if (given.records.length === 0) given.records = [address];
    given.lookup = null;
    given.lookedUpMs = clock.now();
    this.onChange();
  }
}

function isAddress(text: string): boolean {
  try {
    parseAddress(text, null);
    return true;
  } catch {
    return false;
  }
}
