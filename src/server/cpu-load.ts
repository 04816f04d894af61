import { performance } from 'node:perf_hooks';
import process from 'node:process';

/** Share of the time in which the event loop is active and the process uses a processor. */
const HIGH = 0.9;
const LOW = 0.05;
/** The share must be high, or low, in each interval for this time, ms. */
const HIGH_MS = 30_000;
const LOW_MS = 300_000;
const INTERVAL_MS = 1000;

/** Tells if the process has had no processor time left for a while. */
export class CpuLoad {
  isBusy = false;
  private sampledMs = -Infinity;
  /** When the share was last on the other side of the limit that counts now. */
  private sinceMs = -Infinity;
  private cpuMs = 0;
  private activeMs = 0;

  constructor(
    /** Returns the processor time that the process has used, ms. */
    private readonly cpu: () => number = usedMs,
    /** Returns the time in which the event loop was not idle, ms. */
    private readonly active: () => number = () => performance.eventLoopUtilization().active,
  ) {}

  /** Call at least every second. */
  tick(now: number): void {
    const passed = now - this.sampledMs;
    if (passed < INTERVAL_MS) return;
    const [cpuMs, activeMs] = [this.cpu(), this.active()];
    // An event loop is active, too, while it waits for a processor that others use.
    const share = Math.min(cpuMs - this.cpuMs, activeMs - this.activeMs) / passed;
    [this.sampledMs, this.cpuMs, this.activeMs] = [now, cpuMs, activeMs];
    const isAsBefore = this.isBusy ? share > LOW : share < HIGH;
    if (isAsBefore || passed === Infinity) this.sinceMs = now;
    if (now - this.sinceMs < (this.isBusy ? LOW_MS : HIGH_MS)) return;
    this.isBusy = !this.isBusy;
    this.sinceMs = now;
  }
}

function usedMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}
