import { Code } from '../../../core/common/codes.js';
import type { KeyRange, OrderedAnswer, Revision } from '../../../core/common/ordered.js';
import type { Prng } from '../../checkers/prng.js';
import { answeredWithinMs } from '../settings.js';
import type { OrderedCaller } from './ordered-caller.js';

const ALL: KeyRange = { start: '', end: '' };

/**
 * Watches keys of the ordered namespace from a revision on, through all faults (W1). If the history
 * does not go back far enough, it reads all keys and continues from there.
 */
export class OrderedWatcher {
  idle = false;
  private silentMs: number;

  constructor(
    private readonly caller: OrderedCaller,
    private readonly random: Prng,
    private readonly range: KeyRange,
    private after: Revision,
    private readonly isOver: () => boolean,
  ) {
    this.silentMs = caller.world.clock.now;
    this.watch();
  }

  private get isOfAll(): boolean {
    return this.range.start === '' && this.range.end === '';
  }

  private watch(): void {
    const { caller, random, range } = this;
    // Skips some revisions, which may not exist yet.
    if (!this.isOfAll && random.chance(0.1)) this.after += random.whole(1, 10);
    const { after } = this;
    const { world, history } = caller;
    const { clock } = world;
    const hadAll = this.isOver();
    const { seen } = history;
    const waitMs = random.pick([20, 100, 500]);
    const previous = random.chance(0.5);
    const request = { type: 'changes', range, after, waitMs, previous } as const;
    const { attemptMs } = world.settings;
    const patienceMs = answeredWithinMs(world.settings);
    const onAnswer = (answer: OrderedAnswer | null, isCompacted = false): void => {
      if (answer !== null) {
        const watched = { client: caller.name, range, after, previous, answer };
        history.sawChanges(watched, this.isOfAll, clock.now);
        this.after = Math.max(after, answer.revision);
        this.silentMs = clock.now;
      }
      if (isCompacted) this.restart();
      else if (hadAll && this.after >= seen && answer?.changes.length === 0) this.idle = true;
      else if (hadAll && clock.now - this.silentMs > patienceMs) this.giveUp();
      else clock.after(random.between(0, 5), () => this.watch());
    };
    caller.send(request, attemptMs, ignore, (result) => {
      if (result?.code === Code.Compacted) this.onCompacted(result.version);
      else if (result?.code === Code.Ok) caller.listDeleted(result.ordered!, onAnswer);
      else onAnswer(null);
    });
  }

  /** Continues at the compacted revision, or with all keys. */
  private onCompacted(compacted: Revision): void {
    const { history, name, world } = this.caller;
    const start = this.after + 1;
    history.checkCompacted(name, start);
    if (compacted <= start) {
      history.violated('W1', `${name}: a watch from ${start} was refused as before ${compacted}`);
    }
    if (this.isOfAll || this.random.chance(0.3)) this.restart();
    else {
      this.after = compacted - 1;
      world.clock.after(1, () => this.watch());
    }
  }

  private giveUp(): void {
    this.caller.history.violated('W1', `${this.caller.name}: a watch from ${this.after} is silent`);
    this.idle = true;
  }

  /** Reads all keys at once, and watches from there. */
  private restart(): void {
    const { caller } = this;
    const { history, world } = caller;
    const options = {
      revision: 0,
      limit: 1024,
      isReverse: false,
      keysOnly: false,
      countOnly: false,
    };
    const request = { type: 'read', range: ALL, options } as const;
    caller.send(request, world.settings.attemptMs, ignore, (result) => {
      const answer = result?.code === Code.Ok ? result.ordered : null;
      if (answer !== null) {
        history.sawState(answer.revision, answer.results[0]?.versions ?? [], world.clock.now);
        this.after = answer.revision;
      }
      world.clock.after(1, () => this.watch());
    });
  }
}

function ignore(): void {
  // Each answer to a watch is right at its time.
}
