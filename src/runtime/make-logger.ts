import { type Logger, pino } from 'pino';

import { escapeLine } from './escapes.js';
import { LineWriter, type LogLevel, type LogLine, writers } from './logger.js';

/**
 * Logs to stderr: see "Logs" in docs/monitoring.md. Keys appear at debug level only, values and
 * secrets never. Lines count as repeats if they are equal, or have the same field `fold`.
 */
export function makeLogger(level: LogLevel, format: 'text' | 'json', name: string): Logger {
  const options = { level, base: { name }, timestamp: pino.stdTimeFunctions.isoTime };
  const textOf = format === 'json' ? JSON.stringify : asText;
  // The owner of the process decides what becomes of errors of this stream.
  const writer = new LineWriter(
    (line) => void process.stderr.write(`${escapeLine(textOf(line))}\n`),
  );
  const log = pino(options, { write: (json) => writer.write(json) });
  writers.set(log, writer);
  return log;
}

function asText({ level, time, name, msg, ...rest }: LogLine): string {
  const label = pino.levels.labels[Number(level)] ?? String(level);
  const more = Object.entries(rest).map(([key, value]) => ` ${key}=${JSON.stringify(value)}`);
  return `${String(time)} ${label} ${String(name)}: ${String(msg)}${more.join('')}`;
}
