import type { Ordinal } from './ids.js';

/** What a full disk still takes from another server, in multiples of `chunkBytes`. */
export const CHUNKS_WHILE_FULL = 64;

/** Servers whose disks have no space for more data: this one, and those that answer its beacons. */
export class FullDisks {
  /** True while the own disk has no space for new copies, although clients may still write. */
  isTight = false;
  /** With the bytes that each was allowed since it became full. */
  private readonly full = new Map<Ordinal, number>();
  private readonly short = new Set<Ordinal>();
  private readonly freeReserves = new Map<Ordinal, number>();

  constructor(private readonly host: { readonly settings: { readonly chunkBytes: number } }) {}

  /**
   * `server` has reported the state of its own disk. The reserve is the space that a full disk
   * keeps for deletes, and for the transactions that ask for it.
   */
  note(server: Ordinal, isFull: boolean, isShort = isFull, freeReservePercent = 0): void {
    if (isFull) this.freeReserves.set(server, freeReservePercent);
    else this.freeReserves.delete(server);
    if (isFull) this.full.set(server, this.full.get(server) ?? 0);
    else this.full.delete(server);
    if (isShort) this.short.add(server);
    else this.short.delete(server);
  }

  /** Forgets the other servers, because no answer of theirs would report free space again. */
  keepOnly(isKept: (server: Ordinal) => boolean): void {
    for (const server of [...this.full.keys(), ...this.short]) {
      if (!isKept(server)) this.note(server, false);
    }
  }

  /** True if the disk is full or close to that, so that it should keep nothing it can spare. */
  isShort(server: Ordinal): boolean {
    return this.short.has(server);
  }

  isFull(server: Ordinal): boolean {
    return this.full.has(server);
  }

  freeReservePercent(server: Ordinal): number {
    return this.freeReserves.get(server) ?? 100;
  }

  /**
   * True if the server may store data that it has missed, which is then counted. A full disk has a
   * small budget, so that a server that only restarted can return. The last message may exceed it.
   */
  admits(server: Ordinal, bytes: number): boolean {
    const spentBytes = this.full.get(server);
    if (spentBytes === undefined || bytes === 0) return true;
    if (this.isClosed(server)) return false;
    this.full.set(server, spentBytes + bytes);
    return true;
  }

  /** True if the disk is full, and the budget of `admits` is spent. */
  isClosed(server: Ordinal): boolean {
    return (this.full.get(server) ?? 0) >= CHUNKS_WHILE_FULL * this.host.settings.chunkBytes;
  }

  get isAnyFull(): boolean {
    return this.full.size > 0;
  }

  /** Why `servers` cannot take more data, also with that part of their reserves; '' if they can. */
  objectionTo(servers: readonly Ordinal[], reservePercent = 0): string {
    const full = servers.find((server) => {
      return this.full.has(server) && this.freeReservePercent(server) + reservePercent <= 100;
    });
    return full === undefined ? '' : `the disk of server ${full} is nearly full`;
  }
}
