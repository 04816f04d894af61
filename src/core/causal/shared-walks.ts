import { bucketInPool } from '../view/key-location.js';
import type { BucketId, Key } from '../common/ids.js';
import type { StoredRecord } from '../common/operation.js';
import type { KeyRange } from '../common/ordered.js';
import { causalStore } from '../protocol/causal-record.js';
import type { DamagedBucket } from '../protocol/outbox.js';
import type { Environment } from '../protocol/server-context.js';
import { WALK_PAGE } from '../records/scan-pages.js';

/** A read of the causal records of one bucket in a range, in key order. */
export interface Walk extends KeyRange {
  readonly bucket: BucketId;
  /** Gets the next records. Returns false to stop. */
  readonly page: (records: readonly StoredRecord[]) => boolean;
  /** `isIntact`: false if a record of the bucket is damaged. */
  readonly done: (isIntact: boolean) => void;
}

/** Walks that read the same pages. */
interface Pass {
  readonly walks: readonly Walk[];
  /** The walks that need more records. */
  open: readonly Walk[];
  readonly damaged: Set<Walk>;
  /** The key of the last damaged record. */
  lastDamaged: Key | undefined;
  /** The causal stores that are read. */
  buckets: readonly BucketId[];
}

/**
 * Reads for many buckets in one pass. The store has one key order for all buckets, so a walk of one
 * bucket costs nearly as much as walks of all. One pass runs at a time, and takes the walks that
 * wait. They all finish with the pass, so that their next steps can share a pass again.
 */
export class SharedWalks {
  private waiting: Walk[] = [];
  private isReading = false;

  constructor(
    private readonly host: Pick<Environment, 'view' | 'outbox' | 'expect'>,
    /** See `PageRequest`. */
    private readonly isHead = false,
  ) {}

  get isIdle(): boolean {
    return !this.isReading && this.waiting.length === 0;
  }

  /** The walk begins with the next `flush`, or after the present pass. */
  add(walk: Walk): void {
    this.waiting.push(walk);
  }

  flush(): void {
    const first = this.waiting[0];
    if (this.isReading || first === undefined) return;
    const { bucketCount } = this.host.view.parameters;
    // The hash of a key tells only its bucket within a pool.
    const pool = first.bucket - (first.bucket % bucketCount);
    const isInPool = ({ bucket }: Walk): boolean => bucket >= pool && bucket < pool + bucketCount;
    const walks = this.waiting.filter(isInPool);
    this.waiting = this.waiting.filter((walk) => !isInPool(walk));
    this.isReading = true;
    const buckets = storesOf(walks);
    this.read({ walks, open: walks, damaged: new Set(), lastDamaged: undefined, buckets }, '');
  }

  /** Reads the next page, which has no key before `from`. */
  private read(pass: Pass, from: Key): void {
    const open = pass.open.filter(({ end }) => end === '' || from < end);
    if (open.length === 0) {
      this.finish(pass);
      return;
    }
    pass.open = open;
    const first = open.map(({ start }) => start).reduce((a, b) => (a < b ? a : b));
    const start = first > from ? first : from;
    const end = open
      .map((walk) => walk.end)
      .reduce((a, b) => (a === '' || (b !== '' && a > b) ? a : b));
    // The store sorts its newest writes again for each other set of buckets.
    if (2 * open.length <= pass.buckets.length) pass.buckets = storesOf(open);
    const token = this.host.expect((completion) => {
      if (completion.type === 'damaged') {
        noteDamage(pass, completion.error);
        this.read(pass, start);
      } else if (completion.type === 'scanned') {
        pass.open = this.deliver(open, completion.records);
        if (completion.more) this.read(pass, `${completion.records.at(-1)!.key}\0`);
        else this.finish(pass);
      }
    });
    this.host.outbox.scan(token, {
      buckets: pass.buckets,
      isBulk: true,
      mayWait: true,
      start,
      end,
      isHead: this.isHead,
      ...WALK_PAGE,
    });
  }

  /** Gives each walk its records of a page. Returns the walks that continue. */
  private deliver(walks: readonly Walk[], records: readonly StoredRecord[]): Walk[] {
    const { parameters } = this.host.view;
    const parts: StoredRecord[][] = [];
    for (const record of records) (parts[bucketInPool(record.key, parameters)] ??= []).push(record);
    return walks.filter(({ bucket, start, end, page }) => {
      const part = parts[bucket % parameters.bucketCount] ?? [];
      const own = part.filter(({ key }) => key >= start && (end === '' || key < end));
      return own.length === 0 || page(own);
    });
  }

  private finish({ walks, damaged }: Pass): void {
    this.isReading = false;
    for (const walk of walks) walk.done(!damaged.has(walk));
    this.flush();
  }
}

/**
 * `CausalRepair` has replaced the damaged record, so the walks of its bucket continue, and find the
 * others: a lost file damages thousands. They stop if the record could not be replaced.
 */
function noteDamage(pass: Pass, { bucket, key }: DamagedBucket): void {
  const isDamaged = (walk: Walk): boolean => causalStore(walk.bucket) === bucket;
  for (const walk of pass.open.filter(isDamaged)) pass.damaged.add(walk);
  if (key === undefined || key === pass.lastDamaged) {
    pass.open = pass.open.filter((walk) => !isDamaged(walk));
    pass.buckets = storesOf(pass.open);
  }
  pass.lastDamaged = key;
}

function storesOf(walks: readonly Walk[]): BucketId[] {
  const storeIds = new Set(walks.map(({ bucket }) => causalStore(bucket)));
  return Array.from(storeIds).toSorted((left, right) => left - right);
}
