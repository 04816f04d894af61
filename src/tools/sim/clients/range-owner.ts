import { Code, CODES } from '../../../core/common/codes.js';
import type { BucketId, Key } from '../../../core/common/ids.js';
import {
  ConditionKind,
  isRead,
  Operation,
  OperationKind,
  type Result,
} from '../../../core/common/operation.js';
import { toBytes, toText, type Violation } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { CLIENTS } from '../network.js';
import type { World } from '../world.js';

const NODE = CLIENTS + 250;
const ID = 'range owner'.padEnd(16, '.');
const KEYS = ['own/a', 'own/b', 'own/c', 'own/d', 'own/e'];
/** Longer than any run. */
const LONG_MS = 86_400_000;

type Request = Pick<Operation, 'kind' | 'key'> & Partial<Operation>;
type Steps<T = void> = Generator<Request, T, Result>;

/** A key that exists. */
interface Held {
  readonly value: string;
  readonly hasTtl: boolean;
}

/**
 * The only writer of a range of keys in `default`, which it expires and clears. It retries each
 * request until it is answered, so it knows every key, and what each answer must be (D4).
 */
export class RangeOwner {
  readonly violations: Violation[] = [];
  idle = false;
  private readonly keys = new Map<Key, Held>();
  private sequence = 0;
  private readonly script: Steps;

  constructor(
    private readonly world: World,
    private readonly random: Prng,
    isOver: () => boolean,
  ) {
    this.script = this.work(isOver);
    this.advance(this.script.next());
  }

  private *work(isOver: () => boolean): Steps {
    const { random } = this;
    while (!isOver() && this.violations.length === 0) {
      const key = random.pick(KEYS);
      const draw = random.real();
      if (draw < 0.3) yield* this.write(KEYS.filter((one) => one === key || random.chance(0.5)));
      else if (draw < 0.5)
        yield* this.clear(random.pick(['own/', key]), random.pick(['own0', 'own/d']));
      else if (draw < 0.65) yield* this.expire(key, random.pick([0, LONG_MS]));
      else if (draw < 0.75) yield* this.race(key);
      else yield* this.check(key);
    }
    for (const key of KEYS) yield* this.check(key);
  }

  /** Sets and deletes keys in one transaction. */
  private *write(keys: readonly Key[]): Steps {
    const { random } = this;
    const value = `own:${this.sequence}`;
    const writes = keys.map((key) => {
      const plain = { key, value: null, condition: ConditionKind.None, ifVersion: 0 };
      if (random.chance(0.2)) return plain;
      return { ...plain, value: toBytes(value), ...(random.chance(0.5) && { ttlMs: LONG_MS }) };
    });
    const { code, count } = yield { kind: OperationKind.SetR, key: keys[0]!, writes };
    if (code !== Code.Ok) return;
    let deleted = 0;
    for (const write of writes) {
      if (write.value !== null) this.keys.set(write.key, { value, hasTtl: 'ttlMs' in write });
      else if (this.keys.delete(write.key)) deleted += 1;
    }
    if (count !== deleted) this.violated(`a setr counted ${count} of ${deleted} deleted keys`);
  }

  private *clear(start: Key, end: Key): Steps {
    const left = new Set<BucketId>(Array(this.world.settings.view.bucketCount).keys());
    let counted = 0;
    for (const bucket of left) {
      for (let hasMore = true; hasMore;) {
        const { count, more, log } = yield { kind: OperationKind.Clear, key: start, end, bucket };
        counted += count;
        hasMore = more;
        if (!more) for (const one of this.world.bucketsOf.get(log) ?? []) left.delete(one);
      }
    }
    const deleted = KEYS.filter((key) => key >= start && key < end && this.keys.delete(key)).length;
    if (counted !== deleted) this.violated(`a clear counted ${counted} of ${deleted} keys`);
  }

  private *expire(key: Key, ttlMs: number): Steps {
    const held = this.keys.get(key);
    const { found } = yield { kind: OperationKind.Expire, key, ttlMs };
    if (found !== (held !== undefined)) this.violated(`an expire of ${key} answered ${found}`);
    if (held !== undefined) this.keys.set(key, { ...held, hasTtl: ttlMs > 0 });
  }

  /** Gives a key a short time to live and removes that again, which may be too late. */
  private *race(key: Key): Steps {
    const { clock, settings } = this.world;
    const ttlMs = this.random.whole(1, 60);
    const begunMs = clock.now;
    yield* this.expire(key, ttlMs);
    const held = this.keys.get(key);
    if (held === undefined) return;
    const read = yield { kind: OperationKind.Get, key };
    const { found } = yield { kind: OperationKind.Expire, key };
    if (found && !read.found) this.violated(`an expire brought ${key} back`);
    // The clock of a log is rounded to whole ms.
    const isEarly = clock.now - begunMs < (ttlMs - 1) / settings.drift;
    if (!found && isEarly) this.violated(`${key} expired early`);
    if (found) this.keys.set(key, { ...held, hasTtl: false });
    else this.keys.delete(key);
  }

  private *check(key: Key): Steps {
    const { found, value, ttlMs } = yield { kind: OperationKind.Get, key };
    const seen = JSON.stringify(found ? { value: toText(value), hasTtl: ttlMs > 0 } : null);
    const wanted = JSON.stringify(this.keys.get(key) ?? null);
    if (seen !== wanted) this.violated(`${key} is ${seen} instead of ${wanted}`);
  }

  private advance(step: IteratorResult<Request, void>): void {
    const { world, random } = this;
    if (step.done === true) {
      this.idle = true;
      return;
    }
    const isWrite = !isRead(step.value.kind);
    if (isWrite) this.sequence += 1;
    const number = isWrite ? this.sequence : 0;
    const numbered = { client: ID, clientSequence: number, resolvedBelow: number };
    const timeoutMs = world.settings.attemptMs;
    world.clock.after(random.between(0, 4) * world.settings.thinkMs, () => {
      this.send(Operation.of({ ...step.value, ...numbered, timeoutMs }));
    });
  }

  /** Sends the operation until it has an outcome. Some answers are ignored, as if lost. */
  private send(operation: Operation): void {
    const { world, random } = this;
    let isOver = false;
    let attempts = 0;
    const attempt = (): void => {
      attempts += 1;
      const own = attempts;
      const again = (): void => {
        if (!isOver && attempts === own) attempt();
      };
      world.operate(NODE, random.whole(1, world.hosts.length), operation, (result) => {
        if (isOver) return;
        const isFinal = result.code === Code.Ok || result.code === Code.Conflict;
        const isFault = result.code === Code.Damaged || result.code === Code.DiskFull;
        if (!isFinal && !isFault && !CODES[result.code].retryable) {
          this.violated(`a request was refused: ${result.detail}`);
        }
        if (!isFinal || random.chance(0.1)) {
          world.clock.after(random.between(1, 30), again);
          return;
        }
        isOver = true;
        world.trace.note('owner', world.clock.now, NODE, result.version);
        this.advance(this.script.next(result));
      });
      world.clock.after(operation.timeoutMs * 1.2, again);
    };
    attempt();
  }

  private violated(what: string): void {
    if (this.violations.length === 0) this.violations.push({ promise: 'D4', what, keys: [] });
  }
}
