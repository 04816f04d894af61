import { Code } from '../core/common/codes.js';
import type { Epoch } from '../core/common/ids.js';
import { type Namespace, namespaceNamed } from '../core/view/namespace.js';
import type { View } from '../core/view/view.js';
import { retryUntil } from '../runtime/backoff.js';
import { clock, keepAlive, keepingAlive, type Timer } from '../runtime/clock.js';
import { KvsError } from '../runtime/kvs-error.js';
import { LEADER_PORT, parseAddresses } from '../transport/address.js';
import type { Resolve } from '../transport/discovery/candidates.js';
import { LeaderFinder } from '../transport/discovery/leader-finder.js';
import { LibraryChannel } from '../transport/grpc/library-channel.js';
import { type Credentials, PLAIN } from '../transport/security/credentials.js';
import { Contacts } from './cluster/contacts.js';
import { FirstView } from './cluster/first-view.js';
import { ClusterIdentity } from './cluster/identity.js';
import { LeaderCommands } from './cluster/leader-commands.js';
import { ViewCache } from './cluster/view-cache.js';
import { ViewRequests } from './cluster/view-requests.js';
import { ViewStream } from './cluster/view-stream.js';
import { unknownNamespace } from './unknown-namespace.js';

const BACKOFF_MS = { least: 100, most: 200 } as const;
/** Shortest interval between two requests for a view because servers are unreachable, ms. */
const REVALIDATE_MS = 1000;
/**
 * Pings are rare, because those of hundreds of idle clients keep a machine busy. A client also
 * learns of new views from the answers of servers.
 */
const PING_MS = 10_000;
/** Interval at which a view leader with standbys is checked while no operation is late, ms. */
const CHECK_MS = 3000;
/** Time to wait for a namespace that is not in the view yet. */
const NAMESPACE_MS = 500;

/**
 * Decides when the client requests a view. The view leader sends updates while it runs. The client
 * asks a server if an answer reveals a newer view, or if servers are unreachable.
 */
export class ViewSource extends ViewCache {
  /** Called when servers or the view leader may be unreachable. */
  onRevalidate: () => void = () => undefined;
  readonly gateways: readonly string[];
  /** The other addresses that the user gave. Each of them passes operations on to servers. */
  readonly entries: readonly string[];
  readonly identity: ClusterIdentity;
  readonly commands: LeaderCommands;
  /** Runs until `close`. While it is unref'ed, only calls under way keep the process alive. */
  readonly keepAlive: Timer;
  private readonly contacts: Contacts;
  private readonly requests: ViewRequests;
  private readonly first: FirstView;
  private readonly stream: ViewStream;
  private refreshing = false;
  private revalidatedMs = -Infinity;
  private revalidations = 0;

  constructor(
    leader: string,
    server: string,
    timeoutMs: number,
    credentials: Credentials = PLAIN,
    resolve?: Resolve,
  ) {
    super();
    const leaders = leader === '' ? [] : parseAddresses(leader, LEADER_PORT);
    this.entries = leaders;
    this.gateways = server === '' ? [] : parseAddresses(server, null);
    if (leaders.length + this.gateways.length === 0) {
      throw KvsError.ofCode(Code.Invalid, 'no address of a view leader or a server is given');
    }
    const finder = new LeaderFinder({
      addresses: [...leaders, ...this.gateways],
      credentials,
      Channel: LibraryChannel,
      pingMs: PING_MS,
      clusterId: () => this.clusterId,
      followsHints: leaders.length > 0,
      checkMs: CHECK_MS,
      ...(resolve !== undefined && { resolve }),
    });
    const contacts = new Contacts(
      leaders,
      this.gateways,
      finder,
      timeoutMs,
      credentials.name !== '',
    );
    this.contacts = contacts;
    this.identity = new ClusterIdentity(this, contacts, (address) => this.requests.from(address));
    this.requests = new ViewRequests(this, contacts, this.identity);
    this.first = new FirstView(this, contacts, this.requests);
    this.stream = new ViewStream(this, contacts, this.identity, this.requests);
    this.commands = new LeaderCommands(this, contacts, this.identity, this.first);
    this.keepAlive = keepAlive();
  }

  /** See `FirstView.checked`. */
  get checked(): View | null {
    return this.first.checked;
  }

  /** See `ClusterIdentity.replaced`. */
  get replaced(): string | undefined {
    return this.identity.replaced;
  }

  /** Waits at most `mostMs` for a newer view. */
  async changes(mostMs: number): Promise<boolean> {
    this.assertOpen();
    // Servers push no views to clients, and any one address may lead to a dead machine (H1).
    for (const address of this.contacts.relays) void this.requests.insist(address);
    this.stream.hurry();
    return new Promise((resolve) => {
      const present = this.view;
      const timer = clock.setTimeout(() => end(false), mostMs);
      const stop = this.watch((view) => {
        if (view !== present) end(true);
      });
      const end = (changed: boolean): void => {
        clock.clear(timer);
        stop();
        resolve(changed);
      };
    });
  }

  /** Returns the namespace with this name. Waits a moment for one just created or granted. */
  async namespace(name: string): Promise<Namespace> {
    const find = async () => namespaceNamed(await this.current(), name);
    let found = await find();
    const endMs = clock.now() + NAMESPACE_MS;
    while (
      found === undefined &&
      clock.now() < endMs &&
      (await this.changes(endMs - clock.now()))
    ) {
      found = await find();
    }
    if (found !== undefined) return found;
    throw unknownNamespace(name, this.view?.parameters.partial);
  }

  /** Waits a moment for the view of this epoch, so that names are not resolved by a former one. */
  async reach(epoch: Epoch): Promise<void> {
    while (this.view !== null && this.view.epoch < epoch && !this.closed) {
      if (!(await this.changes(NAMESPACE_MS))) return;
    }
  }

  /** Returns the newest view; waits for the first one. With 0 it makes one attempt. */
  async current(timeoutMs = this.contacts.timeoutMs): Promise<View> {
    this.assertOpen();
    const view =
      this.checked ??
      (await retryUntil(clock.now() + timeoutMs, BACKOFF_MS, async () => {
        this.assertOpen();
        if (this.checked === null) await this.first.attempt();
        if (this.checked === null && this.contacts.denial !== null) throw this.contacts.denial;
        return this.checked;
      }));
    if (view === null) throw this.contacts.unreachable('cannot connect to the cluster');
    this.stream.start(() => this.onRevalidate());
    return view;
  }

  /** Called after an answer from a newer view. Fetches that from the answering server. */
  newer(epoch: Epoch, address: string): void {
    if (this.refreshing || this.closed || (this.view?.epoch ?? 0) >= epoch) return;
    this.refreshing = true;
    void this.requests.from(address).finally(() => {
      this.refreshing = false;
    });
  }

  /** Requests a view from the given addresses, in turn, because servers are unreachable. */
  revalidate(): void {
    const now = clock.now();
    if (this.closed || now - this.revalidatedMs < REVALIDATE_MS) return;
    this.revalidatedMs = now;
    this.revalidations += 1;
    this.onRevalidate();
    void this.requests.fetch(this.revalidations);
    this.stream.hurry();
    this.identity.recheck();
  }

  /** Called when an operation is late. Its server may have died together with the view leader. */
  late(): void {
    if (this.contacts.finder.isShared) this.revalidate();
  }

  /** Returns true if a server at this address answers. */
  answers(address: string): Promise<boolean> {
    return keepingAlive(this.requests.fromServer(address, true));
  }

  /** See `ClusterIdentity.suspect`. */
  suspect(address: string): void {
    this.identity.suspect(address);
  }

  /** See `ViewRequests.whole`. */
  async whole(epoch: Epoch): Promise<View> {
    await this.current();
    return this.requests.whole(epoch);
  }

  close(): void {
    this.closed = true;
    clock.clear(this.keepAlive);
    this.stream.stop();
    this.contacts.finder.close();
  }
}
