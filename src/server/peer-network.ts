import type { Ordinal } from '../core/common/ids.js';
import type { LeaderMessage, PeerMessage } from '../core/protocol/messages.js';
import { isLongPoll, type Operation, type Result } from '../core/common/operation.js';
import { isUp, type View } from '../core/view/view.js';
import { PEER_PATIENCE, STREAM_LIMITS } from '../transport/limits.js';
import type { Credentials } from '../transport/security/credentials.js';
import { PeerLink, type Sender } from '../transport/streams/peer-link.js';
import { ExchangeClient } from '../transport/streams/exchange-client.js';
import type { Network } from './driver.js';

/** Interval at which streams that have forwarded nothing in the last one are closed, ms. */
const UNUSED_MS = 30_000;

/** The stream on which the operations of one user are forwarded to one server. */
interface Forwarder {
  readonly address: string;
  readonly frames: ExchangeClient;
  isUsed: boolean;
}

/** Links to the other servers of the view, by ordinal. A new address gets a new link. */
export class PeerNetwork implements Network {
  private readonly links = new Map<Ordinal, PeerLink>();
  /** By user, because operations that fill a stream delay all others on it (promise R2). */
  private readonly forwarders = new Map<string, Map<Ordinal, Forwarder>>();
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
    link.send(message);
  }

  flush(): void {
    for (const link of this.links.values()) link.flush();
    const view = this.view();
    if (view.epoch !== this.epoch) this.onView(view);
  }

  /** Gives up operations that wait at a server that is down, so that they are routed again. */
  private onView(view: View): void {
    this.epoch = view.epoch;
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

  forward(to: Ordinal, operation: Operation, done: (result: Result | null) => void): void {
    const address = this.addressOf(to);
    if (address === undefined) {
      done(null);
      return;
    }
    const name = this.streamFor(to, operation);
    let own = this.forwarders.get(name);
    if (own === undefined) {
      own = new Map();
      this.forwarders.set(name, own);
    }
    let forwarder = own.get(to);
    if (forwarder?.address !== address) {
      forwarder?.frames.close();
      const frames = new ExchangeClient(
        address,
        PEER_PATIENCE,
        this.credentials,
        this.sender.clusterId,
      );
      forwarder = { address, frames, isUsed: true };
      own.set(to, forwarder);
    }
    forwarder.isUsed = true;
    const { bucketEpoch, timeoutMs } = operation;
    const onBroken = (): void => done(null);
    forwarder.frames.submit({ operation, bucketEpoch, timeoutMs, onResult: done, onBroken });
  }

  /** Returns the name of a stream. Long polls leave half of each one to other operations. */
  private streamFor(to: Ordinal, operation: Operation): string {
    if (!isLongPoll(operation)) return operation.identity;
    for (let name = operation.identity; ; name += '\0') {
      const open = this.forwarders.get(name)?.get(to)?.frames.size ?? 0;
      if (open < STREAM_LIMITS.outstanding / 2) return name;
    }
  }

  close(): void {
    for (const link of this.links.values()) link.close();
    clearInterval(this.sweeper);
    for (const own of this.forwarders.values())
      for (const { frames } of own.values()) frames.close();
  }

  private closeUnused(): void {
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
