import type { DependenciesOpts, IQueueBackend, JobJson, JobState, JobType } from 'bullmq';

import { numberIn } from './arguments.js';
import type { Dependency } from './flows.js';
import {
  asJson,
  byAge,
  type ChildStatus,
  type Claim,
  isPrioritized,
  type Job,
  keysOfJob,
  withClaim,
} from './jobs.js';
import { below, type Keys, padded, PRIORITY_DIGITS, type Span } from './keys.js';
import { Lifecycle } from './lifecycle.js';
import { type Config, limitedMs, type Metrics } from './limits.js';
import type { Holder } from './removal.js';
import type { Scheduler } from './schedulers.js';
import { parsed } from './values.js';

type Answer<Method extends 'getDependencies' | 'paginate'> = Awaited<
  ReturnType<IQueueBackend[Method]>
>;

const CURSORS = {
  processed: 'nextProcessedCursor',
  unprocessed: 'nextUnprocessedCursor',
  ignored: 'nextIgnoredCursor',
  failed: 'nextFailedCursor',
} as const;
const DEPENDENCIES_IN_PAGE = 20;

/**
 * Returns the bounds for `slice` of a range as in Redis: inclusive, negative from the end, and
 * perhaps given as text.
 */
function boundsOf(length: number, first: number, last: number): [number, number] {
  const [start, end] = [Number(first), Number(last)];
  const from = start < 0 ? Math.max(length + start, 0) : start;
  return [from, Math.max(from, Math.min(end < 0 ? length + end + 1 : end + 1, length))];
}

function sliced<T>(list: readonly T[], start: number, end: number): T[] {
  return list.slice(...boundsOf(list.length, start, end));
}

/** Returns the fields that have a value, as text. */
export function asTexts(fields: object): Record<string, string> {
  const given = Object.entries(fields).filter(([, value]) => (value ?? null) !== null);
  return Object.fromEntries(given.map(([name, value]) => [name, String(value)]));
}

/** The methods that only read. */
export class Queries extends Lifecycle {
  async getJobData(id: string): Promise<JobJson | undefined> {
    const job = await this.job(id);
    return job ? asJson(job) : undefined;
  }

  async getState(id: string): Promise<JobState | 'unknown'> {
    const job = await this.job(id);
    return job && isPrioritized(job) ? 'prioritized' : (job?.state ?? 'unknown');
  }

  async isJobInState(state: string, id: string): Promise<boolean> {
    return (await this.getState(id)) === (state === 'wait' ? 'waiting' : state);
  }

  async isFinished(id: string, withValue = false): Promise<number | [number, string]> {
    const job = await this.job(id);
    let answer: [number, string] = [0, ''];
    if (job === null) answer = [-1, `Missing key for job ${this.toKey(id)}. isFinished`];
    else if (job.state === 'completed') answer = [1, job.returnvalue ?? 'null'];
    else if (job.state === 'failed') answer = [2, job.failedReason ?? ''];
    return withValue ? answer : answer[0];
  }

  async getJobLogs(
    id: string,
    start: number,
    end: number,
    asc: boolean,
  ): Promise<{ logs: string[]; count: number }> {
    const { first = 0, next = 0 } = (await this.job(id))?.log ?? {};
    const [from, to] = boundsOf(next - first, start, end);
    const row = (at: number): string => this.queue.logRow(id, asc ? first + at : next - at);
    const span = asc ? { start: row(from), end: row(to) } : { start: row(to), end: row(from) };
    const rows = await this.read(async (namespace) =>
      from === to ? [] : namespace.scan(span, { reverse: !asc }).toArray(),
    );
    return { logs: rows.map(({ value }) => parsed<string>(value)), count: next - first };
  }

  async getDeduplicationJobId(id: string): Promise<string | null> {
    return (await this.value<Holder>(this.queue.deduplication(id)))?.id ?? null;
  }

  getCounts(types: JobType[], delayedBeforeMs?: number): Promise<number[]> {
    const { queue } = this;
    const spanOf = (type: string): Span => {
      if (type === 'repeat') return below(queue.scheduler(''));
      const isCut = type === 'delayed' && delayedBeforeMs !== undefined;
      return isCut ? queue.before(type, delayedBeforeMs) : queue.ofType(type);
    };
    return this.counts(types.map(spanOf));
  }

  getCountsPerPriority(priorities: number[]): Promise<number[]> {
    const keyOf = (priority: number) => this.queue.waiting + padded(priority, PRIORITY_DIGITS);
    return this.counts(priorities.map((one) => ({ start: keyOf(one), end: `${keyOf(one)}:` })));
  }

  getRanges(types: JobType[], start = 0, end = -1, asc = false): Promise<[string][]> {
    const idsOf = async (type: string): Promise<string[]> => {
      const limit = start >= 0 && end >= 0 && end < 2 ** 31 ? Number(end) + 1 : undefined;
      const all = await (type === 'active' ? this.activeIds(asc) : this.ids(type, asc, limit));
      const ids = sliced(all, start, end);
      // BullMQ reverses the types that Redis keeps in lists.
      return asc && ['wait', 'waiting', 'active'].includes(type) ? ids.toReversed() : ids;
    };
    return Promise.all(types.map(idsOf)) as Promise<[string][]>;
  }

  async isMaxed(): Promise<boolean> {
    const { concurrency }: Config = await this.getQueueMeta();
    return Boolean(concurrency) && (await this.getCounts(['active']))[0]! >= Number(concurrency);
  }

  getRateLimitTtl(most?: number): Promise<number> {
    return this.run(async (tx) => {
      const limit = Number(most) || numberIn((await tx.get<Config>(this.queue.config))?.max);
      // Without a limit, BullMQ expects the answer of Redis for a key that does not exist.
      return (await limitedMs(tx, this.queue, limit ?? 1)) || (limit === undefined ? -2 : 0);
    });
  }

  async getMetrics(state: string, start = 0, end = -1): Promise<[string[], string[], number]> {
    const keys = this.queue.metrics(state);
    const { points = [], atMs = 0, count = 0 } = (await this.value<Metrics>(keys.points)) ?? {};
    const total = (await this.value<number>(keys.count)) ?? 0;
    return [
      [total, atMs, count].map(String),
      sliced(points, start, end).map(String),
      points.length,
    ];
  }

  async getClientList(): Promise<string[]> {
    const clients = await this.entries<string>(this.queue.clients);
    return [clients.map(([id, name]) => `id=${id} name=${name}`).join('\n')];
  }

  async getQueueMeta(): Promise<Record<string, string>> {
    return (await this.value<Record<string, string>>(this.queue.config)) ?? {};
  }

  async getQueueMetaFields(names: string[]): Promise<(string | null)[]> {
    const config = await this.getQueueMeta();
    return names.map((name) => config[name] ?? null);
  }

  async getQueueMetaField(name: string): Promise<string | null> {
    return (await this.getQueueMeta())[name] ?? null;
  }

  async hasQueueMetaField(name: string): Promise<boolean> {
    return (await this.getQueueMetaField(name)) !== null;
  }

  async getDependencyCounts(id: string, statuses: string[]): Promise<number[]> {
    const { children = {} } = (await this.job(id)) ?? {};
    return statuses.map((status) => children[status as ChildStatus] ?? 0);
  }

  async getDependencies(id: string, pages: DependenciesOpts): Promise<Answer<'getDependencies'>> {
    const all = await this.dependencies(id);
    const statuses = Object.keys(CURSORS) as ChildStatus[];
    const paged = statuses.filter((status) => pages[status]);
    const answer: Record<string, unknown> = {};
    for (const status of paged.length > 0 ? paged : statuses) {
      const page = pages[status] ?? { count: Infinity };
      const [cursor, count] = [
        Number(page.cursor ?? 0),
        Number(page.count ?? DEPENDENCIES_IN_PAGE),
      ];
      const found = all.filter(([, one]) => one.status === status);
      const shown = found.slice(cursor, cursor + count);
      const valueOf = ({ value }: Dependency): unknown =>
        status === 'processed' ? JSON.parse(value ?? 'null') : value;
      answer[status] = ['processed', 'ignored'].includes(status)
        ? Object.fromEntries(shown.map(([key, one]) => [key, valueOf(one)]))
        : shown.map(([key]) => key);
      if (pages[status])
        answer[CURSORS[status]] = cursor + count < found.length ? cursor + count : 0;
    }
    return answer;
  }

  getProcessedChildrenValues(id: string): Promise<Record<string, string>> {
    return this.childValues(id, 'processed');
  }

  getIgnoredChildrenFailures(id: string): Promise<Record<string, string>> {
    return this.childValues(id, 'ignored');
  }

  /** `key` is what `toKey` returns for `ID:processed` or `ID:dependencies`. */
  async paginate(
    key: string,
    { start, end, fetchJobs }: { start: number; end: number; fetchJobs?: boolean },
  ): Promise<Answer<'paginate'>> {
    const id = key.slice(this.toKey('').length, key.lastIndexOf(':'));
    const wanted = key.endsWith(':processed') ? 'processed' : 'unprocessed';
    const all = (await this.dependencies(id)).filter(([, { status }]) => status === wanted);
    const page = sliced(all, start, end);
    const items = page.map(([child, { value }]) => {
      return value === undefined ? { id: child } : { id: child, v: JSON.parse(value) as unknown };
    });
    const found = await Promise.all(
      (fetchJobs ? page : []).map(([, child]) => this.job(child.id, this.queue.of(child.queue))),
    );
    const jobs = found.flatMap((job) => (job ? [asJson(job)] : []));
    return { cursor: '0', items, total: all.length, jobs };
  }

  async getJobSchedulerData(id: string): Promise<Record<string, string>> {
    return asTexts((await this.value<Scheduler>(this.queue.scheduler(id))) ?? {});
  }

  async getJobScheduler(id: string): Promise<[string[] | null, string | null]> {
    const { next, ...fields } = await this.getJobSchedulerData(id);
    return next === undefined ? [null, null] : [Object.entries(fields).flat(), next];
  }

  async isJobScheduler(id: string): Promise<boolean> {
    return (await this.value(this.queue.scheduler(id))) !== null;
  }

  getJobSchedulersCount(): Promise<number> {
    return this.read((namespace) => namespace.count({ prefix: this.queue.scheduler('') }));
  }

  async getJobSchedulersRange(start: number, end: number, asc: boolean): Promise<string[]> {
    const all = await this.entries<Scheduler>(this.queue.scheduler(''));
    const sorted = all.toSorted(([, one], [, other]) => one.next - other.next);
    const page = sliced(asc ? sorted : sorted.toReversed(), start, end);
    return page.flatMap(([id, { next }]) => [id, String(next)]);
  }

  protected async job(id: string, keys: Keys = this.queue): Promise<Job | null> {
    const [job, claim] = await this.read((namespace) => namespace.getr(keysOfJob(keys, id)));
    if (!job) return null;
    return withClaim(parsed<Job>(job.value), JSON.parse(claim?.value ?? 'null') as Claim);
  }

  /** Returns the children of a job, each with its key in BullMQ. */
  protected dependencies(id: string): Promise<[string, Dependency][]> {
    return this.entries<Dependency>(this.queue.children(id));
  }

  private async childValues(id: string, status: ChildStatus): Promise<Record<string, string>> {
    const found = (await this.dependencies(id)).filter(([, one]) => one.status === status);
    return Object.fromEntries(found.map(([key, { value = '' }]) => [key, value]));
  }

  /** Counts at one revision, so that a job that moves is counted once. */
  private counts(spans: readonly Span[]): Promise<number[]> {
    return this.read(async (namespace) => {
      const at = spans.length > 1 ? await namespace.revision() : undefined;
      return Promise.all(spans.map((span) => namespace.count(span, { at })));
    });
  }

  private async ids(type: string, asc: boolean, limit: number | undefined): Promise<string[]> {
    const { queue } = this;
    const options = { keysOnly: true, reverse: !asc, limit };
    const found = await this.read((all) => all.scan(queue.ofType(type), options).toArray());
    return found.map(({ key }) => queue.idIn(key));
  }

  private async activeIds(asc: boolean): Promise<string[]> {
    const ids = (await this.entries<Claim>(this.queue.active))
      .toSorted(([, one], [, other]) => byAge(one, other))
      .map(([id]) => id);
    return asc ? ids : ids.toReversed();
  }
}
