import { performance } from 'node:perf_hooks';
import process from 'node:process';

import type { Ordinal } from '../core/common/ids.js';
import type { Operation } from '../core/common/operation.js';
import { OperationKind } from '../core/common/operation-kinds.js';
import { hasFewPrimaries } from '../core/placement/primaries.js';
import { hashedPart } from '../core/view/key-location.js';
import { isOrdered } from '../core/view/namespace.js';
import type { View } from '../core/view/view.js';
import { cpuLimit } from './cpu-limit.js';

/** Shares of the capacity: one core for the event loop, or the CPU limit of the process. */
const HIGH = 0.9;
const LOW = 0.05;
/** A reason to change `isBusy` must hold in each interval for this time, ms. */
const CHANGE_MS = 30_000;
/** Overlapping teams share sooner, because they only hand over logs that they have. */
const HAND_OVER_MS = 3000;
const QUIET_MS = 300_000;
const INTERVAL_MS = 1000;
/** The limit can change while the process runs. It is read again after this much CPU time, ms. */
const LIMIT_CPU_MS = 250;
/** A transaction across logs costs about as much as this number of reads. */
const TRANSACTION_READS = 20;

/** The measurements of a process. */
export interface CpuMeters {
  /** CPU time of all threads. */
  cpuMs(): number;
  /** Time in which the event loop was not idle. It includes waits for a CPU. */
  activeMs(): number;
  /** See `cpuLimit`. */
  limit(): number;
}

const PROCESS: CpuMeters = {
  cpuMs() {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1000;
  },
  activeMs: () => performance.eventLoopUtilization().active,
  limit: cpuLimit,
};

/** Returns the number of teams of the default pool that the server may be the primary of. */
export function teamsOf(server: Ordinal, { logs, parameters }: View): number {
  if (!hasFewPrimaries(parameters)) return 1;
  const teams = new Set<string>();
  for (const { buckets, target } of logs.values()) {
    if (buckets[0]! >= parameters.bucketCount || !target.includes(server)) continue;
    teams.add(target.toSorted((a, b) => a - b).join());
  }
  return teams.size;
}

/** Finds out whether the process is short of CPU time, and whether more primaries would help. */
export class CpuLoad {
  /** True while the other members of its teams should lead a part of its buckets. */
  isBusy = false;
  private sampledMs = -Infinity;
  /** When there was last no reason to change `isBusy`, and when the process was last not quiet. */
  private steadyMs = -Infinity;
  private usedMs = -Infinity;
  private cpuMs = 0;
  private activeMs = 0;
  private limit = Infinity;
  private limitCpuMs = -Infinity;
  /** What more primaries would have saved in this interval, in reads. */
  private gain = 0;
  /** Operations in this interval that are spread over the logs. */
  private hashed = 0;

  /** `countTeams`: see `teamsOf`. */
  constructor(
    private readonly countTeams: () => number,
    private readonly meters = PROCESS,
  ) {}

  /**
   * More primaries divide the reads, but not those of one ordered namespace. In a separate team,
   * each replica still takes every write, in smaller batches, and transactions without a hash tag
   * begin to span logs. Overlapping teams keep their logs, so more primaries divide all operations.
   */
  onOperation({ kind, key, writes, reads }: Operation): void {
    const isHashed = !isOrdered(key);
    if (isHashed) this.hashed += 1;
    // The first and the last key stand for all.
    const last = writes?.at(-1)?.key ?? reads?.keys.at(-1);
    if (last !== undefined && hashedPart(last) !== hashedPart(key)) this.gain -= TRANSACTION_READS;
    else if (isHashed) this.gain += kind === OperationKind.Get || reads !== null ? 1 : -1;
  }

  /** Call at least every second. */
  tick(now: number): void {
    const passed = now - this.sampledMs;
    if (passed < INTERVAL_MS) return;
    const { meters } = this;
    const teams = this.hashed > 0 ? this.countTeams() : 1;
    const gain = teams > 1 ? this.hashed : this.gain;
    [this.gain, this.hashed] = [0, 0];
    const [cpuMs, activeMs] = [meters.cpuMs(), meters.activeMs()];
    if (cpuMs - this.limitCpuMs >= LIMIT_CPU_MS) {
      [this.limit, this.limitCpuMs] = [meters.limit(), cpuMs];
    }
    const [cores, active] = [(cpuMs - this.cpuMs) / passed, (activeMs - this.activeMs) / passed];
    [this.sampledMs, this.cpuMs, this.activeMs] = [now, cpuMs, activeMs];
    const share = Math.max(Math.min(cores, active), cores / this.limit);
    // Below this share, the process could lead all of its teams without becoming busy again.
    const quiet = teams > 1 ? HIGH / (teams + 1) : LOW;
    if (share > quiet && gain > 0) this.usedMs = now;
    const wantsChange = this.isBusy ? gain < 0 && share > LOW : gain > 0 && share >= HIGH;
    if (!wantsChange) this.steadyMs = now;
    const isQuiet = this.isBusy && now - this.usedMs >= QUIET_MS;
    if (!isQuiet && now - this.steadyMs < (teams > 1 ? HAND_OVER_MS : CHANGE_MS)) return;
    this.isBusy = !this.isBusy;
    this.steadyMs = now;
  }
}
