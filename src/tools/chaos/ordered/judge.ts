import type { AtRevision, Range } from '../../../client/index.js';
import type { DetailedEntry, DetailedNamespace } from '../../../client/internal.js';
import {
  acknowledgement,
  advanced,
  type Hash,
  NO_HASH,
  type Position,
  prefixOf,
  PREFIXES,
  START,
  summed,
  textOf,
  type WatchedChange,
} from './digest.js';
import type { Written } from './writer.js';

/** What watchers must have got, and how many transactions with unknown outcome took effect. */
export interface Verdict {
  /** By the prefix that is watched; '' for all keys. */
  readonly positions: ReadonlyMap<string, Position>;
  readonly tookEffect: number;
}

/**
 * Reads the whole history up to a revision, and compares it with what the writers were told (O1)
 * and with a scan. Needs memory for each key and each unknown outcome only. Throws if a promise is
 * broken.
 */
export async function judge(
  space: Pick<DetailedNamespace, 'watch'> & {
    scan(range: Range, options: AtRevision): AsyncIterable<DetailedEntry>;
  },
  upTo: number,
  written: readonly Written[],
): Promise<Verdict> {
  const prefixes = ['', ...Array.from({ length: PREFIXES }, (_, number) => prefixOf(number))];
  const positions = new Map(prefixes.map((prefix) => [prefix, START]));
  const unknown = new Set(written.flatMap((one) => one.unknown));
  const unknownAtFirst = unknown.size;
  /** Text of the newest version of each key. */
  const keys = new Map<string, string>();
  let hash = NO_HASH;
  let acknowledged = 0;
  for await (const element of await space.watch({}, { after: 0 })) {
    const { revision, changes } = element;
    const { name, sets } = transactionOf(element);
    // A transaction that took effect twice is not in the set any more, and changes the hash.
    if (!unknown.delete(name)) {
      acknowledged += 1;
      hash = summed(hash, acknowledgement(name, revision, sets, changes.length - sets));
    }
    const touched = new Set(['']);
    for (const change of changes) {
      const key = change.key.toString();
      touched.add(key.slice(0, key.indexOf('/') + 1));
      if ('deleted' in change) keys.delete(key);
      else keys.set(key, textOf({ revision: 0, changes: [change] }));
    }
    for (const prefix of touched) {
      const own = changes.filter(({ key }) => key.toString().startsWith(prefix));
      const position = positions.get(prefix) ?? START;
      positions.set(prefix, advanced(position, prefix, { revision, changes: own }));
    }
    if (revision >= upTo) break;
  }
  const all = positions.get('')!;
  if (all.broken !== null || all.revision !== upTo) throw new Error(`W1: ${JSON.stringify(all)}`);
  compare(written, acknowledged, hash);
  for await (const value of space.scan({}, { at: upTo })) {
    const key = value.key.toString();
    const text = textOf({ revision: 0, changes: [value] });
    if (keys.get(key) !== text) throw new Error(`O1: scan: ${text}, history: ${keys.get(key)}`);
    keys.delete(key);
  }
  if (keys.size > 0) throw new Error(`O1: a scan lacks ${keys.size} keys of the history`);
  return { positions, tookEffect: unknownAtFirst - unknown.size };
}

/** Returns the name and the size of a transaction, which each of its values has (W1). */
function transactionOf({ revision, changes }: WatchedChange): { name: string; sets: number } {
  const values = changes.flatMap((change) => ('value' in change ? change.value.toString() : []));
  const [value = ''] = values;
  const [name = '', sets] = value.split(' ');
  if (values.length !== Number(sets) || values.some((other) => other !== value)) {
    throw new Error(`W1: transaction ${revision} is not whole: ${values.join(', ')}`);
  }
  return { name, sets: values.length };
}

/** Throws unless the history has exactly the acknowledged transactions, at their revisions. */
function compare(written: readonly Written[], acknowledged: number, hash: Hash): void {
  const told = written.reduce((sum, one) => sum + one.acknowledged, 0);
  const [first, second] = written.reduce(
    (sum, one) => [(sum[0] + one.hash[0]) >>> 0, (sum[1] + one.hash[1]) >>> 0] as const,
    NO_HASH,
  );
  if (told === acknowledged && first === hash[0] && second === hash[1]) return;
  throw new Error(
    `O1: ${told} transactions were acknowledged, and the history has ${acknowledged} ` +
      (told === acknowledged ? 'others' : 'of them'),
  );
}
