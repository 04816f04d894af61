import { violated } from '../common/assert.js';
import type { Entry } from './entry.js';
import type { Ballot, Sequence } from '../common/ids.js';

/**
 * Consecutive entries of one log: what is logged at once, and what a message carries. The primary
 * creates a run from entry objects, a secondary from bytes. The other form is computed on first use
 * and kept, so that each server encodes or decodes a run at most once.
 */
export class EntryRun {
  constructor(
    readonly first: Sequence,
    readonly last: Sequence,
    /** Ballot of the last entry. */
    readonly ballot: Ballot,
    private list: readonly Entry[] | null,
    /** Encoding on the wire and in the log; opaque here. */
    public encoded: Uint8Array | null,
  ) {}

  /** Makes a run of at least one entry. */
  static of(entries: readonly Entry[], encoded: Uint8Array | null = null): EntryRun {
    const [first, last] = [entries[0], entries.at(-1)];
    if (first === undefined || last === undefined) violated('a run has an entry');
    return new EntryRun(first.sequence, last.sequence, last.ballot, entries, encoded);
  }

  get entries(): readonly Entry[] {
    return (this.list ??= this.decode());
  }

  get length(): number {
    return this.last - this.first + 1;
  }

  /** Decodes a run that was received as bytes. They were checked on arrival. */
  protected decode(): readonly Entry[] {
    return violated('a run has its entries, or bytes that were checked');
  }
}
