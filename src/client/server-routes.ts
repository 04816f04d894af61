import { holdersOf } from '../core/causal/gossip.js';
import type { Ordinal } from '../core/common/ids.js';
import { slownessOf } from '../core/view/slow-members.js';
import { addressesUp, isUp, type Member, remainingMembers, type View } from '../core/view/view.js';
import { clock, sleep } from '../runtime/clock.js';
import type { ExchangeClient } from '../transport/streams/exchange-client.js';
import type { Call, Views } from './call.js';
import type { Links } from './links.js';
import { isCausal } from './write-clock.js';

/** Other servers are preferred for this time after a link broke, ms. */
const AVOID_MS = 2000;
/** A search for any server has at most 40 steps of 25 ms. Each probes four more addresses. */
const SEARCH = { steps: 40, stepMs: 25, addresses: 4 } as const;
/** Failures after which a search gives an address up. A load balancer may choose a dead server. */
const FAILURES = 3;

/**
 * Chooses the server for each attempt. If its advertised address cannot be reached from here, any
 * other server forwards operations, and so does an entry: an address that the user gave. The direct
 * way is probed while it is wanted, and is used again as soon as it works.
 */
export class ServerRoutes {
  /** True once a server has been reached at its advertised address. */
  private isDirect = false;
  /** True while entries serve instead. Advertised addresses are then probed before their use. */
  private isDetoured = false;
  private turn = 0;
  /** The gateway that gets operations first. It changes when another one had to serve them. */
  private gateway: string | undefined;
  /** Index of the replica that gets causal operations first. */
  private readonly home = Math.floor(Math.random() * 2 ** 16);
  private readonly broken = new Map<string, { readonly untilMs: number; readonly why: string }>();

  constructor(
    private readonly links: Links,
    private readonly known: Pick<Views, 'view' | 'entries'>,
    /** If there are any, no other address is used. */
    private readonly gateways: readonly string[],
  ) {}

  /**
   * Returns the address for the next attempt; null if no server is up. `isDirect`: the primary,
   * although it is the turn of another server.
   */
  choose(call: Call, isDirect: boolean): string | null {
    const { gateways } = this;
    const { view } = this.known;
    const { operation, address, attempts } = call;
    if (gateways.length > 0) {
      if (attempts === 0) return this.gateway ?? gateways[0]!;
      return gateways[(gateways.indexOf(address) + 1) % gateways.length]!;
    }
    if (view === null) return null;
    const wanted = isCausal(operation, view)
      ? this.replicaFor(call, view)
      : this.primaryFor(call, view, isDirect);
    return wanted === undefined ? null : this.wayTo(wanted, address);
  }

  /** True if the last attempt went to a server that does not serve the key in this view. */
  isMisdirected({ operation, address, bucket, bucketEpoch }: Call, view: View): boolean {
    const row = view.rows[bucket];
    if (this.gateways.length > 0 || row === undefined || row.epoch <= bucketEpoch) return false;
    const serving = isCausal(operation, view) ? row.replicas : row.replicas.slice(0, 1);
    return serving.every((server) => view.members.get(server)?.address !== address);
  }

  /** Call when a later attempt has succeeded. */
  onServed(address: string): void {
    this.gateway = address;
  }

  onBroken(address: string, why: string): void {
    this.broken.set(address, { untilMs: clock.now() + AVOID_MS, why });
  }

  /** The addresses whose links broke lately, with the reasons. */
  get trouble(): Map<string, string> {
    const recent = Array.from(this.broken).filter(([, { untilMs }]) => untilMs >= clock.now());
    return new Map(recent.map(([address, { why }]) => [address, why]));
  }

  /** Forgets the servers that have left. */
  onView(view: View): void {
    const remaining = remainingMembers(view).map(({ address }) => address);
    const kept = new Set([...remaining, ...this.gateways, ...this.entries]);
    this.links.keep(kept);
    for (const address of this.broken.keys()) if (!kept.has(address)) this.broken.delete(address);
  }

  /**
   * Returns the primary if it is up, otherwise any server that is up, in turn, which forwards the
   * operation. So does every third attempt, and one beside an open one, as the link may be cut.
   */
  private primaryFor(call: Call, view: View, isDirect: boolean): string | undefined {
    const silent = call.open > 0 ? call.address : '';
    const primary = view.members.get(view.rows[call.bucket]?.replicas[0] ?? 0);
    const isHere = primary !== undefined && isUp(view, primary.ordinal);
    const isTurn = isDirect || call.attempts % 3 !== 2;
    if (isHere && isTurn && primary.address !== silent) return primary.address;
    const up = addressesUp(view);
    const others = up.filter((address) => address !== silent);
    const choice = others.length > 0 ? others : up;
    return choice[this.turn++ % choice.length];
  }

  /**
   * Any replica serves a causal key. The same one is preferred, because it has what this client has
   * seen. Servers outside the in-sync set are used if no replica can be reached.
   */
  private replicaFor({ bucket, attempts }: Call, view: View): string | undefined {
    const row = view.rows[bucket];
    if (row === undefined) return undefined;
    const now = clock.now();
    const up = (servers: readonly Ordinal[]): Member[] =>
      servers
        .toSorted((left, right) => left - right)
        .flatMap((server) => (isUp(view, server) ? (view.members.get(server) ?? []) : []));
    const replicas = up(row.replicas);
    const heard = (one: Member): boolean => (this.broken.get(one.address)?.untilMs ?? 0) < now;
    const choices = [replicas, up([...holdersOf(row)])].map((some) => some.filter(heard));
    const choice = choices.find((some) => some.length > 0) ?? replicas;
    // A slow server stays in a set that cannot spare it, but causal operations need not wait (H2).
    const skipped = slownessOf(choice[this.home % choice.length]) === undefined ? 0 : 1;
    return choice[(this.home + skipped + attempts) % choice.length]?.address;
  }

  /** Returns where to send an attempt for the server at `wanted`. `last`: the previous address. */
  private wayTo(wanted: string, last: string): string {
    if (this.linkTo(wanted).isOpen) {
      this.isDirect = true;
      this.isDetoured = false;
      return wanted;
    }
    const next = this.lookedUp() ?? wanted;
    const link = this.linkTo(next);
    link.probe();
    return link.failures === 0 && !this.isDetoured ? next : this.detour(next, last);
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
    const given = new Set([...gateways, ...entries].map((address) => this.linkTo(address)));
    links.sort((left, right) => Number(right.isOpen) - Number(left.isOpen));
    const atOnce = Math.max(SEARCH.addresses, Math.ceil((2 * links.length) / SEARCH.steps));
    for (let step = 1; step <= SEARCH.steps && isWanted(); step += 1) {
      // The first one usually answers, so no further connections are needed.
      const count = 1 + (step - 1) * atOnce;
      for (const link of links.slice(0, count)) {
        if (link.isOpen || given.has(link) || this.lookedUp() === undefined) link.probe();
      }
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

  /**
   * Returns the advertised address that is being looked up, unless a server has been reached. No
   * other one is tried meanwhile. A name of another network can take seconds to fail, and Node.js
   * runs only two lookups at once, so those of the entries and of the application would wait.
   */
  private lookedUp(): string | undefined {
    if (this.isDirect) return undefined;
    return addressesUp(this.known.view).find((address) => this.linkTo(address).isLookingUp);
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
    const untried = this.lookedUp() === undefined ? servers : [];
    const choices = [near, entries, untried, failed].find((some) => some.length > 0)!;
    const others = choices.filter((address) => address !== last);
    return others.find(isOpen) ?? others[0] ?? last;
  }

  private linkTo(address: string): ExchangeClient {
    return this.links.to(address, this.known.view?.clusterId);
  }
}
