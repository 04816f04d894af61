import { clock } from '../runtime/clock.js';
import { perProcess } from '../runtime/this-process.js';
import { CLIENT_PATIENCE } from '../transport/limits.js';
import type { Credentials } from '../transport/security/credentials.js';
import { ExchangeClient } from '../transport/streams/exchange-client.js';

const PATIENCE = { ...CLIENT_PATIENCE, givesBack: true } as const;

/** Loads from which `keepsAlive` takes a further stream: 16 calls or KiB, and half the limits. */
const BUSY = { first: 1 / 1024, further: 1 / 2 } as const;

interface Shared {
  /** Only what `keepsAlive` uses the further ones. */
  readonly links: ExchangeClient[];
  users: number;
}

/** Streams of this process by address, cluster and credentials. */
const shared = perProcess(() => new Map<string, Shared>());

/**
 * The streams of one client to servers. Clients of a process share them, as gRPC channels share
 * connections, so operations of several clients leave together.
 */
export class Links {
  private readonly own = new Map<string, Shared>();
  private clusterId = '';

  constructor(
    private readonly credentials: Credentials,
    /** The addresses that the user gave. Each may stand for many servers. */
    private readonly given: readonly string[] = [],
  ) {}

  /** `clusterId` must be the same in all calls. `passes`: the call must not wait behind others. */
  to(address: string, clusterId = '', passes = false): ExchangeClient {
    const { links } = this.own.get(address) ?? this.take(address, clusterId);
    const first = links[0]!;
    if (!passes || (first.load < BUSY.first && !first.isBacklogged(clock.now()))) return first;
    let link = links.find((one) => one !== first && one.load < BUSY.further);
    if (link === undefined) links.push((link = this.create(address)));
    link.mayBeBalanced = first.mayBeBalanced;
    return link;
  }

  /** When bytes last arrived from any server, monotonic ms. */
  get heardMs(): number {
    const all = Array.from(this.own.values()).flatMap(({ links }) => links);
    return all.reduce((newestMs, { heardMs }) => Math.max(newestMs, heardMs), -Infinity);
  }

  /** Releases the unused streams to all other addresses. */
  keep(addresses: ReadonlySet<string>): void {
    for (const [address, { links }] of this.own) {
      if (!addresses.has(address) && links.every(({ isIdle }) => isIdle)) this.release(address);
    }
  }

  close(): void {
    for (const address of this.own.keys()) this.release(address);
  }

  private take(address: string, clusterId: string): Shared {
    this.clusterId = clusterId;
    const create = (): Shared => ({ links: [this.create(address)], users: 0 });
    const entry = shared().getOrInsertComputed(this.keyOf(address), create);
    entry.users += 1;
    entry.links[0]!.mayBeBalanced ||= this.given.includes(address);
    this.own.set(address, entry);
    return entry;
  }

  /** The last client that uses the streams closes them. */
  private release(address: string): void {
    const entry = this.own.get(address)!;
    this.own.delete(address);
    if (--entry.users > 0) return;
    shared().delete(this.keyOf(address));
    for (const link of entry.links) link.close();
  }

  private create(address: string): ExchangeClient {
    return new ExchangeClient(address, PATIENCE, this.credentials, this.clusterId);
  }

  private keyOf(address: string): string {
    return `${address} ${this.clusterId} ${this.credentials.name}`;
  }
}
