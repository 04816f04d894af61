import type { Ordinal } from '../common/ids.js';
import type { HashKey } from '../common/keyed-hash.js';
import type { Starts } from '../protocol/causal-messages.js';
import type { Environment } from '../protocol/server-context.js';
import { dropForgotten } from '../view/view.js';

/** A start that was replaced counts again if its successor has been silent for this time. */
const SILENT_MS = 1500;
/** Number of replaced starts that are remembered for each server. */
const REMEMBERED = 4;

interface Peer {
  readonly start: number;
  readonly replaced: readonly number[];
  heardMs: number;
}

/**
 * Identifies the running process of each server by a random number. The incarnation cannot do that,
 * because an old copy of a disk repeats it. What a process acknowledged says nothing about the disk
 * of the next one.
 */
export class PeerStarts {
  readonly own: number;
  private readonly peers = new Map<Ordinal, Peer>();

  constructor(
    private readonly host: Pick<Environment, 'now' | 'view'>,
    secret: HashKey,
    /** Called with the first message of each process of another server. */
    private readonly onStarted: (server: Ordinal) => void,
  ) {
    this.own = secret[0];
  }

  /** Returns the starts that a message to the server carries. */
  to(server: Ordinal): Starts {
    return { sender: this.own, receiver: this.peers.get(server)?.start ?? 0 };
  }

  forgetServers(): void {
    dropForgotten(this.host.view, this.peers);
  }

  /** False for a late message of a process that has exited. */
  accepts(from: Ordinal, { sender }: Starts): boolean {
    const { now } = this.host;
    const peer = this.peers.get(from);
    if (peer?.start === sender) {
      peer.heardMs = now;
      return true;
    }
    if (peer?.replaced.includes(sender) === true && now - peer.heardMs < SILENT_MS) return false;
    const replaced = peer === undefined ? [] : [peer.start, ...peer.replaced].slice(0, REMEMBERED);
    this.peers.set(from, { start: sender, replaced, heardMs: now });
    this.onStarted(from);
    return true;
  }
}
