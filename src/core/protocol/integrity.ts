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

/** Means that no repair is needed, so the failed read is retried with the next tick. */
export const NO_DAMAGE = new Damage('replaced');

export type OnCompleted = (completion: Completion, damage: Damage) => void;

/** Repair, scrub and the release of copies (D7, M2), as the other parts of a server use them. */
export interface Integrity {
  /** Starts the repair for a `DamagedBucket` error. Rethrows all other errors. */
  note(error: unknown): Damage;
  /** Calls `note` for the errors up to the first whose record is not lost, and returns that one. */
  firstRepairable(errors?: readonly DamagedBucket[]): Damage | null;
  /** Runs work that reads before it writes. Returns its result, or the damage that stopped it. */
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
   * True if a record of a strong namespace, or only its head (version and expiry time), is damaged
   * here, and no replica has a copy.
   */
  isLost(key: Key, isHead?: boolean): boolean;
  /**
   * Persists that this bucket must be read again before other servers may delete their copies. That
   * read finds any damage that a restart has forgotten (M2).
   */
  readAgain(storeId: BucketId): void;
  /** Buckets and causal stores with damage that is not repaired yet. */
  readonly damaged: readonly BucketId[];
  /** True if no other server needs this server's copy of a bucket or causal store (M2). */
  isReleased(storeId: BucketId): boolean;
  /** Call when a digest entry of the log was applied. */
  onDigestEntry(log: DigestedLog, entry: Entry): void;
}

/** What the scrub needs of a `ReplicaState`. */
export type DigestedLog = { buckets: readonly BucketId[]; blurredUpTo: number; isPartial: boolean };
