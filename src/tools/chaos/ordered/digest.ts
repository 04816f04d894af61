import type { DetailedEvent } from '../../../client/internal.js';
import { murmur3 } from '../../../core/common/hash.js';
import { FIRST_REVISION } from '../../../core/common/ordered.js';

/** A transaction, or progress, as a watcher gets it. */
export type WatchedChange = Omit<DetailedEvent, 'token'>;

/** A hash of 64 bits, as it is sent between processes. */
export type Hash = readonly [number, number];

export const NO_HASH: Hash = [0, 0];
const SECOND_SEED = 0x9e3779b9;
/** Number of prefixes; every key begins with one. */
export const PREFIXES = 16;

export function prefixOf(number: number): string {
  return `${String(number).padStart(2, '0')}/`;
}

/** Describes an acknowledged transaction, for the writer and for the judge. */
export function acknowledgement(
  name: string,
  revision: number,
  sets: number,
  deletions: number,
): string {
  return `${name} ${revision} ${sets} ${deletions}`;
}

/** Returns the hash of everything so far and a next text. The order matters. */
export function chained([first, second]: Hash, text: string): Hash {
  return [murmur3(text, first), murmur3(text, second ^ SECOND_SEED)];
}

/** Adds a text to the hash of a set of texts. The order does not matter. */
export function summed([first, second]: Hash, text: string): Hash {
  const [one, other] = chained([1, 2], text);
  return [(first + one) >>> 0, (second + other) >>> 0];
}

/** Returns everything that a watcher gets of a transaction as text. */
export function textOf({ revision, changes }: WatchedChange): string {
  const parts = changes.map((change) => {
    const key = change.key.toString('latin1');
    if ('deleted' in change) return `${key} deleted`;
    const { value, created, version, writes } = change;
    return `${key} ${value.toString('latin1')} ${created} ${version} ${writes}`;
  });
  return `${revision} ${parts.join(' ')}`;
}

/** What a watcher got so far. Another process can continue from here. */
export interface Position {
  /** Null: not yet broken. */
  readonly broken: string | null;
  readonly revision: number;
  readonly transactions: number;
  readonly hash: Hash;
}

export const START: Position = {
  broken: null,
  revision: FIRST_REVISION,
  transactions: 0,
  hash: NO_HASH,
};

/** Returns the position after an element of a watch of the keys that begin with `prefix` (W1). */
export function advanced(position: Position, prefix: string, element: WatchedChange): Position {
  const { revision, changes } = element;
  const { revision: last, transactions, hash, broken } = position;
  if (changes.length === 0) return { ...position, revision: Math.max(last, revision) };
  const isNext = prefix === '' ? revision === last + 1 : revision > last;
  const problem = isNext ? null : `transaction ${revision} came after ${last}`;
  return {
    broken: broken ?? problem,
    revision,
    transactions: transactions + 1,
    hash: chained(hash, textOf(element)),
  };
}
