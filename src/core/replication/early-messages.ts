import type { HostWith } from '../protocol/server-context.js';
import { type Ballot, ballotEpoch, type LogId, type Ordinal } from '../common/ids.js';
import {
  type LearnProbe,
  type PeerMessage,
  type Prepare,
  RefusedBecause,
  type SnapshotChunk,
  type TailRequest,
} from '../protocol/messages.js';
import { messageBytes } from '../protocol/message-size.js';
import { rowOf } from '../view/log-layout.js';

/** Bounds of the queue. Messages beyond them are dropped, and their senders resend them. */
const MOST_MESSAGES = 16_384;
const MOST_BYTES = 32 * 1024 * 1024;

/** Messages of a primary under its ballot. All others with a ballot answer one of these. */
type OfPrimary = Prepare | LearnProbe | SnapshotChunk | TailRequest;

const TYPES: ReadonlySet<string> = new Set<OfPrimary['type']>([
  'prepare',
  'learnProbe',
  'snapshotChunk',
  'tailRequest',
]);

function isOfPrimary(message: PeerMessage): message is OfPrimary {
  return TYPES.has(message.type);
}

/** Holds messages that were sent under a view that this server has not adopted yet. */
export class EarlyMessages {
  private held: { readonly from: Ordinal; readonly message: OfPrimary }[] = [];
  private bytes = 0;

  constructor(private readonly host: HostWith<'peers'>) {}

  /**
   * Keeps the message if it is early, and returns false if it is not. An early answer is dropped,
   * because it carries the ballot of its request, and this server sends only ballots of adopted
   * views. It is never refused, or two servers could refuse each other's refusals for ever.
   */
  keep(from: Ordinal, message: PeerMessage & { ballot: Ballot; log: LogId }): boolean {
    const epoch = ballotEpoch(message.ballot);
    const { view, peers, self } = this.host;
    // A log that the view lacks is of a later view, or was split or merged.
    if (epoch <= (rowOf(view, message.log)?.epoch ?? view.epoch)) return false;
    if (!isOfPrimary(message)) return true;
    const bytes = this.bytes + messageBytes(message);
    if (this.held.length < MOST_MESSAGES && bytes <= MOST_BYTES) {
      this.bytes = bytes;
      this.held.push({ from, message });
    }
    if (peers.newestView.epoch < epoch && from !== self) {
      const { log, ballot } = message;
      const have = peers.newestView.epoch;
      peers.send(from, {
        type: 'prepareRefused',
        log,
        ballot,
        bucketEpoch: have,
        have: 0,
        reason: RefusedBecause.Behind,
      });
    }
    return true;
  }

  /** Returns and removes all messages. Call after a view was adopted. */
  takeAll(): readonly { readonly from: Ordinal; readonly message: OfPrimary }[] {
    const { held } = this;
    this.held = [];
    this.bytes = 0;
    return held;
  }
}
