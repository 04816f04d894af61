import type { Key } from '../common/ids.js';
import type { KeyRange } from '../common/ordered.js';

/** The numbers are those of `ConsistencyMode` on the wire. */
export const Mode = { Strong: 1, Causal: 2 } as const;
export type Mode = (typeof Mode)[keyof typeof Mode];

/** Former versions are removed when they are older, or when they take more bytes. */
export interface HistoryLimits {
  readonly ms: number;
  readonly bytes: number;
}

/** History of an ordered namespace, unless its creator chooses another one. */
export const USUAL_HISTORY: HistoryLimits = { ms: 3_600_000, bytes: 2 ** 30 };

/** A named key space. */
export interface Namespace {
  /** Never used again, so that the keys of a deleted namespace cannot appear in a new one. */
  readonly number: number;
  /** '' in the view for a user that has no permission in it. */
  readonly name: string;
  readonly mode: Mode;
  /** Lifetime of values that are written without one, ms; 0: unlimited. */
  readonly ttlMs: number;
  /** Replicas of its buckets; 0: as many as the cluster's. */
  readonly replicas: number;
  /** Number of the pool that has its buckets, see `Pool`; 0: the cluster's. */
  readonly pool: number;
  /** Its name is free again, and its records are being removed. */
  readonly deleted: boolean;
  /** The history that an ordered namespace keeps; absent for others. */
  readonly history?: HistoryLimits;
  /** True if writes of a hashed namespace log the values that they replace, for watches. */
  readonly previous?: boolean;
  /** Its quota: from this size on it accepts only writes that free space. Absent: none. */
  readonly maxBytes?: number;
  /**
   * Revision from which an ordered namespace continues: the `versionFloor` at its creation, or at
   * the last accepted loss of its log. Absent: 1.
   */
  readonly firstRevision?: number;
}

/** The namespace that always exists. Views do not list it, and its stored keys have no prefix. */
export const DEFAULT_NAMESPACE: Namespace = {
  number: 0,
  name: 'default',
  mode: Mode.Strong,
  ttlMs: 0,
  replicas: 0,
  pool: 0,
  deleted: false,
};

/** Name of the namespace of unbound users of etcd's API. Servers create it when it is needed. */
export const ETCD_NAMESPACE = 'etcd';

type Namespaces = ReadonlyMap<number, Namespace>;

/** A view, as far as it has namespaces. */
interface WithNamespaces {
  readonly namespaces: Namespaces;
  readonly parameters: { readonly defaultMaxBytes?: number };
}

/** Returns `default`, then the other namespaces that are neither deleted nor hidden. */
export function liveNamespaces({ namespaces, parameters }: WithNamespaces): Namespace[] {
  const { defaultMaxBytes: maxBytes } = parameters;
  const first = maxBytes === undefined ? DEFAULT_NAMESPACE : { ...DEFAULT_NAMESPACE, maxBytes };
  return [
    first,
    ...Array.from(namespaces.values()).filter(({ deleted, name }) => !deleted && name !== ''),
  ];
}

export function namespaceNamed(view: WithNamespaces, name: string): Namespace | undefined {
  return liveNamespaces(view).find((one) => one.name === name);
}

/** Number of deleted namespaces that a view still lists, for their names. */
export const KEPT_DELETED = 32;

/**
 * Returns the namespaces after the deletion of one. Of those that were deleted earlier, the last
 * `KEPT_DELETED` stay. So does the last one with each number that must not be used again: the
 * highest of its kind, and that of its pool. etcd's API needs the last one with its name.
 */
export function withDeleted(before: Namespaces, gone: Namespace): Namespaces {
  const all = new Map(before);
  // Deleted namespaces are in the order of their deletion.
  all.delete(gone.number);
  all.set(gone.number, { ...gone, deleted: true });
  const deleted = Array.from(all.values()).filter((one) => one.deleted);
  const needed = new Set([
    ...highestIn(all),
    ...new Map(deleted.map(({ pool, number }) => [pool, number])).values(),
    deleted.findLast(({ name }) => name === ETCD_NAMESPACE)?.number,
  ]);
  for (const { number } of deleted.slice(0, -KEPT_DELETED))
    if (!needed.has(number)) all.delete(number);
  return all;
}

const highest = new WeakMap<Namespaces, readonly [unordered: number, ordered: number]>();

function highestIn(namespaces: Namespaces): readonly [unordered: number, ordered: number] {
  const found: [number, number] = [0, 0];
  for (const number of namespaces.keys()) {
    const kind = number < FIRST_ORDERED ? 0 : 1;
    found[kind] = Math.max(found[kind], number);
  }
  return found;
}

/**
 * Returns the namespace with this number. Numbers rise, so one below a listed one is deleted; its
 * name and settings are then unknown. Undefined for `default`, and if the view is too old for it.
 */
export function namespaceNumbered(
  { namespaces }: Pick<WithNamespaces, 'namespaces'>,
  number: number,
): Namespace | undefined {
  const listed = namespaces.get(number);
  if (listed !== undefined || number === 0) return listed;
  if (!highest.has(namespaces)) highest.set(namespaces, highestIn(namespaces));
  if (number > highest.get(namespaces)![number < FIRST_ORDERED ? 0 : 1]) return undefined;
  return { ...DEFAULT_NAMESPACE, number, name: '', deleted: true };
}

export function isDeleted(view: Pick<WithNamespaces, 'namespaces'>, number: number): boolean {
  return namespaceNumbered(view, number)?.deleted === true;
}

/** Returns the words for a namespace in a message. '' is the name of a hidden one. */
export function namespaceText(name: string): string {
  return name === '' ? 'the namespace' : `namespace ${name}`;
}

/** Prefix of the keys of all other namespaces. No key of `default` may begin with it. */
export const RESERVED = '\xff\xff';
const NUMBER_BYTES = 2;
/** Length of what precedes the user's part of a key in a named namespace. */
export const SPACE_BYTES = RESERVED.length + NUMBER_BYTES;
export const MOST_NAMESPACES = 2 ** (8 * NUMBER_BYTES) - 1;

/**
 * Ordered namespaces have numbers from here on. So the key alone tells that all keys of its
 * namespace belong to one bucket.
 */
export const FIRST_ORDERED = 2 ** 15;

/** True when the key belongs to an ordered namespace. */
export function isOrdered(key: Key): boolean {
  return isNamed(key) && key.charCodeAt(2) >= 0x80;
}

/** False for the rows that an ordered namespace has beside its keys: see `ordered/rows.ts`. */
export function isUserKey(key: Key): boolean {
  return !isOrdered(key) || !key.startsWith('\0\0', SPACE_BYTES);
}

/** Prefixes of ordered namespaces by number, because V8 hashes and compares each new string. */
const prefixes: Key[] = [];

/** Returns the prefix of an ordered key's namespace, and any other key as it is. */
export function placedPart(key: Key): Key {
  if (key.length < SPACE_BYTES || !isOrdered(key)) return key;
  const number = key.charCodeAt(2) * 256 + key.charCodeAt(3);
  return (prefixes[number - FIRST_ORDERED] ??= key.slice(0, SPACE_BYTES));
}

/** The key as it is stored and hashed: two reserved bytes, the number, then the user's key. */
export function keyIn(namespace: number, key: Key): Key {
  if (namespace === 0) return key;
  return RESERVED + String.fromCharCode(namespace >> 8, namespace & 0xff) + key;
}

/** Returns the stored keys of a range of a hashed namespace, whose keys begin with `space`. */
export function storedRange(space: Key, { start, end }: KeyRange): KeyRange {
  if (space === '') return { start, end: end === '' || end > RESERVED ? RESERVED : end };
  const after = keyIn(namespaceOf(space) + 1, '');
  return { start: space + start, end: end === '' ? after : space + end };
}

/** The namespace of a key as it is stored; 0 for `default`. */
export function namespaceOf(key: Key): number {
  if (!isNamed(key) || key.length < SPACE_BYTES) return 0;
  return key.charCodeAt(RESERVED.length) * 256 + key.charCodeAt(RESERVED.length + 1);
}

/** True when the key belongs to another namespace than `default`; quicker than `namespaceOf`. */
export function isNamed(key: Key): boolean {
  return key.charCodeAt(0) === 0xff && key.charCodeAt(1) === 0xff;
}

/** The user's part of a key as it is stored. */
export function plainKey(key: Key): Key {
  return namespaceOf(key) === 0 ? key : key.slice(SPACE_BYTES);
}

/** True when the cluster has a causal namespace. */
export function hasCausal({ namespaces }: Pick<WithNamespaces, 'namespaces'>): boolean {
  return namespaces.values().some((one) => one.mode === Mode.Causal && !one.deleted);
}
