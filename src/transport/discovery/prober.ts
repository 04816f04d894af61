import { clock } from '../../runtime/clock.js';
import { LeaderServiceService, type ListLeadersResponse } from '../../wire/gen/kvs/v1/leader.js';
import { CallError, STANDBY } from '../grpc/call-error.js';
import type { Cancellable, Channel, ChannelOptions } from '../grpc/channel.js';
import type { Credentials } from '../security/credentials.js';
import { Candidates, type Resolve } from './candidates.js';

/** Timeout of a probe. It is long, because a slow answer is still of use. */
const PROBE_MS = 5000;
/**
 * After this time without an answer, a second probe is sent on a new connection, because packets
 * may be lost, or a load balancer may have chosen a dead machine. It doubles with each open probe.
 */
export const PATIENCE_MS = 300;
/** Applies to one of several addresses. Needless handshakes would slow a busy machine further. */
const LISTED_PATIENCE_MS = 1500;

export interface ProberOptions {
  /** `HOST:PORT` of view leaders or servers. A name may have several records. */
  readonly addresses: readonly string[];
  readonly credentials: Credentials;
  /** The kind of channel to open. */
  readonly Channel: new (address: string, options: ChannelOptions) => Channel;
  /** See `ChannelOptions`. */
  readonly pingMs: number;
  /** Returns the cluster that probes name (I1); '': any. */
  readonly clusterId: () => string;
  /** False if only the given addresses may be called. */
  readonly followsHints: boolean;
  readonly resolve?: Resolve;
}

/** What is known of the process at one address. */
export class Peer {
  connection: Channel | null = null;
  /** The outcome of the last probe; null before the first. */
  outcome: ListLeadersResponse | CallError | null = null;
  readonly probes = new Set<Cancellable>();
  probedMs = -Infinity;
  isCandidate = false;

  constructor(
    readonly address: string,
    /** The given address of which this is a DNS record, otherwise `address`. */
    public name: string,
  ) {}

  get answer(): ListLeadersResponse | null {
    return this.outcome instanceof CallError ? null : this.outcome;
  }

  get failure(): CallError | null {
    return this.outcome instanceof CallError ? this.outcome : null;
  }
}

/** Keeps the connections to candidates, and asks them for their roles with `ListLeaders`. */
export class Prober {
  readonly candidates: Candidates;
  /** True if the view leaders share a store, so that another one may take over. */
  isShared = false;
  isClosed = false;
  /** Receive each peer whose probe has finished; null if the candidates changed, and at `close`. */
  readonly listeners = new Set<(peer: Peer | null) => void>();
  private readonly peers = new Map<string, Peer>();
  private readonly connections = new Set<Channel>();

  constructor(
    private readonly options: ProberOptions,
    /** Returns `ListLeadersRequest.seeker`. */
    private readonly seeker: () => string | undefined,
  ) {
    this.candidates = new Candidates(options.addresses, () => this.onChange(), options.resolve);
  }

  get all(): Peer[] {
    return this.candidates.all.map((address) => {
      const peer = this.peerAt(address);
      peer.isCandidate = true;
      return peer;
    });
  }

  /** The address need not be a candidate. */
  peerAt(address: string): Peer {
    const peer = this.peers.get(address) ?? new Peer(address, this.candidates.nameOf(address));
    this.peers.set(address, peer);
    return peer;
  }

  /** Also replaces a connection with former certificates, because the peer may refuse them. */
  connectionTo(peer: Peer): Channel {
    const { Channel: Opened, credentials, pingMs } = this.options;
    const present = peer.connection;
    if (present?.isUsable === true && present.version === credentials.version) return present;
    this.disconnect(peer);
    peer.connection = new Opened(peer.address, { credentials, name: peer.name, pingMs });
    if (this.isClosed) peer.connection.close();
    else this.connections.add(peer.connection);
    return peer.connection;
  }

  /** `isEager`: a load balancer that has chosen a standby gets another chance. */
  probe(peer: Peer, isEager: boolean): void {
    if (this.isClosed) return;
    const now = clock.now();
    const { probes } = peer;
    if (probes.size > 0) {
      const patienceMs = this.candidates.isOnlyGiven(peer.address)
        ? PATIENCE_MS
        : LISTED_PATIENCE_MS;
      if (now - peer.probedMs < patienceMs * 2 ** (probes.size - 1)) return;
      this.disconnect(peer);
    } else if (isEager && mayBeBalanced(peer)) this.disconnect(peer);
    peer.probedMs = now;
    const connection = this.connectionTo(peer);
    const call = connection.unary(
      LeaderServiceService.listLeaders,
      { id: '', address: '', zone: '', machine: '', seeker: this.seeker() },
      { clusterId: this.options.clusterId(), timeoutMs: PROBE_MS },
      (outcome) => {
        if (!probes.delete(call) || this.isClosed) return;
        peer.outcome = outcome;
        if (!(outcome instanceof CallError)) {
          this.settleOn(peer, connection);
          this.learnFrom(outcome);
        } else if (peer.connection === connection) this.onFailure(peer, outcome);
        for (const listener of this.listeners) listener(peer);
      },
    );
    probes.add(call);
  }

  /** Call when any call to the peer has failed. */
  onFailure(peer: Peer, error: CallError): void {
    const isStandby = error.code === STANDBY;
    if (isStandby || peer.connection?.isReady !== true) this.disconnect(peer);
    if (!isStandby) return;
    this.isShared = true;
    if (this.options.followsHints) this.candidates.learn([error.active], false);
  }

  /** The next call opens a new connection. Calls on the former one continue. */
  disconnect(peer: Peer): void {
    const { connection } = peer;
    if (connection === null) return;
    peer.connection = null;
    connection.retire(() => this.connections.delete(connection));
  }

  close(): void {
    this.isClosed = true;
    for (const listener of this.listeners) listener(null);
    for (const peer of this.peers.values()) cancelProbes(peer);
    for (const connection of this.connections) connection.close();
  }

  /** Keeps the connection that has answered first, and gives up the probes on other ones. */
  private settleOn(peer: Peer, connection: Channel): void {
    cancelProbes(peer);
    if (peer.connection === connection || this.peers.get(peer.address) !== peer) return;
    this.disconnect(peer);
    connection.keep();
    peer.connection = connection;
  }

  private learnFrom(answer: ListLeadersResponse): void {
    const { active, leaders, store } = answer;
    this.isShared = store?.shared === true;
    if (!this.isShared || !this.options.followsHints) return;
    this.candidates.learn([active, ...leaders.map(({ address }) => address)], canWork(answer));
  }

  private onChange(): void {
    const present = new Set(this.candidates.all);
    for (const [address, peer] of this.peers) {
      const name = this.candidates.nameOf(address);
      const isGone = peer.isCandidate && !present.has(address);
      // A reported address has turned out to be a record of a given name.
      const isRenamed = name !== address && name !== peer.name;
      if (isGone || isRenamed) this.disconnect(peer);
      if (isRenamed) peer.name = name;
      if (isGone) {
        cancelProbes(peer);
        this.peers.delete(address);
      }
    }
    for (const listener of this.listeners) listener(null);
  }
}

/** True if the view leader is active and reaches its store. */
export function canWork({ role, store }: ListLeadersResponse): boolean {
  return role === 'active' && (store?.problem ?? '') === '';
}

function cancelProbes({ probes }: Peer): void {
  const open = [...probes];
  probes.clear();
  for (const call of open) call.cancel();
}

/** True if a view leader that cannot work has answered at an address other than its own. */
function mayBeBalanced({ answer, address, name }: Peer): boolean {
  if (answer === null || answer.relayed || canWork(answer)) return false;
  const own = answer.leaders.find(({ id }) => id === answer.id)?.address;
  return own !== address && own !== name;
}
