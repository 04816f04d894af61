// Example: lease 7 with a time to live of 20 s and the keys a and b, through a failover.
//
//   time  event                  entry in the log             the timer expires at
//   0 s   grant                  row of lease 7               20 s
//   1 s   put a, put b           the keys; the row counts 2   20 s
//   3 s   renew                  none                         23 s
//   8 s   5 s without a renewal  checkpoint: 23 s             23 s
//   9 s   renew                  checkpoint cleared           29 s
//   14 s  5 s without a renewal  checkpoint: 29 s             29 s
//   16 s  failover               none                         29 s, or a little later
//   29 s  expiry                 a, b and the row deleted
//
// 3 s: `LeaseGrants.renew` only restarts the timer. A new primary would find no checkpoint, and
//    give the lease its whole time to live.
// 8 s: `setCheckpoints` logs the expiry by the clock of the log, so that failovers cannot prolong
//    the lease for ever.
// 9 s: The renewal is acknowledged when its entry is committed. Until then a new primary could
//    still let the lease expire at 23 s.
// 16 s: The new primary makes a `LeaseTable`. `LeaseRecovery.load` starts the timer from the
//    checkpoint.
// 29 s: The lease takes no further keys or renewals. `LeaseEndings` reads its keys, and logs one
//    transaction. A read of a waits for that commit in `LeaseQueries.awaitsExpired`.
//
// A revoke makes the timer due at once, and then takes the same path as the expiry.

import type { Key } from '../../common/ids.js';
import type { Space } from '../../common/ordered.js';
import type { OrderedLog } from '../ordered-log.js';
import type { RangeReader } from '../range-reader.js';
import type { SpaceWriter } from '../space-writer.js';
import { LeaseAccess } from './lease-access.js';
import { LeaseEndings } from './lease-endings.js';
import { LeaseGrants } from './lease-grants.js';
import { LeaseQueries } from './lease-queries.js';
import { LeaseRecovery } from './lease-recovery.js';
import { type LeaseHost, verifyTable } from './lease-table.js';
import { LeaseTables } from './lease-tables.js';

/**
 * Leases of ordered namespaces (L1). The primary counts the time. A lease is removed when it
 * expires or is revoked, and one transaction then deletes its keys.
 */
export class Leases {
  readonly tables: LeaseTables;
  readonly grants: LeaseGrants;
  readonly endings: LeaseEndings;
  readonly queries: LeaseQueries;
  private readonly recovery: LeaseRecovery;

  constructor(
    spaces: SpaceWriter,
    private readonly log: OrderedLog,
    host: LeaseHost,
    reader: RangeReader,
  ) {
    const access = new LeaseAccess(spaces, log, host, reader);
    const recovery = new LeaseRecovery(spaces, log, host, reader);
    const tables = new LeaseTables(spaces, log, host, recovery);
    this.recovery = recovery;
    this.tables = tables;
    this.endings = new LeaseEndings(spaces, log, host, tables, recovery, access, reader);
    this.grants = new LeaseGrants(spaces, log, host, tables, recovery, access, this.endings);
    this.queries = new LeaseQueries(spaces, log, host, tables, recovery, access, reader);
  }

  tick(space: Space): void {
    const table = this.tables.of(space);
    if (table.stoppedAfter !== null) this.recovery.load(table, table.stoppedAfter);
    this.endings.step(table);
    this.recovery.resumeRepaired(table);
    this.grants.setCheckpoints(table);
    if (table.timers.any) this.log.keepTime();
    // No commit follows a removal that is held up.
    if (table.overdue.any) this.tables.retryAwaiting(space.prefix);
  }

  /** Call when an entry of the namespace is committed, which may be the removal of a lease. */
  onCommitted(prefix: Key): void {
    this.tables.get(prefix)?.overdue.onCommitted(this.log.commitPoint);
    this.tables.retryAwaiting(prefix);
    const table = this.tables.get(prefix);
    if (table === undefined) return;
    table.expiry.onCommitted();
    this.endings.onCommitted(table);
  }

  /** See `StorageServer.verify`. */
  verify(): void {
    for (const table of this.tables.all) verifyTable(table);
  }
}
