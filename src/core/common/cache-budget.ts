/** The share of the caches on the heap. It is capped, because it prolongs garbage collections. */
const HEAP = { share: 1 / 4, mostBytes: 256 * 1024 * 1024 } as const;
/** The share of the engine's blocks. It is small, because the kernel caches their files, too. */
const BLOCKS = { share: 1 / 16, mostBytes: 32 * 1024 * 1024 } as const;
/** The share of the indexes and filters of open tables, which take 8 MiB for each GB. */
const OPEN_TABLES_SHARE = 1 / 8;

/**
 * Divides the memory of a server (`--memory`) between its caches. `rowBytes` is for the records of
 * the storage engine, `blockBytes` for the blocks of its tables, `openTableBytes` for their indexes
 * and filters, and `cacheBytes` for the `CacheBudget` of all other caches.
 */
export function divideMemory(memoryBytes: number): {
  readonly rowBytes: number;
  readonly blockBytes: number;
  readonly openTableBytes: number;
  readonly cacheBytes: number;
} {
  const cacheBytes = Math.min(Math.floor(memoryBytes * HEAP.share), HEAP.mostBytes);
  const blockBytes = Math.min(Math.floor(memoryBytes * BLOCKS.share), BLOCKS.mostBytes);
  const openTableBytes = Math.floor(memoryBytes * OPEN_TABLES_SHARE);
  const rowBytes = memoryBytes - cacheBytes - blockBytes - openTableBytes;
  return { rowBytes, blockBytes, openTableBytes, cacheBytes };
}

/** One limit for the caches of all logs and namespaces of a server. */
export class CacheBudget {
  /** Approximate memory of all caches. */
  bytes = 0;
  /** The caches that are not empty. */
  private readonly caches = new Set<Cache>();

  constructor(readonly limitBytes: number) {}

  /** Notes that a cache has grown by `bytes`, which may be negative. */
  charge(cache: Cache, bytes: number): void {
    if (cache.bytes === 0) this.caches.add(cache);
    cache.bytes += bytes;
    this.bytes += bytes;
    if (cache.bytes === 0) this.caches.delete(cache);
  }

  /**
   * Halves the largest cache until all fit, so that a large scan does not empty small caches. Call
   * between batches of inputs: an operation can then rely on an entry that it has just added.
   */
  trim(): void {
    while (this.bytes > this.limitBytes) {
      let largest: Cache | null = null;
      for (const cache of this.caches) if (cache.bytes > (largest?.bytes ?? 0)) largest = cache;
      largest!.shrinkTo(Math.floor(largest!.bytes / 2));
    }
  }
}

/** Entries that can be dropped at any time, because a request can read them from the store. */
export interface Cache {
  /** Approximate memory. Only `CacheBudget.charge` changes it. */
  bytes: number;
  /** Drops entries until at most `bytes` are left. */
  shrinkTo(bytes: number): void;
}

/** A cache that drops all of its entries at once. */
export class CachedMap<K, V> implements Cache {
  bytes = 0;
  private readonly entries = new Map<K, V>();

  constructor(private readonly budget: CacheBudget) {}

  get(key: K): V | undefined {
    return this.entries.get(key);
  }

  /** Adds a key that is absent. `bytes`: approximate memory of the entry. */
  add(key: K, value: V, bytes: number): void {
    // One operation may add many large entries before the budget is trimmed.
    if (this.bytes > this.budget.limitBytes) this.clear();
    this.entries.set(key, value);
    this.budget.charge(this, bytes);
  }

  clear(): void {
    this.entries.clear();
    this.budget.charge(this, -this.bytes);
  }

  shrinkTo(): void {
    this.clear();
  }
}
