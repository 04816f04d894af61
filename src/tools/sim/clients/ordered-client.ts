import { Code } from '../../../core/common/codes.js';
import type { Key } from '../../../core/common/ids.js';
import type { Int64 } from '../../../core/common/int64.js';
import {
  type Comparison,
  Field,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  only,
  type OrderedRequest,
  type ReadOptions,
  Relation,
  type Revision,
  type Step,
} from '../../../core/common/ordered.js';
import type { TransactRequest } from '../../../core/ordered/evaluation.js';
import { toBytes } from '../../checkers/history.js';
import type { OrderedCall } from '../../checkers/ordered-model.js';
import type { Prng } from '../../checkers/prng.js';
import { leaseNumbered } from './lease-prober.js';
import type { OrderedCaller, Put } from './ordered-caller.js';

/** Keys whose order and encoding are easy to get wrong. */
export const ORDERED_KEYS: readonly Key[] = ['a', 'a\0', 'a\0\xff', 'a\x01', 'b', '\0', '\xff\xff'];
const LOCK = 'lock';
/** Keys that only adds give a value. */
const COUNTERS: readonly Key[] = ['a count', 'count'];
/** Distance between the numbers of the leases that the adds of two clients create. */
const ADD_LEASES = 1e6;
const TTL_MS = [30, 200, 1000];

/** What a client does in a run. */
export interface OrderedPlay {
  readonly thinkMs: number;
  /** Clients compact the history. */
  readonly compacts: boolean;
  /** True after the last fault. */
  isCalm(): boolean;
  isOver(): boolean;
}

/**
 * A client of an ordered namespace: random transactions, reads at revisions, leases, and a lock,
 * which is a key with a lease. Each branch of a transaction that writes ends with a put of a new
 * value, by which the checker attributes the transaction.
 */
export class OrderedClient {
  idle = false;
  private values = 0;
  private leases = 0;
  private lease: LeaseId = 0;
  /** The transaction in which the client took the lock; 0: it has not. */
  private token: Revision = 0;
  private revision: Revision = 0;
  private known: readonly KeyVersion[] = [];

  constructor(
    private readonly caller: OrderedCaller,
    private readonly index: number,
    private readonly random: Prng,
    private readonly play: OrderedPlay,
  ) {
    this.next();
  }

  private next(): void {
    const { play, random, caller } = this;
    if (play.isOver()) {
      this.idle = true;
      return;
    }
    caller.world.clock.after(random.between(0, 2) * play.thinkMs, () => this.act());
  }

  private act(): void {
    const { random, play } = this;
    const draw = random.real();
    if (draw < 0.1) this.useKey();
    else if (draw < 0.4) this.ask(this.perhapsUnderLock(this.transaction()));
    else if (draw < 0.5) this.list(0);
    else if (draw < 0.65) this.list(this.past());
    else if (draw < 0.78) this.useLease();
    else if (draw < 0.79) this.ask({ type: 'leases', after: 0 });
    else if (draw < 0.81 && play.compacts) {
      this.ask({ type: 'compact', revision: this.past() });
    } else this.useLock();
  }

  private ask(request: OrderedRequest, done: (call: OrderedCall) => void = () => undefined): void {
    this.caller.call(request, this.play.isCalm(), (call) => {
      this.learn(call.answer);
      done(call);
      this.next();
    });
  }

  private learn(answer: OrderedCall['answer']): void {
    this.revision = Math.max(this.revision, answer?.revision ?? 0);
    const seen = answer?.results.flatMap(({ versions }) => versions) ?? [];
    if (seen.length > 0) this.known = seen;
  }

  /** Reads or writes a single key, as clients of other namespaces do. */
  private useKey(): void {
    const { caller, play, random } = this;
    const key = random.pick(ORDERED_KEYS);
    if (random.chance(0.3)) {
      caller.getLocked(play.isCalm(), () => this.next());
      return;
    }
    if (random.chance(0.5)) {
      caller.get(key, play.isCalm(), () => this.next());
      return;
    }
    caller.set(key, this.put(key).value, play.isCalm(), () => this.next());
  }

  private past(): Revision {
    const { random, revision } = this;
    // Sometimes it is in the future.
    return random.whole(Math.max(0, revision - 20), revision + (random.chance(0.1) ? 30 : 0));
  }

  private useLease(): void {
    const { random, index, lease } = this;
    if (lease === 0) {
      this.leases += 1;
      const own = leaseNumbered(index * 1000 + this.leases);
      this.ask({ type: 'grant', lease: own, ttlMs: random.pick(TTL_MS) }, ({ answer }) => {
        if (answer !== null) this.lease = own;
      });
      return;
    }
    const draw = random.real();
    if (draw < 0.1) {
      this.ask({ type: 'timeToLive', lease, withKeys: random.chance(0.7) });
      return;
    }
    if (draw < 0.7) {
      const { granted } = this.caller.history.leases;
      const others = Array.from({ length: random.pick([0, 0, 1, 3]) }, () => random.pick(granted));
      this.ask({ type: 'renew', leases: [lease, ...others] }, ({ answer }) => {
        const own = answer?.leases.find((one) => one.lease === lease);
        if (answer === null || own?.ttlMs === 0) this.forget();
      });
      return;
    }
    this.forget();
    if (draw < 0.85) this.ask({ type: 'revoke', lease });
    else this.next();
  }

  private forget(): void {
    this.lease = 0;
    // Writes under the lost lock must fail from now on.
    if (this.random.chance(0.3)) this.token = 0;
  }

  /** Takes the lock if it is free, or writes something on condition that it still has it. */
  private useLock(): void {
    const { caller, lease, play, random, token } = this;
    // A client that has lost its lease writes on, as if it did not know.
    if (token > 0 && random.chance(lease !== 0 ? 0.5 : 0.9)) {
      const others = random.chance(0.5) ? [] : [`beside ${random.pick(ORDERED_KEYS)}`];
      caller.setUnder({ key: LOCK, token }, others, play.isCalm(), (code) => {
        if (code === Code.LockLost) this.token = 0;
        this.next();
      });
    } else if (token > 0) {
      const condition = numbered(only(LOCK), Field.Created, Relation.Equal, token);
      const success = [this.put(this.random.pick(ORDERED_KEYS))];
      this.ask({ type: 'transact', conditions: [condition], success, failure: [] }, (call) => {
        if (call.answer?.succeeded === false) this.token = 0;
      });
    } else if (lease !== 0) {
      const conditions = [numbered(only(LOCK), Field.Created, Relation.Equal, 0)];
      const success = [{ ...this.put(LOCK), lease }];
      this.ask({ type: 'transact', conditions, success, failure: [] }, ({ answer }) => {
        if (answer?.succeeded !== true) return;
        this.token = answer.revision;
        caller.history.locked.took(this.token, caller.world.clock.now);
      });
    } else this.next();
  }

  private read(revision: Revision): Extract<OrderedRequest, { type: 'read' }> {
    const { random } = this;
    const range = random.chance(0.4) ? only(random.pick(ORDERED_KEYS)) : this.range();
    const bound = (): Revision => (random.chance(0.3) ? this.past() : 0);
    const options: ReadOptions = {
      revision,
      limit: random.pick([0, 1, 2, 1024]),
      isReverse: random.chance(0.3),
      keysOnly: random.chance(0.2),
      countOnly: random.chance(0.15),
      withTotal: random.chance(0.5),
      ...(random.chance(0.3) && { sortBy: random.pick(Object.values(Field)) }),
      ...(random.chance(0.2) && {
        filter: {
          minCreated: bound(),
          maxCreated: bound(),
          minModified: bound(),
          maxModified: bound(),
        },
      }),
    };
    return { type: 'read', range, options };
  }

  /** Reads a range, and then its next page at the same revision. */
  private list(revision: Revision): void {
    const { caller, play } = this;
    const first = this.read(revision);
    caller.call(first, play.isCalm(), ({ answer, hasMore }) => {
      const after = answer?.results[0]?.versions.at(-1)?.key;
      this.learn(answer);
      if (answer === null || after === undefined || !hasMore) this.next();
      else this.ask({ ...first, options: { ...first.options, revision: answer.revision, after } });
    });
  }

  private range(): KeyRange {
    const { random } = this;
    if (random.chance(0.3)) return { start: '', end: '' };
    const start = random.pick(ORDERED_KEYS);
    const end = random.pick(ORDERED_KEYS);
    return start <= end
      ? { start, end: random.chance(0.2) ? '' : end }
      : { start: end, end: start };
  }

  private perhapsUnderLock(transaction: TransactRequest): TransactRequest {
    const { random, token: created } = this;
    if (created === 0 || random.chance(0.5)) return transaction;
    return { ...transaction, under: { key: LOCK, created } };
  }

  private transaction(): TransactRequest {
    const { random } = this;
    const conditions = Array.from({ length: random.pick([0, 1, 1, 2]) }, () => this.condition());
    const isWrite = random.chance(0.85);
    const success = this.branch(isWrite);
    const failure = random.chance(0.5) ? [] : this.branch(isWrite && random.chance(0.5));
    return { type: 'transact', conditions, success, failure };
  }

  private branch(isWrite: boolean): Step[] {
    const { random } = this;
    if (!isWrite) return this.steps(null, 0);
    const [key, other] = [random.pick(ORDERED_KEYS), random.pick(ORDERED_KEYS)];
    const free = new Set(
      [...ORDERED_KEYS, ...COUNTERS].filter((one) => one !== key && one !== other),
    );
    const first = other === key ? [] : [this.put(other)];
    const last = { ...this.put(key), countOnly: random.chance(0.3) };
    return [...first, ...this.steps(free, 0), last];
  }

  /** `free`: the keys that no other step writes; null if the steps only read. */
  private steps(free: Set<Key> | null, depth: number): Step[] {
    const { random } = this;
    return Array.from({ length: random.whole(0, 3 - depth) }, (): Step => {
      if (random.chance(0.15)) {
        const [success, failure] = [this.steps(free, depth + 1), this.steps(free, depth + 1)];
        return { type: 'transact', conditions: [this.condition()], success, failure };
      }
      if (free === null || random.chance(0.35))
        return this.read(random.chance(0.1) ? this.past() : 0);
      const key = random.pick(random.chance(0.7) ? COUNTERS : ORDERED_KEYS);
      if (random.chance(0.45) && free.delete(key)) return this.update(key);
      const range = random.chance(0.6) ? only(random.pick(ORDERED_KEYS)) : this.range();
      return { type: 'delete', range, countOnly: random.chance(0.5) };
    });
  }

  /** Only counters keep their value, because other values identify their request. */
  private update(key: Key): Step {
    if (this.random.chance(0.7)) return this.add(key);
    if (!COUNTERS.includes(key)) return { ...this.put(key), lease: 0, keepsLease: true };
    return { ...this.put(key), value: new Uint8Array(0), keepsValue: true };
  }

  private add(key: Key): Step {
    const { index, random } = this;
    const amount = random.pick([1, 1, 0, -3, 100]);
    const step = { type: 'add', key, amount, ifNotNegative: index % 2 === 0 } as const;
    if (random.chance(0.5)) return step;
    this.values += 1;
    const lease = leaseNumbered(index * ADD_LEASES + this.values);
    return { ...step, ifNew: { lease, ttlMs: random.pick(TTL_MS) } };
  }

  private put(key: Key): Put {
    this.values += 1;
    const value = toBytes(`${this.index}.${this.values}`);
    return { type: 'put', key, value, lease: this.random.chance(0.4) ? this.lease : 0 };
  }

  /** Compares with what the client knows, so that about half of the conditions hold. */
  private condition(): Comparison {
    const { random, known } = this;
    const version = known.length > 0 && random.chance(0.8) ? random.pick(known) : null;
    const range = random.chance(0.2)
      ? this.range()
      : only(version?.key ?? random.pick(ORDERED_KEYS));
    const field = random.pick(Object.values(Field));
    const relation = random.pick([Relation.Equal, ...Object.values(Relation)]);
    const { created = 0, modified = 0, writes = 0, lease = 0, value = null } = version ?? {};
    const number = [0, 0, created, modified, writes, lease][field] ?? 0;
    return { ...numbered(range, field, relation, number), value: value ?? toBytes('1.1') };
  }
}

function numbered(range: KeyRange, field: Field, relation: Relation, number: Int64): Comparison {
  return { range, field, relation, number, value: new Uint8Array(0) };
}
