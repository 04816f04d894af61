import { committedWrites, type Entry, EntryKind } from '../protocol/entry.js';
import type { Key, Sequence, Version } from '../common/ids.js';
import { UntilCommitted } from '../common/until-committed.js';
import type { PreparedEntries } from '../replication/prepared-entries.js';

/** State of a key after the prepared entries, against which later conditions are checked. */
export interface PreparedKey {
  /** 0 if the key is deleted. */
  readonly version: Version;
  readonly exists: boolean;
  readonly sequence: Sequence;
}

/**
 * Index of the keys that the prepared entries of one log write. It is built on lookup, so sets
 * without a condition cost nothing here.
 */
export class UncommittedKeys {
  private readonly keys = new UntilCommitted<PreparedKey>();
  /** Last entry that was indexed, or was committed before the first lookup. */
  private seen: Sequence = 0;

  /** Returns undefined if no prepared entry writes the key. `list` is the same in every call. */
  get(key: Key, list: PreparedEntries): PreparedKey | undefined {
    const { base, last } = list;
    for (let at = Math.max(this.seen, base) + 1; at <= last; at += 1)
      this.note(list.get(at)!, base);
    this.seen = last;
    return this.keys.get(key, base);
  }

  private note(entry: Entry, commitPoint: Sequence): void {
    const { kind, sequence } = entry;
    const { Set, Delete, Commit, Add } = EntryKind;
    const set = (written: Key, exists: boolean, version: Version): void =>
      this.keys.set(written, { version: exists ? version : 0, exists, sequence }, commitPoint);
    if (kind === Set || kind === Delete || kind === Add) {
      set(entry.key, kind !== Delete, entry.version);
    } else if (kind === Commit) {
      for (const { key, value, version } of committedWrites(entry))
        set(key, value !== null, version);
    }
  }
}
