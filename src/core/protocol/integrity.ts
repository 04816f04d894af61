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

/** Nothing is left to repair, so a read that has failed is repeated with the next tick. */
export const NO_DAMAGE = new Damage('replaced');

export type OnCompleted = (completion: Completion, damage: Damage) => void;

/** Repair, scrub and the release of copies (D7, M2), as the other parts of a server use them. */
export interface Integrity {
  /** Begins the repair for a `DamagedBucket`. Throws all other errors again. */
  note(error: unknown): Damage;
  /** Notes the errors up to the first one whose record is not lost, and returns that damage. */
  firstRepairable(errors?: readonly DamagedBucket[]): Damage | null;
  /** Runs work that reads before it writes. Returns its result, or the damage that stopped it. */
  guarded<T>(work: () => T): T | Damage;
  /**
   * Lets the operation wait for the repair, or refuses it if the record is lost.
   * `isLogged`: it is the retry of a write that took effect, so only its answer is lost (D4).
   */
  onDamaged(
    damage: Damage,
    request: number,
    operation: Operation,
    at: LogId | BucketId,
    isLogged?: boolean,
  ): void;
  /** True if the strong record, or its head, is damaged here, and no replica has a copy. */
  isLost(key: Key, isHead?: boolean): boolean;
  /** Logs that releases wait for a read, so that a restart may forget the damage (M2). */
  readAgain(storeId: BucketId): void;
  /** Buckets and causal stores with damage that is not repaired yet. */
  readonly damaged: readonly BucketId[];
  /** True if no other server needs this one's copy of a bucket or causal store (M2). */
  isReleased(storeId: BucketId): boolean;
  /** Call when a digest entry of the log was applied. */
  onDigestEntry(log: DigestedLog, entry: Entry): void;
}

/** What the scrub needs of a `ReplicaState`. */
export type DigestedLog = { buckets: readonly BucketId[]; blurredUpTo: number; isPartial: boolean };
