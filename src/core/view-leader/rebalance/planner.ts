import type { FoundingGuard } from '../founding-guard.js';
import type { NextView } from '../next-view.js';
import type { Ordinal } from '../../common/ids.js';
import { evenBytes } from '../../placement/even-bytes.js';
import { groupsIn } from '../../placement/groups.js';
import { HomeTables } from './home-tables.js';
import { replacePredecessors } from './predecessors.js';
import { holdsSame, type PlacementTable } from '../../placement/placement.js';
import type { Heartbeat } from '../../protocol/messages.js';
import type { Fitted, Shortfall } from '../../placement/fit.js';
import { type Census, DiskBudget, shortageOf } from './disk-budget.js';
import { type OperatorRefusal, unchanged } from '../operator-refusal.js';
import { tableFor } from './preview.js';
import type { EpochEvent } from '../../reports/epoch-event.js';
import { problemText } from '../../reports/problem-texts.js';
import type { NoPlacement } from '../../reports/problem.js';
import type { RebalanceProgress } from './rebalance-progress.js';
import { Regrouping } from './regrouping.js';
import { ShardAssignment } from './shard-assignment.js';
import { orderedBuckets } from '../../view/key-location.js';
import { withTarget } from '../../view/replica-set-changes.js';
import { slownessOf } from '../../view/slow-members.js';
import {
  isExpected,
  isNewTo,
  type Member,
  MemberState,
  targetsIn,
  type ViewParameters,
} from '../../view/view.js';

/**
 * Minimum interval between attempts to move primaries away from busy servers, ms. In a large
 * cluster, loads change often and each attempt is costly.
 */
const SHARE_EVERY_MS = 10_000;
const WEIGH_EVERY_MS = 60_000;
/**
 * A learner with a full disk cannot apply deletes. It discards its outdated copy once the live data
 * of its logs is smaller than this fraction of the bytes that it stores.
 */
const SHRUNK_PART = 0.9;

const CHECK_SPACE_MS = 2000;
/**
 * If a placement did not fit on the disks, it is planned again once the shortage of space has
 * shrunk below this fraction of the original shortage.
 */
const SHORTFALL_SHARE = 0.9;
/**
 * Number of former placements (servers by bucket) that are kept, so that draining a server can be
 * undone.
 */
const FORMER_TABLES = 4;

/**
 * Gets the desired placement from the bucket allocator (through `HomeTables`), keeps the part that
 * fits on the disks, and creates, splits and merges logs for it.
 */
export class Planner {
  readonly regrouping: Regrouping;
  readonly disks: DiskBudget;
  readonly shards: ShardAssignment;
  /** Why the policy `shards` cannot place any buckets. */
  lacks: NoPlacement | null = null;
  /** Set to true when other primaries may be better, as when a server reports another load. */
  loadsChanged = false;
  /** When the servers' loads may be checked again, monotonic ms. */
  private shareDueMs = -Infinity;
  /** When the sizes of ordered namespaces are compared again, monotonic ms. */
  private weighDueMs = -Infinity;
  /** When the placement of buckets is next recomputed, monotonic ms. */
  private dueMs = Infinity;
  private spaceDueMs = -Infinity;
  private readonly homes: HomeTables;
  /**
   * If the last placement did not fit on the disks: what the policy wanted, and the part that was
   * planned. Otherwise null.
   */
  partial: { readonly wanted: PlacementTable; readonly planned: Fitted } | null = null;
  /** The placements (servers by bucket) before the operator's last commands, newest first. */
  private formerTables: PlacementTable[] = [];

  constructor(
    private readonly draft: NextView,
    private readonly progress: RebalanceProgress,
    private readonly reports: ReadonlyMap<Ordinal, Heartbeat>,
    private readonly guard: FoundingGuard,
    /** Servers that join within this time of each other cause one rebalance, ms (V6). */
    private readonly joinWindowMs: number,
    census: Census,
  ) {
    this.disks = new DiskBudget(draft, census);
    this.regrouping = new Regrouping(draft);
    this.shards = new ShardAssignment(draft);
    this.homes = new HomeTables(draft);
  }

  /** True while a new placement is scheduled, or cannot proceed until logs are split. */
  get isWaiting(): boolean {
    return this.dueMs !== Infinity || this.regrouping.deferred > 0;
  }

  /**
   * Schedules the next computation of the placement. A later call postpones it, so several joins
   * cause one rebalance.
   */
  planAt(dueMs: number): void {
    this.dueMs = dueMs;
  }

  /** Plans once no further server has joined for a while. */
  planSoon(now: number): void {
    const { change } = this.draft;
    if (change.cancelled) this.draft.setChange({ ...change, cancelled: false });
    this.planAt(Math.max(now + this.joinWindowMs, this.guard.untilMs));
  }

  isDue(now: number): boolean {
    return now >= this.dueMs || this.loadsChanged;
  }

  /** Recomputes the placement if that is due; otherwise moves primaries away from busy servers. */
  planIfDue(now: number): void {
    if (now < this.dueMs) this.shareLoad(now);
    else if (this.draft.isFounded && !this.disks.isKnown) return;
    else if (replacePredecessors(this.draft, this.reports)) this.replan();
  }

  /** Cancels planning, so all data stays where it is. Returns true if a plan was pending. */
  forgetPlan(): boolean {
    const isWaiting = this.isWaiting || this.partial !== null;
    this.partial = null;
    this.dueMs = Infinity;
    this.regrouping.forgetPlan();
    this.homes.forget();
    return isWaiting;
  }

  /**
   * Recomputes the placement after an operator's command. The policy places all copies again,
   * including temporary ones on servers that stand in for failed ones.
   */
  readonly plan = (): void => {
    const present = targetsIn(this.draft.rows());
    this.formerTables = [present, ...this.formerTables].slice(0, FORMER_TABLES);
    this.homes.forget();
    this.replan();
  };

  /**
   * Moves data back after an operator has undone a drain, by restoring the newest earlier placement
   * that used exactly the current servers. The placement from before the running rebalance is
   * stored in the view, so this also works after a failover of the view leader.
   */
  planReturn(): void {
    const { draft, homes } = this;
    const before = targetsIn(
      draft.rows().map((row) => (row.before.length > 0 ? { ...row, target: row.before } : row)),
    );
    const servers = draft.candidates();
    const former = [before, ...this.formerTables].find((table) => {
      const holders = new Set(table.flat());
      return holders.size === servers.length && servers.every((one) => holders.has(one.ordinal));
    });
    if (former !== undefined && draft.parameters.policy === 'shards') this.shards.restore(former);
    homes.recall(former ?? [], servers);
    this.replan(former ? [...former, ...before.slice(former.length)] : before);
  }

  /**
   * Refuses a plan for these servers if more copies would lack space than do now, or if a server
   * that is to leave would have to keep some (M4).
   */
  spaceObjection(servers: readonly Member[], parameters: ViewParameters): OperatorRefusal | null {
    const { draft, disks } = this;
    const volumes = disks.volumes();
    if (volumes.size === 0 || !draft.isFounded) return null;
    const wanted = tableFor(servers, { parameters, namespaces: draft.namespaces }, draft.rows());
    const { table, lacking } = disks.fit(wanted, servers, volumes);
    const holders = new Set(table.flat());
    for (const { ordinal } of servers) holders.delete(ordinal);
    // Also refuses if data would have to stay on a departing server. The count of replicas that do
    // not fit can hide this case, because a smaller cluster may want fewer replicas in total.
    const isStuck = draft.candidates().some(({ ordinal }) => holders.has(ordinal));
    if (!isStuck && lacking.replicas <= (this.partial?.planned.lacking.replicas ?? 0)) return null;
    return this.noSpace(lacking);
  }

  /** Returns a refusal if the placement does not fit on the disks; otherwise null. */
  tableObjection(table: PlacementTable): OperatorRefusal | null {
    const { draft, disks } = this;
    const { lacking, displaced } = disks.fit(table, draft.members().filter(isExpected));
    const shortfall = [lacking, displaced].find(({ replicas }) => replicas > 0);
    return shortfall ? this.noSpace(shortfall) : null;
  }

  private noSpace(lacking: Shortfall): OperatorRefusal {
    const shortage = shortageOf(lacking, this.disks.volumes());
    return unchanged('NO_SPACE', problemText({ kind: 'copies-do-not-fit', ...shortage }));
  }

  /**
   * Recomputes the placement if a learner has run out of space, or if clearly more of the wanted
   * placement now fits on the disks.
   */
  checkSpace(now: number): void {
    if (now < this.spaceDueMs) return;
    this.spaceDueMs = now + CHECK_SPACE_MS;
    const { draft, disks, partial } = this;
    const overrun = disks.findOverruns(now);
    if (overrun.length > 0) {
      for (const server of overrun) this.cancelCopies(server);
      this.replan();
    } else if (partial !== null && !this.isWaiting) {
      if (fitsMore(disks.fit(partial.wanted, draft.candidates()), partial.planned)) this.replan();
    }
  }

  /**
   * Stops the rebalance from copying data to this server. Planning again is not enough: a log that
   * waits to be split keeps copying to its current learners until they are in sync.
   */
  private cancelCopies(server: Ordinal): void {
    const { draft } = this;
    this.regrouping.leaving.restore();
    draft.because({ kind: 'server-lacks-space', server });
    for (const row of draft.rows().filter((one) => isNewTo(one, server))) {
      const leaving = row.replicas.filter((one) => !row.target.includes(one)).slice(0, 1);
      const target = row.target.flatMap((one) => (one === server ? leaving : one));
      draft.setRow(row, withTarget(row, target)!);
    }
  }

  /** Computes a placement for the current servers, and starts the moves that fit on the disks. */
  private replan(previous?: PlacementTable): void {
    this.dueMs = Infinity;
    this.loadsChanged = false;
    const { draft } = this;
    if (this.guard.objection !== '') return;
    this.lacks = draft.parameters.policy === 'shards' ? this.shards.settle() : null;
    const servers = draft.candidates().length;
    if (servers === 0 || this.lacks !== null) return;
    const founding = !draft.isFounded;
    this.regrouping.leaving.restore();
    const wanted = this.homes.place(0, previous);
    const planned = this.disks.fit(wanted, draft.candidates());
    const { table } = planned;
    this.partial = isWhole(planned) ? null : { wanted, planned };
    this.regrouping.plan(table);
    this.found(table);
    if (draft.changesRows) {
      draft.because(founding ? { kind: 'founded', count: servers } : { kind: 'placement-planned' });
      if (founding) draft.because(choiceOfTwo(table, draft.parameters));
    }
    if (!founding) this.progress.plan();
  }

  /**
   * Hands the primary role from busy servers to other replicas, but only if no data must move. This
   * may split logs, which aborts copies in progress, so it waits until no rebalance runs.
   */
  private shareLoad(now: number): void {
    const { draft } = this;
    if (!draft.isFounded || this.progress.runs || this.isWaiting || now < this.shareDueMs) return;
    // Moving primaries splits logs, and a server that is marked as slow would have to copy the new
    // logs again. So no primary moves while any server is slow.
    if (draft.members().some((member) => slownessOf(member) !== undefined)) return;
    this.loadsChanged = false;
    this.shareDueMs = now + SHARE_EVERY_MS;
    if (draft.candidates().length === 0 || this.lacks !== null) return;
    const present = targetsIn(draft.rows());
    const table = this.homes.place(Infinity);
    const isOther = table.some((set, bucket) => set[0] !== present[bucket]?.[0]);
    if (isOther && holdsSame(table, present)) this.replan();
  }

  /**
   * True if a learner's disk is full of records that clients have since deleted. The learner is
   * stuck, because it needs free space to catch up with those deletes. So the next placement omits
   * this server, which then discards its copy (M2), and gets buckets again once it has space.
   */
  private hasMissedDeletes(server: Ordinal): boolean {
    const { draft } = this;
    const { census, bytesOf } = this.disks;
    if (!draft.isClosed(server) || !draft.isUp(server) || census.size < draft.buckets) return false;
    const rows = draft.rows().filter(({ target }) => target.includes(server));
    if (rows.some(({ replicas, floor }) => replicas.length < floor)) return false;
    const bytes = rows
      .flatMap(({ buckets }) => buckets)
      .reduce((sum, bucket) => sum + bytesOf(bucket), 0);
    return bytes < SHRUNK_PART * (this.reports.get(server)?.bytes ?? 0);
  }

  /**
   * Recomputes the placement if a learner's disk is full of records that were deleted since. In a
   * healthy, idle cluster, also evens out the stored bytes of the servers.
   */
  balanceBytes(now: number): void {
    if (now < this.weighDueMs) return;
    this.weighDueMs = now + WEIGH_EVERY_MS;
    const { draft, disks } = this;
    const { census, bytesOf } = disks;
    const { policy, bucketCount, rebalancePaused } = draft.parameters;
    if (rebalancePaused || draft.change.cancelled) return;
    if (Array.from(draft.holders()).some((one) => this.hasMissedDeletes(one))) this.planAt(now);
    if (policy !== 'ring' || this.progress.runs || this.isWaiting || census.size < draft.buckets)
      return;
    const isHealthy = (one: Ordinal): boolean =>
      draft.isUp(one) && slownessOf(draft.member(one)!) === undefined;
    if (!Array.from(draft.holders()).every(isHealthy)) return;
    // Evening out swaps buckets between servers, so each may receive data, and none may be full.
    if (Array.from(draft.holders()).some((one) => this.reports.get(one)?.isFull)) return;
    const table = evenBytes(targetsIn(draft.rows()), {
      bucketCount,
      ordered: orderedBuckets(draft),
      bytesOf,
    });
    if (table === null || !isWhole(disks.fit(table, draft.candidates()))) return;
    if (!this.homes.replace(table)) return;
    this.regrouping.plan(table);
    draft.because({ kind: 'bytes-balanced' });
    this.progress.plan();
  }

  /** Creates empty logs on the current servers for the buckets that a new namespace has added. */
  foundPools(): void {
    const { draft, progress } = this;
    // If the cluster has no placement or no servers yet, the next placement creates these logs.
    if (!draft.isFounded || draft.candidates().length === 0) return;
    this.found(this.homes.place(draft.buckets));
    if (progress.missing() > 0) progress.repair();
  }

  /**
   * Creates logs for the buckets of a placement that have none. Buckets that are placed on the same
   * servers share one.
   */
  private found(table: PlacementTable): void {
    const { draft } = this;
    const { bucketCount, minInSync } = draft.parameters;
    for (const { target, buckets } of groupsIn(table, bucketCount, draft.buckets)) {
      const up = target.filter(draft.isUp);
      const someone = draft.members().find(({ state }) => state === MemberState.Up);
      const present = someone === undefined ? target : [someone.ordinal];
      const replicas = up.length > 0 ? up : present;
      const floor = Math.min(minInSync, target.length);
      draft.addLog({ buckets, replicas, target, floor, founded: 0, before: [] });
    }
  }
}

function isWhole({ lacking, displaced }: Fitted): boolean {
  return lacking.replicas + displaced.replicas === 0;
}

/**
 * Returns one number for how much does not fit on the disks: bytes plus replicas, so that empty
 * buckets count, too.
 */
function sizeOf(...all: Shortfall[]): number {
  return all.reduce((sum, { replicas, bytes }) => sum + replicas + bytes, 0);
}

/**
 * True if clearly more replicas fit on the disks now than when they were planned. The threshold
 * prevents constant replanning.
 */
function fitsMore(now: Fitted, planned: Fitted): boolean {
  return (
    sizeOf(now.lacking) < SHORTFALL_SHARE * sizeOf(planned.lacking) ||
    sizeOf(now.lacking, now.displaced) <
      SHORTFALL_SHARE * sizeOf(planned.lacking, planned.displaced)
  );
}

/**
 * Returns a notice for the operator of a cluster with two replicas: what happens to writes when one
 * is down, and how to change that.
 */
function choiceOfTwo(table: PlacementTable, parameters: ViewParameters): EpochEvent | undefined {
  const { policy, replicaCount, minInSync } = parameters;
  // Uses the settings as well as the table, because more servers may be about to join.
  const isPlanned = policy === 'shards' ? table.some((set) => set.length < 2) : replicaCount === 2;
  const hasTwo = table.some((set) => set.length === 2);
  if (!isPlanned && !hasTwo) return undefined;
  return { kind: 'two-copies', copies: hasTwo ? 2 : 1, minInSync };
}
