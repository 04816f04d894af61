import { performance } from 'node:perf_hooks';
import process from 'node:process';

import type { Operation } from '../core/common/operation.js';
import { OperationKind } from '../core/common/operation-kinds.js';
import { hashedPart } from '../core/view/key-location.js';
import { isOrdered } from '../core/view/namespace.js';
import { cpuLimit } from './cpu-limit.js';

/** Shares of the capacity: one core for the event loop, or the CPU limit of the process. */
const HIGH = 0.9;
const LOW = 0.05;
/** A reason to change `isBusy` must hold in each interval for this time, ms. */
const CHANGE_MS = 30_000;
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

/** Finds out whether the process is short of CPU time, and whether more primaries would help. */
export class CpuLoad {
  /** True while the other members of its team should lead a part of its buckets. */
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

  constructor(private readonly meters = PROCESS) {}

  /**
   * More primaries divide the reads, but not those of one ordered namespace. Each replica still
   * takes every write, in smaller batches, and transactions without a hash tag begin to span logs.
   */
  onOperation({ kind, key, writes, reads }: Operation): void {
    // The first and the last key stand for all.
    const last = writes?.at(-1)?.key ?? reads?.keys.at(-1);
    if (last !== undefined && hashedPart(last) !== hashedPart(key)) this.gain -= TRANSACTION_READS;
    else if (!isOrdered(key)) this.gain += kind === OperationKind.Get || reads !== null ? 1 : -1;
  }

  /** Call at least every second. */
  tick(now: number): void {
    const passed = now - this.sampledMs;
    if (passed < INTERVAL_MS) return;
    const { meters, gain } = this;
    const [cpuMs, activeMs] = [meters.cpuMs(), meters.activeMs()];
    if (cpuMs - this.limitCpuMs >= LIMIT_CPU_MS) {
      [this.limit, this.limitCpuMs] = [meters.limit(), cpuMs];
    }
    const [cores, active] = [(cpuMs - this.cpuMs) / passed, (activeMs - this.activeMs) / passed];
    [this.sampledMs, this.cpuMs, this.activeMs, this.gain] = [now, cpuMs, activeMs, 0];
    const share = Math.max(Math.min(cores, active), cores / this.limit);
    if (share > LOW && gain > 0) this.usedMs = now;
    const wantsChange = this.isBusy ? gain < 0 && share > LOW : gain > 0 && share >= HIGH;
    if (!wantsChange) this.steadyMs = now;
    const isQuiet = this.isBusy && now - this.usedMs >= QUIET_MS;
    if (!isQuiet && now - this.steadyMs < CHANGE_MS) return;
    this.isBusy = !this.isBusy;
    this.steadyMs = now;
  }
}
