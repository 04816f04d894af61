import type { OrderedStore } from '../../../client/ordered/ordered-store.js';
import type { ChangeBatch } from '../../../client/store/store.js';
import { Code, CODES } from '../../../core/common/codes.js';
import type { Operation, Result } from '../../../core/common/operation.js';
import {
  answerAt,
  type KeyRange,
  type KeyVersion,
  type Revision,
} from '../../../core/common/ordered.js';
import type { Prng } from '../../checkers/prng.js';
import { refusalIn } from '../library/application.js';
import { answeredWithinMs } from '../settings.js';
import type { OrderedCaller } from './ordered-caller.js';

/** Probability that a new watch takes over, for each event. */
const HANDED_OVER = 0.1;
const LOOK_MS = 1000;

/**
 * Watches keys of the ordered namespace from the first revision on, through all faults (W1). If the
 * history does not go back far enough, it continues with a snapshot.
 */
export class OrderedWatcher {
  idle = false;
  /** Null: the next watch begins with a snapshot. */
  private after: Revision | null = 0;
  private heardMs: number;
  /** The newest revision when the other clients had ended. */
  private last = Infinity;

  constructor(
    private readonly caller: OrderedCaller,
    private readonly random: Prng,
    private readonly range: KeyRange,
    private readonly isOver: () => boolean,
  ) {
    const { application, world } = caller;
    this.heardMs = world.clock.now;
    this.look();
    caller.run(async (store) => {
      await application.observe((operation) => (result) => this.onResult(operation, result));
      while (!this.idle) await this.watch(store).catch((error) => this.onError(error));
      await application.close();
    });
  }

  private get isOfAll(): boolean {
    return this.range.start === '' && this.range.end === '';
  }

  private async watch(store: OrderedStore): Promise<void> {
    const { caller, random, range, isOfAll } = this;
    const { world, history } = caller;
    // Skips some revisions, which may not exist yet.
    if (!isOfAll && this.after !== null && random.chance(0.5)) this.after += random.whole(1, 10);
    const start = this.after === null ? { snapshot: true } : { from: store.scope.at(this.after) };
    const previous = random.chance(0.5);
    const progressMs = random.pick([20, 100, 500]);
    const { signal } = new AbortController();
    const state: KeyVersion[] = [];
    let isFirst = true;
    for await (const batch of store.watch(range, { ...start, previous, progressMs, signal })) {
      const { revision, versions } = batch;
      if (revision === undefined) state.push(...versions);
      else if (this.after === null) {
        if (isOfAll) history.sawState(revision, state, world.clock.now);
        this.after = revision;
      } else if (!isFirst) {
        this.onBatch(batch, this.after, previous);
        if (this.idle || random.chance(HANDED_OVER)) return;
      }
      isFirst = revision === undefined;
    }
  }

  private onBatch(batch: ChangeBatch, after: Revision, previous: boolean): void {
    const { history, name: client, world } = this.caller;
    const { revision = 0, versions } = batch;
    const isQuiet = versions.length === 0;
    // A watch that begins in the future repeats its start.
    if (!isQuiet || revision !== after) {
      const changes = isQuiet ? [] : [{ revision, versions, previous: batch.previous ?? [] }];
      const watched = { client, range: this.range, after, previous };
      const answer = answerAt(revision, { changes });
      history.sawChanges({ ...watched, answer }, this.isOfAll, world.clock.now);
    }
    this.after = revision;
    this.heardMs = world.clock.now;
    if (isQuiet && revision >= this.last) this.idle = true;
    if (this.isOver()) this.last = history.seen;
  }

  /** Judges what the library receives and does not show. */
  private onResult({ ordered: request }: Operation, { code, version, ordered }: Result): void {
    const { history, name, world } = this.caller;
    if (request?.type === 'read' && code === Code.Compacted) {
      history.checkCompacted(name, request.options.revision);
    }
    if (request?.type !== 'changes') return;
    if (code === Code.Ok) history.see(ordered!.revision, world.clock.now);
    if (code !== Code.Compacted) return;
    const start = request.after + 1;
    history.checkCompacted(name, start);
    if (version > start) return;
    // docs/known-failures.md lists this case by its message.
    const why =
      version === start && world.wasDiskFull
        ? 'although that is the oldest revision, after a disk was full'
        : `as before ${version}`;
    history.violated('W1', `${name}: a watch from ${start} was refused ${why}`);
  }

  /** Continues at the compacted revision, or with a snapshot. */
  private onError(error: unknown): void {
    const { code, detail, version } = refusalIn(error);
    const { after, caller } = this;
    if (code === Code.Compacted) {
      const skips = after !== null && !this.isOfAll && this.random.chance(0.7);
      this.after = skips ? Math.max(after, version - 1) : null;
    } else if (code !== Code.Damaged && (after !== null || !CODES[code].retryable)) {
      const what = `a watch has ended with ${CODES[code].name}: ${detail}`;
      caller.history.violated('W1', `${caller.name}: ${what}`);
      this.idle = true;
    }
  }

  private look(): void {
    const { history, name, world } = this.caller;
    if (this.idle) return;
    world.clock.after(LOOK_MS, () => this.look());
    if (!this.isOver() || world.clock.now - this.heardMs <= answeredWithinMs(world.settings))
      return;
    history.violated('W1', `${name}: a watch from ${this.after} is silent`);
    this.idle = true;
  }
}
