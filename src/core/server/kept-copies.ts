import { ballotEpoch, type BucketId, type Epoch, type Ordinal } from '../common/ids.js';
import { type LearnProbe, reconfigure, type TermsAnswer } from '../protocol/messages.js';
import type { LogHostWith } from '../replication/replication-context.js';
import type { ReplicaState } from '../replication/replica-state.js';
import { hasBucket } from '../view/bucket-spans.js';
import { lacksWrites, repeats, type Terms } from '../view/terms.js';
import { type LogRow, protocolOf } from '../view/view.js';

/** The first protocol version with `TermsRequest`. */
const TERMS_PROTOCOL = 2;

/**
 * Copies that must not be overwritten or deleted, because the in-sync replicas may lack their
 * writes (D2). That happens when these have continued from outdated disks. This server holds no
 * other replica of their buckets meanwhile.
 *
 * A copy is *evidence* once a replica that serves has shown that it lacks such a write. It then
 * stays until an operator gives it up. Nothing about that is stored here, because the copy proves
 * it again after each start.
 */
export class KeptCopies {
  /** The value is true for evidence. */
  private readonly copies = new Map<ReplicaState, boolean>();
  /** Copies whose writes the replicas have, with their commit points at that time. */
  private readonly covered = new WeakMap<ReplicaState, number>();
  /** The epoch in which each copy lost its role. Answers to earlier requests lack later writes. */
  private readonly askedIn = new WeakMap<ReplicaState, Epoch>();
  private askedMs = -Infinity;

  constructor(
    private readonly host: LogHostWith<'peers' | 'running'>,
    /** Called with a copy that need not be kept any more. */
    private readonly onReleased: (state: ReplicaState) => void,
  ) {}

  get all(): IteratorObject<ReplicaState> {
    return this.copies.keys();
  }

  /** Number of buckets for which this server has evidence. */
  get evidence(): number {
    return this.copies
      .entries()
      .reduce((sum, [{ buckets }, isEvidence]) => sum + (isEvidence ? buckets.length : 0), 0);
  }

  get isAsking(): boolean {
    return this.copies.values().some((isEvidence) => !isEvidence);
  }

  /** True if a kept copy has buckets of this log. */
  blocks(row: LogRow): boolean {
    return this.all.some(({ buckets }) => buckets.some((one) => hasBucket(row.buckets, one)));
  }

  /** Notes that the in-sync replicas have every write of the copy. */
  markCovered(state: ReplicaState): void {
    this.covered.set(state, state.commitPoint);
  }

  /** True if the replicas must be asked before the copy is dropped. */
  isInDoubt(state: ReplicaState): boolean {
    if (protocolOf(this.host.view) < TERMS_PROTOCOL || state.isPartial) return false;
    return this.covered.get(state) !== state.commitPoint && this.writesOf(state).length > 0;
  }

  /** True if a replica with these terms lacks a write that the copy has as committed. */
  isMissedBy(terms: Terms, state: ReplicaState): boolean {
    return lacksWrites(terms, this.writesOf(state));
  }

  /** True if the probe lacks only writes of its own ballot, which may have overtaken it. */
  isOvertaken({ ballot, terms }: LearnProbe, state: ReplicaState): boolean {
    const missed = this.writesOf(state).filter((term) => lacksWrites(terms, [term]));
    return (
      missed.length > 0 && missed.every((one) => one.ballot === ballot && !repeats(terms, one))
    );
  }

  /** Keeps a copy, which has no role any more, until a replica has shown that it has its writes. */
  ask(state: ReplicaState): void {
    this.copies.set(state, false);
    this.askedIn.set(state, this.host.view.epoch);
    this.request(state);
  }

  /** Keeps a copy, which has no role any more, as evidence. */
  keep(state: ReplicaState): void {
    // Its last entries may be acknowledged, too. Unapplied, they would keep the log on disk.
    state.commitAll(this.host.store);
    this.copies.set(state, true);
    this.host.peers.hastenReport();
  }

  onAnswer({ bucket, epoch, terms, isVerified }: TermsAnswer): void {
    for (const [state, isEvidence] of Array.from(this.copies)) {
      if (state.buckets[0] !== bucket || isEvidence || epoch < this.askedIn.get(state)!) continue;
      if (!this.isMissedBy(terms, state)) this.release(state);
      else if (isVerified) this.keep(state);
      else this.leaveSets(state);
    }
  }

  /** Releases the copies that an operator has given up. Call with each view. */
  onView(): void {
    for (const state of this.all.toArray()) {
      if (this.writesOf(state).length === 0) this.release(state);
    }
  }

  tick(): void {
    const { now, settings } = this.host;
    if (this.copies.size === 0 || now - this.askedMs < settings.resendMs) return;
    this.askedMs = now;
    for (const [state, isEvidence] of this.copies) {
      if (isEvidence) this.leaveSets(state);
      else this.request(state);
    }
  }

  private request({ buckets: [bucket = 0] }: ReplicaState): void {
    const { view, self, peers } = this.host;
    const others = view.rows[bucket]?.replicas.filter((one: Ordinal) => one !== self) ?? [];
    for (const other of others)
      peers.send(other, { type: 'termsRequest', bucket, epoch: view.epoch });
  }

  private release(state: ReplicaState): void {
    this.copies.delete(state);
    this.markCovered(state);
    this.onReleased(state);
  }

  /** Asks to be taken out of the replica sets that would wait for this server for ever. */
  private leaveSets({ buckets }: ReplicaState): void {
    const { self, outbox } = this.host;
    for (const { log, epoch, replicas } of this.rowsOf(buckets)) {
      if (replicas.includes(self))
        outbox.toLeader(reconfigure({ log, bucketEpoch: epoch, evict: self }));
    }
  }

  /** Returns the terms with committed writes that no operator has given up. */
  private writesOf(state: ReplicaState): Terms {
    const { view, self } = this.host;
    const losses: Epoch[] = Array.from(this.rowsOf(state.buckets), ({ founded }) => founded);
    const since = Math.max(view.members.get(self)?.resumedIn ?? 0, ...losses);
    return state
      .termsUpTo(state.knownCommitted)
      .filter(({ ballot, lastWrite }) => lastWrite > 0 && ballotEpoch(ballot) >= since);
  }

  private rowsOf(buckets: readonly BucketId[]): Set<LogRow> {
    return new Set(buckets.flatMap((bucket) => this.host.view.rows[bucket] ?? []));
  }
}
