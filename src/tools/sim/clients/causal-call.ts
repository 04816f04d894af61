import type { Ordinal } from '../../../core/common/ids.js';
import { isWrite, type Operation, type Result, stamped } from '../../../core/common/operation.js';
import { Code, CODES } from '../../../core/common/codes.js';
import type { WriteClock } from '../../../core/common/write-clock.js';
import type { Node } from '../network.js';
import type { World } from '../world.js';

const ATTEMPTS = 4;
/** Number of clocks that a write tries before it counts as concurrent with the later one. */
const CLOCKS_TRIED = 3;

/**
 * One operation of a causal client, sent as the client library does it. A write keeps the clock of
 * its first attempt, and is sent to another server if it is not answered.
 */
export class CausalCall {
  private open = 0;
  private uncertain = false;
  private attempts = 0;
  private refusedClocks = 0;
  private isOver = false;

  constructor(
    private readonly world: World,
    private readonly node: Node,
    private operation: Operation,
    private to: Ordinal,
    private readonly clock: WriteClock,
    private readonly wallMs: () => number,
    private readonly done: (result: Result | null) => void,
  ) {}

  /** Sends the operation to `to`: the given server at first, then the next one. */
  attempt(): void {
    const { world, operation, open, uncertain, refusedClocks } = this;
    this.attempts += 1;
    if (isWrite(operation)) {
      const seen = operation.context?.clock ?? 0;
      const clock = operation.stamp?.clock ?? this.clock.next(this.wallMs(), seen);
      const isFirm = open > 0 || uncertain || refusedClocks >= CLOCKS_TRIED;
      this.operation = stamped(operation, { clock, isFirm });
    }
    this.open += 1;
    const { attempts } = this;
    world.operate(this.node, this.to, this.operation, (result) => {
      this.open -= 1;
      this.onResult(result);
    });
    world.clock.after(world.settings.attemptMs * 1.2, () => {
      if (this.attempts === attempts) this.goOn();
    });
  }

  private onResult(result: Result): void {
    if (this.isOver) return;
    if (result.code === Code.Ok) {
      this.finish(result);
      return;
    }
    if (!CODES[result.code].noEffect) this.uncertain = true;
    // Otherwise the client waits for the other answers and keeps the clock.
    if (result.code === Code.StaleClock && !this.uncertain && this.open === 0) {
      this.clock.correct(this.wallMs(), result.version);
      this.refusedClocks += 1;
      this.operation = stamped(this.operation, null);
      this.attempt();
    }
  }

  /** Tries the next server, because the last attempt did not succeed in time. */
  private goOn(): void {
    if (this.isOver) return;
    if (this.attempts >= ATTEMPTS || !isWrite(this.operation)) {
      this.finish(null);
      return;
    }
    this.to = (this.to % this.world.hosts.length) + 1;
    this.attempt();
  }

  private finish(result: Result | null): void {
    this.isOver = true;
    this.done(result);
  }
}
