import { murmur3 } from '../common/hash.js';
import type { Ordinal } from '../common/ids.js';

/** Virtual nodes of a server of weight 1. More of them spread a bucket's neighbours more evenly. */
const TOKENS = 64;
/** Most positions on the ring at which walks begin. */
const STRETCHES = 64;

interface Token {
  readonly position: number;
  readonly ordinal: Ordinal;
}

/** The hash circle: every server's virtual nodes (Karger et al., Consistent Hashing, 1997). */
export class HashRing {
  private readonly tokens: readonly Token[];
  /** Tokens without those of the servers that had left when the list was made. */
  private open: readonly Token[];
  private readonly left = new Set<Ordinal>();
  private openServers: number;
  private leftSince = 0;

  constructor(servers: Iterable<{ ordinal: Ordinal; id: string; weight: number }>) {
    const tokens: Token[] = [];
    for (const { ordinal, id, weight } of servers) {
      const count = Math.max(1, Math.round(TOKENS * weight));
      for (let index = 0; index < count; index += 1) {
        tokens.push({ position: murmur3(`${id}#${index}`), ordinal });
      }
    }
    this.tokens = tokens.toSorted((a, b) => a.position - b.position || a.ordinal - b.ordinal);
    this.open = this.tokens;
    this.openServers = new Set(tokens.map(({ ordinal }) => ordinal)).size;
  }

  /** Servers in the order in which a walk from the bucket's position meets them. */
  walk(bucket: number): Generator<Ordinal> {
    return walkFrom(this.tokens, bucket);
  }

  /** Walks like `walk`, without the servers that have left. */
  *walkOpen(bucket: number): Generator<Ordinal> {
    for (const ordinal of walkFrom(this.open, bucket)) if (!this.left.has(ordinal)) yield ordinal;
  }

  /** Removes the server from open walks. */
  leave(ordinal: Ordinal): void {
    if (this.left.has(ordinal)) return;
    this.left.add(ordinal);
    this.leftSince += 1;
    // Filters the list when half of its servers have left, which keeps walks and this call cheap.
    if (this.leftSince * 2 < this.openServers) return;
    this.open = this.open.filter((token) => !this.left.has(token.ordinal));
    this.openServers -= this.leftSince;
    this.leftSince = 0;
  }
}

/**
 * Returns the number under which a bucket walks the ring. Consecutive buckets share it, so that a
 * log has few spans of buckets. The size of a watch's token and answers grows with those.
 */
export function stretchOf(bucket: number, bucketCount: number): number {
  return Math.floor(bucket / Math.ceil(bucketCount / STRETCHES));
}

/** Returns where the walk of a bucket begins, as an unsigned 32-bit number. */
export function ringPositionOf(bucket: number): number {
  return murmur3(`bucket ${bucket}`);
}

function* walkFrom(tokens: readonly Token[], bucket: number): Generator<Ordinal> {
  const start = firstFrom(tokens, ringPositionOf(bucket));
  const seen = new Set<Ordinal>();
  for (let step = 0; step < tokens.length; step += 1) {
    const token = tokens[(start + step) % tokens.length];
    if (token === undefined || seen.has(token.ordinal)) continue;
    seen.add(token.ordinal);
    yield token.ordinal;
  }
}

function firstFrom(tokens: readonly Token[], position: number): number {
  let low = 0;
  let high = tokens.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((tokens[middle]?.position ?? 0) < position) low = middle + 1;
    else high = middle;
  }
  return low;
}
