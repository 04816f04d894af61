import type { BucketId, Key, LogId } from '../common/ids.js';
import type { Operation } from '../common/operation.js';
import type { Entry } from './entry.js';
import type { Completion, DamagedBucket, Outlook } from './outbox.js';

/** What a read returns instead of a damaged record, whose repair has begun. */
export class Damage {
  constructor(
    readonly outlook: Outlook,
    readonly key?: Key,
  ) {}
}

/**
 * Returned when a read hit a damaged record that no longer needs a repair. The read is retried with
 * the next tick.
 */
export const NO_DAMAGE = new Damage('replaced');

export type OnCompleted = (completion: Completion, damage: Damage) => void;

/**
 * What the other parts of a server use to report damaged records, and to learn whether a copy of a
 * bucket may be deleted (D7, M2).
 */
export interface Integrity {
  /** Starts the repair for a `DamagedBucket` error. Rethrows all other errors. */
  note(error: unknown): Damage;
  /**
   * Starts repairs for the errors in order, and returns the first damage that can be repaired; null
   * if all these records are lost.
   */
  firstRepairable(errors?: readonly DamagedBucket[]): Damage | null;
  /**
   * Runs `work`, and returns its result. If it reads a damaged record, starts the repair and
   * returns the damage. So `work` must read before it writes.
   */
  guarded<T>(work: () => T): T | Damage;
  /**
   * Parks the operation until the repair is done, or refuses it if the record is lost. `isLogged`:
   * the operation is the retry of a write that took effect, so only its answer is lost (D4).
   */
  onDamaged(
    damage: Damage,
    request: number,
    operation: Operation,
    at: LogId | BucketId,
    isLogged?: boolean,
  ): void;
  /**
   * True if a record of a strong namespace is damaged here, and no replica has an intact copy. With
   * `isHead`, asks only about the record's head (its version and expiry time).
   */
  isLost(key: Key, isHead?: boolean): boolean;
  /**
   * Records on disk that this server must read the whole bucket before other servers may delete
   * their copies of it. Known damage is forgotten at a restart, and that read finds it again (M2).
   */
  readAgain(storeId: BucketId): void;
  /**
   * Buckets with damaged records that are not repaired yet. A bucket's keys of causal namespaces
   * are stored, and listed here, under a separate id.
   */
  readonly damaged: readonly BucketId[];
  /**
   * True if no other server needs this server's copy of a bucket, or of a bucket's causal keys, so
   * it may be deleted (M2).
   */
  isReleased(storeId: BucketId): boolean;
  /**
   * Call when a Digest entry was applied. At such an entry all replicas hash their records, to
   * compare them.
   */
  onDigestEntry(log: DigestedLog, entry: Entry): void;
}

/** What the scrub, which compares the records of replicas, needs of a `ReplicaState`. */
export type DigestedLog = { buckets: readonly BucketId[]; blurredUpTo: number; isPartial: boolean };
