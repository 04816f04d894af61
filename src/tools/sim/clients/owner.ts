import { Code, CODES } from '../../../core/common/codes.js';
import { Operation, type Result } from '../../../core/common/operation.js';
import { isRead } from '../../../core/common/operation-kinds.js';
import type { Violation } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import type { Node } from '../network.js';
import type { World } from '../world.js';

/** A time to live that ends in no run, even by a wall clock that is a day ahead. */
export const LONG_MS = 2 * 86_400_000;

type Request = Pick<Operation, 'kind' | 'key'> & Partial<Operation>;
export type Steps<T = void> = Generator<Request, T, Result>;

/**
 * The only writer of some keys. It retries each request until it is answered, so it knows every
 * key, and what each answer must be (D4).
 */
export abstract class Owner {
  readonly violations: Violation[] = [];
  idle = false;
  protected abstract readonly node: Node;
  protected sequence = 0;
  private readonly script = this.work();

  constructor(
    protected readonly world: World,
    protected readonly random: Prng,
    protected readonly isOver: () => boolean,
  ) {}

  begin(): this {
    this.advance(this.script.next());
    return this;
  }

  protected abstract work(): Steps;

  private advance(step: IteratorResult<Request, void>): void {
    const { world, random } = this;
    if (step.done === true) {
      this.idle = true;
      return;
    }
    const isWrite = !isRead(step.value.kind);
    if (isWrite) this.sequence += 1;
    const number = isWrite ? this.sequence : 0;
    const client = `owner ${this.node}`.padEnd(16, '.');
    const numbered = { client, clientSequence: number, resolvedBelow: number };
    const timeoutMs = world.settings.attemptMs;
    world.clock.after(random.between(0, 4) * world.settings.thinkMs, () => {
      this.send(
        Operation.of({ ...step.value, ...numbered, timeoutMs, firstEpoch: world.view.epoch }),
      );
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
      world.operate(this.node, random.whole(1, world.hosts.length), operation, (result) => {
        if (isOver) return;
        // The losses that the simulated operator accepts keep all results, so a repeat is safe.
        if (result.code === Code.StaleEpoch && result.epoch > operation.firstEpoch) {
          isOver = true;
          this.send(Operation.of({ ...operation, firstEpoch: result.epoch }));
          return;
        }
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
        world.trace.note('owner', world.clock.now, this.node, result.version);
        this.advance(this.script.next(result));
      });
      world.clock.after(operation.timeoutMs * 1.2, again);
    };
    attempt();
  }

  protected violated(what: string, promise = 'D4'): void {
    if (this.violations.length === 0) this.violations.push({ promise, what, keys: [] });
  }
}
