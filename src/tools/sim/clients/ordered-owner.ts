import type { Key } from '../../../core/common/ids.js';
import {
  type OrderedAnswer,
  type OrderedRequest,
  PLAIN_READ,
  type Step,
} from '../../../core/common/ordered.js';
import { NO_CONTEXT } from '../../../core/common/session-context.js';
import { FIRST_ORDERED, keyIn, Mode } from '../../../core/view/namespace.js';
import { kindOf } from '../../../core/view/validate-operation.js';
import { toBytes, toText } from '../../checkers/history.js';
import { CLIENTS } from '../network.js';
import { LONG_MS, Owner, type Steps } from './owner.js';

export const ORDERED_OWNER_NODE = CLIENTS + 251;
const NAMESPACE = FIRST_ORDERED + 1;
const KEYS = ['a', 'b', 'c', 'd'];
/** The revision of the backup. */
const OLDEST = 7;

/** The only client of a second ordered namespace. It restores it, then expires and clears keys. */
export class OrderedOwner extends Owner {
  protected readonly node = ORDERED_OWNER_NODE;
  private readonly keys = new Map<Key, { readonly value: string; readonly lease: number }>();

  override begin(): this {
    const { view, leader, clock } = this.world;
    if (view.namespaces.has(NAMESPACE)) return super.begin();
    if (view.namespaces.has(FIRST_ORDERED)) {
      // A retry gets its results from the history, so all of that is kept.
      leader.createNamespace('restored', Mode.Strong, 0, 0, { ms: LONG_MS, bytes: 1e12 });
    }
    clock.after(100, () => this.begin());
    return this;
  }

  protected *work(): Steps {
    const { random } = this;
    yield* this.restore();
    yield* this.check();
    while (!this.isOver() && this.violations.length === 0) {
      const key = random.pick(KEYS);
      const draw = random.real();
      if (draw < 0.5) yield* this.put(key);
      else if (draw < 0.8) yield* this.expire(key, random.pick([0, this.sequence]));
      else yield* this.clear(key);
      yield* this.check();
    }
  }

  private *restore(): Steps {
    const empty = { backup: 1, oldest: OLDEST, keys: [], changes: [], leases: [], isLast: false };
    const lineage = { created: 2, modified: OLDEST, writes: 2, lease: 0 };
    for (const key of KEYS) {
      const keys = [{ key, value: toBytes(key), ...lineage }];
      yield* this.ask({ type: 'restore', ...empty, keys });
      this.keys.set(key, { value: key, lease: 0 });
    }
    yield* this.ask({ type: 'restore', ...empty, isLast: true });
  }

  private *put(key: Key): Steps {
    const value = String(this.sequence);
    yield* this.transact({ type: 'put', key, value: toBytes(value), lease: 0 });
    this.keys.set(key, { value, lease: 0 });
  }

  private *expire(key: Key, lease: number): Steps {
    const held = this.keys.get(key);
    const grant = lease > 0 && { grant: { lease, ttlMs: LONG_MS } };
    yield* this.transact({ type: 'expire', key, ...grant });
    if (held !== undefined) this.keys.set(key, { ...held, lease });
  }

  private *clear(start: Key): Steps {
    const { results } = yield* this.transact({ type: 'clear', range: { start, end: '' } });
    const counted = results[0]?.count;
    const deleted = KEYS.filter((key) => key >= start && this.keys.delete(key)).length;
    if (counted !== deleted) this.violated(`a clear counted ${counted} of ${deleted} ordered keys`);
  }

  private *check(): Steps {
    const range = { start: '', end: '' };
    const { results } = yield* this.ask({ type: 'read', range, options: PLAIN_READ });
    const seen = results[0]!.versions.map((one) => `${one.key}=${toText(one.value)}/${one.lease}`);
    const wanted = Array.from(this.keys, ([key, { value, lease }]) => `${key}=${value}/${lease}`);
    if (seen.join() === wanted.toSorted().join()) return;
    this.violated(`the restored namespace has ${seen.join()} instead of ${wanted.join()}`, 'O1');
  }

  private transact(step: Step): Steps<OrderedAnswer> {
    return this.ask({ type: 'transact', conditions: [], success: [step], failure: [] });
  }

  private *ask(ordered: OrderedRequest): Steps<OrderedAnswer> {
    const context = { ...NO_CONTEXT, epoch: this.world.view.epoch };
    const result = yield { kind: kindOf(ordered), key: keyIn(NAMESPACE, ''), context, ordered };
    return result.ordered!;
  }
}
