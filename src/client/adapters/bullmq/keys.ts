// The layout of the keys, below the option `prefix`. values.ts has the form of values.
// See docs/decisions/0053.
//
// queue/NAME/                   NAME is BullMQ's `PREFIX:QUEUE`, with `/` and `%` escaped
//   job/ID                      the record of a job, which names its place in one index
//   next/active/ID              the claim of a running job; its record still says `waiting`
//   next/config                 paused, global concurrency and rate limit, BullMQ's version
//   next/delayed/POSITION/ID    index, by due time
//   next/waiting/POSITION/ID    index, by priority and then by a number of `counter/order`
//   completed/POSITION/ID       index, by time; so are failed/ and waiting-children/
//   child/ID/CHILD              the status and the result of a child of the job ID
//   log/ID/NUMBER               one row of a job's log
//   deduplication/ID            the job that holds a deduplication id; may have a time to live
//   kept/ID                     the job that `keepLastIfActive` has kept, once that key lacks it
//   scheduler/ID                a job scheduler
//   counter/{id,order,turn}     the last job id, position in the queue, and turn of a worker
//   limit/{window,count}        the rate limit: a key with a time to live, and the jobs in it
//   metrics/STATE{,/count}      finished jobs for each minute, and their total
//   events                      the events of the last commit; its history is the stream
// client/NAME/ID                a worker or a listener, with a time to live
// lock/ID                       exists while the claims that name it are locked
// receipt/ID                    the last commit of a batcher, with a time to live
// staged/                       changes that need several transactions: see bulk.ts
//
// The keys below next/ are neighbours so that one watch covers all that an idle worker waits for.

/** The keys from `start` on and before `end`. */
export interface Span {
  readonly start: string;
  readonly end: string;
}

/** The states that have an index. */
export type Indexed = 'waiting' | 'delayed' | 'waiting-children' | 'completed' | 'failed';

/** Digits of a position in an index. It begins with a priority or with a time. */
export const POSITION_DIGITS = 24;
export const PRIORITY_DIGITS = 7;
export const TIME_DIGITS = 15;

/** Returns a number with leading zeros, limited to what the digits can express. */
export function padded(number: number, digits: number): string {
  const most = Math.min(10 ** digits - 1, Number.MAX_SAFE_INTEGER);
  return String(Math.min(Math.max(Math.floor(number) || 0, 0), most)).padStart(digits, '0');
}

/** Returns the keys that begin with a prefix, which must end with `/`. */
export function below(prefix: string): Span {
  return { start: prefix, end: `${prefix.slice(0, -1)}0` };
}

/** Programs also pass numbers as ids. */
function escaped(name: string): string {
  return String(name).replaceAll('%', '%25').replaceAll('/', '%2F');
}

/** The keys of one queue. */
export class Keys {
  readonly all: string;
  readonly active: string;
  readonly config: string;
  readonly events: string;
  readonly jobs: string;
  readonly waiting: string;

  constructor(
    readonly root: string,
    /** BullMQ's qualified name of the queue. */
    readonly name: string,
  ) {
    this.all = `${root}queue/${escaped(name)}/`;
    this.active = `${this.all}next/active/`;
    this.config = `${this.all}next/config`;
    this.events = `${this.all}events`;
    this.jobs = `${this.all}job/`;
    this.waiting = this.index('waiting');
  }

  /** Returns the keys of the queue with this qualified name. */
  of(name: string): Keys {
    return name === this.name ? this : new Keys(this.root, name);
  }

  job(id: string): string {
    return this.jobs + id;
  }

  claim(id: string): string {
    return this.active + id;
  }

  index(state: Indexed): string {
    return `${this.all}${state === 'waiting' || state === 'delayed' ? 'next/' : ''}${state}/`;
  }

  /** Returns the part of an index by time that is before `endMs`. */
  before(state: Indexed, endMs: number): Span {
    const start = this.index(state);
    return { start, end: start + padded(endMs, TIME_DIGITS) };
  }

  /** Returns the jobs of one of BullMQ's types, such as `wait`. Other types have no jobs. */
  ofType(type: string): Span {
    const prioritized = this.waiting + padded(1, PRIORITY_DIGITS);
    if (type === 'wait' || type === 'waiting') return { start: this.waiting, end: prioritized };
    if (type === 'prioritized') return { ...below(this.waiting), start: prioritized };
    if (type === 'active') return below(this.active);
    const isIndexed = ['delayed', 'waiting-children', 'completed', 'failed'].includes(type);
    return below(isIndexed ? this.index(type as Indexed) : `${this.all}none/`);
  }

  /** Returns the job id in the key of an index or of a claim. */
  idIn(key: string): string {
    if (key.startsWith(this.active)) return key.slice(this.active.length);
    const position = key.indexOf('/', this.all.length + 'next/'.length) + 1;
    return key.slice(position + POSITION_DIGITS + 1);
  }

  /** Returns the keys whose changes can give work to an idle worker. */
  wakers(isBlocked: boolean): Span {
    if (isBlocked) return { start: this.active, end: this.waiting };
    return { start: this.config, end: below(this.waiting).end };
  }

  children(id: string): string {
    return `${this.all}child/${escaped(id)}/`;
  }

  log(id: string): string {
    return `${this.all}log/${escaped(id)}/`;
  }

  logRow(id: string, row: number): string {
    return this.log(id) + padded(row, 16);
  }

  deduplication(id: string): string {
    return `${this.all}deduplication/${id}`;
  }

  kept(deduplicationId: string): string {
    return `${this.all}kept/${deduplicationId}`;
  }

  scheduler(id: string): string {
    return `${this.all}scheduler/${id}`;
  }

  counter(name: 'id' | 'order' | 'turn'): string {
    return `${this.all}counter/${name}`;
  }

  limit(part: 'window' | 'count'): string {
    return `${this.all}limit/${part}`;
  }

  metrics(state: string): { readonly points: string; readonly count: string } {
    return { points: `${this.all}metrics/${state}`, count: `${this.all}metrics/${state}/count` };
  }

  get clients(): string {
    return `${this.root}client/${escaped(this.name)}/`;
  }
}
