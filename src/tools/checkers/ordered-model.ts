import type { Key } from '../../core/common/ids.js';
import {
  type Change,
  type Comparison,
  Field,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  type OrderedAnswer,
  type OrderedRequest,
  type ReadOptions,
  Relation,
  type Revision,
  type Step,
  type StepResult,
} from '../../core/common/ordered.js';
import { toBytes, toText } from './history.js';

/** The keys of an ordered namespace after one of its transactions. */
export type State = ReadonlyMap<Key, KeyVersion>;

/** One request to an ordered namespace, from its first attempt to its outcome. */
export interface OrderedCall {
  readonly client: string;
  readonly request: OrderedRequest;
  readonly begunMs: number;
  /** Newest transaction that any client had seen when the call began. */
  readonly floor: Revision;
  /** Leases that were known to have ended when the call began. */
  readonly gone: ReadonlySet<LeaseId>;
  endedMs: number;
  /** Null: no answer, or one that leaves the outcome open. */
  answer: OrderedAnswer | null;
  hasMore: boolean;
  /** A refusal proves that the request had no effect. */
  isRefused: boolean;
  /** The transaction that it is in the order; 0: none. */
  took: Revision;
  /** For a write of a single key, whose answer only names this: the version that it replaced. */
  replaced: Revision | null;
}

/** What a read of a single key returned. */
export interface KeyRead {
  readonly client: string;
  readonly key: Key;
  /** Newest transaction that any client had seen when the read began. */
  readonly floor: Revision;
  /** Null: the key did not exist. */
  readonly version: KeyVersion | null;
}

type Transaction = Extract<OrderedRequest, { type: 'transact' }>;

/** What a transaction must do, and what it must answer. */
interface Expected {
  readonly succeeded: boolean;
  readonly results: readonly StepResult[];
  readonly changed: readonly KeyVersion[];
}

/** Returns the keys of a range in order. */
export function within(state: State, { start, end }: KeyRange): KeyVersion[] {
  const inside = Array.from(state.values()).filter(
    ({ key }) => key >= start && (end === '' || key < end),
  );
  return inside.toSorted((left, right) => (left.key < right.key ? -1 : 1));
}

/** Carries out a transaction on a copy of the whole state, one step after the other. */
export function carriedOut(
  { conditions, success, failure }: Transaction,
  state: State,
  revision: Revision,
): Expected {
  const succeeded = conditions.every((condition) => isMet(condition, state));
  const next = new Map(state);
  const results = (succeeded ? success : failure).map((step) => {
    const versions = within(next, rangeOf(step));
    if (step.type === 'delete') for (const { key } of versions) next.delete(key);
    const put = step.type === 'add' ? putFor(step, versions[0]) : step;
    if (put?.type === 'put') {
      const { key, value, lease } = put;
      const { created = revision, writes = 0 } = next.get(key) ?? {};
      next.set(key, { key, value, created, modified: revision, writes: writes + 1, lease });
    }
    return { versions, count: versions.length };
  });
  const keys = Array.from(new Set([...state.keys(), ...next.keys()]));
  const changed = keys
    .filter((key) => state.get(key) !== next.get(key))
    .map((key): KeyVersion => {
      const none = { key, value: null, created: 0, modified: revision, writes: 0, lease: 0 };
      return next.get(key) ?? none;
    });
  return { succeeded, results, changed };
}

/** Returns the put that an add amounts to; null if the value is no whole number. */
function putFor(
  { key, amount, ifNew }: Extract<Step, { type: 'add' }>,
  before: KeyVersion | undefined,
): Step | null {
  const text = before === undefined ? '0' : toText(before.value)!;
  if (!/^-?\d+$/.test(text)) return null;
  const lease = before === undefined ? (ifNew?.lease ?? 0) : before.lease;
  return { type: 'put', key, value: toBytes(String(Number(text) + amount)), lease };
}

/** Returns what a read of the state must return, and whether there are more keys. */
export function readOf(
  state: State,
  range: KeyRange,
  { limit, isReverse, keysOnly, countOnly }: ReadOptions,
): { readonly versions: readonly KeyVersion[]; readonly hasMore: boolean } {
  if (countOnly) return { versions: [], hasMore: false };
  const all = within(state, range);
  const sorted = isReverse ? all.toReversed() : all;
  const versions = sorted.slice(0, limit).map((version) => {
    return keysOnly ? { ...version, value: new Uint8Array(0) } : version;
  });
  return { versions, hasMore: all.length > limit };
}

export function after(state: State, { versions }: Change): State {
  const next = new Map(state);
  for (const version of versions) {
    if (version.value === null) next.delete(version.key);
    else next.set(version.key, version);
  }
  return next;
}

/** Returns the same text for equal versions, in any order. */
export function textOf(versions: readonly KeyVersion[]): string {
  return versions.map(textOfOne).toSorted().join(' ');
}

/** Returns the same text for equal results. */
export function textOfResults(results: readonly StepResult[]): string {
  const parts = results.map(({ versions, count }) => {
    return `${count}: ${versions.map(textOfOne).join(' ')}`;
  });
  return parts.join('; ');
}

export function textOfOne({ key, value, created, modified, writes, lease }: KeyVersion): string {
  const numbers = `${created}/${modified}/${writes}/${lease}`;
  return `${JSON.stringify(key)}=${toText(value)}@${numbers}`;
}

function rangeOf(step: Step): KeyRange {
  return 'key' in step ? { start: step.key, end: `${step.key}\0` } : step.range;
}

function isMet({ range, field, relation, number, value }: Comparison, state: State): boolean {
  const versions = within(state, range);
  if (field === Field.Value) {
    const wanted = toText(value)!;
    return (
      versions.length > 0 && versions.every((one) => isSo(relation, toText(one.value)!, wanted))
    );
  }
  const numbers = versions.map(({ created, modified, writes, lease }) => {
    if (field === Field.Created) return created;
    if (field === Field.Modified) return modified;
    return field === Field.Writes ? writes : lease;
  });
  return (numbers.length === 0 ? [0] : numbers).every((one) => isSo(relation, one, number));
}

function isSo<T extends string | number | bigint>(relation: Relation, left: T, right: T): boolean {
  if (relation === Relation.Equal) return left === right;
  if (relation === Relation.NotEqual) return left !== right;
  return relation === Relation.Greater ? left > right : left < right;
}
