import type { Logger } from 'pino';

export type { Logger } from 'pino';

export const LOG_LEVELS = ['trace', 'debug', 'info', 'warn', 'error', 'silent'] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

/** Time for which repeats of a line are only counted, ms. It doubles while they continue. */
const FOLD_MS = { least: 10_000, most: 600_000 } as const;
/** Most lines that are remembered. The oldest is forgotten first. */
const MOST_FOLDS = 1000;

export type LogLine = Readonly<Record<string, unknown>>;

/** A line that was written recently. */
interface Fold {
  /** Its last repeat that was not written, and the number of these. */
  last: LogLine;
  repeats: number;
  timer: NodeJS.Timeout;
}

/** Folds the repeated lines of a logger, and writes the rest. */
export class LineWriter {
  private readonly folds = new Map<string, Fold>();

  constructor(private readonly output: (line: LogLine) => void) {}

  write(json: string): void {
    const { fold: kind, ...line } = JSON.parse(json) as LogLine;
    const key = typeof kind === 'string' ? kind : JSON.stringify({ ...line, time: undefined });
    const fold = this.folds.get(key);
    if (fold !== undefined) {
      fold.last = line;
      fold.repeats += 1;
      return;
    }
    if (this.folds.size >= MOST_FOLDS) this.end(this.folds.keys().next().value!);
    this.remember(key, line, FOLD_MS.least);
    this.output(line);
  }

  flush(): void {
    for (const key of this.folds.keys()) this.end(key);
  }

  private remember(key: string, last: LogLine, forMs: number): void {
    const timer = setTimeout(() => {
      if (this.end(key)) this.remember(key, last, Math.min(2 * forMs, FOLD_MS.most));
    }, forMs).unref();
    this.folds.set(key, { last, repeats: 0, timer });
  }

  /** Forgets a line. Writes its last repeat with their number, and returns true, if it had any. */
  private end(key: string): boolean {
    const { last, repeats, timer } = this.folds.get(key)!;
    clearTimeout(timer);
    this.folds.delete(key);
    if (repeats > 0) this.output({ ...last, repeats });
    return repeats > 0;
  }
}

export const writers = new WeakMap<Logger, LineWriter>();

/** Logs nothing. It needs no pino, whose loading takes 7 % of the start of an embedded store. */
export const SILENT = {
  ...Object.fromEntries(LOG_LEVELS.map((level) => [level, () => undefined])),
  level: 'silent',
  isLevelEnabled: () => false,
} as unknown as Logger;

/** Writes the counts of folded lines. Call before the last line of the process. */
export function flushFolded(log: Logger): void {
  writers.get(log)?.flush();
}

/** Returns a logger whose `info` lines appear whenever those of `level` do. */
export function shownWith(log: Logger, level: LogLevel): Logger {
  const isHidden = log.isLevelEnabled(level) && !log.isLevelEnabled('info');
  return isHidden ? log.child({}, { level: 'info' }) : log;
}
