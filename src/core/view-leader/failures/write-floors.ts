import type { BrokenLinks } from './broken-links.js';
import type { NextView } from '../next-view.js';
import type { LogId, Ordinal } from '../../common/ids.js';
import type { Reachability } from './reachability.js';
import { replicasWanted } from '../../view/key-location.js';
import { hasLeft, isExpected, learnersOf, type LogRow, stageOf } from '../../view/view.js';

/** Time for which writes wait for a server that is down, unless an option shortens it. */
const WRITES_WAIT_MS = 30_000;

export interface FloorSettings {
  readonly replaceAfterMs: number;
  /**
   * Time after which a floor falls. By default only that of a set of two does, after 30 s, or after
   * `replaceAfterMs` if that is less.
   */
  readonly degradeAfterMs?: number | undefined;
}

/**
 * Lowers the number of in-sync replicas that writes need, where servers are gone for good (D2).
 *
 * A log that has fewer in-sync replicas than its floor takes no writes. That lasts while another
 * copy can be expected: a learner is up and has a link to the primary, or `--degrade-after` is not
 * over. If neither holds, no other server can take the place of the one that is missing, and the
 * floor falls to the replicas that are left. It rises again with the next learner that is admitted.
 * The waiting for a server stops at once when the operator removes it, or lowers `min-in-sync`.
 *
 * A set of two exists to survive one failure. A larger one keeps its floor, unless the operator has
 * set `--degrade-after`, because no second disk would have what it acknowledges alone.
 */
export class WriteFloors {
  /** Logs that take no writes and cannot expect a copy, and since when, monotonic ms. */
  private readonly shortMs = new Map<LogId, number>();
  /** Logs with fewer in-sync replicas than their floor, as of a revision of the draft. */
  private short: LogId[] = [];
  /** Since when each of these logs has been short, monotonic ms. */
  private waitingMs = new Map<LogId, number>();
  private revision = -1;
  private readonly degradeAfterMs: number;
  private readonly degradesAll: boolean;
  /** Time for which writes wait for a server that is down before anything else is done. */
  readonly waitMs: number;

  constructor(
    private readonly draft: NextView,
    private readonly reachability: Reachability,
    { replaceAfterMs, degradeAfterMs }: FloorSettings,
  ) {
    this.degradeAfterMs = degradeAfterMs ?? Math.min(WRITES_WAIT_MS, replaceAfterMs);
    this.degradesAll = degradeAfterMs !== undefined;
    this.waitMs = Math.min(WRITES_WAIT_MS, this.degradeAfterMs);
  }

  /**
   * Returns the servers for which writes have waited long enough. They are replaced before
   * `--replace-after` is over, so that no floor falls while another server can make a copy.
   */
  overdue(now: number, downForMs: (server: Ordinal) => number): Ordinal[] {
    const { draft } = this;
    if (this.revision !== draft.revision) this.look();
    const { waitMs } = this;
    this.waitingMs = new Map(this.short.map((log) => [log, this.waitingMs.get(log) ?? now]));
    // A short pause of another replica must not cut short the wait for a reboot.
    return this.short
      .filter((log) => now - this.waitingMs.get(log)! >= waitMs / 3)
      .flatMap((log) => learnersOf(draft.row(log)!))
      .filter((one) => stageOf(draft.member(one)) === 'down' && downForMs(one) >= waitMs);
  }

  /** Time until `overdue` returns a server that has been down for `downMs`, or Infinity. */
  overdueInMs(server: Ordinal, downMs: number, now: number): number {
    const { waitMs } = this;
    let firstMs = Infinity;
    for (const [log, sinceMs] of this.waitingMs) {
      const row = this.draft.row(log);
      if (row && learnersOf(row).includes(server)) firstMs = Math.min(firstMs, sinceMs);
    }
    return Math.max(firstMs + waitMs / 3 - now, waitMs - downMs);
  }

  /** Time until the floor of the log falls, or Infinity. */
  degradedInMs(log: LogId, now: number): number {
    return (this.shortMs.get(log) ?? Infinity) + this.degradeAfterMs - now;
  }

  /** Starts the waiting again, because it is not clear now if servers are gone. */
  restart(): void {
    this.shortMs.clear();
  }

  /** Call at each tick, when the rows are in line with the servers that are up, and are planned. */
  settle(now: number): void {
    const { draft } = this;
    if (this.revision !== draft.revision) this.look();
    if (this.short.length === 0) return;
    const broken = this.reachability.brokenLinks(now);
    const isServing = (server: Ordinal): boolean =>
      draft.isUp(server) && this.reachability.isAlive(server, now);
    for (const log of this.short) {
      const row = draft.row(log);
      if (row === undefined || !this.mayFall(row) || !isStuck(row, isServing, broken)) {
        this.shortMs.delete(log);
        continue;
      }
      const sinceMs = this.shortMs.getOrInsert(log, now);
      const isEnough = row.replicas.length >= draft.parameters.minInSync;
      const mayGrow = learnersOf(row).some((learner) => isExpected(draft.member(learner)));
      if (!isEnough && mayGrow && now - sinceMs < this.degradeAfterMs) continue;
      const floor = row.replicas.length;
      draft.setRow(row, { ...row, floor, sets: false }, { kind: 'floor-lowered', floor });
    }
  }

  /** True if the floor of the log falls without a further command when no copy can be expected. */
  mayFall({ buckets, replicas, target, floor }: LogRow): boolean {
    const { draft } = this;
    if (this.degradesAll || floor > draft.parameters.minInSync) return true;
    // A server that was replaced is in no target, but no operator has given it up.
    const { shard } = draft.member(replicas[0]!)!;
    const servers = draft.members().filter((one) => {
      return !hasLeft(one) && !one.drained && (shard === 0 || one.shard === shard);
    });
    const wanted = replicasWanted(draft)(buckets[0]!, servers.length);
    const staying = target.filter((one) => !hasLeft(draft.member(one)));
    return Math.max(wanted, staying.length) <= 2;
  }

  private look(): void {
    const { draft } = this;
    this.revision = draft.revision;
    this.short = draft
      .rows()
      .flatMap(({ log, replicas, floor }) => (replicas.length < floor ? [log] : []));
    const short = new Set(this.short);
    for (const log of this.shortMs.keys()) if (!short.has(log)) this.shortMs.delete(log);
  }
}

/** True when the replicas could take writes, and no learner is about to join them. */
function isStuck(
  row: LogRow,
  isServing: (server: Ordinal) => boolean,
  broken: BrokenLinks,
): boolean {
  const [primary] = row.replicas;
  if (primary === undefined || !row.replicas.every((server) => isServing(server))) return false;
  return learnersOf(row).every((learner) => !isServing(learner) || broken.has(primary, learner));
}
