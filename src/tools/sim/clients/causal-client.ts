import { type Context, NO_CONTEXT } from '../../../core/common/session-context.js';
import type { Key, Ordinal } from '../../../core/common/ids.js';
import { keyIn } from '../../../core/view/namespace.js';
import { isRead, Operation, OperationKind, type Result } from '../../../core/common/operation.js';
import { bucketOf } from '../../../core/view/key-location.js';
import { type CausalHistory, LONG_TTL_MS } from '../../checkers/causal.js';
import { toBytes, toText } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { CausalCall } from './causal-call.js';
import { CAUSAL_CLIENTS, type Node } from '../network.js';
import { WriteClock } from '../../../core/common/write-clock.js';
import type { World } from '../world.js';

/** Number of the namespace in which causal clients work. */
export const CAUSAL_NAMESPACE = 1;

/** Time after the last fault until a session must be able to read everything, ms. */
const PATIENCE_MS = 20_000;

/**
 * A client of a causal namespace. In one session after the other it reads, writes and deletes a few
 * keys at changing servers, with the context of each answer. Like the client library, it sends an
 * unanswered write to another server.
 */
export class CausalClient {
  idle = false;
  private readonly node: Node;
  private readonly id: string;
  private readonly clock = new WriteClock();
  /** Error of the client's clock, ms. No server relies on the clocks of clients. */
  private readonly wallErrorMs: number;
  private sequence = 0;
  private session: number;
  private context: Context = NO_CONTEXT;
  private home = 1;

  constructor(
    private readonly world: World,
    private readonly history: CausalHistory,
    private readonly index: number,
    private readonly random: Prng,
    private readonly keys: readonly Key[],
    private readonly over: () => boolean,
  ) {
    this.node = CAUSAL_CLIENTS + index;
    this.id = `causal ${index}`.padEnd(16, '.');
    this.session = index;
    this.home = random.whole(1, world.hosts.length);
    const errors = [0, 0, -5, 200, -3_600_000, 600_000, 100_000_000_000];
    this.wallErrorMs = random.fork('wall clock').pick(errors);
    this.next();
  }

  private next(): void {
    const { random, world, history } = this;
    if (this.over()) {
      this.readOn(this.keys, world.clock.now + PATIENCE_MS);
      return;
    }
    if (random.chance(0.05)) {
      history.end(this.session);
      this.session += 1000;
      this.context = NO_CONTEXT;
    }
    if (random.chance(0.1)) this.home = random.whole(1, world.hosts.length);
    world.clock.after(random.between(0, 2) * world.settings.thinkMs, () => this.act());
  }

  /** After the healing the session must be able to read every key at any server (D5). */
  private readOn([key, ...more]: readonly Key[], untilMs: number): void {
    if (key === undefined) {
      this.idle = true;
      return;
    }
    const { world, history, random } = this;
    const to = random.whole(1, world.hosts.length);
    this.send(this.operation(OperationKind.Get, key, null, 0), to, (result) => {
      if (result !== null) {
        history.read(this.session, key, result.found ? toText(result.value) : null, result.version);
        this.readOn(more, world.clock.now + PATIENCE_MS);
      } else if (world.clock.now < untilMs) this.readOn([key, ...more], untilMs);
      else {
        history.unanswered(key);
        this.idle = true;
      }
    });
  }

  private act(): void {
    const { random, history } = this;
    const key = random.pick(this.keys);
    const to = random.chance(0.8) ? this.home : random.whole(1, this.world.hosts.length);
    const draw = random.real();
    if (draw < 0.02) {
      this.count(key, to);
      return;
    }
    if (draw < 0.1) {
      this.scan(key, to);
      return;
    }
    if (draw < 0.5) {
      this.send(this.operation(OperationKind.Get, key, null, 0), to, (result) => {
        if (result !== null) {
          const value = result.found ? toText(result.value) : null;
          history.read(this.session, key, value, result.version);
        }
        this.next();
      });
      return;
    }
    this.sequence += 1;
    const value = draw < 0.85 ? `${this.index}:${this.sequence}` : null;
    const ttlMs = value === null ? 0 : this.drawTtl();
    const write = history.begin(this.session, key, value, ttlMs);
    const kind = value === null ? OperationKind.Delete : OperationKind.Set;
    this.send(this.operation(kind, key, value, ttlMs), to, (result) => {
      if (result !== null) history.answered(write, result.version);
      this.next();
    });
  }

  /** Reads a key by a scan of its log. A page shows no versions of deleted keys. */
  private scan(key: Key, to: Ordinal): void {
    const stored = keyIn(CAUSAL_NAMESPACE, key);
    const operation = Object.assign(this.operation(OperationKind.ScanLog, '', null, 0), {
      bucket: bucketOf(stored, this.world.view),
      prefix: keyIn(CAUSAL_NAMESPACE, ''),
      limit: this.keys.length,
      isReverse: this.random.chance(0.5),
    });
    this.send(operation, to, (result) => {
      const found = result?.records.find((record) => record.key === stored);
      if (found !== undefined)
        this.history.read(this.session, key, toText(found.value), found.version);
      this.next();
    });
  }

  /** Counts a range of one key. The answer has no version, so only its bound can be judged. */
  private count(key: Key, to: Ordinal): void {
    const { view, watch } = this.world;
    const operation = Object.assign(this.operation(OperationKind.Count, key, null, 0), {
      bucket: bucketOf(keyIn(CAUSAL_NAMESPACE, key), view),
      end: `${key}\0`,
    });
    this.send(operation, to, (result) => {
      const what = `${key} was counted ${result?.count} times`;
      if ((result?.count ?? 0) > 1) watch.violations.push({ promise: 'D5', what, keys: [] });
      this.next();
    });
  }

  private drawTtl(): number {
    const { random } = this;
    if (!random.chance(0.25)) return 0;
    return random.chance(0.3) ? LONG_TTL_MS : random.whole(1, 1000);
  }

  private send(operation: Operation, to: Ordinal, done: (result: Result | null) => void): void {
    const { world, node, clock } = this;
    const wallMs = (): number => world.wallMs + this.wallErrorMs;
    const finish = (result: Result | null): void => {
      this.context = result?.context ?? this.context;
      done(result);
      world.trace.note('causal', world.clock.now, this.index, result?.version ?? 0);
    };
    new CausalCall(world, node, operation, to, clock, wallMs, finish).attempt();
  }

  private operation(kind: OperationKind, key: Key, value: string | null, ttlMs: number): Operation {
    return Operation.of({
      kind,
      key: keyIn(CAUSAL_NAMESPACE, key),
      value: value === null ? null : toBytes(value),
      client: this.id,
      clientSequence: isRead(kind) ? 0 : this.sequence,
      resolvedBelow: isRead(kind) ? 0 : this.sequence,
      timeoutMs: this.world.settings.attemptMs,
      context: this.context,
      ttlMs,
    });
  }
}
