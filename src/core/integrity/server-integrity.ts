import type { CausalRepair } from '../causal/causal-repair.js';
import { Code } from '../common/codes.js';
import type { BucketId, Key } from '../common/ids.js';
import { describeRecord } from '../ordered/rows.js';
import { isCausalStore, strongStore } from '../protocol/causal-record.js';
import { Damage, type Integrity, NO_DAMAGE } from '../protocol/integrity.js';
import { type Completion, DamagedBucket, type DueReads } from '../protocol/outbox.js';
import type { LogHostWith } from '../replication/replication-context.js';
import { mayRead } from '../view/access.js';
import { CopyCheck, CopyRelease } from './copy-release.js';
import { lossOf, Repair, type RepairCallbacks } from './repair.js';
import { Scrub } from './scrub.js';

interface IntegrityCallbacks extends RepairCallbacks {
  readonly primaryOf: Scrub['primaryOf'];
  causalRepair(): CausalRepair;
  /**
   * Returns the id (token) of the most recently started disk task, such as a read. Ids increase.
   */
  lastToken(): number;
}

/**
 * Handles damaged records. Reads and `Scrub` detect them, `Repair` replaces them, and `CopyRelease`
 * keeps old copies of buckets while a repair may need them.
 */
export class ServerIntegrity implements Integrity {
  readonly scrub: Scrub;
  readonly repair: Repair;
  readonly release: CopyRelease;
  readonly copyCheck: CopyCheck;
  /** True if parked operations can be retried, because their damaged records were replaced. */
  isRetryDue = false;
  /**
   * For each bucket that this server has deleted, the id of the last disk task started before the
   * deletion. Damage that tasks up to this id report is ignored, because those records are gone.
   */
  private readonly forgottenAt = new Map<BucketId, number>();

  constructor(
    private readonly host: LogHostWith<
      'requests' | 'peers' | 'integrity' | 'parking' | 'running' | 'throttle'
    >,
    incarnation: number,
    unread: DueReads,
    private readonly callbacks: IntegrityCallbacks,
  ) {
    this.scrub = new Scrub(host, incarnation, callbacks.primaryOf);
    this.repair = new Repair(host, callbacks, this.scrub);
    this.release = new CopyRelease(host);
    this.copyCheck = new CopyCheck(host, unread, (donor, storeIds) => {
      const [lost, causal] = [this.repair.repairFrom(donor), callbacks.causalRepair()];
      return storeIds.filter((storeId) => {
        return isCausalStore(storeId)
          ? causal.repairFrom(donor, strongStore(storeId))
          : lost.has(storeId);
      });
    });
  }

  readonly isLost = (key: Key, isHead?: boolean): boolean => this.repair.isLost(key, isHead);
  readonly isReleased = (storeId: BucketId): boolean => this.release.isReleased(storeId);
  readonly readAgain = (storeId: BucketId): void => this.copyCheck.mark([storeId], 'pass');
  readonly onDigestEntry: Scrub['onEntry'] = (log, entry) => this.scrub.onEntry(log, entry);

  get damaged(): BucketId[] {
    return [...this.repair.alarmed, ...this.callbacks.causalRepair().alarmed];
  }

  /** True while this server fetches damaged records, so no other replica may be removed (M3). */
  get isRepairing(): boolean {
    return this.repair.needsOthers || this.callbacks.causalRepair().needsOthers;
  }

  note(error: unknown): Damage {
    if (!(error instanceof DamagedBucket)) throw error;
    const repair = isCausalStore(error.bucket) ? this.callbacks.causalRepair() : this.repair;
    return new Damage(repair.onDamage(error), error.key);
  }

  /**
   * Starts a repair for each damaged record that a disk read found, unless this server has deleted
   * the record's bucket since. Returns the repair state of the last such record, or `NO_DAMAGE`.
   */
  noteAll(read: Completion): Damage {
    const errors = read.type === 'damaged' ? [read.error] : ('damage' in read && read.damage) || [];
    const present = errors.filter(({ bucket }) => read.token > (this.forgottenAt.get(bucket) ?? 0));
    return present.map((error) => this.note(error)).at(-1) ?? NO_DAMAGE;
  }

  firstRepairable(errors: readonly DamagedBucket[] = []): Damage | null {
    for (const error of errors) {
      const damage = this.note(error);
      if (damage.outlook !== 'lost') return damage;
    }
    return null;
  }

  guarded<T>(work: () => T): T | Damage {
    try {
      return work();
    } catch (error) {
      return this.note(error);
    }
  }

  readonly onDamaged: Integrity['onDamaged'] = (damage, request, operation, at, isLogged) => {
    const { host } = this;
    const { outlook, key } = damage;
    if (outlook !== 'lost') {
      this.isRetryDue ||= outlook === 'replaced';
      const why =
        'this server is still replacing a damaged record with a copy from another replica';
      host.parking.add(request, operation, at, Code.Unavailable, why);
      return;
    }
    const isNamed = key !== undefined && mayRead(host.view.users, operation.identity, key);
    const what = isNamed ? describeRecord(key, host.view) : 'a record that the request needs';
    const why = (isLogged ? 'the write took effect, but ' : '') + lossOf(what);
    host.requests.refuse(request, at, isLogged ? Code.AlreadyResolved : Code.Damaged, why);
  };

  /** Call when this server deletes its copy of the bucket. */
  readonly onForgotten = (bucket: BucketId): void => {
    this.forgottenAt.set(bucket, this.callbacks.lastToken());
    this.repair.onForgotten(bucket);
  };

  tick(): void {
    if (this.isRetryDue) {
      this.isRetryDue = false;
      this.host.parking.retryAll();
    }
    this.repair.tick();
    this.release.tick();
  }
}
