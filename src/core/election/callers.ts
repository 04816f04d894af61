import { LIMITS } from '../common/limits.js';

/**
 * The servers that have lately turned to this view leader: with a registration, a heartbeat, or the
 * report that they miss the active one. Beyond `LIMITS.servers`, further ones are not counted.
 */
export class Callers {
  /** When a server last called that had not done so lately. */
  grownMs = -Infinity;
  private readonly heardMs = new Map<string, number>();

  constructor(readonly keptMs: number) {}

  heard(id: string, now: number): void {
    if (now - (this.heardMs.get(id) ?? -Infinity) > this.keptMs) this.grownMs = now;
    if (this.heardMs.has(id) || this.count(now) < LIMITS.servers) this.heardMs.set(id, now);
  }

  count(now: number): number {
    for (const [id, atMs] of this.heardMs) if (now - atMs > this.keptMs) this.heardMs.delete(id);
    return this.heardMs.size;
  }

  clear(): void {
    this.heardMs.clear();
  }
}
