import { Code } from '../../core/common/codes.js';
import type { Key } from '../../core/common/ids.js';
import { int64Of } from '../../core/common/int64.js';
import { LIMITS } from '../../core/common/limits.js';
import { namingKey, NO_SUMS, Result } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import {
  answerAt,
  type Change,
  type Comparison,
  Field,
  hasEnded,
  type KeyRange,
  type KeyVersion,
  type LeaseGrant,
  type LeaseId,
  only,
  type OrderedAnswer,
  type OrderedRequest,
  type ReadOptions as RangeOptions,
  Relation,
  type Revision,
  type Step,
} from '../../core/common/ordered.js';
import type { TransactRequest } from '../../core/ordered/evaluation.js';
import { keyIn, type Namespace } from '../../core/view/namespace.js';
import { unmetVersion } from '../../core/view/unmet-condition.js';
import { keyObjection, kindOf } from '../../core/view/validate-operation.js';
import type { ErrorCode } from '../../runtime/error-code.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { CallOptions } from '../api/calls.js';
import type { ScanOptions } from '../api/entries.js';
import type { Sum } from '../api/namespace.js';
import type { AtRevision, LeaseOptions } from '../api/ordered.js';
import { NONE } from '../arguments.js';
import { clearOrdered } from '../store/clear.js';
import type { Connection } from '../connection.js';
import { OperationFactory } from '../store/operation-factory.js';
import type { StoreConnection } from '../store/store-connection.js';
import { checkedSum, hasCode } from '../store/retries.js';
import { assertSteps, isNewStep } from '../store/steps.js';
import { ScanPosition } from '../scan/position.js';
import { untilAnswered } from '../signals.js';
import {
  type AddConditions,
  type ChangeBatch,
  type Committed,
  type Fenced,
  type FollowOptions,
  type FoundKey,
  type KeyOptions,
  type KeyWrite,
  type Pages,
  type KeyReadOptions,
  type Store,
  versionOf,
  kindOfRead,
} from '../store/store.js';
import { progressFor, WatchTokens } from '../watch/watch-tokens.js';
import { deletedKeysOf } from './deleted-keys.js';
import {
  ended,
  Lease,
  LeaseTime,
  type Moment,
  momentNow,
  newLeaseId,
  processRenewals,
  type Renewer,
} from './lease.js';

/** The result of an ordered request. */
export interface Answered extends Result {
  readonly ordered: OrderedAnswer;
}

/** A transaction without its empty parts. */
type Parts = Partial<
  Pick<TransactRequest, 'conditions' | 'failure' | 'isBare' | 'reservePercent'>
> & {
  readonly success: readonly Step[];
};

/** A grant that took longer, and half of its time to live, is renewed before it is returned, ms. */
const LATE_GRANT_MS = 1000;
const NO_BYTES = new Uint8Array(0);
const NO_ANSWER = answerAt(0);
const FIRST_KEY = { revision: 0, limit: 1, isReverse: false, keysOnly: false, countOnly: false };

/** The store of an ordered namespace (promises O1, W1, L1). */
export class OrderedStore<Through extends StoreConnection = Connection> implements Store {
  readonly kind = 'ordered';
  readonly scope: WatchTokens;
  private readonly factory: OperationFactory;
  /** What the stored keys begin with. */
  private readonly prefix: Key;
  /** One request renews all leases of a store. */
  private readonly renewer: Renewer = async (leases) => {
    return (await this.ask({ type: 'renew', leases }, NONE)).ordered.leases;
  };

  constructor(
    readonly connection: Through,
    readonly space: Namespace,
    private readonly isOrdered = true,
  ) {
    this.scope = new WatchTokens(connection.views.clusterId, space.number);
    this.factory = new OperationFactory(connection, true);
    this.prefix = keyIn(space.number, '');
  }

  exempt(): OrderedStore<Through> {
    return new OrderedStore(this.connection, this.space, false);
  }

  get<T>(key: Key, options: KeyReadOptions, read: (result: Result) => T): Promise<T> {
    const { at } = options;
    if (at === undefined) {
      const operation = this.factory.make(kindOfRead(options), this.prefix + key, null, options);
      return this.connection.send(operation, options, read, this.isOrdered);
    }
    return this.read(rangeOfKey(key), { revision: at }, options).then((result) => {
      const [found] = result.ordered.results[0]?.versions ?? [];
      const fields = found && { value: found.value, version: found.modified, lineage: found };
      return read(Result.of({ ...result, found: found !== undefined, ...fields }));
    });
  }

  write<T>(
    key: Key,
    value: Uint8Array | null,
    options: KeyOptions,
    read: (result: Result) => T,
  ): Promise<T> {
    const { under, ttlMs, keeps, lease = keeps?.lineage?.lease ?? 0 } = options;
    if (under === undefined && ttlMs === undefined && lease === 0 && options.keepTtl !== true) {
      const kind = value === null ? OperationKind.Delete : OperationKind.Set;
      const operation = this.factory.make(kind, this.prefix + key, value, options);
      return this.connection.send(operation, options, read, this.isOrdered);
    }
    return this.commit([{ ...options, key, value, lease }], options).then((result) => {
      const { revision: version, results } = result.ordered;
      const { count = 0, versions = [] } = results[0] ?? {};
      const previous = versions[0]?.modified ?? 0;
      return read(Result.of({ ...result, version, previous, found: value === null && count > 0 }));
    });
  }

  async getr(keys: readonly Key[], options: KeyReadOptions): Promise<FoundKey[]> {
    const ranges = keys.map(rangeOfKey);
    if (keys.length > LIMITS.getrKeys) {
      const limit = LIMITS.getrKeys;
      const why = `the multi-key read (getr) has ${keys.length} keys; the limit is ${limit}`;
      throw KvsError.ofCode(Code.TooLarge, why);
    }
    const { at: revision } = options;
    const results = await Promise.all(
      revision === undefined
        ? [this.transact({ success: ranges.map((range) => ({ type: 'read', range })) }, options)]
        : ranges.map((range) => this.read(range, { revision }, options)),
    );
    return results.flatMap((result) => this.foundIn(result).flat());
  }

  async setr(writes: readonly KeyWrite[], options: Fenced): Promise<Committed> {
    const { ordered, epoch } = await this.commit(writes, options);
    const { revision: version, results } = ordered;
    const changes = writes.filter(({ check }) => check !== true);
    const sums = changes.flatMap(({ add }, at) => {
      return add === undefined ? NO_SUMS : checkedSum(results[at]?.versions[0]?.value ?? null, add);
    });
    return { txid: String(version), version, participants: 1, epoch, sums };
  }

  async add(
    key: Key,
    amount: number,
    ttlMs: number,
    options: Fenced & AddConditions,
  ): Promise<Sum> {
    const { ifNotNegative = false } = options;
    const step = stepOf({ key, value: null, add: amount, ifNotNegative, ttlMs });
    const { revision, results, leases } = (await this.transact({ success: [step] }, options))
      .ordered;
    const value = checkedSum(results[0]?.versions[0]?.value ?? null, amount, ifNotNegative);
    return { value, version: revision, ttlMs: leases[0]?.remainingMs ?? 0 };
  }

  async expire(key: Key, ttlMs: number, options: Fenced): Promise<boolean> {
    const { ordered } = await this.transact({ success: [expireStep(key, ttlMs)] }, options);
    return ordered.results[0]?.count === 1;
  }

  clear(range: KeyRange, options: Fenced, onDeleted: (count: number) => void): Promise<void> {
    const transact = async (parts: Parts) => (await this.transact(parts, options)).ordered;
    return clearOrdered(range, transact, onDeleted);
  }

  async count(range: KeyRange, options: CallOptions & AtRevision): Promise<number> {
    const { ordered } = await this.read(
      range,
      { revision: options.at ?? 0, countOnly: true },
      options,
    );
    return ordered.results[0]?.count ?? 0;
  }

  /** All pages are read at the revision of the first one. A fetch that failed may be repeated. */
  scan(whole: KeyRange, options: ScanOptions & AtRevision): Pages {
    const position = new ScanPosition(whole, options, true, this.scope);
    const fetch = async (): Promise<FoundKey[]> => {
      const { range, revision, isReverse, keysOnly } = position;
      const limit = Math.min(position.left, LIMITS.scanRecords);
      const result = await this.read(range, { revision, limit, isReverse, keysOnly }, options);
      const [page = []] = this.foundIn(result);
      position.revision = result.ordered.revision;
      position.left -= page.length;
      position.hasMore = result.more && page.length > 0;
      if (!position.isDone) position.pass(page.at(-1)!.key);
      return page;
    };
    return { position, fetch };
  }

  async *watch(range: KeyRange, options: FollowOptions): AsyncGenerator<ChangeBatch, void> {
    const { scope } = this;
    const { from, signal, timeoutMs, snapshot, previous = false, progressMs = 0 } = options;
    const call = { signal, timeoutMs };
    const waitMs = progressFor(timeoutMs ?? this.connection.timeoutMs, progressMs);
    const at = (revision: Revision): ChangeBatch => ({
      versions: [],
      token: scope.at(revision),
      revision,
    });
    let after = from === undefined ? options.after : scope.revisionIn(from);
    if (snapshot === true) {
      const { position, fetch } = this.scan(range, call);
      let page = await fetch();
      yield { versions: [], token: '' };
      for (; ; page = await untilAnswered(fetch, signal)) {
        if (page.length > 0) yield { versions: page.map(versionOf), token: '' };
        if (position.isDone) break;
      }
      after = position.revision;
    }
    // This needs only the permission to read the range.
    after ??= (await this.read(range, { keysOnly: true }, call)).ordered.revision;
    yield at(after);
    for (;;) {
      const request: OrderedRequest = { type: 'changes', range, after, waitMs, previous };
      const { ordered }: Answered = await untilAnswered(() => this.ask(request, call), signal);
      for (const change of ordered.changes) {
        const replaced = previous
          ? await untilAnswered(() => this.replacedBy(change, call), signal)
          : [];
        const listed = { ...at(change.revision), versions: change.versions, previous: replaced };
        if (change.deleted === undefined) yield listed;
        else yield* this.withDeleted(listed, change, options);
      }
      // The watch may begin in the future.
      after = Math.max(after, ordered.revision);
      const isQuiet = ordered.changes.every(({ versions }) => versions.length === 0);
      if (isQuiet && progressMs > 0) yield at(after);
    }
  }

  /** Sends one request for changes. `quietMs`: the server may stay silent for that time. */
  async changes(
    range: KeyRange,
    after: Revision,
    quietMs: number,
    signal: AbortSignal | undefined,
  ): Promise<OrderedAnswer> {
    const waitMs = Math.max(quietMs, progressFor(this.connection.timeoutMs));
    const request = { type: 'changes', range, after, waitMs, previous: false } as const;
    return (await this.ask(request, { signal })).ordered;
  }

  compact(revision: Revision, options: CallOptions): Promise<void> {
    return this.askUnless('COMPACTED', { type: 'compact', revision }, options);
  }

  /** Grants a lease, and renews it in the background. */
  async lease(ttlMs: number, options: LeaseOptions): Promise<Lease> {
    const lease = int64Of(options.id ?? newLeaseId());
    const sent = momentNow();
    const { ordered } = await this.ask({ type: 'grant', lease, ttlMs }, options);
    // The time to live counts from the call here, but the request may have waited in the client.
    const isLate = momentNow().monotonicMs - sent.monotonicMs > Math.max(ttlMs / 2, LATE_GRANT_MS);
    if (isLate) return this.resumeLease(lease, options, ordered.revision);
    return this.leaseOf(lease, ttlMs, sent, ordered.revision);
  }

  async resumeLease(id: LeaseId, options: CallOptions, granted?: Revision): Promise<Lease> {
    const sent = momentNow();
    const { ordered } = await this.ask({ type: 'renew', leases: [id] }, options);
    const { ttlMs = 0 } = ordered.leases[0] ?? {};
    if (ttlMs === 0) throw ended(hasEnded(id));
    return this.leaseOf(id, ttlMs, sent, granted);
  }

  /** Reports the leases and locks as lost, because the namespace or the connection is gone. */
  endLeases(): void {
    processRenewals().end(this.renewer);
  }

  transact(parts: Parts, options: Fenced): Promise<Answered> {
    const { conditions = [], success, failure = [], isBare, reservePercent } = parts;
    const request = {
      type: 'transact',
      conditions,
      success,
      failure,
      ...(isBare && { isBare }),
      ...(reservePercent && { reservePercent }),
    } as const;
    const { under } = options;
    if (under === undefined) return this.ask(request, options);
    // Only this primary can check a lock of its namespace in the same step as the write.
    const hint = `take a lock of this namespace: kvs.namespace('${this.space.name}').lock(name)`;
    under.scope.assertEquals(this.scope, 'the lock', hint);
    return this.ask({ ...request, under: { key: under.key, created: under.token } }, options);
  }

  /** Returns the keys that each step has found. */
  foundIn({ ordered, epoch, bucket, server }: Answered): FoundKey[][] {
    const origin = this.connection.originOf(epoch, bucket, server);
    return ordered.results.map(({ versions }) =>
      versions.map((lineage) => {
        const { key, value, modified: version } = lineage;
        return { key, value: value ?? NO_BYTES, version, origin, ttlMs: 0, lineage };
      }),
    );
  }

  ask(ordered: OrderedRequest, options: KeyReadOptions): Promise<Answered> {
    const { timeoutMs = this.connection.timeoutMs, ticket, isQueued } = options;
    const leastMs = 'waitMs' in ordered ? 2 * ordered.waitMs : 0;
    const parts = { ordered, timeoutMs: Math.max(timeoutMs, leastMs), ticket, isQueued };
    const operation = this.factory.make(kindOf(ordered), this.prefix, null, parts);
    return this.connection.send(operation, options, answered, this.isOrdered);
  }

  /** Ignores the refusal with this code, which means that the request has nothing left to do. */
  private async askUnless(
    code: ErrorCode,
    request: OrderedRequest,
    options: CallOptions,
  ): Promise<void> {
    try {
      await this.ask(request, options);
    } catch (error) {
      if (!hasCode(error, code)) throw error;
    }
  }

  /** Carries out writes with conditions as one transaction. Throws `CONDITION_NOT_MET`. */
  private async commit(writes: readonly KeyWrite[], options: Fenced): Promise<Answered> {
    if (new Set(writes.map(({ key }) => key)).size < writes.length) {
      throw KvsError.ofCode(Code.Invalid, 'a key appears twice in the multi-key write (setr)');
    }
    if (writes.length > LIMITS.setrWrites) {
      const why =
        `the multi-key write (setr) has ${writes.length} keys; the limit is ` +
        `${LIMITS.setrWrites}`;
      throw KvsError.ofCode(Code.TooLarge, why);
    }
    if (writes.some(isNewStep)) assertSteps(this.connection);
    const success = writes.filter(({ check }) => check !== true).map(stepOf);
    const parts = { conditions: writes.flatMap(conditionsOf), success };
    const result = await this.transact({ ...parts, isBare: true }, options);
    if (result.ordered.succeeded) return result;
    // A server of release 0.1 does not name the condition.
    const [unmet] = result.ordered.results;
    const { range, number } = parts.conditions[unmet?.count ?? -1] ?? {};
    const { ConditionNotMet: code } = Code;
    if (range === undefined)
      throw KvsError.ofCode(code, 'a key does not have the expected version');
    const version = unmet!.versions[0]?.modified ?? 0;
    const detail = unmetVersion(range.start, { exists: version > 0, version }, Number(number));
    throw KvsError.ofResult(Result.of({ code, detail, records: namingKey(range.start) }));
  }

  private read(
    range: KeyRange,
    wanted: Partial<RangeOptions>,
    call: CallOptions,
  ): Promise<Answered> {
    return this.ask({ type: 'read', range, options: { ...FIRST_KEY, ...wanted } }, call);
  }

  /** Yields the listed changes of a transaction together with the keys of its deleted ranges. */
  private async *withDeleted(
    listed: ChangeBatch & { readonly previous: readonly KeyVersion[] },
    change: Change,
    { signal, timeoutMs, previous: wantsPrevious = false, inParts = false }: FollowOptions,
  ): AsyncGenerator<ChangeBatch, void> {
    const ask = (request: OrderedRequest): Promise<Answered> =>
      untilAnswered(() => this.ask(request, { signal, timeoutMs }), signal);
    let [versions, previous] = [[...listed.versions], [...listed.previous]];
    for await (const page of deletedKeysOf(change, wantsPrevious, ask)) {
      if (inParts && versions.length > 0) {
        yield { versions, previous, token: '', hasMore: true };
        [versions, previous] = [[], []];
      }
      versions.push(...page.versions);
      previous.push(...page.previous!);
    }
    if (versions.length > 0) yield { ...listed, versions, previous };
  }

  /** Also reads the replaced values that were too large for the answer to a watch. */
  private async replacedBy(change: Change, options: CallOptions): Promise<KeyVersion[]> {
    const previous: KeyVersion[] = [];
    for (const version of change.previous ?? []) {
      if (version.value !== null) previous.push(version);
      else {
        const wanted = { revision: change.revision - 1 };
        const { ordered } = await this.read(only(version.key), wanted, options);
        previous.push(...(ordered.results[0]?.versions ?? []));
      }
    }
    return previous;
  }

  /** Renews a lease in the background. `sent`: when its last confirmed renewal was sent. */
  leaseOf(lease: LeaseId, ttlMs: number, sent: Moment, granted?: Revision): Lease {
    const time = new LeaseTime(lease, ttlMs, sent);
    processRenewals().add(this.renewer, time);
    const end = async (options: CallOptions): Promise<void> => {
      await this.askUnless('LEASE_ENDED', { type: 'revoke', lease }, options);
    };
    return new Lease(time, end, granted, () => processRenewals().remove(this.renewer, time));
  }
}

/** Returns the step of a transaction that carries out a write, without its conditions. */
export function stepOf(write: KeyWrite): Step {
  const { key, value, ttlMs, lease = 0, add: amount, ifNotNegative = false } = write;
  if (amount !== undefined) {
    return { type: 'add', key, amount, ifNotNegative, ...(ttlMs && { ifNew: expiry(ttlMs) }) };
  }
  if (value === null) return { type: 'delete', range: rangeOfKey(key) };
  if (write.keepTtl === true) {
    return { type: 'put', key, value, lease: 0, keepsLease: true, mayCreate: true };
  }
  if (ttlMs !== undefined) return { type: 'put', key, value, ...expiry(ttlMs) };
  return { type: 'put', key, value, lease: typeof lease === 'object' ? lease.id : int64Of(lease) };
}

/** `ttlMs`: 0 removes the time to live. The result of the step counts 1 if the key existed. */
export function expireStep(key: Key, ttlMs: number): Step {
  return { type: 'expire', key, ...(ttlMs > 0 && { grant: expiry(ttlMs) }) };
}

/** Returns the range of one key. Throws the error that a `get` of a wrong key would. */
export function rangeOfKey(key: Key): KeyRange {
  const problem = keyObjection(keyIn(1, key));
  if (problem !== null) throw KvsError.ofCode(problem.code, problem.detail);
  return only(key);
}

/**
 * Returns a time to live: a lease that is not renewed, and that is revoked when its key is
 * replaced.
 */
function expiry(ttlMs: number): LeaseGrant {
  return { lease: newLeaseId(), ttlMs };
}

function conditionsOf({ key, ifAbsent = false, ifVersion }: KeyWrite): Comparison[] {
  const number = ifAbsent ? 0 : ifVersion;
  if (number === undefined) return [];
  const { Equal: relation } = Relation;
  return [{ range: rangeOfKey(key), field: Field.Modified, relation, number, value: NO_BYTES }];
}

function answered(result: Result): Answered {
  return (result.ordered === null ? { ...result, ordered: NO_ANSWER } : result) as Answered;
}
