import { Code } from '../common/codes.js';
import { sumOf, toDecimal } from '../common/decimal.js';
import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import type { Refusal } from '../common/operation.js';
import { failedAdd } from '../view/unmet-condition.js';
import {
  type Branches,
  type Comparison,
  Field,
  isInRange,
  type KeyRange,
  type KeyStep,
  type KeyVersion,
  type LeaseGrant,
  type LeaseId,
  type OrderedRequest,
  onlyKeyOf,
  PLAIN_READ,
  rangeOfStep,
  Relation,
  type Revision,
  type Step,
  type StepResult,
  meet,
} from '../common/ordered.js';
import { compared, numberOf, Page, PageBudget, signOf } from './page.js';
import { type Base, KeyState, NO_CURSOR, type Reading, select } from './select.js';
import { deletionOf, including, NO_RANGES } from '../records/range-lists.js';

export type TransactRequest = Extract<OrderedRequest, { type: 'transact' }>;
type StepOf<T extends Step['type']> = Extract<Step, { type: T }>;

const NO_VERSIONS: readonly KeyVersion[] = [];
const WITHOUT_VALUES = { limit: 0, keysOnly: true } as const;
const READS_TOO_MUCH =
  'the transaction reads more than 3 MiB, counting the old values that its writes return; ' +
  'nothing was changed; read less, or give the writes the option `previous: false`';
const RETURNS_TOO_MANY =
  `the delete would have to return more than ${LIMITS.orderedKeys} deleted entries; nothing was ` +
  'changed; give the delete the option `previous: false`, so that it returns none';
/** A key counts as listed once for each of this number of bytes. */
const LISTED_BYTES = 512;
/** A server can drop larger results of a write while it lacks memory, and read them again. */
const KEPT_BYTES = 256 * 1024;
const NO_COUNTS: ReadonlyMap<number, number> = new Map();

/** How a transaction deletes ranges with many keys. */
export interface LargeDeletes {
  /** Most keys of ranges that it lists. A delete that would exceed this is a range tombstone. */
  readonly listedKeys: number;
  /** For a retry: see `RangeTombstone`. */
  readonly counts?: ReadonlyMap<number, number>;
}

/** What a transaction does, given the state before it. Each step sees the changes before it. */
export class Evaluation {
  /** The revision that the transaction follows. */
  revision: Revision;
  succeeded = false;
  /** The steps that ran, and one result for each. A nested transaction precedes its steps. */
  readonly steps: Step[] = [];
  readonly results: StepResult[] = [];
  /** New versions, one for each changed key. */
  readonly changed = new Map<Key, KeyVersion>();
  /** See `Changes`. If it has a range, `changed` is not empty. */
  deleted = NO_RANGES;
  /** See `RangeTombstone`. */
  counts = NO_COUNTS;
  /** See `Changes`. */
  readonly grown = new Map<Key, number>();
  /** The leases that the steps grant for their keys. */
  readonly grants: LeaseGrant[] = [];
  /** If set, the transaction must have no effect, and the other fields are incomplete. */
  refusal: Refusal | null = null;
  /** If not 0, the refusal is that a step reads at this revision. */
  unreadable: Revision = 0;
  /** The only result of a bare transaction that runs no step: see `isBare`. */
  unmet: StepResult | null = null;
  /** True if the refusal is that of an add. */
  hasFailedAdd = false;
  private readonly before: KeyState;
  private readonly now: KeyState;
  private readonly budget: PageBudget;
  /** The new versions of all steps, in their order. */
  private written: KeyVersion[] = [];
  /** Indexes of the steps that have changed keys. */
  private readonly writers: number[] = [];
  /** Keys of ranges that were put into `changed`. */
  private listed = 0;
  /** The first key of the base that was put into `deleted`, so that events are in key order. */
  private deletedKey: Key | null = null;

  constructor(
    private readonly transaction: TransactRequest,
    readonly base: Base,
    private readonly large: LargeDeletes = { listedKeys: Infinity },
  ) {
    this.revision = base.revision;
    this.before = new KeyState(base);
    this.now = new KeyState(base, 0, this);
    this.budget = new PageBudget(transaction.isPaged === true ? LIMITS.rangeKeys : Infinity);
  }

  /** What the transaction logs: see `Change.versions`. */
  get versions(): readonly KeyVersion[] {
    const isStepwise = this.transaction.isStepwise === true && this.deleted.length === 0;
    return isStepwise ? this.written : Array.from(this.changed.values());
  }

  /** Reads only what the conditions and the steps that run need. */
  *run(): Reading<Evaluation> {
    /** The next step is the last. */
    const left: Step[] = [];
    this.succeeded = yield* this.choose(this.transaction, left);
    let hasShort = false;
    let unreadable = 0;
    for (let step = left.pop(); step !== undefined; step = left.pop()) {
      const { revision = 0 } = (step.type === 'read' && step.options) || {};
      if (revision > 0 && this.base.canRead?.(revision) === false) {
        // As in etcd, a later put that fails decides the refusal.
        unreadable ||= revision;
        continue;
      }
      const result = yield* this.carryOut(step, left);
      if (result === null) return this;
      this.steps.push(step);
      this.results.push(result);
      hasShort ||= isShort(step, result);
      if (hasShort && this.transaction.isPaged !== true) {
        this.refuse(Code.TooLarge, READS_TOO_MUCH);
        return this;
      }
    }
    const { deletedKey: key, changed } = this;
    // The record of a transaction is logged as a write of one of its keys.
    if (key !== null && changed.size === 0)
      changed.set(key, deletionOf(key, this.base.revision + 1));
    const isLarge =
      LIMITS.getrBytes - this.budget.bytes > KEPT_BYTES &&
      this.transaction.isPaged === true &&
      this.writers.length > 0;
    if (hasShort || isLarge) this.placeRests();
    this.unreadable = unreadable;
    if (unreadable > 0)
      this.refuse(
        Code.Compacted,
        `revision ${unreadable} cannot be read, because it is not in the history any more`,
      );
    return this;
  }

  /**
   * Lets the transaction follow a later revision, up to which none of its keys has changed. Returns
   * false if a filter of a read may then treat its writes differently.
   */
  moveTo(revision: Revision): boolean {
    const [from, to] = [this.revision + 1, revision + 1];
    if (from === to) return true;
    const filters = this.steps.map((step) => (step.type === 'read' && step.options?.filter) || {});
    if (filters.flatMap(Object.values).some((bound) => bound >= from && bound <= to)) return false;
    const moved = (one: KeyVersion): KeyVersion => {
      if (one.modified !== from) return one;
      return { ...one, modified: to, created: one.created === from ? to : one.created };
    };
    for (const [key, version] of this.changed) this.changed.set(key, moved(version));
    this.written = this.written.map(moved);
    for (const [at, result] of this.results.entries()) {
      const rest = result.restAt === from && { restAt: to };
      this.results[at] = { ...result, versions: result.versions.map(moved), ...rest };
    }
    this.revision = revision;
    return true;
  }

  /** Adds the steps of the branch that runs. Returns true if the conditions hold. */
  private *choose(branches: Branches, left: Step[]): Reading<boolean> {
    const { conditions, success, failure } = branches;
    let isMet = true;
    for (const [count, condition] of conditions.entries()) {
      let last: KeyVersion | undefined;
      const visit = (version: KeyVersion): boolean => {
        last = version;
        isMet = holds(
          condition,
          condition.field === Field.Value ? this.base.whole(version) : version,
        );
        return isMet;
      };
      const values = () => (condition.field === Field.Value ? Infinity : 0);
      yield* this.before.walk(condition.range, visit, false, values);
      if (last === undefined) isMet = holds(condition, undefined);
      if (isMet) continue;
      if (branches === this.transaction && this.transaction.isBare && failure.length === 0) {
        this.unmet = { versions: last ? [{ ...last, value: new Uint8Array(0) }] : [], count };
      }
      break;
    }
    left.push(...(isMet ? success : failure).toReversed());
    return isMet;
  }

  /** Returns null if the transaction is refused. */
  private *carryOut(step: Step, left: Step[]): Reading<StepResult | null> {
    switch (step.type) {
      case 'transact': {
        const succeeded = yield* this.choose(step, left);
        return { versions: NO_VERSIONS, count: 0, ...(succeeded && { succeeded }) };
      }
      case 'read': {
        const { range, options = PLAIN_READ } = step;
        const keys = options.revision > 0 ? new KeyState(this.base, options.revision) : this.now;
        const result = yield* select(keys, range, options, this.budget);
        return result ?? this.refuse(Code.Invalid, NO_CURSOR);
      }
      case 'delete':
      case 'clear':
        return yield* this.delete(step);
      case 'put':
        return this.put(step, yield* this.now.get(step.key));
      case 'add':
        return this.add(step, yield* this.now.get(step.key));
      case 'expire':
        return this.expire(step, yield* this.now.get(step.key));
    }
  }

  /** True if the result of a write has no values. */
  private isBare({ type }: KeyStep): boolean {
    if (type === 'put' || type === 'delete') return this.transaction.isBare === true;
    return type === 'expire' || type === 'clear';
  }

  private put(step: StepOf<'put'>, before: KeyVersion | undefined): StepResult | null {
    const { key, ttlMs = 0, keepsValue = false, keepsLease = false } = step;
    if (before === undefined && (keepsValue || (keepsLease && step.mayCreate !== true))) {
      const why =
        "the put asks to keep the key's current value or lease, but the key does not exist";
      return this.refuse(Code.KeyNotFound, why);
    }
    const value = keepsValue ? this.base.whole(before!).value! : step.value;
    const lease = keepsLease ? (before?.lease ?? 0) : step.lease;
    if (step.lease !== 0 && ttlMs > 0) this.grants.push({ lease, ttlMs });
    this.write(before, key, value, lease);
    return this.resultOf(step, before === undefined ? NO_VERSIONS : [before]);
  }

  private add(step: StepOf<'add'>, found: KeyVersion | undefined): StepResult | null {
    const { key, amount, ifNew } = step;
    const before = found && this.base.whole(found);
    const sum = sumOf(before?.value ?? null, amount, step.ifNotNegative);
    if (typeof sum !== 'number') {
      this.hasFailedAdd = true;
      this.refusal = { code: sum.code, detail: failedAdd(key, sum.detail), key };
      return null;
    }
    const { lease = 0 } = before ?? ifNew ?? {};
    if (before === undefined && ifNew !== undefined) this.grants.push(ifNew);
    this.write(before, key, toDecimal(sum), lease);
    return this.resultOf(step, before === undefined ? NO_VERSIONS : [before]);
  }

  private expire(step: StepOf<'expire'>, before: KeyVersion | undefined): StepResult {
    if (before === undefined) return this.resultOf(step, NO_VERSIONS);
    const { key, grant } = step;
    if (grant !== undefined) this.grants.push(grant);
    this.write(before, key, this.base.whole(before).value!, grant?.lease ?? 0);
    return this.resultOf(step, [before]);
  }

  private *delete(step: StepOf<'delete' | 'clear'>): Reading<StepResult | null> {
    const { changed, grown } = this;
    const one = onlyKeyOf(step.range);
    const versions: KeyVersion[] = [];
    let listed = this.listed;
    const visit = (version: KeyVersion): boolean => {
      versions.push(version);
      if (step.type === 'clear') return versions.length < LIMITS.clearedKeys;
      if (one === null && !changed.has(version.key))
        listed += Math.ceil(version.key.length / LISTED_BYTES);
      return listed <= this.large.listedKeys;
    };
    yield* this.now.walk(step.range, visit);
    if (step.type === 'delete' && listed > this.large.listedKeys) {
      this.deletedKey ??= versions.find(({ key }) => !changed.has(key))?.key ?? null;
      return yield* this.deleteLarge(step);
    }
    this.listed = listed;
    const readsValues = !this.isBare(step) && !('countOnly' in step && step.countOnly);
    if (one === null) yield { versions, readsValues, isWritten: true };
    for (const { key } of versions) {
      const deletion = deletionOf(key, this.base.revision + 1);
      this.written.push(deletion);
      // A key that the transaction itself has created was never there.
      if (grown.delete(key)) changed.delete(key);
      else {
        grown.set(key, -1);
        changed.set(key, deletion);
      }
    }
    if (versions.length > 0) this.writers.push(this.steps.length);
    return this.resultOf(step, versions);
  }

  /** Deletes a range without listing its keys. */
  private *deleteLarge(step: StepOf<'delete'>): Reading<StepResult | null> {
    const { range, countOnly } = step;
    const { changed, grown, now, steps } = this;
    const count = this.large.counts?.get(steps.length) ?? (yield* now.count(range));
    const page = new Page(
      this.isBare(step) ? WITHOUT_VALUES : PLAIN_READ,
      this.budget,
      this.base.whole,
    );
    if (countOnly !== true) {
      const isTooMany = count > LIMITS.orderedKeys && this.transaction.isPaged !== true;
      if (isTooMany) return this.refuse(Code.TooLarge, RETURNS_TOO_MANY);
      yield* now.walk(
        range,
        (version) => page.take(version),
        false,
        () => page.valuesLeft,
      );
    }
    for (const key of changed.keys()) {
      if (isInRange(key, range) && changed.delete(key)) grown.delete(key);
    }
    this.deleted = including(this.deleted, range);
    this.counts = new Map(this.counts).set(steps.length, count);
    this.writers.push(steps.length);
    return page.resultWith(count);
  }

  private write(before: KeyVersion | undefined, key: Key, value: Uint8Array, lease: LeaseId): void {
    const modified = this.base.revision + 1;
    const { created = modified, writes = 0 } = before ?? {};
    const version = { key, value, created, modified, writes: writes + 1, lease };
    this.changed.set(key, version);
    this.written.push(version);
    if (before === undefined && !this.grown.delete(key)) this.grown.set(key, 1);
    this.writers.push(this.steps.length);
  }

  /** Returns the result of a write that has replaced these versions. */
  private resultOf(step: KeyStep, versions: readonly KeyVersion[]): StepResult {
    const { length: count } = versions;
    if (count === 0 || ('countOnly' in step && step.countOnly)) {
      return { versions: NO_VERSIONS, count };
    }
    const page = new Page(
      this.isBare(step) ? WITHOUT_VALUES : PLAIN_READ,
      this.budget,
      this.base.whole,
    );
    versions.every((version) => page.take(version));
    return page.resultWith(count);
  }

  /** Names, for each result that is short or has keys, a revision to read it at: see `restAt`. */
  private placeRests(): void {
    const { steps, results, writers, base } = this;
    const rangeAt = (at: number): KeyRange => rangeOfStep(steps[at] as KeyStep);
    for (const [at, step] of steps.entries()) {
      const result = results[at]!;
      if (!isShort(step, result) && result.versions.length === 0) continue;
      const range = rangeAt(at);
      const others = writers.filter((writer) => meet(range, rangeAt(writer)));
      let restAt: Revision = step.type === 'read' ? (step.options?.revision ?? 0) : 0;
      if (restAt === 0 && others.every((writer) => writer >= at)) restAt = base.revision;
      if (restAt === 0 && others.every((writer) => writer < at)) {
        restAt = base.revision + Math.sign(this.changed.size);
      }
      results[at] = { ...result, restAt: restAt || base.revision };
    }
  }

  private refuse(code: Code, detail: string): null {
    this.refusal = { code, detail };
    return null;
  }
}

/** True if the budget of the answer, and not the limit of the step, has truncated the result. */
export function isShort(step: Step, { hasMore = false, versions }: StepResult): boolean {
  const limit = step.type === 'read' ? (step.options?.limit ?? 0) : 0;
  return hasMore && (limit === 0 || versions.length < limit);
}

/** True if the condition holds for a key. An absent key has the number 0, and no value. */
function holds(condition: Comparison, version: KeyVersion | undefined): boolean {
  const { field, relation, number, value } = condition;
  if (field === Field.Value) {
    return version !== undefined && isSo(relation, compared(version.value!, value));
  }
  return isSo(relation, signOf(version === undefined ? 0 : numberOf(version, field), number));
}

/** `sign`: -1, 0 or 1 for less, equal and greater. */
function isSo(relation: Relation, sign: number): boolean {
  switch (relation) {
    case Relation.Equal:
      return sign === 0;
    case Relation.NotEqual:
      return sign !== 0;
    case Relation.Greater:
      return sign > 0;
    case Relation.Less:
      return sign < 0;
  }
}
