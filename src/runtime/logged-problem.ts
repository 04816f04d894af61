import { clock } from './clock.js';
import { type Logger, shownWith } from './logger.js';

const LEVELS = ['info', 'warn', 'error'] as const;
type Level = (typeof LEVELS)[number];

/** Interval at which an error that lasts is logged again, ms. */
const REMIND_MS = 600_000;
/** Most different causes of one problem that are logged. */
const MOST_CAUSES = 8;
/** Counts, sizes and times. The numbers of servers and buckets are names instead. */
const FIGURES = /(?<!(?:servers?|bucket) )(?<![\w.:-])\d[\d.]*(?: (?:[KMGT]i)?B)?\b/g;

/** Number of the last problem that this process has logged. */
let problems = 0;

/**
 * A condition that lasts. It is logged once for each cause, and once when it is resolved. These
 * lines have the same field `problem`.
 */
export class LoggedProblem {
  private sinceMs: number | null = null;
  /** The last line, with the highest level so far; null if none was logged. */
  private logged: { number: number; level: Level; text: string; atMs: number } | null = null;
  private readonly causes = new Set<string>();

  constructor(private readonly log: Logger) {}

  /** True if it was logged as a warning or an error. */
  get isSerious(): boolean {
    return this.logged !== null && this.logged.level !== 'info';
  }

  /** Call repeatedly while it lasts. This call logs nothing until it has lasted for `afterMs`. */
  report(level: Level, text: string, afterMs = 0): void {
    const now = clock.now();
    this.sinceMs ??= now;
    if (now - this.sinceMs < afterMs) return;
    const { logged, causes } = this;
    const rise = logged === null ? 1 : LEVELS.indexOf(level) - LEVELS.indexOf(logged.level);
    if (rise < 0) return;
    if (rise > 0 || (level === 'error' && now - logged!.atMs >= REMIND_MS)) causes.clear();
    const cause = text.replace(FIGURES, '');
    if (causes.has(cause) || causes.size >= MOST_CAUSES) return;
    causes.add(cause);
    const number = logged?.number ?? (problems += 1);
    this.logged = { number, level, text, atMs: now };
    const seconds = Math.floor((now - this.sinceMs) / 1000);
    this.log[level]({ problem: number, ...(seconds > 0 && { seconds }) }, text);
  }

  /** Call when it is over, or may be. Without `text`, the line quotes the problem. */
  resolve(text?: string): void {
    const { logged, sinceMs } = this;
    this.logged = this.sinceMs = null;
    this.causes.clear();
    if (logged === null) return;
    const seconds = Math.round((clock.now() - sinceMs!) / 1000);
    const line =
      text === undefined ? `resolved (was: ${headOf(logged.text)})` : `resolved: ${text}`;
    shownWith(this.log, logged.level).info({ problem: logged.number, seconds }, line);
  }
}

/** The arguments of `LoggedProblem.report`. */
export type Symptom = readonly [level: Level, text: string, afterMs?: number];

/** The problems that a periodic check finds. Texts with the same beginning are one problem. */
export class ProblemList {
  private readonly all = new Map<string, LoggedProblem>();

  constructor(private readonly log: Logger) {}

  /** Takes all present symptoms. Problems without one are resolved. */
  update(symptoms: readonly Symptom[]): void {
    const keys = symptoms.map(([, text]) => headOf(text).replace(FIGURES, ''));
    let hasChanged = false;
    for (const [key, problem] of this.all) {
      if (keys.includes(key)) continue;
      hasChanged ||= problem.isSerious;
      problem.resolve();
      this.all.delete(key);
    }
    const added = new Set(keys.filter((key) => !this.all.has(key)));
    for (const key of added) this.all.set(key, new LoggedProblem(this.log));
    for (const [at, [level, text, afterMs]] of symptoms.entries()) {
      // A problem that takes the place of a logged one does not wait, or all would seem healthy.
      const isSuccessor = hasChanged && added.has(keys[at]!) && level !== 'info';
      this.all.get(keys[at]!)!.report(level, text, isSuccessor ? 0 : afterMs);
    }
  }
}

/** Returns what is wrong, without the causes and remedies that follow. */
function headOf(text: string): string {
  return text.split(/[:;] /, 1)[0]!;
}
