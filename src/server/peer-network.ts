import type { Ordinal } from '../core/common/ids.js';
import type { LeaderMessage, PeerMessage } from '../core/protocol/messages.js';
import { keepsAlive, type Operation, type Result } from '../core/common/operation.js';
import { hasLeft, isGivenUp, isUp, type View } from '../core/view/view.js';
import { PEER_PATIENCE } from '../transport/limits.js';
import type { Credentials } from '../transport/security/credentials.js';
import { PeerLink, type Sender } from '../transport/streams/peer-link.js';
import { ExchangeClient } from '../transport/streams/exchange-client.js';
import type { Network } from './driver.js';

/** Interval at which links and streams that have sent nothing in the last one are closed, ms. */
const UNUSED_MS = 30_000;

const PATIENCE = { ...PEER_PATIENCE, givesBack: true } as const;

/** Most streams of one user to one server, besides those for leases and watches. */
const LANES = 4;
/** Load from which a lane is avoided: 512 operations, or 512 KiB. */
const FULL_LANE = 1 / 32;

/** The lane of one connection to one server, and the number of its operations there. */
interface Route {
  lane: number;
  open: number;
}

function nameOf({ identity }: Operation, lane: number): string {
  return lane === 0 ? identity : `${identity}\0${lane}`;
}

/** The stream on which the operations of one user are forwarded to one server. */
interface Forwarder {
  readonly address: string;
  readonly frames: ExchangeClient;
  isUsed: boolean;
}

/** Links to the other servers of the view, by ordinal. A new address gets a new link. */
export class PeerNetwork implements Network {
  private readonly links = new Map<Ordinal, PeerLink>();
  /** Servers that were sent a message since the last search for unused links. */
  private readonly used = new Set<Ordinal>();
  /** By user and lane, because operations that fill a stream delay all others on it (R2). */
  private readonly forwarders = new Map<string, Map<Ordinal, Forwarder>>();
  private readonly routes = new WeakMap<object, Map<Ordinal, Route>>();
  private epoch = 0;
  private readonly sweeper = setInterval(() => this.closeUnused(), UNUSED_MS).unref();

  constructor(
    private readonly sender: Sender,
    private readonly view: () => View,
    private readonly leader: (message: LeaderMessage) => void,
    private readonly credentials: Credentials,
  ) {}

  send(to: Ordinal, message: PeerMessage): void {
    const address = this.addressOf(to);
    if (address === undefined) return;
    let link = this.links.get(to);
    if (link?.address !== address) {
      link?.close();
      link = new PeerLink(address, this.sender, to, this.credentials);
      this.links.set(to, link);
    }
    this.used.add(to);
    link.send(message);
  }

  flush(): void {
    for (const link of this.links.values()) link.flush();
    const view = this.view();
    if (view.epoch !== this.epoch) this.onView(view);
  }

  /**
   * Closes the links to servers that have left. Gives up operations that wait at a server that is
   * down, so that they are routed again.
   */
  private onView(view: View): void {
    this.epoch = view.epoch;
    for (const [to, link] of this.links) {
      if (!hasLeft(view.members.get(to)) && !isGivenUp(view, to)) continue;
      this.links.delete(to);
      link.close();
    }
    for (const own of this.forwarders.values()) {
      for (const [to, { frames }] of own) {
        if (isUp(view, to)) continue;
        own.delete(to);
        frames.close();
      }
    }
  }

  /** Called when the server has just connected to this one. */
  retry(to: Ordinal): void {
    this.links.get(to)?.retry();
  }

  toLeader(message: LeaderMessage): void {
    this.leader(message);
  }

  forward(
    to: Ordinal,
    operation: Operation,
    done: (result: Result | null) => void,
    from: object = this,
  ): void {
    const address = this.addressOf(to);
    if (address === undefined) {
      done(null);
      return;
    }
    const route = this.routeFor(from, to, operation);
    const name = nameOf(operation, route.lane);
    const own = this.forwarders.getOrInsertComputed(name, () => new Map());
    let forwarder = own.get(to);
    if (forwarder?.address !== address) {
      forwarder?.frames.close();
      const frames = new ExchangeClient(address, PATIENCE, this.credentials, this.sender.clusterId);
      forwarder = { address, frames, isUsed: true };
      own.set(to, forwarder);
    }
    forwarder.isUsed = true;
    const { bucketEpoch, timeoutMs } = operation;
    route.open += 1;
    const onResult = (result: Result | null): void => {
      route.open -= 1;
      done(result);
    };
    const onBroken = (): void => onResult(null);
    forwarder.frames.submit({ operation, bucketEpoch, timeoutMs, onResult, onBroken });
  }

  /**
   * A connection stays in its lane while it has operations there, which keeps their order. Then it
   * avoids lanes that other connections of its user have filled (R1).
   */
  private routeFor(from: object, to: Ordinal, operation: Operation): Route {
    const loadOf = (lane: number): number =>
      this.forwarders.get(nameOf(operation, lane))?.get(to)?.frames.load ?? 0;
    if (keepsAlive(operation)) {
      // They pass a backlog, may be more than a stream holds, and have no order.
      let lane = LANES;
      while (loadOf(lane) >= 1) lane += 1;
      return { lane, open: 0 };
    }
    let routes = this.routes.get(from);
    if (routes === undefined) this.routes.set(from, (routes = new Map()));
    let route = routes.get(to);
    if (route === undefined) routes.set(to, (route = { lane: 0, open: 0 }));
    if (route.open > 0) return route;
    route.lane = 0;
    for (let lane = 1; lane < LANES && loadOf(route.lane) >= FULL_LANE; lane += 1) {
      if (loadOf(lane) < loadOf(route.lane)) route.lane = lane;
    }
    return route;
  }

  close(): void {
    for (const link of this.links.values()) link.close();
    clearInterval(this.sweeper);
    for (const own of this.forwarders.values())
      for (const { frames } of own.values()) frames.close();
  }

  private closeUnused(): void {
    for (const [to, link] of this.links) {
      if (this.used.has(to)) continue;
      this.links.delete(to);
      link.close();
    }
    this.used.clear();
    for (const [user, own] of this.forwarders) {
      for (const [to, forwarder] of own) {
        if (!forwarder.isUsed && forwarder.frames.isIdle) {
          forwarder.frames.close();
          own.delete(to);
        }
        forwarder.isUsed = false;
      }
      if (own.size === 0) this.forwarders.delete(user);
    }
  }

  private addressOf(to: Ordinal): string | undefined {
    return this.view().members.get(to)?.address;
  }
}
