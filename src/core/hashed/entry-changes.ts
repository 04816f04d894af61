import type { Change, KeyVersion } from '../common/ordered.js';
import type { Key, Sequence, Version } from '../common/ids.js';
import { KeptVersion } from '../common/kept-version.js';
import { type CommittedWrite, committedWrites, type Entry, EntryKind } from '../protocol/entry.js';
import { bare } from '../records/stored-value.js';
import { isOrdered } from '../view/namespace.js';

/**
 * A version that an entry wrote or replaced. Both are in one list until `shown` separates them, so
 * that ranges of keys, and with them permissions, and limits of bytes apply to both.
 */
interface LoggedVersion extends KeyVersion {
  readonly isReplaced?: true;
}

/** Returns the sequence of the intent that has the writes which the entry commits; 0: none. */
export function intentFor({ transaction, intent }: Entry): Sequence {
  return transaction?.commit === true ? intent : 0;
}

/** Returns the records that a committed entry wrote or deleted. `intent`: see `intentFor`. */
export function writesIn(entry: Entry, intent: Entry | null): readonly CommittedWrite[] {
  const { kind, transaction } = entry;
  const { Add, Commit, Delete, Resolve, Set } = EntryKind;
  if (kind === Set || kind === Add || kind === Delete) return [entry];
  if ((kind !== Commit && kind !== Resolve) || transaction?.commit !== true) return [];
  const source = kind === Commit ? entry : intent;
  return source === null ? [] : committedWrites(source, transaction.group?.versions);
}

/**
 * Returns the hashed keys that a committed entry changed. `intent`: see `intentFor`. A
 * transaction may delete keys that did not exist; these are returned, too.
 */
export function versionsIn(entry: Entry, intent: Entry | null): LoggedVersion[] {
  if (entry.kind === EntryKind.Delete && entry.previous === 0) return [];
  const versions: LoggedVersion[] = writesIn(entry, intent)
    .filter(({ key }) => !isOrdered(key))
    .map(({ key, value, version }) => versionOf(key, value, version));
  if (versions.length === 0) return versions;
  const { replaced } = entry.kind === EntryKind.Resolve ? (intent ?? entry) : entry;
  if (replaced.length === 0) return versions;
  // An intent also has the records of members that did not commit.
  const changed = new Set(versions.map(({ key }) => key));
  for (const { key, value, version } of replaced) {
    if (!changed.has(key)) continue;
    versions.push({ ...versionOf(key, null, version), value, isReplaced: true });
  }
  return versions;
}

class KeptReplaced extends KeptVersion {
  readonly isReplaced = true;
}

/** Returns a version of `versionsIn` that may stay in memory, and is encoded once. */
export function kept(version: LoggedVersion): LoggedVersion {
  const copy = version.isReplaced ? new KeptReplaced(version) : new KeptVersion(version);
  // A value is a part of a larger message, which must not stay in memory.
  copy.value &&= new Uint8Array(copy.value);
  return copy;
}

/** Returns a change with versions of `versionsIn` as a watcher gets it. */
export function shown(change: Change, wantsPrevious: boolean): Change {
  const { revision, versions: all } = change;
  const at = all.findIndex(({ isReplaced }: LoggedVersion) => isReplaced);
  if (at < 0) return change;
  return { revision, versions: all.slice(0, at), previous: wantsPrevious ? all.slice(at) : [] };
}

function versionOf(key: Key, value: Uint8Array | null, modified: Version): KeyVersion {
  const stored = value === null ? null : bare({ value });
  return { key, value: stored, created: 0, modified, writes: 0, lease: 0 };
}
