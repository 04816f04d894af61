import { bucketInPool } from '../../../core/view/key-location.js';
import { toDecimal } from '../../../core/common/decimal.js';
import type { BucketId, Key, Version } from '../../../core/common/ids.js';
import { type ConditionalWrite, ConditionKind } from '../../../core/common/operation.js';
import { OperationKind } from '../../../core/common/operation-kinds.js';
import { balanceOf } from '../../checkers/transactions.js';
import type { Script, Wish } from './client.js';
import { type Call, toBytes } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import type { Settings } from '../settings.js';

/** Initial balance of every account. */
export const BALANCE = 100;

/** Creates values that are unique in a run. */
export class Values {
  private made = 0;

  /** Returns `text` with a unique number. A balance or a count is read up to the colon. */
  unique(text: string | number): string {
    return `${text}:${this.next()}`;
  }

  next(): string {
    this.made += 1;
    return String(this.made);
  }
}

export function get(key: Key, kind: OperationKind = OperationKind.Get): Wish {
  const { None } = ConditionKind;
  return { kind, key, value: null, condition: None, ifVersion: 0, writes: null };
}

export function getr(keys: readonly Key[]): Wish {
  return { ...get(keys[0] ?? '', OperationKind.GetR), reads: { keys, holdMs: 0 } };
}

/**
 * Scans a page of all buckets that share the log of one, at one instant, in either direction.
 * Modelled as a getr of all keys that it may contain.
 */
function scanLog(random: Prng, buckets: Playground['buckets']): Wish {
  const all = buckets.flatMap(([, keys]) => keys);
  const [bucket] = random.pick(buckets);
  const after = random.chance(0.5) ? '' : random.pick(all);
  const isReverse = bucket % 3 === 1;
  const keys = all.filter((key) => (isReverse ? after === '' || key < after : key > after));
  return { ...get(after, OperationKind.ScanLog), bucket, isReverse, covers: keys };
}

export function set(
  key: Key,
  value: string,
  condition: ConditionKind = ConditionKind.None,
  ifVersion: Version = 0,
): Wish {
  const kind = OperationKind.Set;
  return { kind, key, value: toBytes(value), condition, ifVersion, writes: null };
}

export function remove(key: Key): Wish {
  return get(key, OperationKind.Delete);
}

/**
 * Adds to a sum. Amounts are positive, so that a sum has each value once, and of a wide range, so
 * that a sum shows which of the unanswered adds it contains.
 */
function add(random: Prng, sums: readonly Key[]): Wish {
  const amount = random.whole(1, 1_000_000);
  const condition = amount % 2 === 0 ? ConditionKind.IfNotNegative : ConditionKind.None;
  return { ...get(random.pick(sums), OperationKind.Add), value: toDecimal(amount), condition };
}

export function setr(writes: readonly ConditionalWrite[]): Wish {
  const key = writes[0]?.key ?? '';
  const { None } = ConditionKind;
  return { kind: OperationKind.SetR, key, value: null, condition: None, ifVersion: 0, writes };
}

export function write(
  key: Key,
  value: string | null,
  condition: ConditionKind = ConditionKind.None,
  ifVersion: Version = 0,
): ConditionalWrite {
  return { key, value: value === null ? null : toBytes(value), condition, ifVersion };
}

/** Returns `count` different elements of `list`. */
export function some<T>(random: Prng, list: readonly T[], count: number): T[] {
  const left = list.slice();
  const chosen: T[] = [];
  while (chosen.length < count && left.length > 0) {
    chosen.push(...left.splice(random.whole(0, left.length - 1), 1));
  }
  return chosen;
}

/** Adds one of several hash tags to most keys, or the same one to every third. */
export function tagged(keys: readonly Key[], tags: Settings['tags'], random: Prng): Key[] {
  if (tags === undefined) return [...keys];
  const first = random.whole(0, 2);
  return keys.map((key, at) => {
    if (tags === 'large') return (first + at) % 3 === 0 ? `{large}${key}` : key;
    return key + random.pick(['', '{a}', '{a}', '{b}', '{b}{a}', '{}{a}']);
  });
}

/** The data that the clients of one run share. */
export interface Playground {
  readonly keys: readonly Key[];
  readonly accounts: readonly Key[];
  readonly lists: readonly Key[];
  readonly counters: readonly Key[];
  /** Keys that clients only add to. Some runs have none. */
  readonly sums: readonly Key[];
  /** See `pairedKeys`. Some runs have none. */
  readonly paired?: readonly Key[];
  /** All of these keys by their bucket. */
  readonly buckets: readonly (readonly [BucketId, readonly Key[]])[];
  readonly values: Values;
  /** True when clients must begin no new operations. */
  over(): boolean;
}

/** Opens the accounts in one transaction, and retries until that is known to have succeeded. */
export function* openAccounts(random: Prng, play: Playground): Script {
  while (!play.over()) {
    const { accounts, values } = play;
    const first = accounts[0];
    if (first === undefined) return;
    const opening = accounts.map((key) =>
      write(key, values.unique(BALANCE), ConditionKind.IfAbsent),
    );
    const opened: Call | null = yield setr(opening);
    if (opened?.outcome === 'ok') break;
    const looked: Call | null = yield get(first);
    if (looked?.outcome === 'ok' && looked.seen !== null) break;
    yield 'think';
  }
  yield* work(random, play);
}

/** An ordinary client: single keys, several keys, transfers, lists, counters. */
export function* work(random: Prng, play: Playground): Script {
  const versions = new Map<Key, Version>();
  const learn = (key: Key, call: Call | null): void => {
    const { result } = call ?? {};
    if (call?.outcome === 'ok' && result) versions.set(key, result.version);
  };
  while (!play.over()) {
    const { sums } = play;
    if (sums.length > 0 && random.chance(0.15)) {
      yield add(random, sums);
      continue;
    }
    const draw = random.real();
    if (draw < 0.12) yield* transfer(random, play);
    else if (draw < 0.2) yield several(random, play);
    else if (draw < 0.29) yield* append(random, play);
    else if (draw < 0.33) yield* increment(random, play);
    else if (draw < 0.37) yield getr(some(random, everything(play), random.whole(1, 5)));
    else if (draw < 0.4) yield scanLog(random, play.buckets);
    else {
      const key = random.pick(play.keys);
      const wish = single(random, play, key, versions.get(key) ?? 0);
      learn(key, yield wish);
    }
    yield 'think';
  }
}

/** A client that uses `keys` and `sums` with every kind of write, and expects no value to stay. */
export function* overwrite(random: Prng, play: Playground): Script {
  while (!play.over()) {
    const draw = random.real();
    if (draw < 0.15) yield add(random, play.sums);
    else if (draw < 0.4) yield several(random, play);
    else yield single(random, play, random.pick(play.keys), 0);
    yield 'think';
  }
}

function single(random: Prng, play: Playground, key: Key, version: Version): Wish {
  const draw = random.real();
  if (draw < 0.05) return get(key, OperationKind.ConfirmedGet);
  if (draw < 0.4) return get(key);
  const value = play.values.unique('v');
  if (draw < 0.65) return set(key, value);
  if (draw < 0.72) return set(key, value, ConditionKind.IfAbsent);
  if (draw < 0.88) return set(key, value, ConditionKind.IfVersion, version);
  const kind = OperationKind.Delete;
  const conditional = draw > 0.95;
  const condition = conditional ? ConditionKind.IfVersion : ConditionKind.None;
  return { kind, key, value: null, condition, ifVersion: conditional ? version : 0, writes: null };
}

/** A transaction on plain keys. */
function several(random: Prng, play: Playground): Wish {
  const keys = some(random, play.keys, random.whole(1, 3));
  return setr(
    keys.map((key) => {
      const value = random.chance(0.15) ? null : play.values.unique('r');
      return write(key, value, random.chance(0.2) ? ConditionKind.IfAbsent : ConditionKind.None);
    }),
  );
}

/** Moves money between accounts, on condition that they did not change since they were read. */
function* transfer(random: Prng, play: Playground): Script {
  const { accounts, values } = play;
  const chosen = some(random, accounts, random.whole(2, Math.min(3, accounts.length)));
  const together = random.chance(0.5);
  const reads: Call[] = [];
  for (const wish of together ? [getr(chosen)] : chosen.map((key) => get(key))) {
    const call: Call | null = yield wish;
    if (call?.outcome !== 'ok') return;
    reads.push(call);
  }
  const sights = chosen.map((key, at) => reads[together ? 0 : at]!.sightOf(key));
  if (sights.some(({ value }) => value === null)) return;
  const balances = sights.map(({ value }) => balanceOf(value));
  const versions = sights.map(({ version }) => version);
  const amount = random.whole(1, 20);
  const share = chosen.length - 1;
  yield setr(
    chosen.map((key, at) => {
      const balance = balances[at]! + (at === 0 ? -amount * share : amount);
      return write(key, values.unique(balance), ConditionKind.IfVersion, versions[at]!);
    }),
  );
}

/**
 * Reads lists at one instant and appends to some of them in one transaction, on condition that they
 * did not change since.
 */
function* append(random: Prng, play: Playground): Script {
  const chosen = some(random, play.lists, random.whole(1, play.lists.length));
  const read: Call | null = yield getr(chosen);
  if (read?.outcome !== 'ok' || random.chance(0.3)) return;
  yield setr(
    some(random, chosen, random.whole(1, 2)).map((key) => {
      const { value, version } = read.sightOf(key);
      const grown = value === null ? play.values.next() : `${value},${play.values.next()}`;
      return write(key, grown, ConditionKind.IfVersion, version);
    }),
  );
}

/** Increments a counter, on condition that it did not change since it was read. */
function* increment(random: Prng, play: Playground): Script {
  const key = random.pick(play.counters);
  const read: Call | null = yield get(key);
  if (read?.outcome !== 'ok') return;
  const { value, version } = read.sightOf(key);
  const next = play.values.unique(balanceOf(value) + 1);
  yield set(key, next, ConditionKind.IfVersion, version);
}

/** Returns all keys. */
export function everything({
  keys,
  accounts,
  lists,
  counters,
  sums,
  paired = [],
}: Pick<Playground, 'keys' | 'accounts' | 'lists' | 'counters' | 'sums' | 'paired'>): Key[] {
  return [...keys, ...accounts, ...lists, ...counters, ...sums, ...paired];
}

/** Reads every key once. */
export function* readAll(keys: readonly Key[]): Script {
  for (const key of keys) yield get(key);
}

/** Writes every plain key once, and then reads every key. */
export function* touchAll(play: Playground): Script {
  for (const key of play.keys) yield set(key, play.values.unique('t'));
  yield* readAll(everything(play));
}

/** Writes plain keys, one or several at once. */
export function* keepWriting(random: Prng, play: Playground): Script {
  while (!play.over()) {
    const key = random.pick(play.keys);
    yield random.chance(0.5) ? several(random, play) : set(key, play.values.unique('w'));
    yield 'think';
  }
}

/** Commits a transaction on all plain keys, and then uses every key. `onLate`: none committed. */
export function* commitAll(play: Playground, onLate: () => void): Script {
  while (!play.over()) {
    const call: Call | null = yield setr(
      play.keys.map((key) => write(key, play.values.unique('r'))),
    );
    if (call?.outcome === 'ok') return yield* touchAll(play);
    yield 'think';
  }
  onLate();
}

/** Groups the keys by bucket. */
export function byBucket(
  keys: readonly Key[],
  pool: Parameters<typeof bucketInPool>[1],
): (readonly [BucketId, readonly Key[]])[] {
  const buckets = new Map<BucketId, Key[]>();
  for (const key of keys) {
    const bucket = bucketInPool(key, pool);
    buckets.set(bucket, [...(buckets.get(bucket) ?? []), key]);
  }
  return Array.from(buckets);
}
