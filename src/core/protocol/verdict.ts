import { Code } from '../common/codes.js';
import type { Key, LogId, Sequence } from '../common/ids.js';
import type { Operation } from '../common/operation.js';
import type { DedupResult } from './messages.js';
import type { NeededRow } from './outbox.js';

/** What a gate decides: see `Admission`. */
export type Verdict = typeof PROCEED | Stop;
export const PROCEED = null;

export type Stop =
  | Obstacle
  /** Waits for rows from the disk, and begins again. */
  | { readonly type: 'fetch'; readonly rows: readonly NeededRow[] }
  /** Waits for the commit of an entry. Then it gets the entry's result, or begins again. */
  | {
      readonly type: 'awaitCommit';
      readonly sequence: Sequence;
      readonly next: 'written' | 'again';
    }
  /** Gets the result of its first attempt (D4). */
  | { readonly type: 'repeat'; readonly first: DedupResult };

/** The operation is refused now, or waits and is refused at its timeout. */
export interface Obstacle {
  readonly type: 'wait' | 'refuse';
  readonly code: Code;
  readonly why: string;
  /** The key that it waits for. */
  readonly key: Key | undefined;
  /** `NO_LOG` if the obstacle is not in the log of the operation. */
  readonly at?: LogId;
  /** For a refusal: see `Result.version`. */
  readonly version?: number;
}

export function wait(why: string, key?: Key, code: Code = Code.Unavailable): Obstacle {
  return { type: 'wait', code, why, key };
}

export function refuse(code: Code, why: string): Obstacle {
  return { type: 'refuse', code, why, key: undefined };
}

/** For an admitted operation that needs further gates because of what it has read. */
export interface Gates {
  /** `gates`: bits of `Gate`. Returns false if the operation waits, or was answered. */
  passes(gates: number, request: number, operation: Operation, key?: Key): boolean;
  /** True if the primary holds the lease, or was confirmed after the request arrived (D1). */
  mayAnswer(request: number): boolean;
}
