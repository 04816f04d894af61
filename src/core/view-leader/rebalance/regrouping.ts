import type { NewLog, NextView } from '../next-view.js';
import { LeavingReplicas } from './leaving-replicas.js';
import type { Ordinal } from '../../common/ids.js';
import type { PlacementTable } from '../../placement/placement.js';
import { isHeldBack, isSlow } from '../../view/slow-members.js';
import { learnersOf, type LogRow, onlyMoves } from '../../view/view.js';
import { formerTarget, withTarget } from '../../view/replica-set-changes.js';

type Part = Pick<LogRow, 'buckets' | 'target'>;

/**
 * Keeps one log for all buckets that the same servers hold (see `view/log-layout.ts`). A log whose
 * buckets are to go to different servers is split before they move. Logs that are on the same
 * servers are merged. A split or merge is a single view change, which assigns the buckets to new
 * logs and lists the old logs in `LogRow.ending`. The replicas finish it on their own (V3).
 */
export class Regrouping {
  /**
   * The servers that should hold each bucket, by the last placement. Buckets without an entry stay
   * where they are.
   */
  private table: PlacementTable = [];

  readonly leaving: LeavingReplicas;

  constructor(private readonly draft: NextView) {
    this.leaving = new LeavingReplicas(draft);
  }

  /** Number of replicas that will have to move once their logs are split. */
  get deferred(): number {
    const { table } = this;
    const parting = this.draft.rows().filter((row) => this.parts(row));
    return parting.reduce((sum, { buckets, replicas }) => {
      const lacking = buckets.flatMap((bucket) => table[bucket] ?? []);
      return sum + lacking.filter((server) => !replicas.includes(server)).length;
    }, 0);
  }

  /** True if servers will lose copies once their logs are split. */
  get defersDrops(): boolean {
    const { table } = this;
    const parting = this.draft.rows().filter((row) => this.parts(row));
    return parting.some(({ buckets, replicas }) => {
      return buckets.some((bucket) =>
        replicas.some((one) => table[bucket]?.includes(one) === false),
      );
    });
  }

  /**
   * Gives each log the target servers that the placement has for its buckets. If these differ
   * between its buckets, the log must be split first.
   */
  plan(table: PlacementTable): void {
    const { draft } = this;
    this.table = table;
    for (const row of draft.rows()) {
      const [{ target } = row, ...others] = this.partsOf(row);
      if (others.length > 0) continue;
      const change = withTarget(row, target);
      if (change !== null) draft.setRow(row, change);
    }
  }

  /**
   * Splits the logs whose buckets are to go to different servers. Returns true if there were any.
   */
  divide(): boolean {
    this.leaving.settle((row) => this.parts(row));
    const parting: LogRow[] = [];
    for (const row of this.draft.rows()) {
      // A log that was closed at a clean stop (`seal`) is not split. It has no primary to end it,
      // and the new logs would lose the seal, which proves that a copy is complete.
      if (row.ending !== null || row.seal !== undefined || !this.parts(row)) continue;
      const waits = this.isRepairing(row) && this.awaitHealthyLearner(row);
      if (!waits) parting.push(row);
    }
    // Logs with the same replicas are split together, so one server needs copies of all of them to
    // finish the split. Logs whose primary is down are split one by one, because after a data loss
    // their best copies may be on different servers (D6).
    const groups = Map.groupBy(parting, ({ log, replicas }) => {
      return this.draft.isUp(replicas[0] ?? 0) ? setOf(replicas) : `log ${log}`;
    });
    for (const rows of groups.values()) {
      this.draft.replaceLogs(rows, this.successorsOf(rows), { kind: 'logs-split' });
    }
    return parting.length > 0;
  }

  /**
   * True if the log must be split, because its buckets are to go to different servers. Allocates
   * nothing, as it runs each tick.
   */
  private parts({ buckets, target }: LogRow): boolean {
    const { table } = this;
    if (buckets.length < 2 || table.length === 0) return false;
    const first = table[buckets[0]!] ?? target;
    return buckets.some((bucket) => {
      const own = table[bucket] ?? target;
      return own.length !== first.length || own.some((one, at) => one !== first[at]);
    });
  }

  /**
   * True when the log lacks a replica, and a learner can become one. The learner may have the only
   * other copy, and would have to discard it if the log were split (D6).
   */
  private isRepairing(row: LogRow): boolean {
    if (onlyMoves(row)) return false;
    return learnersOf(row).some((learner) => {
      // A slow learner does not delay the split. It may never be admitted, and the split may be
      // meant to move load off it.
      if (row.replicas.length > 1 && isHeldBack(this.draft.membership, row, learner)) return false;
      return this.draft.isUp(learner);
    });
  }

  /**
   * Returns true if the log's split should wait until a healthy learner is in sync. If the log has
   * only slow learners, which may never catch up, first adds a healthy server from the placement as
   * another learner. Returns false if there is no such server.
   */
  private awaitHealthyLearner(row: LogRow): boolean {
    const { draft, table } = this;
    const { membership } = draft;
    const isAwaited = (one: Ordinal): boolean =>
      draft.isUp(one) && !isHeldBack(membership, row, one);
    if (learnersOf(row).some(isAwaited)) return true;
    const added = row.buckets
      .flatMap((bucket) => table[bucket] ?? [])
      .find((one) => draft.isUp(one) && !isSlow(membership, one) && !row.replicas.includes(one));
    if (added === undefined) return false;
    const reason = { kind: 'server-copies', server: added } as const;
    draft.setRow(row, withTarget(row, [...row.target, added])!, reason);
    return true;
  }

  /** Leaves all buckets where they are. */
  forgetPlan(): void {
    this.table = [];
  }

  /** Merges logs that are on the same servers. Call when no replica is missing. */
  join(): void {
    // Merges nothing while a split is pending, because `table`, the plan for the split, is cleared
    // below. The caller's check for missing replicas is not enough, as it ignores slow learners.
    if (this.draft.rows().some((row) => row.ending !== null || this.parts(row))) return;
    this.table = [];
    const groups = Map.groupBy(this.draft.rows(), (row) => this.placeOf(row, row));
    for (const rows of groups.values()) {
      const isThere = rows.every((row) => setOf(row.replicas) === setOf(row.target));
      if (rows.length < 2 || !isThere) continue;
      this.draft.replaceLogs(rows, this.successorsOf(rows), { kind: 'logs-joined' });
    }
  }

  /**
   * Returns the logs that replace `former`: one for each group of buckets that can share a log. All
   * former logs have the same replica set.
   */
  private successorsOf(former: readonly LogRow[]): NewLog[] {
    const { replicas } = former[0]!;
    const buckets = former.flatMap((row) => {
      return this.partsOf(row).flatMap((part) => {
        return part.buckets.map((bucket) => ({ bucket, row, ...part }));
      });
    });
    const groups = Map.groupBy(buckets, (one) => this.placeOf(one.row, one));
    return Array.from(groups.values(), (group): NewLog => {
      const [{ row, target }] = group as [(typeof group)[0]];
      const isMoved = target.join() !== row.target.join();
      return {
        buckets: group.map(({ bucket }) => bucket).toSorted((a, b) => a - b),
        replicas,
        target,
        floor: Math.max(...group.map((one) => one.row.floor)),
        // `founded` is the epoch in which a log last lost data (`--accept-data-loss`). The new log
        // takes the newest, so that watches from before it still fail instead of missing changes.
        founded: Math.max(...group.map((one) => one.row.founded)),
        before: isMoved ? formerTarget(row, target) : row.before,
      };
    });
  }

  /** Returns a grouping key. Buckets with the same key can share a log. */
  private placeOf({ replicas }: LogRow, { buckets: [first = 0], target }: Part): string {
    const pool = Math.floor(first / this.draft.parameters.bucketCount);
    return `${pool}/${setOf(replicas)}/${target.join()}`;
  }

  /** Groups the buckets of a log by the servers that the last placement assigns to them. */
  private partsOf({ buckets, target }: LogRow): Part[] {
    const { table } = this;
    const groups = Map.groupBy(buckets, (bucket) => (table[bucket] ?? target).join());
    return Array.from(groups.values(), (group) => {
      return { buckets: group, target: table[group[0]!] ?? target };
    });
  }
}

/** Returns a key that is equal for replica sets with the same primary and the same secondaries. */
function setOf([primary, ...others]: readonly Ordinal[]): string {
  return [primary, ...others.toSorted((a, b) => a - b)].join();
}
