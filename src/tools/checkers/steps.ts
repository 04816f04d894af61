import type { Key, Version } from '../../core/common/ids.js';
import { toText, type Violation } from './history.js';

/** A longer time to live ends in no run, ms. */
const ENDING_MS = 60_000;

/** One key of a `setr`, as the library takes it. */
export interface SentStep {
  readonly key: Key;
  readonly value: Uint8Array | null;
  readonly add?: number | undefined;
  readonly ifNotNegative?: boolean | undefined;
  readonly check?: boolean | undefined;
  readonly ifAbsent?: boolean | undefined;
  readonly ifVersion?: Version | undefined;
  readonly ttlMs?: number | undefined;
  readonly keepTtl?: boolean | undefined;
}

/** When a call began and ended. Without a known outcome, it ends at Infinity. */
export interface Span {
  readonly sentMs: number;
  readonly answeredMs: number;
}

export interface Commit extends Span {
  readonly steps: readonly SentStep[];
  readonly version: Version;
  /** Null if the client has received no result. */
  readonly sums: readonly number[] | null;
}

export type StepCode = 'CONDITION_NOT_MET' | 'CANNOT_ADD';

export interface StepRefusal extends Span {
  /** The step that the error names; none if it names no key of the call. */
  readonly steps: readonly SentStep[];
  readonly code: StepCode;
}

export interface KeySight extends Span {
  readonly key: Key;
  readonly value: string | null;
  readonly version: Version;
  /** Absent if the read does not report it. */
  readonly hasTtl?: boolean;
}

/** One possible state of a key. */
interface Cell {
  readonly value: string | null;
  readonly version: Version;
  readonly hasTtl: boolean;
  /** It expires between these times. */
  readonly earliestMs: number;
  readonly latestMs: number;
}

/** The possible states of a key between two commits, and the time in which they may be seen. */
interface Period {
  readonly cells: readonly Cell[];
  readonly fromMs: number;
  untilMs: number;
}

const LASTING = { hasTtl: false, earliestMs: Infinity, latestMs: Infinity };
const ABSENT: Cell = { value: null, version: 0, ...LASTING };

/**
 * Judges transactions with adds, checks and kept times to live (D3, D4, TTL). It needs no search,
 * because it is given all commits, and carries them out in the order of their versions. That order
 * must agree with real time on each key, meet every condition, and yield the returned sums. A read
 * or a refusal must follow from a state that its key may have had during the call.
 */
export class StepHistory {
  readonly commits: Commit[] = [];
  readonly refusals: StepRefusal[] = [];
  readonly sights: KeySight[] = [];

  get calls(): number {
    return this.commits.length + this.refusals.length + this.sights.length;
  }

  /** Returns the first violation. `errorMs`: most that a value may expire early or late. */
  judge(errorMs: number): Violation[] {
    const periods = new Map<Key, Period[]>();
    const what = this.replay(periods, errorMs) ?? this.unexplained(periods);
    return what === undefined ? [] : [{ promise: 'D3', what, keys: [] }];
  }

  private replay(periods: Map<Key, Period[]>, errorMs: number): string | undefined {
    for (const commit of this.commits.toSorted((one, other) => one.version - other.version)) {
      const { steps, version, sums, sentMs, answeredMs } = commit;
      const call = `the commit at ${spanText(commit)} with version ${version}`;
      const adds = steps.filter(({ add }) => add !== undefined);
      if (sums !== null && sums.length !== adds.length) {
        return `${call} has returned [${sums.join()}] for ${adds.length} adds`;
      }
      for (const step of steps) {
        const former = periods.getOrInsertComputed(step.key, firstPeriods);
        const { cells, fromMs } = former.at(-1)!;
        const sum = sums?.[adds.indexOf(step)];
        const before = possibleIn(commit, cells);
        const after = before
          .filter((cell) => cell.version < version && refusalOf(step, cell) === null)
          .map((cell) => changed(cell, step, commit, errorMs))
          .filter(({ value }) => sum === undefined || value === String(sum));
        if (answeredMs < fromMs) return `${call} follows a call on ${step.key} that began later`;
        if (after.length === 0) {
          const returned = sum === undefined ? '' : `, with the sum ${sum},`;
          return `${call} has done ${stepText(step)}${returned} on ${cellsText(before)}`;
        }
        for (const period of former) period.untilMs = Math.min(period.untilMs, answeredMs);
        former.push({ cells: after, fromMs: Math.max(fromMs, sentMs), untilMs: Infinity });
      }
    }
    return undefined;
  }

  private unexplained(periods: ReadonlyMap<Key, readonly Period[]>): string | undefined {
    const during = (span: Span, key: Key): Cell[] =>
      (periods.get(key) ?? firstPeriods())
        .filter(({ fromMs, untilMs }) => fromMs <= span.answeredMs && span.sentMs <= untilMs)
        .flatMap(({ cells }) => possibleIn(span, cells));
    for (const sight of this.sights) {
      const cells = during(sight, sight.key);
      if (cells.some((cell) => cellsText([cell]) === cellsText([{ ...cell, ...sight }]))) continue;
      const call = `the read of ${sight.key} at ${spanText(sight)}`;
      return `${call} has found ${cellsText([{ ...ABSENT, ...sight }])}, not ${cellsText(cells)}`;
    }
    for (const refusal of this.refusals) {
      const { steps, code } = refusal;
      const fails = (step: SentStep): boolean =>
        during(refusal, step.key).some((cell) => refusalOf(step, cell) === code);
      if (steps.some(fails)) continue;
      const named = steps.map(
        (one) => `${stepText(one)} on ${cellsText(during(refusal, one.key))}`,
      );
      return `${code} at ${spanText(refusal)} has no reason in: ${named.join('; ') || 'no step'}`;
    }
    return undefined;
  }
}

function firstPeriods(): Period[] {
  return [{ cells: [ABSENT], fromMs: 0, untilMs: Infinity }];
}

/** Returns the states that a call may find, because values expire. */
function possibleIn({ sentMs, answeredMs }: Span, cells: readonly Cell[]): Cell[] {
  const left = cells.filter(({ latestMs }) => sentMs <= latestMs);
  return cells.some(({ earliestMs }) => earliestMs < answeredMs) ? [...left, ABSENT] : left;
}

/** Returns null if the step can be done. */
function refusalOf(step: SentStep, { value, version }: Cell): StepCode | null {
  const { add, ifNotNegative = false, ifAbsent = false, ifVersion = version } = step;
  if (version !== (ifAbsent ? 0 : ifVersion)) return 'CONDITION_NOT_MET';
  if (add === undefined) return null;
  const sum = Number(value) + add;
  if (Number.isNaN(sum)) return 'CANNOT_ADD';
  return ifNotNegative && sum < 0 ? 'CONDITION_NOT_MET' : null;
}

function changed(cell: Cell, step: SentStep, commit: Commit, errorMs: number): Cell {
  const { add, check = false, keepTtl = false, ttlMs = 0 } = step;
  const { version, sentMs, answeredMs } = commit;
  if (check) return cell;
  const value = add === undefined ? toText(step.value) : String(Number(cell.value) + add);
  if (value === null) return ABSENT;
  if (cell.value !== null && (keepTtl || add !== undefined)) return { ...cell, value, version };
  if (ttlMs === 0 || ttlMs > ENDING_MS) return { ...LASTING, value, version, hasTtl: ttlMs > 0 };
  const [earliestMs, latestMs] = [sentMs + ttlMs - errorMs, answeredMs + ttlMs + errorMs];
  return { value, version, hasTtl: true, earliestMs, latestMs };
}

function spanText({ sentMs, answeredMs }: Span): string {
  return `${sentMs.toFixed(1)}–${answeredMs.toFixed(1)} ms`;
}

function stepText(step: SentStep): string {
  return JSON.stringify({ ...step, value: toText(step.value) ?? undefined });
}

function cellsText(cells: readonly Cell[]): string {
  const texts = cells.map(({ value, version, hasTtl }) => {
    return `${value ?? 'absent'}@${version}${hasTtl ? ' (expiring)' : ''}`;
  });
  return Array.from(new Set(texts)).join(' or ');
}
