import { assert } from '../../common/assert.js';
import type { Key, Sequence } from '../../common/ids.js';
import type { LeaseId, Space } from '../../common/ordered.js';
import type { LogHostWith } from '../../replication/replication-context.js';
import type { KeyExpiry } from './key-expiry.js';
import type { LeaseTimers, Revoker } from './lease-timers.js';
import type { OverdueLeases } from './overdue-leases.js';

/**
 * Leases that are removed in one step, and leases whose keys are read for their removal at one
 * time.
 */
export const ENDED_AT_ONCE = 64;

export type LeaseHost = LogHostWith<'requests' | 'integrity' | 'parking' | 'leaseTimers'>;

/**
 * An expired or revoked lease whose keys must be read for its removal. It takes no further keys.
 */
export interface Ending {
  /** The entry that must be committed before the read; Infinity once the read has begun. */
  sequence: Sequence;
  /** Null until the read has finished. */
  found: FoundKeys | null;
}

export interface FoundKeys {
  /** All keys of the lease, or else the first ones. */
  readonly keys: Key[];
  isAll: boolean;
  /** False if `revoker` may not delete one of the keys. */
  isAllowed: boolean;
  /** The revoker when the read began. Null if the lease has expired. */
  readonly revoker: Revoker | null;
}

/**
 * What the primary keeps in memory about the leases of one namespace. It follows the newest logged
 * state, not the committed one. The next primary builds its own table from the rows.
 */
export interface LeaseTable {
  /** Has no user, because loading and removing leases is the server's own work. */
  readonly space: Space;
  /** False once the table is suspended. Reads that finish after that must change nothing. */
  isActive: boolean;

  /**
   * When each lease expires, by the monotonic clock. A timer runs while its `ttlMs` is above 0. It
   * is deleted when the removal of its lease is logged.
   */
  readonly timers: LeaseTimers;
  /** The leases with a deadline on the wall clock. None of them has a running timer. */
  readonly expiry: KeyExpiry;
  /** Finds expired timers by key, until the removals of their leases are committed. */
  readonly overdue: OverdueLeases;

  /** The leases without a checkpoint, which are due when they should get one. */
  readonly unlogged: LeaseTimers;
  /** The last entry that cleared checkpoints, or 0. Renewals of its leases wait for its commit. */
  clearedAt: Sequence;

  /** At most `ENDED_AT_ONCE` leases. Only these may have a timer that is never due. */
  readonly ending: Map<LeaseId, Ending>;
  /** The entry whose commit begins the next step. Infinity unless a step has left due leases. */
  continuesAt: Sequence;
  /** Removals that `keepPace` owes for new leases. Below `ENDED_AT_ONCE`, which one step pays. */
  owed: number;

  /** True when every stored lease has a timer or a deadline, or is in `unloaded`. Stays true. */
  isLoaded: boolean;
  /** The row after which damage has stopped the loading, or null. Null once `isLoaded`. */
  stoppedAfter: string | null;
  /** The leases removed during the first pass, whose pages may still have them. Null after it. */
  removed: Set<LeaseId> | null;
  /** Leases whose rows were lost when they were loaded. A tick resumes those that are repaired. */
  readonly unloaded: Set<LeaseId>;
  /**
   * Leases whose removal has met a lost row, with that damage. They stay until they are removed.
   */
  readonly stuck: Map<LeaseId, unknown>;
}

/** See `StorageServer.verify`. It reads no row, because that could change a cache or throw. */
export function verifyTable(table: LeaseTable): void {
  const { timers, expiry, ending, isLoaded, stoppedAfter, removed } = table;
  assert(table.isActive, 'a suspended table of leases is not used');
  table.unlogged.verify();
  timers.verify((lease, { ttlMs, period }) => {
    const hasDeadline = expiry.deadlines.get(lease) !== undefined;
    assert(ttlMs === 0 || !hasDeadline, 'a lease expires by only one clock');
    assert(
      period < Infinity || ending.has(lease),
      'a lease is due some time, or its keys are read',
    );
  });
  assert(ending.size <= ENDED_AT_ONCE, 'the keys of a bounded number of leases are read');
  for (const { sequence, found } of ending.values()) {
    assert(found === null || sequence === Infinity, 'the keys for one end are read once');
  }
  assert(table.owed < ENDED_AT_ONCE, 'the ends of leases keep pace with the grants');
  assert(!isLoaded || (stoppedAfter === null && removed === null), 'leases are loaded once');
}
