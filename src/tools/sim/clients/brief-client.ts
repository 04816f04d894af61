import { toBytes, toText, type Violation } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { NO_CONTEXT } from '../../../core/common/session-context.js';
import type { Key } from '../../../core/common/ids.js';
import { keyIn } from '../../../core/view/namespace.js';
import { Operation, type Result } from '../../../core/common/operation.js';
import { OperationKind } from '../../../core/common/operation-kinds.js';
import { Code } from '../../../core/common/codes.js';
import { CLIENTS, type Node } from '../network.js';
import type { World } from '../world.js';

/** Number of the strong namespace whose values have a time to live. */
export const BRIEF_NAMESPACE = 2;
export const BRIEF_TTL_MS = 300;

/** Time after the last fault until every value must have expired, ms. */
const PATIENCE_MS = 20_000;
/** An unanswered write takes effect within this time, ms, or never. */
const UNCERTAIN_MS = 60_000;

/** A value that was written and may be present. */
interface Wrote {
  readonly value: string;
  readonly ttlMs: number;
  readonly begunMs: number;
  /** When the write was acknowledged; Infinity if it was not. */
  readonly endedMs: number;
}

/**
 * A client of a strong namespace whose values expire. It is the only writer of its key and does one
 * operation at a time, so it knows what every server must return: the last value until its time is
 * over, then nothing.
 */
export class BriefClient {
  readonly violations: Violation[] = [];
  idle = false;
  operations = 0;
  private readonly node: Node;
  private readonly id: string;
  private readonly key: Key;
  private sequence = 0;
  /** The last value that is known to have been present; null if there is none. */
  private last: Wrote | null = null;
  /** Unanswered writes, which may take effect at any time. */
  private uncertain: Wrote[] = [];
  /** The last value that was seen to have expired. */
  private over: string | null = null;
  /** True while the client writes nothing, so that the last value can expire. */
  private waits = false;

  constructor(
    private readonly world: World,
    index: number,
    private readonly random: Prng,
    private readonly ended: () => boolean,
  ) {
    this.node = CLIENTS + 200 + index;
    this.id = `brief ${index}`.padEnd(16, '.');
    this.key = keyIn(BRIEF_NAMESPACE, `b${index}`);
    this.next();
  }

  private next(): void {
    const { world, random } = this;
    if (this.ended()) {
      this.outlive(world.clock.now + PATIENCE_MS);
      return;
    }
    world.clock.after(random.between(0, 4) * world.settings.thinkMs, () => {
      if (!this.waits && random.chance(0.25)) this.set();
      else this.get(() => this.next());
    });
  }

  /** Reads until the value is gone, because every value expires without further writes. */
  private outlive(untilMs: number): void {
    this.get((result) => {
      const { clock } = this.world;
      // A clock that was ahead has assigned a late deadline.
      if (result !== null && (!result.found || clock.wasWallWrong)) this.idle = true;
      else if (clock.now < untilMs) clock.after(50, () => this.outlive(untilMs));
      else {
        this.violated(result === null ? 'not answered although all was healed' : 'never expired');
        this.idle = true;
      }
    });
  }

  private set(): void {
    const { world, random } = this;
    const ownMs = random.chance(0.5) ? random.whole(1, world.isPunctual ? 3000 : 1000) : 0;
    this.sequence += 1;
    const begunMs = world.clock.now;
    const value = `${this.id}${this.sequence}`;
    const wrote = { value, ttlMs: ownMs || BRIEF_TTL_MS, begunMs, endedMs: Infinity };
    this.send(OperationKind.Set, value, ownMs, (result) => {
      if (result === null) this.uncertain.push(wrote);
      else this.last = { ...wrote, endedMs: world.clock.now };
      this.waits = world.isPunctual && result !== null;
      this.next();
    });
  }

  private get(done: (result: Result | null) => void): void {
    const begunMs = this.world.clock.now;
    this.send(OperationKind.Get, null, 0, (result) => {
      if (result !== null) this.judge(result.found ? toText(result.value) : null, begunMs);
      done(result);
    });
  }

  /** `begunMs`: when the read was sent. */
  private judge(value: string | null, begunMs: number): void {
    const { last, world } = this;
    const { now } = world.clock;
    this.uncertain = this.uncertain.filter((one) => now - one.begunMs < UNCERTAIN_MS);
    if (value === null) {
      this.waits = false;
      if (last === null) return;
      this.over = last.value;
      const earlyMs = last.begunMs + last.ttlMs - world.expiryErrorMs - now;
      // An unanswered write may have replaced it and expired.
      if (earlyMs > 0 && this.uncertain.length === 0) {
        this.violated(`${last.value} was gone ${earlyMs} ms too early`);
      }
      return;
    }
    if (value === this.over) this.violated(`${value} came back after it had expired`);
    if (value === last?.value) {
      const lateMs = begunMs - last.endedMs - last.ttlMs;
      if (lateMs > world.expiryErrorMs)
        this.violated(`${value} was still there ${lateMs} ms after its end`);
      return;
    }
    const found = this.uncertain.find((one) => one.value === value);
    if (found === undefined) this.violated(`${value} was read, which something replaced`);
    else this.last = found;
    this.uncertain = this.uncertain.filter((one) => one !== found);
  }

  private violated(what: string): void {
    this.violations.push({ promise: 'TTL', what: `${this.id}: ${what}`, keys: [this.key] });
  }

  /** Sends an operation once. A write without an answer may take effect at any later time. */
  private send(
    kind: OperationKind,
    value: string | null,
    ttlMs: number,
    done: (result: Result | null) => void,
  ): void {
    const { world, random } = this;
    const { attemptMs } = world.settings;
    const sequence = kind === OperationKind.Get ? 0 : this.sequence;
    const bytes = value === null ? null : toBytes(value);
    const context = { ...NO_CONTEXT, epoch: world.view.epoch };
    const { id, key } = this;
    const operation = Operation.of({
      kind,
      key,
      value: bytes,
      client: id,
      clientSequence: sequence,
      resolvedBelow: sequence,
      firstEpoch: world.view.epoch,
      timeoutMs: attemptMs,
      context,
      ttlMs,
    });
    let open = true;
    const finish = (result: Result | null): void => {
      if (!open) return;
      open = false;
      this.operations += 1;
      const ok = result?.code === Code.Ok ? result : null;
      done(ok);
      world.trace.note('brief', world.clock.now, this.node, ok?.version ?? 0);
    };
    world.operate(this.node, random.whole(1, world.hosts.length), operation, finish);
    world.clock.after(attemptMs * 1.2, () => finish(null));
  }
}
