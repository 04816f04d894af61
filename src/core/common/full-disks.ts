import type { Ordinal } from './ids.js';

/** Servers whose disks have no room for more data: this one, and those that answer its beacons. */
export class FullDisks {
  private readonly full = new Set<Ordinal>();
  private readonly short = new Set<Ordinal>();

  /** `server` has reported the state of its own disk. */
  note(server: Ordinal, isFull: boolean, isShort = isFull): void {
    if (isFull) this.full.add(server);
    else this.full.delete(server);
    if (isShort) this.short.add(server);
    else this.short.delete(server);
  }

  /** True if the disk is full or close to that, so that it should keep nothing it can spare. */
  isShort(server: Ordinal): boolean {
    return this.short.has(server);
  }

  isFull(server: Ordinal): boolean {
    return this.full.has(server);
  }

  get isAnyFull(): boolean {
    return this.full.size > 0;
  }

  /** Why `servers` cannot take more data together; '' when they can. */
  objectionTo(servers: readonly Ordinal[]): string {
    const full = servers.find((server) => this.full.has(server));
    return full === undefined ? '' : `the disk of server ${full} is nearly full`;
  }
}
