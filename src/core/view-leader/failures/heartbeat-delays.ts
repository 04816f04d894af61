import type { Ordinal } from '../../common/ids.js';
import type { Heartbeat } from '../../protocol/messages.js';
import { dropForgotten, type View } from '../../view/view.js';

/** A heartbeat that is late by no more than this is on time, because it waits for a tick, ms. */
const USUAL_MS = 100;
const HALF_LIFE_MS = 30_000;
/** Most time that a server gets in addition, as a multiple of `downAfterMs`. */
const MOST = 4;
/** Least extra time of a saturated server, whose first long turn comes without a warning, ms. */
const SATURATED_MS = 1000;
/** A late heartbeat of a server with this load shows a shortage of CPU time, for this long. */
const SHORTAGE = { loadPercent: 80, ms: 10_000 } as const;

/**
 * Gives servers more time while they are short of CPU time or their disks are slow, as Lifeguard
 * does (Dadgar, Phillips and Currey, 2018). Each server reports how late its heartbeats leave, so
 * the gap of a cut network does not count, and the next cut is found as fast as the first.
 */
export class HeartbeatDelays {
  /** Sum of the delays of each server, which decays, as of its last heartbeat. */
  private readonly sums = new Map<Ordinal, { readonly ms: number; readonly atMs: number }>();
  /** The extra time that the load in the last heartbeat of each server justifies. */
  private readonly leastMs = new Map<Ordinal, number>();
  /** When each server last showed a shortage of CPU time. */
  private readonly shortMs = new Map<Ordinal, number>();
  /** The lower median of the sums: the part that is not the trouble of one server. */
  private commonMs = 0;

  constructor(private readonly downAfterMs: number) {}

  /** Takes the delay of a heartbeat. One long pause counts no more than `downAfterMs`. */
  note(server: Ordinal, { lateMs, loadPercent }: Heartbeat, now: number): void {
    this.leastMs.set(server, (SATURATED_MS * loadPercent) / 100);
    const addedMs = Math.min(this.downAfterMs, Math.max(0, lateMs - USUAL_MS));
    if (addedMs > 0 && loadPercent >= SHORTAGE.loadPercent) this.shortMs.set(server, now);
    const ms = Math.min(2 * MOST * this.downAfterMs, this.sumOf(server, now) + addedMs);
    this.sums.set(server, { ms, atMs: now });
  }

  /** Call at each tick, with the servers that are up. */
  tick(up: readonly Ordinal[], now: number): void {
    const sums = Float64Array.from(up.map((server) => this.sumOf(server, now))).toSorted();
    this.commonMs = sums[Math.floor((sums.length - 1) / 2)] ?? 0;
  }

  /** Time that the server gets in addition before any verdict, ms. */
  extraMs(server: Ordinal, now: number): number {
    const ms = (this.sumOf(server, now) + this.commonMs) / 2;
    return Math.min(MOST * this.downAfterMs, Math.max(ms, this.leastMs.get(server) ?? 0));
  }

  /** True if its heartbeats have lately left late while it used or waited for a CPU. */
  isShortOfCpu(server: Ordinal, now: number): boolean {
    return now - (this.shortMs.get(server) ?? -Infinity) < SHORTAGE.ms;
  }

  forgetServers(view: View): void {
    dropForgotten(view, this.sums, this.leastMs, this.shortMs);
  }

  private sumOf(server: Ordinal, now: number): number {
    const sum = this.sums.get(server);
    return sum === undefined || sum.ms === 0 ? 0 : sum.ms / 2 ** ((now - sum.atMs) / HALF_LIFE_MS);
  }
}
