import { explain, sentenceOf } from '../core/reports/problem-texts.js';
import { causeOf, identityOf, type Problem } from '../core/reports/problem.js';
import type { Members } from '../core/reports/words.js';
import { clock } from './clock.js';
import { type Logger, shownWith } from './logger.js';

const LEVELS = ['info', 'warn', 'error'] as const;
type Level = (typeof LEVELS)[number];

/** Interval at which an error that lasts is logged again, ms. */
const REMIND_MS = 600_000;
/** Most different causes of one problem that are logged. */
const MOST_CAUSES = 8;
/** A problem that began this shortly before the end of another one may have taken its place, ms. */
const SUCCESSOR_MS = 2500;

/** Number of the last problem that this process has logged. */
let problems = 0;

/**
 * A condition that lasts. It is logged once for each cause, and once when it is resolved. These
 * lines have the same field `problem`.
 */
export class LoggedProblem {
  private sinceMs: number | null = null;
  /** The last line, with the highest level so far; null if none was logged. */
  private logged: { number: number; level: Level; summary: string; atMs: number } | null = null;
  private readonly causes = new Set<string>();

  constructor(private readonly log: Logger) {}

  /** True if it was logged as a warning or an error. */
  get isSerious(): boolean {
    return this.logged !== null && this.logged.level !== 'info';
  }

  /** When it was first reported, monotonic ms; Infinity while it does not exist. */
  get beganMs(): number {
    return this.sinceMs ?? Infinity;
  }

  /**
   * Call repeatedly while it lasts. This call logs nothing until it has lasted for `afterMs`, or if
   * `cause` was logged. The line of its end quotes `summary`.
   */
  report(level: Level, text: string, afterMs = 0, { summary = text, cause = text } = {}): void {
    const now = clock.now();
    this.sinceMs ??= now;
    if (now - this.sinceMs < afterMs) return;
    const { logged, causes } = this;
    const rise = logged === null ? 1 : LEVELS.indexOf(level) - LEVELS.indexOf(logged.level);
    if (rise < 0) return;
    if (rise > 0 || (level === 'error' && now - logged!.atMs >= REMIND_MS)) causes.clear();
    if (causes.has(cause) || causes.size >= MOST_CAUSES) return;
    causes.add(cause);
    const number = logged?.number ?? (problems += 1);
    this.logged = { number, level, summary, atMs: now };
    const seconds = Math.floor((now - this.sinceMs) / 1000);
    this.log[level]({ problem: number, ...(seconds > 0 && { seconds }) }, text);
  }

  /** Call when it is over, or may be. Without `text`, the line quotes the problem. */
  resolve(text?: string): void {
    this.end((was) => (text === undefined ? `resolved (was: ${was})` : `resolved: ${text}`));
  }

  /** Call when another problem has taken its place, which may be worse. */
  supersede(): void {
    this.end((was) => `superseded by another problem (was: ${was})`);
  }

  private end(lineOf: (was: string) => string): void {
    const { logged, sinceMs } = this;
    this.logged = this.sinceMs = null;
    this.causes.clear();
    if (logged === null) return;
    const seconds = Math.round((clock.now() - sinceMs!) / 1000);
    const line = lineOf(logged.summary);
    shownWith(this.log, logged.level).info({ problem: logged.number, seconds }, line);
  }
}

/** The arguments of `LoggedProblem.report`. Symptoms with the same `key` are one problem. */
export interface Symptom extends Readonly<Record<'key' | 'text' | 'summary' | 'cause', string>> {
  readonly level: Level;
  readonly afterMs: number;
}

export function symptomOf(problem: Problem, members: Members, level: Level, afterMs = 0): Symptom {
  const words = explain(problem, members);
  const [key, cause] = [identityOf(problem), causeOf(problem)];
  return { key, cause, level, afterMs, summary: words.summary, text: sentenceOf(words) };
}

/** The problems that a periodic check finds. */
export class ProblemList {
  private readonly all = new Map<string, LoggedProblem>();

  constructor(private readonly log: Logger) {}

  /** Takes all present symptoms. Problems without one are resolved, or superseded by a new one. */
  update(symptoms: readonly Symptom[]): void {
    const keys = symptoms.map(({ key }) => key);
    const now = clock.now();
    const beganMs = (at: number): number => this.all.get(keys[at]!)?.beganMs ?? now;
    const recent = symptoms.flatMap(({ level }, at) => {
      return level !== 'info' && now - beganMs(at) < SUCCESSOR_MS ? at : [];
    });
    // A problem that takes the place of a logged one does not wait, or all would seem healthy.
    const urgent = new Set<number>();
    for (const [key, problem] of this.all) {
      if (keys.includes(key)) continue;
      const successors = recent.filter(
        (at) => !this.all.has(keys[at]!) || beganMs(at) > problem.beganMs,
      );
      if (problem.isSerious) for (const at of successors) urgent.add(at);
      if (successors.length > 0) problem.supersede();
      else problem.resolve();
      this.all.delete(key);
    }
    for (const [at, { key, level, text, afterMs, ...rest }] of symptoms.entries()) {
      const problem = this.all.getOrInsertComputed(key, () => new LoggedProblem(this.log));
      problem.report(level, text, urgent.has(at) ? 0 : afterMs, rest);
    }
  }
}
