import process from 'node:process';

/** The usual length of a slice, and the most that it lasts in a process that waits for a CPU. */
const SLICE_MS = { usual: 5, most: 100 } as const;

function usedCpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}

/**
 * The time for new operations in one turn of the event loop. A process that waits for a CPU does
 * little in 5 ms, so the fixed costs of its turns would take nearly all of its time. While there is
 * a backlog, a slice therefore counts CPU time, but lasts no longer than the rest of the turn did.
 */
export class TimeSlice {
  private beganMs = 0;
  private beganCpuMs = 0;
  private mostMs = 0;
  /** When the last slice ended with operations left; Infinity if none were left. */
  private endedMs = Infinity;

  constructor(private readonly cpuMs = usedCpuMs) {}

  begin(now: number): void {
    this.beganMs = now;
    this.mostMs = Math.min(SLICE_MS.most, now - this.endedMs);
    this.endedMs = Infinity;
    if (this.mostMs > SLICE_MS.usual) this.beganCpuMs = this.cpuMs();
  }

  isOver(now: number): boolean {
    const ms = now - this.beganMs;
    if (ms < SLICE_MS.usual) return false;
    if (ms < this.mostMs && this.cpuMs() - this.beganCpuMs < SLICE_MS.usual) return false;
    this.endedMs = now;
    return true;
  }
}
