import type { Key } from '../common/ids.js';
import type { Change, KeyRange, Space } from '../common/ordered.js';
import type { HostWith } from '../protocol/server-context.js';
import { covers, meets, type RangeList } from '../records/range-lists.js';

/** Longest reservation of a user that may not write all keys of the namespace. */
export const RESERVED_MS = 5000;
/** Read sets of a namespace. Each write is compared with all of them. */
const MOST_SETS = 32;

/** Reason for users why a write waits. */
export const RESERVED =
  'another transaction has reserved the keys while it reads them, and has not finished yet';

/** The keys that a transaction may read or write. */
interface ReadSet {
  readonly ranges: RangeList;
  /** Until this time, other writes of these keys wait; monotonic ms. */
  readonly reservedUntilMs: number;
  /** True if one of the keys was written since the transaction began to read. */
  isChanged: boolean;
}

/**
 * Returns the key under which transactions wait for a read set. Other writes wait under the prefix
 * and go first, because each of these transactions may reserve their keys.
 */
export function rangeQueueOf({ prefix }: Space): Key {
  return `${prefix}\0`;
}

type Changed = Pick<Change, 'versions' | 'deleted'>;

export function isChangedBy(ranges: RangeList, { versions, deleted }: Changed): boolean {
  if (deleted?.some((range) => meets(ranges, range)) === true) return true;
  return versions.some(({ key }) => covers(ranges, key));
}

/**
 * Validates transactions that read the store before they write (optimistic concurrency control).
 * Writes continue meanwhile. After a conflict the transaction *reserves* its ranges and reads
 * again, so it does not starve. A namespace has one reservation at a time, so none can deadlock.
 */
export class ReadSets {
  /** By namespace and request. None is empty. */
  private readonly open = new Map<Key, Map<number, ReadSet>>();

  constructor(private readonly host: HostWith<'requests'>) {}

  /** True if a request other than this one has reserved a key of the ranges. 0: no request. */
  isReserved(space: Space, request: number, ranges: () => readonly KeyRange[]): boolean {
    const reserved = this.reservationIn(space, request);
    return reserved !== undefined && ranges().some((range) => meets(reserved.ranges, range));
  }

  /**
   * Returns false if the request must wait. `reservedMs`: 0 for no reservation. One that the
   * request has already keeps its expiry time.
   */
  begin(space: Space, request: number, ranges: RangeList, reservedMs: number): boolean {
    const { host } = this;
    const reserves = reservedMs > 0;
    const sets = this.open.get(space.prefix) ?? new Map<number, ReadSet>();
    // A request may be refused while it waits, for example because it lost its permission.
    for (const other of sets.keys()) if (!host.requests.isOpen(other)) sets.delete(other);
    if (!sets.has(request) && sets.size >= MOST_SETS) return false;
    if (reserves && this.reservationIn(space, request) !== undefined) return false;
    const { reservedUntilMs: earlier = 0 } = sets.get(request) ?? {};
    const reservedUntilMs = earlier || (reserves ? host.now + reservedMs : 0);
    this.open.set(space.prefix, sets.set(request, { ranges, reservedUntilMs, isChanged: false }));
    return true;
  }

  has({ prefix }: Space, request: number): boolean {
    return this.open.get(prefix)?.has(request) === true;
  }

  onLogged(prefix: Key, change: Changed): void {
    if (this.open.size === 0) return;
    for (const set of this.open.get(prefix)?.values() ?? []) {
      set.isChanged ||= isChangedBy(set.ranges, change);
    }
  }

  /** Returns null if the request has no read set, and otherwise whether it is still valid. */
  end({ prefix }: Space, request: number): boolean | null {
    const sets = this.open.size === 0 ? undefined : this.open.get(prefix);
    const set = sets?.get(request);
    if (sets === undefined || set === undefined) return null;
    sets.delete(request);
    if (sets.size === 0) this.open.delete(prefix);
    return !set.isChanged;
  }

  clear(): void {
    this.open.clear();
  }

  private reservationIn({ prefix }: Space, except: number): ReadSet | undefined {
    if (this.open.size === 0) return undefined;
    const { host } = this;
    for (const [request, set] of this.open.get(prefix) ?? []) {
      if (request !== except && host.now < set.reservedUntilMs && host.requests.isOpen(request))
        return set;
    }
    return undefined;
  }
}
