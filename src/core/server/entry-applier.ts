import { fetchAhead } from '../replication/entry-rows.js';
import type { ReplicaState } from '../replication/replica-state.js';
import type { LogHostWith } from '../replication/replication-context.js';
import {
  acknowledge,
  APPLIED_AT_ONCE,
  applyFetched,
  hasBacklog,
  LEARNED_AT_ONCE,
} from '../replication/secondary.js';
import { rowOf } from '../view/log-layout.js';
import { protocolOf } from '../view/view.js';
import type { Replicas } from './replicas.js';

/**
 * Secondaries apply committed entries with the next tick, or at once if more than this many are
 * waiting.
 */
const MOST_LATER = 1024;

/** The first protocol version with the record `committed`. */
const COMMITTED_PROTOCOL = 2;

/** Applies the committed entries of secondaries and learners, in steps of bounded size. */
export class EntryApplier {
  /** Logs of secondaries with entries to apply. */
  private readonly lagging = new Set<ReplicaState>();

  constructor(
    private readonly host: LogHostWith<'integrity' | 'applier' | 'running'>,
    private readonly replicas: Pick<Replicas, 'all' | 'get' | 'learning' | 'primaryOf'>,
  ) {}

  /** True while entries wait for a tick. */
  get isWaiting(): boolean {
    return this.lagging.size > 0;
  }

  /** Call at intervals. `logsCommits`: also logs the commit points of all replicas. */
  tick(logsCommits: boolean): void {
    this.applyCommitted();
    if (logsCommits) this.logCommits();
  }

  /** Call at the end of a batch of inputs. */
  flush(): void {
    if (this.backlog > MOST_LATER) this.applyCommitted();
    if (this.replicas.learning.size > 0) this.applyBacklog();
  }

  /** Schedules the log's committed entries to be applied with the next tick. */
  applyLater(state: ReplicaState): void {
    this.lagging.add(state);
  }

  /**
   * Call when the records that a log's entries change have been read from disk into memory. Resumes
   * committing, applying and acknowledging those entries.
   */
  onFetched(state: ReplicaState): void {
    const { host } = this;
    const replica = this.replicas.get(state.id);
    if (replica?.state !== state) return;
    fetchAhead(state, host);
    this.replicas.primaryOf(state.id)?.tryCommit();
    if (replica.role !== 'secondary' && replica.role !== 'learner') return;
    if (state.commitPoint < state.committed) this.applyLater(state);
    const primary = rowOf(host.running, state.id)?.replicas[0];
    if (primary === undefined || replica.learner.busy || state.followed !== state.promised) return;
    acknowledge(state, primary, this.replicas.learning.has(replica), host);
  }

  /**
   * Applies up to `APPLIED_AT_ONCE` committed entries on secondaries and learners. The next tick
   * does the rest.
   */
  private applyCommitted(): void {
    let left = APPLIED_AT_ONCE;
    for (const state of this.lagging) {
      if (left === 0) return;
      const replica = this.replicas.get(state.id);
      if (replica?.state === state && replica.role !== 'primary' && !replica.learner.busy) {
        if (this.replicas.learning.has(replica) && hasBacklog(state)) continue;
        left -= applyFetched(state, this.host, left);
        if (left === 0) return;
      }
      this.lagging.delete(state);
    }
  }

  /** Applies one step of each learner's backlog, so heartbeats and requests are not starved. */
  private applyBacklog(): void {
    const { host } = this;
    for (const { state, learner } of this.replicas.learning) {
      if (learner.busy || !hasBacklog(state)) continue;
      applyFetched(state, host, LEARNED_AT_ONCE);
      const primary = rowOf(host.running, state.id)!.replicas[0]!;
      if (state.followed === state.promised) acknowledge(state, primary, true, host);
      host.outbox.flushIn(1);
    }
  }

  /** Number of committed entries that are not applied yet. */
  private get backlog(): number {
    let entries = 0;
    for (const { committed, commitPoint } of this.lagging) entries += committed - commitPoint;
    return entries;
  }

  /**
   * Logs the commit points, which otherwise only the next entries do. After a power loss, a copy
   * can then prove that its last writes were acknowledged, should the other replicas lack them.
   */
  private logCommits(): void {
    const { view, outbox } = this.host;
    if (view.members.size < 2 || protocolOf(view) < COMMITTED_PROTOCOL) return;
    for (const { state } of this.replicas.all.values()) {
      if (state.terms.last.lastWrite <= state.loggedCommit) continue;
      state.loggedCommit = state.commitPoint;
      outbox.persist({ type: 'committed', log: state.id, sequence: state.commitPoint });
    }
  }
}
