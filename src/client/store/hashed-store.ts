import { Code } from '../../core/common/codes.js';
import { fromDecimal, toDecimal } from '../../core/common/decimal.js';
import type { Key } from '../../core/common/ids.js';
import {
  type ConditionalWrite,
  ConditionKind,
  isAddOrCheck,
  KEPT_TTL,
  Result,
} from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import type { KeyRange } from '../../core/common/ordered.js';
import { commonStart } from '../../core/view/access.js';
import { bucketOf } from '../../core/view/key-location.js';
import {
  isNamed,
  keyIn,
  Mode,
  type Namespace,
  namespaceNumbered,
  namespaceText,
} from '../../core/view/namespace.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { CallOptions, NamespaceKind } from '../api/calls.js';
import type { ScanOptions } from '../api/entries.js';
import type { Sum } from '../api/namespace.js';
import { BucketReads } from './bucket-reads.js';
import type { CallPlace } from '../call-order.js';
import { clearHashed, clearListed } from './clear.js';
import type { StoreConnection } from './store-connection.js';
import { conditionOf, OperationFactory, type OperationParts } from './operation-factory.js';
import { backOff, checkedSum, hasCode } from './retries.js';
import { HashedPages } from '../scan/hashed-pages.js';
import { ScanPosition } from '../scan/position.js';
import {
  type AddConditions,
  type ChangeBatch,
  type Committed,
  type Fence,
  type Fenced,
  type FollowOptions,
  type FoundKey,
  type KeyOptions,
  type KeyWrite,
  type Pages,
  type KeyReadOptions,
  type Store,
  kindOfRead,
} from './store.js';
import { assertSteps, isNewStep } from './steps.js';
import { alone } from './turns.js';
import { readAndWrite } from './updates.js';
import { Timeout } from '../timeout.js';
import { KeyWatch } from '../watch/key-watch.js';
import { WatchTokens } from '../watch/watch-tokens.js';

/**
 * Turns the calls on a hashed or causal namespace into operations for the servers. It does not
 * check whether a causal namespace supports an operation, because the servers do.
 */
export class HashedStore implements Store {
  readonly kind: NamespaceKind;
  readonly scope: WatchTokens;
  private readonly factory: OperationFactory;

  constructor(
    readonly connection: StoreConnection,
    readonly space: Namespace,
    private readonly isOrdered = true,
  ) {
    this.kind = space.mode === Mode.Causal ? 'causal' : 'hashed';
    this.scope = new WatchTokens(connection.views.clusterId, space.number);
    this.factory = new OperationFactory(connection, space.number > 0);
  }

  exempt(): Store {
    return new HashedStore(this.connection, this.space, false);
  }

  get<T>(key: Key, options: KeyReadOptions, read: (result: Result) => T): Promise<T> {
    return this.ask(kindOfRead(options), this.stored(key), null, options, read);
  }

  write<T>(
    key: Key,
    value: Uint8Array | null,
    options: KeyOptions,
    read: (result: Result) => T,
  ): Promise<T> {
    const { under, keeps, keepTtl = false } = options;
    // Sends a plain write if possible. A write that depends on a lock, or keeps the old value's
    // expiry time, must be a transaction.
    const keepsExpiry = keepTtl || (keeps !== undefined && keeps.ttlMs + this.space.ttlMs > 0);
    if (under === undefined && !keepsExpiry) {
      const kind = value === null ? OperationKind.Delete : OperationKind.Set;
      return this.ask(kind, this.stored(key), value, options, read);
    }
    const ttlMs = keeps === undefined ? options.ttlMs : KEPT_TTL;
    const write = this.conditional({ ...options, key, value, ttlMs });
    return this.commit([write], options, (result) => {
      return read(Result.of({ ...result, found: result.count > 0 }));
    });
  }

  getr(keys: readonly Key[], options: KeyReadOptions): Promise<FoundKey[]> {
    const reads = { keys: keys.map((key) => this.stored(key)), holdMs: 0 };
    return this.ask(OperationKind.GetR, reads.keys[0]!, null, { ...options, reads }, (result) => {
      const view = this.connection.views.view!;
      const buckets = this.reads(options);
      return result.records.map((record) => {
        const [primary = 0] = view.rows[bucketOf(record.key, view)]?.replicas ?? [];
        return buckets.found(record, result.epoch, primary);
      });
    });
  }

  setr(writes: readonly KeyWrite[], options: Fenced): Promise<Committed> {
    const list = writes.map((write) => this.conditional(write));
    return this.commit(list, options, ({ version, participants, epoch, sums }, number) => {
      const client = Buffer.from(this.connection.clientId, 'latin1').toString('hex');
      return { txid: `${client}-${number}`, version, participants, epoch, sums };
    });
  }

  add(key: Key, amount: number, ttlMs: number, options: Fenced & AddConditions): Promise<Sum> {
    const { ifNotNegative } = options;
    if (options.under === undefined) {
      const parts = { ...options, ttlMs };
      return this.ask(OperationKind.Add, this.stored(key), toDecimal(amount), parts, sumIn);
    }
    return alone(this, [key], options, (store, left) => {
      // An add that depends on a lock is sent as a read and a compare-and-set. The server does not
      // see an add, so the client enforces `ifNotNegative` (the sum must not fall below 0).
      const plain = { ...left, ifNotNegative: undefined };
      return readAndWrite(store, key, plain, async (before, write) => {
        const value = checkedSum(before.found ? before.value : null, amount, ifNotNegative);
        const version = await write(
          toDecimal(value),
          before.found ? undefined : ttlMs || undefined,
        );
        return { value, version, ttlMs: before.found ? before.ttlMs : ttlMs || this.space.ttlMs };
      });
    });
  }

  async expire(key: Key, ttlMs: number, options: Fenced): Promise<boolean> {
    const name = this.stored(key);
    if (options.under === undefined) {
      return this.ask(OperationKind.Expire, name, null, { ...options, ttlMs }, (one) => one.found);
    }
    const { KeepsValue: condition } = ConditionKind;
    const write = { key: name, value: new Uint8Array(0), condition, ifVersion: 0, ttlMs };
    try {
      return await this.commit([write], options, () => true);
    } catch (error) {
      if (hasCode(error, 'CONDITION_NOT_MET')) return false;
      throw error;
    }
  }

  clear(range: KeyRange, options: Fenced, onDeleted: (count: number) => void): Promise<void> {
    if (options.under === undefined) return clearHashed(this.reads(options), range, onDeleted);
    return clearListed(this.scan(range, { ...options, keysOnly: true }), async (keys) => {
      const writes = keys.map((key) => this.conditional({ key, value: null }));
      onDeleted(await this.commit(writes, options, ({ count }) => count));
    });
  }

  count(range: KeyRange, options: CallOptions): Promise<number> {
    return this.reads(options).count(range, options.timeoutMs ?? this.connection.timeoutMs);
  }

  scan(range: KeyRange, options: ScanOptions, onLost?: (key: Key) => void): Pages {
    const position = new ScanPosition(range, options, false, this.scope);
    const { timeoutMs = this.connection.timeoutMs } = options;
    return new HashedPages(this.reads(options), position, commonStart(range), timeoutMs, onLost);
  }

  watch(range: KeyRange, options: FollowOptions): AsyncGenerator<ChangeBatch, void> {
    const { views, timeoutMs } = this.connection;
    const watch = new KeyWatch(this.reads(options), views, this.scope, range, options);
    return watch.run(options.timeoutMs ?? timeoutMs);
  }

  /**
   * Returns the helper that scans, counts and watches use to read buckets. Its requests carry the
   * given abort signal and timeout.
   */
  reads({ signal, timeoutMs }: CallOptions): BucketReads {
    const { connection } = this;
    return new BucketReads(
      this.space.number,
      () => connection.views.view!,
      (kind, key, parts) => this.ask(kind, key, null, { ...parts, signal, timeoutMs }, asItIs),
      (epoch, bucket, server) => connection.originOf(epoch, bucket, server),
    );
  }

  /** Sends one operation. `key` is the stored key, which includes the namespace's prefix. */
  ask<T>(
    kind: OperationKind,
    key: Key,
    value: Uint8Array | null,
    parts: OperationParts,
    read: (result: Result) => T,
  ): Promise<T> {
    const operation = this.factory.make(kind, key, value, parts);
    return this.connection.send(operation, parts, read, this.isOrdered);
  }

  private stored(key: Key): Key {
    const { number } = this.space;
    if (number > 0 || !isNamed(key)) return keyIn(number, key);
    const why =
      'the key begins with the bytes ff ff, which kvs reserves in the namespace `default`';
    throw KvsError.ofCode(Code.Invalid, why, 'use another namespace for such keys');
  }

  private conditional(write: KeyWrite): ConditionalWrite {
    if (isNewStep(write)) assertSteps(this.connection);
    const { add, check = false, keepTtl = false } = write;
    const value = add === undefined ? write.value : toDecimal(add);
    const ttlMs = keepTtl ? KEPT_TTL : write.ttlMs;
    const [given, ifVersion] = conditionOf(write);
    const isPlainAdd = add !== undefined && given === ConditionKind.None;
    const condition = check ? ConditionKind.Check : isPlainAdd ? ConditionKind.Add : given;
    const plain = { key: this.stored(write.key), value, condition, ifVersion };
    return ttlMs === undefined || value === null ? plain : { ...plain, ttlMs };
  }

  /**
   * Sends a transaction, and retries it after a conflict. `read` converts the result, and also gets
   * the number by which servers deduplicate the request.
   */
  private async commit<T>(
    changes: readonly ConditionalWrite[],
    options: Fenced,
    read: (result: Result, number: number) => T,
  ): Promise<T> {
    const { connection, factory } = this;
    const { under, signal, timeoutMs } = options;
    const timeout = Timeout.of(connection, options);
    const writes = under === undefined ? changes : [this.partOf(under), ...changes];
    // Lock keys are in a named namespace, which a server with an old view may not know yet. So the
    // request carries the epoch of the client's view, and such a server waits for that view. The
    // same holds for the protocol version of adds and checks.
    const needsView = under !== undefined || changes.some(isAddOrCheck);
    const context = needsView ? factory.viewContext : undefined;
    // After a conflict, holds this call's place in the queue of calls on its keys, so that later
    // calls cannot overtake the retries.
    let kept: CallPlace | undefined;
    const keep = (place: CallPlace): void => void (kept = place);
    try {
      for (let attempt = 1; ; attempt += 1) {
        const parts = { writes, context, timeoutMs };
        const operation = factory.make(OperationKind.SetR, writes[0]!.key, null, parts);
        try {
          const numbered = (result: Result): T => read(result, operation.clientSequence);
          const order = this.isOrdered && attempt === 1 && keep;
          return await connection.send(operation, { signal, timeout }, numbered, order);
        } catch (error) {
          if (!hasCode(error, 'CONFLICT')) throw error;
          if (!(await backOff(attempt, timeout.deadlineMs(), signal))) throw error;
        }
      }
    } finally {
      if (kept !== undefined) connection.order?.end(kept);
    }
  }

  /**
   * Returns an entry for a transaction that changes nothing, but fails the transaction unless the
   * lock is still held. Throws if the lock belongs to a deleted namespace or another cluster (I1).
   */
  private partOf({ scope, key, token }: Fence): ConditionalWrite {
    scope.assertCluster(
      this.scope.clusterId,
      'the lock',
      'take the lock with the client that writes',
    );
    const { view } = this.connection.views;
    const space = view && namespaceNumbered(view, scope.namespace);
    if (space?.deleted === true) {
      throw KvsError.ofCode(Code.WrongNamespace, `${namespaceText(space.name)} was deleted`);
    }
    const { IfHeld: condition } = ConditionKind;
    return { key: keyIn(scope.namespace, key), value: null, condition, ifVersion: token };
  }
}

function sumIn({ value, version, ttlMs }: Result): Sum {
  return { value: fromDecimal(value) ?? 0, version, ttlMs };
}

function asItIs(result: Result): Result {
  return result;
}
