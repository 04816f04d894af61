import { perProcess } from '../runtime/this-process.js';
import { CLIENT_PATIENCE } from '../transport/limits.js';
import type { Credentials } from '../transport/security/credentials.js';
import { ExchangeClient } from '../transport/streams/exchange-client.js';

const PATIENCE = { ...CLIENT_PATIENCE, givesBack: true } as const;

interface Shared {
  readonly link: ExchangeClient;
  users: number;
}

/** Streams of this process by address, cluster and credentials. */
const shared = perProcess(() => new Map<string, Shared>());

/**
 * The streams of one client to servers. Clients of a process share them, as gRPC channels share
 * connections, so operations of several clients leave together.
 */
export class Links {
  private readonly own = new Map<string, ExchangeClient>();
  private clusterId = '';

  constructor(
    private readonly credentials: Credentials,
    /** The addresses that the user gave. Each may stand for many servers. */
    private readonly given: readonly string[] = [],
  ) {}

  /** `clusterId` must be the same in all calls. */
  to(address: string, clusterId = ''): ExchangeClient {
    let link = this.own.get(address);
    if (link === undefined) {
      this.clusterId = clusterId;
      const { link: found } = take(address, this.credentials, clusterId);
      link = found;
      link.mayBeBalanced ||= this.given.includes(address);
      this.own.set(address, link);
    }
    return link;
  }

  /** When bytes last arrived from any server, monotonic ms. */
  get heardMs(): number {
    let newestMs = -Infinity;
    for (const { heardMs } of this.own.values()) newestMs = Math.max(newestMs, heardMs);
    return newestMs;
  }

  /** Releases the unused streams to all other addresses. */
  keep(addresses: ReadonlySet<string>): void {
    for (const [address, { isIdle }] of this.own) {
      if (!isIdle || addresses.has(address)) continue;
      this.own.delete(address);
      giveBack(keyOf(address, this.credentials, this.clusterId));
    }
  }

  /** Releases the streams. The last client that uses a stream closes it. */
  close(): void {
    for (const address of this.own.keys())
      giveBack(keyOf(address, this.credentials, this.clusterId));
    this.own.clear();
  }
}

function keyOf(address: string, { name }: Credentials, clusterId: string): string {
  return `${address} ${clusterId} ${name}`;
}

function take(address: string, credentials: Credentials, clusterId: string): Shared {
  const key = keyOf(address, credentials, clusterId);
  let entry = shared().get(key);
  if (entry === undefined) {
    entry = {
      link: new ExchangeClient(address, PATIENCE, credentials, clusterId),
      users: 0,
    };
    shared().set(key, entry);
  }
  entry.users += 1;
  return entry;
}

function giveBack(key: string): void {
  const entry = shared().get(key);
  if (entry === undefined) return;
  entry.users -= 1;
  if (entry.users > 0) return;
  shared().delete(key);
  entry.link.close();
}
