import { bucketInPool } from '../../../core/common/hash.js';
import type { BucketId, Epoch, Key } from '../../../core/common/ids.js';
import {
  isRead,
  isScan,
  isRecordedAbort,
  Operation,
  OperationKind,
  type ReadSet,
  readdressed,
  type Result,
} from '../../../core/common/operation.js';
import { CODES, Code } from '../../../core/common/codes.js';
import { primaryOf, type View } from '../../../core/view/view.js';
import type { Call, History, CallOutcome } from '../../checkers/history.js';
import { CLIENTS, type Node } from '../network.js';
import type { Prng } from '../../checkers/prng.js';
import { NO_CONTEXT } from '../../../core/common/session-context.js';
import { isNamed } from '../../../core/view/namespace.js';
import type { World } from '../world.js';

/** The next operation of a client, without the fields that belong to its sending. */
export type Wish = Pick<
  Operation,
  'kind' | 'key' | 'value' | 'condition' | 'ifVersion' | 'writes'
> & {
  readonly reads?: ReadSet;
  /** Bucket of a scan. */
  readonly bucket?: BucketId;
  /** The keys that the page of a scan may have. Only checkers use them. */
  readonly covers?: readonly Key[];
  /** A scan reads backwards. */
  readonly isReverse?: boolean;
};

/** More keys than a run has. */
const SCAN_LIMIT = 1000;

/** The operations of a client, one after the other. Each yield returns the finished call. */
export type Script = Generator<Wish | 'think', void, Call | null>;

/** Timeouts and retries of a client, ms. */
export interface Patience {
  readonly attemptMs: number;
  readonly deadlineMs: number;
  /** Probability that an operation is sent once; a refusal then proves that it had no effect. */
  readonly once: number;
}

/**
 * A client that follows its script. It uses the view that it last fetched, and sends an operation
 * to the primary or to any server. It retries with the same request number until the deadline.
 */
export class Client {
  idle = false;
  private readonly node: Node;
  private readonly id: string;
  private view: View | null = null;
  private sequence = 0;
  /** Increases when the client stops waiting for an answer or for the time of the next attempt. */
  private turn = 0;

  constructor(
    private readonly world: World,
    private readonly history: History,
    private readonly index: number,
    private readonly random: Prng,
    private readonly script: Script,
    private readonly patience: () => Patience,
  ) {
    this.node = CLIENTS + index;
    this.id = `client ${index}`.padEnd(16, '.');
    this.advance(null);
  }

  private advance(finished: Call | null): void {
    const { value: wish, done } = this.script.next(finished);
    if (done === true || wish === undefined) {
      this.idle = true;
      return;
    }
    const { clock, settings } = this.world;
    if (wish === 'think') {
      clock.after(this.random.between(0, 2) * settings.thinkMs, () => this.advance(null));
      return;
    }
    this.perform(wish);
  }

  private perform(wish: Wish): void {
    const { world, random } = this;
    const patience = this.patience();
    const reads = isRead(wish.kind);
    if (!reads) this.sequence += 1;
    const { bucket = 0 } = wish;
    const settled = reads ? 0 : Math.max(0, this.sequence - random.whole(0, 2));
    // Clients without the library know no epoch and acknowledge no results.
    const epoch = random.chance(0.5) ? this.epochOf(wish.kind, wish.key, bucket) : 0;
    const operation = Operation.of({
      kind: wish.kind,
      key: wish.key,
      value: wish.value,
      condition: wish.condition,
      ifVersion: wish.ifVersion,
      client: this.id,
      clientSequence: reads ? 0 : this.sequence,
      resolvedBelow: epoch === 0 ? 0 : settled,
      firstEpoch: reads ? 0 : world.view.epoch,
      writes: wish.writes,
      bucket,
      limit: isScan(wish.kind) ? SCAN_LIMIT : 0,
      bucketEpoch: epoch,
      timeoutMs: patience.attemptMs,
      reads: wish.reads ?? null,
      context: isNamed(wish.key) ? { ...NO_CONTEXT, epoch: world.view.epoch } : null,
      isReverse: wish.isReverse ?? false,
      isQueued: wish.kind === OperationKind.SetR && this.sequence % 2 === 0,
    });
    const call = this.history.begin(this.index, operation, world.clock.now);
    call.keys = wish.covers ?? call.keys;
    const once = random.chance(patience.once);
    const untilMs = world.clock.now + patience.deadlineMs;
    this.attempt(call, once ? 0 : untilMs, patience.attemptMs);
  }

  /** Sends the operation, and again until `untilMs`. */
  private attempt(call: Call, untilMs: number, attemptMs: number): void {
    const { world, node, random } = this;
    call.sends += 1;
    this.turn += 1;
    const { turn } = this;
    if (this.view === null || (call.sends > 1 && random.chance(0.5))) this.askView();
    const to = this.chooseServer(call.operation);
    world.operate(node, to, this.addressed(call.operation), (result) => {
      this.onAnswer(call, turn, result, untilMs, attemptMs);
    });
    world.clock.after(attemptMs, () => {
      if (this.turn === turn) this.again(call, null, untilMs, attemptMs);
    });
  }

  private onAnswer(
    call: Call,
    turn: number,
    result: Result,
    untilMs: number,
    attemptMs: number,
  ): void {
    if (call.completedMs !== Infinity) return;
    if (result.code === Code.Ok) {
      this.finish(call, 'ok', result);
      return;
    }
    if (this.turn !== turn) return;
    if (CODES[result.code].retryable) {
      this.turn += 1;
      const waiting = this.turn;
      this.world.clock.after(this.random.between(1, 30), () => {
        if (this.turn === waiting) this.again(call, result, untilMs, attemptMs);
      });
      return;
    }
    this.giveUp(call, result);
  }

  private again(call: Call, refusal: Result | null, untilMs: number, attemptMs: number): void {
    if (this.world.clock.now < untilMs) this.attempt(call, untilMs, attemptMs);
    else this.giveUp(call, refusal);
  }

  /**
   * Ends a failed call. It had no effect if it was sent once, or if the refusal was recorded (D4).
   */
  private giveUp(call: Call, refusal: Result | null): void {
    if (call.isRead) {
      this.finish(call, 'nothing', refusal);
      return;
    }
    const proof =
      refusal !== null &&
      ((call.sends === 1 && CODES[refusal.code].noEffect) ||
        isRecordedAbort(call.operation, refusal.code));
    if (!proof) this.finish(call, 'unknown', refusal);
    else if (refusal.code === Code.ConditionNotMet) this.finish(call, 'refused', refusal);
    else this.finish(call, 'nothing', refusal);
  }

  private finish(call: Call, outcome: CallOutcome, result: Result | null): void {
    const { bucketsOf, clock, settings, trace } = this.world;
    this.turn += 1;
    if (call.operation.kind === OperationKind.ScanLog && result !== null) {
      const buckets = bucketsOf.get(result.log) ?? [];
      call.keys = call.keys.filter((key) => buckets.includes(bucketInPool(key, settings.view)));
    }
    this.history.finish(call, outcome, result, clock.now);
    trace.note(outcome, clock.now, this.index, result?.version ?? 0);
    this.advance(call);
  }

  private bucketOf(kind: OperationKind, key: Key, bucket: BucketId): BucketId {
    return isScan(kind) ? bucket : bucketInPool(key, this.world.settings.view);
  }

  private epochOf(kind: OperationKind, key: Key, bucket: BucketId): Epoch {
    return this.view?.rows[this.bucketOf(kind, key, bucket)]?.epoch ?? 0;
  }

  /** Returns a copy of the operation with the epoch that its sender currently knows. */
  private addressed(operation: Operation): Operation {
    const { kind, key, bucket, bucketEpoch, timeoutMs, hops } = operation;
    const epoch = this.epochOf(kind, key, bucket);
    if (bucketEpoch === 0 || epoch <= bucketEpoch) return operation;
    return readdressed(operation, epoch, timeoutMs, hops);
  }

  private chooseServer(operation: Operation): number {
    const { random, view, world } = this;
    const bucket = this.bucketOf(operation.kind, operation.key, operation.bucket);
    const primary = view === null ? undefined : primaryOf(view, bucket);
    if (primary !== undefined && random.chance(0.7)) return primary;
    return random.whole(1, world.hosts.length);
  }

  /** Requests the view from the view leader or from any server. */
  private askView(): void {
    const { world, node, random } = this;
    const learn = (from: Node, view: View): void => {
      world.network.send(from, node, 'view', () => {
        if (view.epoch > (this.view?.epoch ?? 0)) this.view = view;
      });
    };
    if (random.chance(0.3)) {
      const leader = world.leader.node;
      world.network.send(node, leader, 'askView', () => {
        const { tenure } = world.leaders.on(leader);
        if (tenure !== null) learn(leader, tenure.view);
      });
      return;
    }
    world.toServer(node, random.whole(1, world.hosts.length), 'askView', (process) => {
      learn(process.node, process.machine.view);
    });
  }
}
