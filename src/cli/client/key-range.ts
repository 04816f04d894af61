import type { Range } from '../../client/index.js';
import type { Session } from './session.js';
import { CommandError } from '../exit-code.js';

/** The options of `scan` and `watch` that replace the prefix. */
export interface RangeOptions {
  readonly start?: string;
  readonly end?: string;
}

/** Returns the keys that a prefix, or `--start` and `--end`, select. Refuses an empty range. */
export function rangeOf(session: Session, prefix: string, options: RangeOptions): Range {
  if ((options.start ?? options.end) === undefined) return { prefix: session.key(prefix) };
  if (prefix !== '') {
    throw CommandError.usage(
      'a prefix cannot be combined with --start or --end',
      'leave one of them out',
    );
  }
  const start = session.key(options.start ?? '');
  const end = session.key(options.end ?? '');
  if (end.length > 0 && Buffer.from(start).compare(Buffer.from(end)) >= 0) {
    throw CommandError.usage('no key can be in this range', 'name a --start that is before --end');
  }
  return { ...(start.length > 0 && { start }), ...(end.length > 0 && { end }) };
}
