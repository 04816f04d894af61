import type { Ordinal } from '../common/ids.js';
import { STEPS } from '../common/session-context.js';
import { covers, including, joined, NOTHING_SEEN, type Vector } from '../common/version-vector.js';
import type { Cutoff } from '../protocol/causal-change.js';
import type { CausalRecord } from '../protocol/causal-record.js';
import { SKEW_MS } from '../protocol/server-clocks.js';
import type { ServerContext } from '../protocol/server-context.js';

/** Most cutoffs of a list. Each step of the clocks back adds one; the oldest is dropped first. */
const MOST_CUTOFFS = 16;
const SKEW = SKEW_MS * STEPS;

interface Callbacks {
  /** For each server, the highest number that it is known to have used. */
  used(): Vector;
  /** True if this process has received the cutoffs of that server. */
  hasReceived(server: Ordinal): boolean;
  log(cutoffs: readonly Cutoff[]): void;
}

/**
 * Keeps expired causal values expired when wall clocks go back (TTL, docs/decisions/0010). A
 * `Cutoff` applies only to the writes that existed at its time, so later writes count by the new
 * clocks.
 *
 * Invariants: a cutoff has a time that two clocks confirmed, plus monotonic time. A server reports
 * a value as expired only when a cutoff that ends it is durable, unless the session knew it.
 */
export class Cutoffs {
  /** All writes that are known to exist. */
  private numbers = NOTHING_SEEN;
  /** The latest one of this server. Its time, like those of `ahead`, is minus the monotonic one. */
  private own: Cutoff = { time: -Infinity, numbers: NOTHING_SEEN };
  /** Earlier ones and those of other servers, as far as they are ahead of the clocks. */
  private ahead: readonly Cutoff[] = [];
  /** The cutoffs by which reads have found values expired. Their times stand still. */
  shown: readonly Cutoff[];
  private durable: readonly Cutoff[];
  /** Answers that wait for the next record of the log, and for those under way by their number. */
  private answers: (() => void)[] = [];
  private readonly logged = new Map<number, () => void>();
  private records = 0;

  constructor(
    private readonly host: Pick<ServerContext, 'clocks' | 'now' | 'outbox' | 'self' | 'view'>,
    recovered: readonly Cutoff[],
    private readonly callbacks: Callbacks,
  ) {
    this.shown = this.durable = recovered;
    this.merge(recovered);
  }

  /** The cutoffs for other servers and for a checkpoint, with their present times. */
  get running(): Cutoff[] {
    return [...this.ahead, this.own]
      .map(({ time, numbers }) => ({ time: time + this.now, numbers }))
      .filter(({ time, numbers }) => time > 0 && numbers.size > 0);
  }

  /** False while another server may have a cutoff from the time in which this one was down. */
  get hasAll(): boolean {
    const { view, self } = this.host;
    return Array.from(view.members).every(([server, { givenUp, emptied }]) => {
      const isGone = givenUp > 0 || emptied !== undefined;
      return server === self || isGone || this.callbacks.hasReceived(server);
    });
  }

  private get now(): number {
    return Math.floor(this.host.now * STEPS);
  }

  private get time(): number {
    return Math.floor(this.host.clocks.wallMs * STEPS);
  }

  /** Returns the latest time that is known to have passed since the write was accepted. */
  timeOf(record: CausalRecord): number {
    const own = has(this.own, record) ? this.own.time : -Infinity;
    const running = Math.max(own, latestOf(this.ahead, record)) + this.now;
    return Math.max(running, latestOf(this.shown, record));
  }

  /** Takes the cutoffs of another server, or of an earlier process. */
  merge(cutoffs: readonly Cutoff[]): void {
    for (const { time, numbers } of cutoffs) {
      this.numbers = joined(this.numbers, numbers);
      this.keep({ time: time - this.now, numbers });
    }
  }

  private keep(cutoff: Cutoff): void {
    const { isConfirmed, isSettled } = this.host.clocks;
    if (isConfirmed && isSettled && cutoff.time + this.now <= this.time + SKEW) return;
    if (this.ahead.some((one) => implies(one, cutoff, SKEW))) return;
    this.ahead = withCutoff(this.ahead, cutoff);
  }

  tick(): void {
    const { isConfirmed, isSettled } = this.host.clocks;
    if (!isConfirmed || !isSettled) return;
    const former = [...this.ahead, this.own];
    this.numbers = joined(this.numbers, this.callbacks.used());
    this.own = { time: this.time - this.now, numbers: this.numbers };
    this.ahead = [];
    for (const cutoff of former) this.keep(cutoff);
  }

  /** Call when a read finds a record dead. Returns true if the answer must wait for `afterLog`. */
  show(record: CausalRecord): boolean {
    const { value, expires, writer, number } = record;
    if (value === null || expires === 0 || latestOf(this.durable, record) >= expires) return false;
    if (latestOf(this.shown, record) >= expires) return true;
    this.numbers = including(joined(this.numbers, this.callbacks.used()), writer, number);
    const present = this.host.clocks.isConfirmed ? { time: this.time, numbers: this.numbers } : [];
    const cutoff = [present, this.running].flat().find((one) => {
      return has(one, record) && one.time >= expires;
    });
    if (cutoff !== undefined) this.shown = withCutoff(this.shown, cutoff);
    return cutoff !== undefined;
  }

  /** Calls `answer` when all that was shown is durable. The open operations bound their number. */
  afterLog(answer: () => void): void {
    this.answers.push(answer);
  }

  /** Call at the end of a batch of inputs. */
  flush(): void {
    const { answers, shown, host } = this;
    if (answers.length === 0) return;
    this.answers = [];
    this.records += 1;
    this.logged.set(this.records, () => {
      this.durable = shown;
      for (const answer of answers) answer();
    });
    this.callbacks.log(shown);
    host.outbox.sendAfter(host.self, { type: 'cutoffsDurable', number: this.records });
  }

  onDurable(number: number): void {
    this.logged.get(number)?.();
    this.logged.delete(number);
  }
}

/** Returns the list with the cutoff, and without those that it makes unnecessary. */
export function withCutoff(cutoffs: readonly Cutoff[], cutoff: Cutoff): readonly Cutoff[] {
  if (cutoffs.some((one) => implies(one, cutoff))) return cutoffs;
  return [...cutoffs.filter((one) => !implies(cutoff, one)), cutoff].slice(-MOST_CUTOFFS);
}

function implies(one: Cutoff, other: Cutoff, tolerance = 0): boolean {
  return one.time + tolerance >= other.time && covers(one.numbers, other.numbers);
}

function has({ numbers }: Cutoff, { writer, number }: CausalRecord): boolean {
  return number <= (numbers.get(writer) ?? 0);
}

function latestOf(cutoffs: readonly Cutoff[], record: CausalRecord): number {
  let latest = -Infinity;
  for (const cutoff of cutoffs) if (has(cutoff, record)) latest = Math.max(latest, cutoff.time);
  return latest;
}
