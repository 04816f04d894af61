import type { OrderedNamespace } from '../../index.js';
import { numberIn } from './arguments.js';
import { below, type Keys } from './keys.js';
import type { Task } from './tasks.js';

/** BullMQ's `removeOnComplete` and `removeOnFail`. `age` is in seconds; `limit` applies to it. */
export interface Keep {
  readonly count?: number | undefined;
  readonly age?: number | undefined;
  readonly limit?: number | undefined;
}

/** A worker without a next job lets the finished jobs exceed their limit by this share. */
const SLACK = 1 / 16;
/** Any worker removes the excess at the first job that finishes after this time, ms. */
const INTERVAL_MS = 100;
const MOST_REMOVED = 1000;
/** Removals that fit into one transaction. More would be staged, which costs further commits. */
const AT_ONCE = 100;

/** A limit that is no number, such as null, must not count as 0, which would remove all jobs. */
export function keepOf(option: boolean | number | Keep | undefined): Keep {
  if (numberIn(option) !== undefined) return keepOf({ count: Number(option) });
  if (typeof option !== 'object') return option ? { count: 0 } : {};
  const [count, limit] = [numberIn(option?.count), numberIn(option?.limit)];
  return {
    count: count && Math.ceil(count),
    age: numberIn(option?.age),
    limit: limit && Math.max(Math.ceil(limit), 0),
  };
}

/** Removes the oldest jobs of one finished state. Many finished jobs share one round of that. */
export class Retention {
  /** Jobs that have finished since the last round began. */
  private finished = 0;
  private last = { atMs: 0, rule: '' };
  /** True if the last round has found as many jobs as it may remove. */
  private isBehind = false;
  private running: Promise<void> = Promise.resolve();
  private planned: Promise<void> | null = null;

  constructor(
    private readonly namespace: OrderedNamespace<string>,
    private readonly keys: Keys,
    private readonly state: 'completed' | 'failed',
    private readonly perform: (tasks: Task[]) => Promise<unknown>,
  ) {}

  /** True if busy workers must wait for the removal, because it would not keep up otherwise. */
  get holdsBack(): boolean {
    return this.isBehind || this.finished >= MOST_REMOVED;
  }

  /** Call this after a job has finished. `isBusy`: its worker has claimed the next one. */
  apply(keep: Keep, isBusy: boolean): Promise<void> | undefined {
    const { count = -1, age } = keep;
    if (count === 0 || (count < 0 && age === undefined)) return undefined;
    this.finished += 1;
    const rule = `${count} ${age}`;
    if (rule === this.last.rule) {
      const isLate =
        Date.now() - this.last.atMs >= Math.min(INTERVAL_MS, (age ?? 60) * 1000 * SLACK);
      const isOver = !isBusy && count > 0 && this.finished > count * SLACK;
      if (!isLate && !isOver && !this.holdsBack) return undefined;
      if (this.planned) return this.planned;
    }
    this.last = { atMs: Date.now(), rule };
    const round = this.running.then(() => {
      const { finished } = this;
      [this.planned, this.finished, this.isBehind] = [null, 0, false];
      return this.removeExcess(keep, Math.max(finished, 1));
    });
    this.running = round.catch(() => undefined);
    return (this.planned = round);
  }

  private async removeExcess({ count = -1, age, limit }: Keep, finished: number): Promise<void> {
    const { namespace, keys, state } = this;
    const all = below(keys.index(state));
    const oldest = async (span: typeof all, most: number): Promise<string[]> => {
      const options = { keysOnly: true, limit: Math.min(most, MOST_REMOVED) };
      const entries = await namespace.scan(span, options).toArray();
      this.isBehind ||= entries.length === MOST_REMOVED;
      return entries.map(({ key }) => key);
    };
    const expire = async (places: string[]): Promise<void> => {
      const tasks = places.map((place) => ({ type: 'expire', queue: keys.name, place }) as const);
      while (tasks.length > 0) await this.perform(tasks.splice(0, AT_ONCE));
    };
    if (age !== undefined) {
      const span = keys.before(state, Date.now() - age * 1000 + 1);
      await expire(await oldest(span, (limit || MOST_REMOVED) * finished));
    }
    if (count <= 0) return;
    const excess = (await namespace.count(all)) - count;
    const places = excess > 0 ? await oldest(all, excess) : [];
    if (places.length === 0) return;
    // Another process may have removed jobs since the count, so only this one decides.
    const newer = await namespace.count({ ...all, start: `${places.at(-1)}\0` });
    await expire(places.slice(0, Math.max(places.length - Math.max(count - newer, 0), 0)));
  }
}
