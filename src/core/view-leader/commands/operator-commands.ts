import type { Liveness } from '../failures/liveness.js';
import type { RebalanceProgress } from '../rebalance/rebalance-progress.js';
import type { NextView } from '../next-view.js';
import type { Planner } from '../rebalance/planner.js';
import { type PreviewAnswer, previewOf, type Supposition } from '../rebalance/preview.js';
import { cannot, type OperatorRefusal, unknownServer } from '../operator-refusal.js';
import { replicasWanted } from '../../view/key-location.js';
import type { Removal, Resumption, ServerRemoval } from './server-removal.js';
import { serversForWrites, shardMembers } from '../rebalance/shard-assignment.js';
import {
  bucketsIn,
  isDrained,
  isExpected,
  type LogRow,
  type Member,
  MemberState,
  stageOf,
  targetsIn,
} from '../../view/view.js';
import { withTarget } from '../../view/replica-set-changes.js';

/** Number of replicas that a server has to hand over. */
export type Draining = { readonly ok: true; readonly buckets: number } | OperatorRefusal;

/** Number of replicas that are to move. */
export type Changing = { readonly ok: true; readonly replicas: number } | OperatorRefusal;

export type Steered = { readonly ok: true } | OperatorRefusal;

/** What an operator may change in a running rebalance; what is absent stays. */
export interface Steering {
  readonly paused?: boolean;
  /** Returns to the table before the running view change. */
  readonly cancel?: boolean;
}

/** Commands of an operator to the view leader. Each changes the draft of the next view. */
export class OperatorCommands {
  constructor(
    private readonly draft: NextView,
    private readonly planner: Planner,
    private readonly progress: RebalanceProgress,
    private readonly liveness: Liveness,
    private readonly removal: ServerRemoval,
  ) {}

  /** See `ServerRemoval`. */
  remove(id: string, acceptLoss: boolean, dryRun = false): Removal {
    return this.removal.remove(id, acceptLoss, dryRun);
  }

  /** See `ServerRemoval`. */
  resume(ids: readonly string[], acceptLoss: boolean): Resumption {
    return this.removal.resume(ids, acceptLoss);
  }

  /** Returns how much data would move if these servers were added or removed. Changes nothing. */
  preview(supposed: Supposition): PreviewAnswer {
    return previewOf(this.draft.view, this.planner.disks, supposed);
  }

  /** Moves all data off a server, which serves until then; `undo`: it gets its share again. */
  drain(id: string, undo: boolean): Draining {
    const { draft } = this;
    const member = draft.memberById(id);
    if (member === undefined) return unknownServer(id);
    if (stageOf(member) === 'removed') return wasRemoved(member);
    const { ordinal, drained } = member;
    const others = draft.candidates().filter((other) => other.ordinal !== ordinal);
    if (!undo && !others.some((other) => this.liveness.isLive(other.ordinal))) {
      return cannot(
        'NO_SERVERS',
        `no other server is up that could take the data of server ${ordinal}`,
      );
    }
    const refusal = undo
      ? null
      : (this.shardObjection(member) ??
        this.tooFewToWrite(others.length, `without server ${ordinal}`) ??
        (drained ? null : this.planner.spaceObjection(others, draft.parameters)));
    if (refusal !== null) return refusal;
    if (drained === undo) {
      const kind = undo ? 'server-undrained' : 'server-drained';
      draft.setMember({ ...member, drained: !undo }, { kind, server: ordinal });
      if (undo) this.planner.planReturn();
      else this.planner.plan();
    }
    const held = draft.rows().filter(({ replicas }) => replicas.includes(ordinal));
    return { ok: true, buckets: bucketsIn(held) };
  }

  /** Refuses when a shard would have too few servers for its writes without this one. */
  private shardObjection({ ordinal, shard }: Member): OperatorRefusal | null {
    const { policy, shardCount } = this.draft.parameters;
    if (policy !== 'shards' || shard === 0) return null;
    const left = shardMembers(this.draft.members(), shardCount).flat().length - 1;
    return this.tooFewFor(left, `without server ${ordinal}`);
  }

  /** Refuses when buckets would have fewer replicas than their writes need (D2). */
  private tooFewToWrite(servers: number, when: string): OperatorRefusal | null {
    const floors = this.draft.rows().map(({ floor }) => floor);
    const needed = floors.reduce((most, floor) => Math.max(most, floor), 0);
    if (servers >= needed) return null;
    const lower = `\`kvs-client settings set min-in-sync=${servers}\``;
    const what = `writes need ${needed} in-sync replicas, but ${when} there would be ${servers}`;
    return cannot('TOO_FEW_SERVERS', `${what}; add a server first, or accept fewer: ${lower}`);
  }

  /** Refuses when shards would have too few servers for their writes. */
  private tooFewFor(servers: number, when: string): OperatorRefusal | null {
    const { policy, shardCount } = this.draft.parameters;
    const least = serversForWrites(this.draft);
    const needed = shardCount * least;
    if (policy !== 'shards' || servers >= needed) return null;
    const needs = `${shardCount} shards need ${needed} servers, ${least} each`;
    const have =
      `${when} there are ${servers}: add a server first, or use fewer shards ` +
      '(`kvs-client shards reshard COUNT`)';
    return cannot('TOO_FEW_SERVERS', `${needs}; ${have}`);
  }

  /** Moves all data to these servers, in one view change (V4). They need not all run yet. */
  change(ids: readonly string[]): Changing {
    const { draft } = this;
    const listed = ids.map((id) => draft.memberById(id));
    const unlisted = listed.indexOf(undefined);
    if (unlisted >= 0) return unknownServer(ids[unlisted] ?? '');
    const wanted = listed.filter((member) => member !== undefined);
    const removed = wanted.find((member) => stageOf(member) === 'removed');
    if (removed !== undefined) return wasRemoved(removed);
    // A server may be named twice.
    const chosen = new Set(wanted.map(({ ordinal }) => ordinal));
    const placed = draft.members().filter(({ state }) => state !== MemberState.Replaced);
    const leaving = placed.filter(({ ordinal, drained }) => !chosen.has(ordinal) && !drained);
    if (leaving.length > 0) {
      if (!wanted.some(({ ordinal }) => draft.isUp(ordinal))) {
        return cannot('NO_SERVERS', 'none of the servers that are to hold the data is up');
      }
      const left = placed.filter(({ ordinal }) => chosen.has(ordinal));
      const which = 'with these servers';
      const refusal =
        this.tooFewFor(left.length, which) ??
        this.tooFewToWrite(left.length, which) ??
        this.planner.spaceObjection(left, draft.parameters);
      if (refusal !== null) return refusal;
    }
    for (const member of leaving) draft.setMember({ ...member, drained: true });
    const returning = wanted.filter(({ drained }) => drained);
    for (const member of returning) draft.setMember({ ...member, drained: false });
    draft.because({ kind: 'holders-chosen', servers: Array.from(chosen) });
    if (returning.length > 0 && leaving.length === 0) this.planner.planReturn();
    else this.planner.plan();
    return { ok: true, replicas: this.progress.missing() + this.planner.regrouping.deferred };
  }

  steer({ paused, cancel = false }: Steering): Steered {
    const { parameters } = this.draft;
    if (cancel && parameters.policy === 'shards') {
      const hint =
        'change the shards back with `kvs-client shards reshard` or `kvs-client shards add-member`';
      return cannot('NOT_WITH_SHARDS', `a change of shards cannot be cancelled; ${hint}`);
    }
    const back = (row: LogRow): LogRow =>
      this.mayReturn(row) ? { ...row, target: row.before } : row;
    const refusal = cancel
      ? this.planner.tableObjection(targetsIn(this.draft.rows().map(back)))
      : null;
    if (refusal !== null) return refusal;
    const resumes = paused === false && parameters.rebalancePaused;
    if (paused === !parameters.rebalancePaused) {
      const kind = paused ? 'rebalance-paused' : 'rebalance-resumed';
      this.draft.setParameters({ ...parameters, rebalancePaused: paused }, { kind });
    }
    if (cancel) this.cancel();
    // Plans again what was cancelled before.
    if (resumes || (paused === false && !cancel && this.draft.change.cancelled))
      this.planner.plan();
    return { ok: true };
  }

  /**
   * Returns to the table before the running view change: replicas that have moved move back, and
   * their former servers are no longer drained. A bucket continues as planned if it had fewer
   * servers before, or if one of them is gone, or may be because its drain has finished.
   */
  private cancel(): void {
    const { draft, planner } = this;
    planner.regrouping.leaving.restore();
    const servers = draft.candidates().length;
    const wanted = replicasWanted(draft);
    const isWhole = draft
      .rows()
      .every(({ buckets, replicas }) => replicas.length >= wanted(buckets[0] ?? 0, servers));
    // A plan that is due may be needed to replace lost replicas.
    const isForgotten = isWhole && draft.isFounded && planner.forgetPlan();
    for (const row of draft.rows()) {
      if (!this.mayReturn(row)) continue;
      for (const member of row.before.map((ordinal) => draft.member(ordinal))) {
        if (member?.drained === true) draft.setMember({ ...member, drained: false });
      }
      const { before } = row;
      const change = withTarget(row, before);
      // A second cancellation must not reverse the first.
      if (change !== null)
        draft.setRow(row, { ...change, before }, { kind: 'rebalance-cancelled' });
    }
    this.progress.cancel();
    // The next process must not resume the plan.
    if (isForgotten && !draft.change.cancelled) {
      draft.setChange({ ...draft.change, cancelled: true });
    }
  }

  private mayReturn({ before, target }: LogRow): boolean {
    // Additional replicas are needed for safety, so they stay planned.
    if (before.length === 0 || before.length < target.length) return false;
    const former = before.map((ordinal) => this.draft.member(ordinal));
    return former.every((one) => isExpected(one) && !isDrained(one));
  }
}

function wasRemoved({ ordinal }: Member): OperatorRefusal {
  return cannot(
    'SERVER_IS_GIVEN_UP',
    `server ${ordinal} was removed for good; nothing was changed`,
  );
}
