import type { Key } from '../../core/common/ids.js';
import {
  type Branches,
  type Change,
  type Comparison,
  Field,
  type KeyRange,
  type KeyStep,
  type KeyVersion,
  type LeaseId,
  type OrderedAnswer,
  type OrderedRequest,
  PLAIN_READ,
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

/** What a transaction must do, and what it must answer. */
interface Expected {
  readonly succeeded: boolean;
  readonly results: readonly StepResult[];
  readonly changed: readonly KeyVersion[];
  /** True if it must be refused, because a put keeps a part of an absent key. */
  readonly lacksKey: boolean;
  /** True if it must be refused, because an add is impossible. */
  readonly cannotAdd: boolean;
  /** False if a step reads a former state that is unknown. */
  readonly isKnown: boolean;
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
  transaction: Branches,
  state: State,
  revision: Revision,
  former: ReadonlyMap<Revision, State> = new Map(),
): Expected {
  const next = new Map(state);
  const results: StepResult[] = [];
  let [lacksKey, cannotAdd, isKnown] = [false, false, true];
  const write = (step: KeyStep): StepResult => {
    const versions = within(next, rangeOf(step));
    const [before] = versions;
    if (step.type === 'delete') for (const { key } of versions) next.delete(key);
    const put = step.type === 'add' ? putFor(step, before) : step;
    cannotAdd ||= put === null;
    if (put?.type === 'put') {
      const { key, keepsValue = false, keepsLease = false } = put;
      const { created = revision, writes = 0 } = before ?? {};
      const { value } = (keepsValue && before) || put;
      const { lease } = (keepsLease && before) || put;
      lacksKey ||= before === undefined && (keepsValue || keepsLease);
      next.set(key, { key, value, created, modified: revision, writes: writes + 1, lease });
    }
    const isShown = !('countOnly' in step && step.countOnly);
    return { versions: isShown ? versions : [], count: versions.length };
  };
  const holds = ({ conditions }: Branches): boolean => conditions.every((one) => isMet(one, state));
  const run = (branches: Branches): void => {
    for (const step of holds(branches) ? branches.success : branches.failure) {
      if (step.type === 'transact') {
        results.push({ versions: [], count: 0, succeeded: holds(step) });
        run(step);
      } else if (step.type === 'read') {
        const { range, options = PLAIN_READ } = step;
        const seen = options.revision === 0 ? next : former.get(options.revision);
        isKnown &&= seen !== undefined;
        results.push(readOf(seen ?? next, range, options));
      } else results.push(write(step));
    }
  };
  run(transaction);
  const keys = Array.from(new Set([...state.keys(), ...next.keys()]));
  const changed = keys
    .filter((key) => state.get(key) !== next.get(key))
    .map((key): KeyVersion => {
      const none = { key, value: null, created: 0, modified: revision, writes: 0, lease: 0 };
      return next.get(key) ?? none;
    });
  return { succeeded: holds(transaction), results, changed, lacksKey, cannotAdd, isKnown };
}

/** Returns the put that an add amounts to; null if it is impossible. */
function putFor(
  { key, amount, ifNew, ifNotNegative = false }: Extract<Step, { type: 'add' }>,
  before: KeyVersion | undefined,
): Step | null {
  const text = before === undefined ? '0' : toText(before.value)!;
  if (!/^-?\d+$/.test(text) || (ifNotNegative && Number(text) + amount < 0)) return null;
  const lease = before === undefined ? (ifNew?.lease ?? 0) : before.lease;
  return { type: 'put', key, value: toBytes(String(Number(text) + amount)), lease };
}

/** Returns what a read of the state must return, if one page can have it. */
export function readOf(state: State, range: KeyRange, options: ReadOptions): StepResult {
  const { limit, isReverse, keysOnly, countOnly, withTotal = false, sortBy, filter } = options;
  const all = within(state, range);
  if (countOnly) return { versions: [], count: all.length };
  const sorted = all.toSorted((one, other) => {
    const [left, right] = [fieldOf(one, sortBy), fieldOf(other, sortBy)];
    return left === right ? 0 : left < right === isReverse ? 1 : -1;
  });
  const rest = sorted.slice(sorted.findIndex(({ key }) => key === options.after) + 1);
  const { minCreated = 0, maxCreated = 0, minModified = 0, maxModified = 0 } = filter ?? {};
  const wanted = rest
    .filter(({ created }) => created >= minCreated && (maxCreated === 0 || created <= maxCreated))
    .filter(
      ({ modified }) => modified >= minModified && (maxModified === 0 || modified <= maxModified),
    );
  const versions = wanted.slice(0, limit || Infinity).map((version) => {
    return keysOnly ? { ...version, value: new Uint8Array(0) } : version;
  });
  const count = withTotal ? all.length : versions.length;
  return { versions, count, hasMore: versions.length < wanted.length };
}

/** Returns the key if there is no field. */
function fieldOf(version: KeyVersion, field: Field | undefined): string | LeaseId {
  const { key, value, created, modified, writes, lease } = version;
  return [key, toText(value)!, created, modified, writes, lease][field ?? 0]!;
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
  const parts = results.map(({ versions, count, hasMore = false, succeeded = false }) => {
    const marks = `${hasMore ? '+' : ''}${succeeded ? ' held' : ''}`;
    return `${count}${marks}: ${versions.map(textOfOne).join(' ')}`;
  });
  return parts.join('; ');
}

export function textOfOne({ key, value, created, modified, writes, lease }: KeyVersion): string {
  const numbers = `${created}/${modified}/${writes}/${lease}`;
  return `${JSON.stringify(key)}=${toText(value)}@${numbers}`;
}

function rangeOf(step: KeyStep): KeyRange {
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
