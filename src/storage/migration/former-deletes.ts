import type { Key, LogId, Sequence, Version } from '../../core/common/ids.js';
import { committedWrites, type Entry, EntryKind } from '../../core/protocol/entry.js';
import { bucketOf, tagOf } from '../../core/view/key-location.js';
import type { View } from '../../core/view/view.js';
import type { Storage } from '../storage.js';
import { moveOf } from './key-move.js';

/** A key whose versions below `version` are deleted. */
interface Deletion {
  readonly key: Key;
  readonly version: Version;
}

/**
 * Removes deleted keys from their former buckets, as far as the write-ahead log still has their
 * deletes. A build with hash tags has looked for them in the wrong bucket.
 */
export async function repeatDeletes(storage: Storage, view: View): Promise<void> {
  const { store } = storage;
  for (const { key, version } of await appliedDeletes(storage)) {
    const from = moveOf({ bucket: bucketOf(key, view), key }, view.parameters)?.from;
    if (from === undefined) continue;
    if ((store.get(from, key)?.version ?? version) < version) store.remove(from, key);
  }
}

/** Returns the deletes of keys with hash tags that the checkpoint counts as applied. */
async function appliedDeletes(storage: Storage): Promise<Deletion[]> {
  const logs = new Map<LogId, Map<Sequence, Entry>>();
  await storage.visitRetained((record) => {
    if (record.type !== 'entries') return;
    const kept = logs.getOrInsertComputed(record.log, () => new Map<Sequence, Entry>());
    for (const entry of record.run.entries) {
      // It replaces an entry that was never committed.
      kept.delete(entry.sequence);
      const isResolve = entry.kind === EntryKind.Resolve;
      if (isResolve ? kept.has(entry.intent) : deletesTagged(entry))
        kept.set(entry.sequence, entry);
    }
  });
  return Array.from(logs).flatMap(([log, kept]) =>
    Array.from(kept.values())
      .filter(({ sequence }) => sequence <= (storage.metas.get(log)?.sequence ?? 0))
      .flatMap((entry) => deletesOf(entry, kept.get(entry.intent))),
  );
}

function deletesTagged(entry: Entry): boolean {
  const writes = entry.kind === EntryKind.Delete ? [entry] : (entry.transaction?.writes ?? []);
  return writes.some(({ key, value }) => value === null && tagOf(key) !== '');
}

function deletesOf(entry: Entry, intent?: Entry): Deletion[] {
  if (entry.kind === EntryKind.Delete) return [{ key: entry.key, version: entry.previous + 1 }];
  const isResolve = entry.kind === EntryKind.Resolve;
  if (!isResolve && entry.kind !== EntryKind.Commit) return [];
  if (entry.transaction?.commit !== true) return [];
  const writes = committedWrites(isResolve ? intent! : entry, entry.transaction.group?.versions);
  return writes.filter(({ value }) => value === null);
}
