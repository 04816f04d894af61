import { once } from 'node:events';

import type { IQueueBackend, JobJson, ParentKeyOpts, StreamReadRaw } from 'bullmq';

import { Code } from '../../../core/common/codes.js';
import { KvsError } from '../../../runtime/kvs-error.js';
import type { ScanOptions } from '../../index.js';
import { add, type Added, newJob, objectionTo } from './adding.js';
import { needNumber } from './arguments.js';
import { Reserve } from './batcher.js';
import { performAtOnce } from './bulk.js';
import {
  hasCode,
  isOutOfSpace,
  isOversized,
  notMet,
  refusal,
  Refusal,
  tooLarge,
} from './errors.js';
import { Events } from './events.js';
import { Finishing } from './finishing.js';
import type { Dependency } from './flows.js';
import {
  checkedSize,
  emit,
  isLocked,
  isPrioritized,
  type Job,
  keysOfJob,
  placeOf,
  readJob,
} from './jobs.js';
import { below, type Keys, type Span } from './keys.js';
import { asTexts } from './queries.js';
import { isScheduled } from './schedulers.js';
import { mayDiscard, type PlaceTaskType, type Task, type TaskResult } from './tasks.js';
import { OWN_WRITES, type OwnWrites, type Transaction } from './transaction.js';
import { parsed } from './values.js';

type AddTask = Extract<Task, { type: 'add' }>;

interface NewEntry {
  readonly job: JobJson;
  readonly jobId: string;
  readonly parentKeyOpts?: ParentKeyOpts | undefined;
  /** The qualified name of its queue. Default: that of the backend. */
  readonly queue?: string;
}

/** Ends a removal whose job, or one of its descendants, is locked. */
const LOCKED = new Error('the job, or one of its descendants, is locked by a worker');

function refusalOf(code: number, { id, parentKey = '' }: Job): Error {
  return refusal(code, id, 'addJob', { parentKey });
}

/** BullMQ's backend. This class has the methods that add and remove jobs, and the events. */
export class Backend extends Finishing implements IQueueBackend {
  private events: Events | undefined;
  /** The revision at which a listener began. */
  private began: Promise<number> | undefined;

  forQueue(name: string, prefix = this.settings.prefix): IQueueBackend {
    return new Backend(this.store, name, { ...(prefix && { prefix }) }, false);
  }

  async addJob(json: JobJson, jobId: string, parentKeyOpts?: ParentKeyOpts): Promise<string> {
    if (OWN_WRITES in json.opts) return (await this.addJobs([{ job: json, jobId }]))[0]!;
    const addition = { job: newJob(json, jobId), isParent: parentKeyOpts?.addToWaitingChildren };
    const bytes = checkedSize(this.queue, addition.job);
    const added = await this.run((tx) => add(tx, this.queue, addition), { bytes });
    if ('code' in added) throw refusalOf(added.code, addition.job);
    return added.id;
  }

  async addJobs(
    entries: NewEntry[],
    onAdded?: (index: number, id: string) => void,
  ): Promise<string[]> {
    const results = await this.addAll(entries, true);
    const ids = results.flatMap((added, at) => {
      if ('code' in added) return [];
      onAdded?.(at, added.id);
      return [added.id];
    });
    if (ids.length === entries.length) return ids;
    const count = entries.length - ids.length;
    const why =
      `${count} jobs were not added, because their parent jobs changed during the call; ` +
      'all other jobs were added';
    const hint = 'add the remaining jobs with another parent';
    throw new KvsError('CONFLICT', why, hint, { outcome: 'unknown' });
  }

  /** As in Redis, a node whose parent is missing gets a code, and does not stop the others. */
  async addFlow(
    nodes: Parameters<IQueueBackend['addFlow']>[0],
  ): Promise<[Error | null, string | number][]> {
    const entries = nodes.map(({ jobData: job, prefix, queueName, ...rest }) => {
      return { ...rest, job, queue: `${prefix}:${queueName}` };
    });
    const results = await this.addAll(entries, false);
    return results.map((added) => [null, 'code' in added ? added.code : added.id]);
  }

  /** Returns 0 if the job or a descendant is locked, and otherwise 1. */
  async remove(id: string, withChildren: boolean): Promise<number> {
    const { queue } = this;
    const root = {
      type: 'remove',
      queue: queue.name,
      id,
      isDescendant: false,
      isGentle: false,
    } as const;
    const check = async (tx: Transaction, task: Task): Promise<void> => {
      const keys = queue.of(task.queue);
      const job = task.type === 'remove' ? await readJob(tx, keys, task.id) : null;
      if (job && task === root && (await isScheduled(tx, keys, job))) {
        throw refusal(Refusal.JobBelongsToJobScheduler, id, 'removeJob');
      }
      if (job && (await isLocked(tx, job))) throw LOCKED;
    };
    const descendants = withChildren ? this.descendants(queue, id, false) : [];
    async function* tasks(): AsyncGenerator<Task> {
      yield root;
      yield* descendants;
    }
    try {
      await this.waitUntilSettled();
      await this.perform(tasks(), { check });
      return 1;
    } catch (error) {
      if (error === LOCKED) return 0;
      throw error;
    }
  }

  async removeUnprocessedChildren(id: string): Promise<void> {
    await this.waitUntilSettled();
    await this.perform(this.descendants(this.queue, id, true, false));
  }

  async drain(withDelayed: boolean): Promise<void> {
    // This is the order of Redis, which decides that of the parents in other queues.
    const types = ['wait', ...(withDelayed ? ['delayed'] : []), 'prioritized'];
    const spans = types.map((type) => this.queue.ofType(type));
    await this.waitUntilSettled();
    await this.discard(() => this.tasksOn('discard', spans));
  }

  /** Retries all jobs, so BullMQ need not call again. */
  async retryFinishedJobs(
    state: 'completed' | 'failed' = 'failed',
    _count?: number,
    untilMs = Date.now(),
  ): Promise<number> {
    const span = this.queue.before(state, needNumber('timestamp', untilMs) + 1);
    await this.waitUntilSettled();
    await this.perform(this.tasksOn('retry', [span]));
    return 0;
  }

  /** Promotes all jobs, so BullMQ need not call again. */
  async promoteJobs(): Promise<number> {
    await this.waitUntilSettled();
    await this.perform(this.tasksOn('promote', [this.queue.ofType('delayed')]));
    return 0;
  }

  async cleanJobsByState(state: string, untilMs: number, limit = 0): Promise<string[]> {
    needNumber('grace', untilMs);
    await this.waitUntilSettled();
    const tasks: Task[] = [];
    for await (const task of this.oldJobs(state, untilMs, limit || Infinity)) tasks.push(task);
    // Redis passes its lists from the last job to the first.
    if (state === 'wait' || state === 'active') tasks.reverse();
    const ids = (await this.discard(() => tasks)).filter((id) => typeof id === 'string');
    await this.runInReserve((tx) => emit(tx, this.queue, 'cleaned', { count: ids.length }));
    return ids;
  }

  /** Deletes all keys of the queue in one step. BullMQ has paused it before. */
  async obliterate({ force }: { force: boolean }): Promise<number> {
    const [active] = await this.getCounts(['active']);
    if (active! > 0 && !force) {
      const hint = 'wait for the jobs, or pass `force: true`';
      throw KvsError.ofCode(Code.Conflict, 'Cannot obliterate queue with active jobs', hint);
    }
    const atCommit = (tx: Transaction): void => tx.clear(below(this.queue.all));
    await this.perform(this.childrenOfOtherQueues(), { atCommit });
    return 0;
  }

  /** A record and its index always change together, so there are no orphans. */
  async removeOrphanedJobs(): Promise<number> {
    return 0;
  }

  async removeDeprecatedPriorityKey(): Promise<number> {
    return 0;
  }

  /** A `QueueEvents` calls this when it begins to listen. */
  async setName(name: string): Promise<void> {
    this.list(name);
    this.began ??= this.read((namespace) => namespace.revision(), this.blocking.signal);
    await this.began.catch((error: unknown) => {
      this.began = undefined;
      if (!this.blocking.signal.aborted) throw error;
    });
  }

  override async waitUntilReady(): Promise<void> {
    await super.waitUntilReady();
    await this.began;
  }

  async readEvents(id: string): Promise<StreamReadRaw> {
    const { signal } = this.blocking;
    // BullMQ calls again at once, also after `disconnect`.
    if (signal.aborted && !this.closing) await once(this.open.signal, 'abort');
    if (signal.aborted) return null;
    const onGap = (error: Error): void => void this.emit('error', error);
    const events = (this.events ??= new Events(this.store.namespace, this.queue.events, onGap));
    const first = (): Promise<number> => (this.began ??= this.store.namespace.revision());
    return this.read(
      async () => events.after(id === '$' ? `${await first()}` : String(id), signal),
      signal,
    );
  }

  /** Returns an empty id, which BullMQ does not use. */
  async publishEvent({ event, ...fields }: Record<string, string | number>): Promise<string> {
    const texts = asTexts(fields);
    const bytes = JSON.stringify(texts).length;
    await this.run((tx) => emit(tx, this.queue, String(event), texts), { bytes });
    return '';
  }

  /** Events are bounded by the history of the namespace, which all its queues share. */
  async trimEvents(): Promise<number> {
    return 0;
  }

  /** Adds all jobs or none. `isStrict`: a job whose parent objects refuses the whole call. */
  private async addAll(entries: readonly NewEntry[], isStrict: boolean): Promise<Added[]> {
    const { queue } = this;
    const last = new Map(entries.map(({ job }, at) => [job.parentKey, at]));
    const held = new Set<string | undefined>([undefined]);
    const own = new Set<OwnWrites>();
    let bytes = 0;
    const tasks = entries.map((entry, at): AddTask => {
      const job = newJob(entry.job, entry.jobId);
      const keys = queue.of(entry.queue ?? queue.name);
      bytes += checkedSize(keys, job);
      if (OWN_WRITES in job.opts) own.add(job.opts[OWN_WRITES] as OwnWrites);
      // The application may use the options of the returned job again.
      Reflect.deleteProperty(job.opts, OWN_WRITES);
      const [isFirst, isLast] = [!held.has(job.parentKey), last.get(job.parentKey) === at];
      held.add(job.parentKey);
      const hold = !job.parent || isFirst === isLast ? undefined : isFirst ? 1 : -1;
      const isParent = entry.parentKeyOpts?.addToWaitingChildren;
      return { type: 'add', queue: keys.name, job, isParent, hold };
    });
    if (own.size > 0) return this.addWith([...own], tasks, bytes);
    const check = async (tx: Transaction, task: Task): Promise<void> => {
      const { job } = task as AddTask;
      const code = await objectionTo(tx, queue, job);
      if (code !== 0) throw refusalOf(code, job);
    };
    return (await this.perform(tasks, isStrict && held.size > 1 ? { check } : {})) as Added[];
  }

  /** Adds jobs in one transaction with the application's writes. */
  private async addWith(own: OwnWrites[], tasks: AddTask[], bytes: number): Promise<Added[]> {
    const writes = { if: own.flatMap((one) => one.if ?? []), do: own.flatMap((one) => one.do) };
    const operation = async (tx: Transaction): Promise<Added[]> => {
      await tx.include(writes);
      const results = (await performAtOnce(tx, this.queue, tasks)) as Added[];
      for (const [at, added] of results.entries()) {
        if ('code' in added) throw refusalOf(added.code, tasks[at]!.job);
        if (!added.isNew) throw notMet(`the job is a duplicate of job ${added.id}`);
      }
      return results;
    };
    try {
      return await this.run(operation, { bytes });
    } catch (error) {
      if (!isOversized(error)) throw error;
      const what =
        `${tasks.length} jobs and the keys written with them do not fit into one transaction ` +
        `(${error.message})`;
      throw tooLarge(what, 'add only one job with these writes, and let that job add the others');
    }
  }

  /** Waits for the earlier changes, so that the scans of a bulk operation see them. */
  private waitUntilSettled(): Promise<void> {
    return this.read(async () => undefined);
  }

  /**
   * Yields the entries of a span. While space is short, the history can end during a long scan. The
   * scan then continues at the newest revision, which suffices because each task checks its job.
   */
  private async *scan(
    span: Span,
    options: Pick<ScanOptions, 'keysOnly' | 'reverse'> = {},
  ): AsyncGenerator<{ readonly key: string; readonly value?: string }> {
    for (let { start, end } = span; ;) {
      try {
        for await (const entry of this.store.namespace.scan({ start, end }, options)) {
          yield entry;
          if (options.reverse) end = entry.key;
          else start = `${entry.key}\0`;
        }
        return;
      } catch (error) {
        if (!hasCode(error, 'COMPACTED')) throw error;
      }
    }
  }

  /** Yields a task for each job in some parts of the indexes. Ordinary jobs come last to first. */
  private async *tasksOn(type: PlaceTaskType, spans: readonly Span[]): AsyncGenerator<Task> {
    const { queue } = this;
    for (const span of spans) {
      const options = { keysOnly: true, reverse: span.start === queue.waiting };
      for await (const { key } of this.scan(span, options)) {
        yield { type, queue: queue.name, place: key };
      }
    }
  }

  /**
   * Discards all jobs or none. If the space is too short to store their list, it discards one after
   * the other, because nothing else could free that space.
   */
  private async discard(tasks: () => Task[] | AsyncIterable<Task>): Promise<TaskResult[]> {
    try {
      return await this.perform(tasks());
    } catch (error) {
      if (!isOutOfSpace(error)) throw error;
    }
    const results: TaskResult[] = [];
    for await (const page of pagesOf(tasks())) {
      results.push(...(await Promise.all(page.map((task) => this.perform([task])))).flat());
    }
    return results;
  }

  /** Yields the removal of the descendants of a job, each parent before its children. */
  private async *descendants(
    keys: Keys,
    id: string,
    isGentle: boolean,
    isDescendant = true,
  ): AsyncGenerator<Task> {
    const { namespace } = this.store;
    const hasChildren = async ({ queue, id: child }: Dependency): Promise<boolean> => {
      const prefix = keys.of(queue).children(child);
      return (await namespace.scan({ prefix }, { keysOnly: true, limit: 1 }).toArray()).length > 0;
    };
    for await (const page of pagesOf(this.scan(below(keys.children(id))))) {
      const children = page
        .map(({ value }) => parsed<Dependency>(value!))
        .filter(({ status }) => !isGentle || status === 'unprocessed');
      const areParents = await Promise.all(children.map(hasChildren));
      for (const [at, { queue, id: child }] of children.entries()) {
        yield { type: 'remove', queue, id: child, isDescendant, isGentle };
        if (areParents[at]) yield* this.descendants(keys.of(queue), child, isGentle);
      }
    }
  }

  /** Yields the removal of the first `limit` jobs of a state that have not changed since a time. */
  private async *oldJobs(state: string, untilMs: number, limit: number): AsyncGenerator<Task> {
    const { queue, store } = this;
    const span =
      state === 'completed' || state === 'failed'
        ? queue.before(state, untilMs + 1)
        : queue.ofType(state);
    const isOld = async (tx: Transaction, place: string): Promise<boolean> => {
      const job = await readJob(tx, queue, queue.idIn(place));
      if (job === null || placeOf(queue, job) !== place) return false;
      const ms = job.finishedOn ?? (isPrioritized(job) ? null : job.processedOn) ?? job.timestamp;
      return ms <= untilMs && mayDiscard(tx, queue, job);
    };
    let left = limit;
    for await (const page of pagesOf(this.scan(span, { keysOnly: true }))) {
      const areOld = await Promise.all(
        page.map(({ key }) => {
          const keys = keysOfJob(queue, queue.idIn(key));
          return store.producers.run((tx) => isOld(tx, key), { keys, reserve: Reserve.Removal });
        }),
      );
      for (const { key } of page.filter((_, at) => areOld[at])) {
        yield { type: 'discard', queue: queue.name, place: key };
        if (--left <= 0) return;
      }
    }
  }

  private async *childrenOfOtherQueues(): AsyncGenerator<Task> {
    const { queue } = this;
    for await (const { value } of this.scan(below(queue.jobs))) {
      const { id, parent, state } = parsed<Job>(value!);
      if (!parent || parent.queueKey === queue.name || state === 'completed') continue;
      yield { type: 'detach', queue: queue.name, child: { id, parent } };
    }
  }
}

/** Yields lists of up to 100 elements. */
async function* pagesOf<T>(elements: Iterable<T> | AsyncIterable<T>): AsyncGenerator<T[]> {
  let page: T[] = [];
  for await (const element of elements) {
    if (page.push(element) < 100) continue;
    yield page;
    page = [];
  }
  if (page.length > 0) yield page;
}
