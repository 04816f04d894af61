import type { Command } from 'commander';
import { Option } from 'commander';

import type { Bytes, KvsError } from '../../client/index.js';
import { CURSOR } from '../../client/scan/position.js';
import { completionScript, shellOf } from '../client/completion.js';
import { CommandError, Exit } from '../exit-code.js';
import { rangeOf, type RangeOptions } from '../client/key-range.js';
import { parseDuration, wholeNumber } from '../options.js';
import { refuseUnlessOrdered } from '../client/keys.js';
import { bytesField, durationText, plural, printable, recordLine, secondsText } from '../output.js';
import type { DetailedEntry } from '../../client/internal.js';
import type { Session } from '../client/session.js';

interface ScanCommandOptions extends RangeOptions {
  readonly limit?: number;
  readonly cursor?: string;
  readonly keysOnly?: boolean;
  readonly reverse?: boolean;
  readonly at?: number;
}

interface ClearOptions extends RangeOptions {
  readonly all?: boolean;
}

/** Adds `scan`, `count`, `clear`, `ttl`, `expire` and `completion`. */
export function addKeyCommands(program: Command, session: Session): void {
  withRange(program.command('scan'))
    .description('print records in the order of their keys')
    .addOption(limitOption())
    .option(
      '--cursor <cursor>',
      'continue where a scan with --limit stopped; in an ordered namespace at its revision',
    )
    .addOption(keysOnlyOption())
    .option('--reverse', 'begin with the last key')
    .addOption(atRevision())
    .addHelpText('after', '\nExample:\n  $ kvs-client scan navaid/ --limit 10 --keys-only')
    .action((prefix: string, options: ScanCommandOptions) => scan(session, prefix, options));
  withRange(program.command('count'))
    .description('print the number of keys')
    .addOption(atRevision())
    .addHelpText('after', '\nExample:\n  $ kvs-client count navaid/')
    .action((prefix: string, options: ScanCommandOptions) => count(session, prefix, options));
  withRange(program.command('clear'))
    .description('delete the keys of a range, however many they are; not as one transaction')
    .option('--all', 'delete all keys of the namespace')
    .addHelpText('after', '\nExample:\n  $ kvs-client clear cache/')
    .action((prefix: string, options: ClearOptions) => clear(session, prefix, options));
  program
    .command('ttl')
    .description('print the time after which the value of a key expires')
    .argument('<key>')
    .addHelpText('after', '\nExample:\n  $ kvs-client ttl worker-7')
    .action((key: string) => ttl(session, session.key(key)));
  program
    .command('expire')
    .description('let the value of a key expire after a time')
    .argument('<key>')
    .argument('<duration>', 'such as 30s or 1h, or never', (text) =>
      text === 'never' ? 0 : parseDuration(text),
    )
    .addHelpText('after', '\nExample:\n  $ kvs-client expire worker-7 30s')
    .action((key: string, ttlMs: number) => expire(session, session.key(key), ttlMs));
  program
    .command('completion')
    .description('print a script with which a shell completes commands and options')
    .argument('<shell>', 'bash, zsh or fish')
    .addHelpText('after', '\nExample:\n  $ source <(kvs-client completion bash)')
    .action((shell: string) => session.output.write(completionScript(program, shellOf(shell))));
}

function withRange(command: Command): Command {
  return command
    .argument('[prefix]', 'only keys that begin with this text', '')
    .option('--start <key>', 'only keys from this one on')
    .option('--end <key>', 'only keys before this one');
}

export function limitOption(): Option {
  const what = 'print at most this number of records';
  return new Option('--limit <number>', what).argParser(wholeNumber(1, 2 ** 40));
}

export function keysOnlyOption(): Option {
  return new Option('--keys-only', 'print the keys without their values');
}

/** The option of commands that read the history. */
export function atRevision(): Option {
  const what = 'in an ordered namespace: read the keys as they were at this revision';
  return new Option('--at <revision>', what).argParser(wholeNumber(1, Number.MAX_SAFE_INTEGER));
}

export async function scan(
  session: Session,
  prefix: string,
  options: ScanCommandOptions,
): Promise<void> {
  const { output, surroundings } = session;
  const { limit, cursor = '', keysOnly = false, reverse = false, at } = options;
  if (cursor !== '' && !CURSOR.test(cursor)) {
    throw CommandError.usage('the cursor is not one that `scan` printed', 'copy the whole cursor');
  }
  const range = rangeOf(session, prefix, options);
  const { keys, isOrdered } = await session.keys();
  refuseUnlessOrdered(isOrdered, '--at', at);
  const found = keys.scan(range, {
    cursor,
    keysOnly,
    reverse,
    ...(at !== undefined && { at }),
    // One more than requested, to find out whether there are more.
    ...(limit !== undefined && { limit: limit + 1 }),
  });
  const lineOf = ({ key, value, version, ttlMs }: DetailedEntry): string => {
    if (!output.json) {
      const name = session.keyText(key);
      return keysOnly ? name : recordLine(name, printable(value), version);
    }
    return JSON.stringify({
      ...bytesField('key', key),
      ...(!keysOnly && bytesField('value', value)),
      version: String(version),
      ...(ttlMs > 0 && { ttl_ms: ttlMs }),
    });
  };
  let [next, records] = ['', 0];
  await output.inChunks(async (add) => {
    for await (const entry of found) {
      if (surroundings.interrupted.aborted) break;
      records += 1;
      if (records > (limit ?? Infinity)) break;
      if (records === limit) next = found.cursor ?? '';
      await add(`${lineOf(entry)}\n`);
    }
  });
  if (records > (limit ?? Infinity)) await printCursor(session, next);
}

async function printCursor({ output }: Session, cursor: string): Promise<void> {
  if (output.json) await output.result({ cursor }, '');
  else output.note(`there are more: continue with scan --cursor ${cursor}`);
}

async function count(session: Session, prefix: string, options: ScanCommandOptions): Promise<void> {
  const { at } = options;
  const range = rangeOf(session, prefix, options);
  const { keys, isOrdered } = await session.keys();
  refuseUnlessOrdered(isOrdered, '--at', at);
  const number = await keys.count(range, at === undefined ? {} : { at });
  await session.output.result({ count: number }, String(number));
}

export async function clear(
  session: Session,
  prefix: string,
  options: ClearOptions,
): Promise<void> {
  const { all = false, start, end } = options;
  const range = rangeOf(session, prefix, options);
  const isBounded = prefix !== '' || (start ?? end) !== undefined;
  // An unset variable of a script must not widen the range.
  if (start === '' || end === '') {
    const hint = 'to delete without this bound, leave the option out';
    throw CommandError.usage('--start or --end is empty, so nothing was deleted', hint);
  }
  if (!all && !isBounded) {
    const hint = 'name a prefix, or delete all keys of the namespace with `clear --all`';
    throw CommandError.usage('no prefix is given, so nothing was deleted', hint);
  }
  if (all && isBounded) {
    throw CommandError.usage(
      '--all cannot be combined with a prefix, --start or --end',
      'leave one of them out',
    );
  }
  const { keys } = await session.keys();
  const { deleted } = await keys.clear(all ? { all } : range).catch((error: KvsError) => {
    if (error.outcome !== 'unknown') throw error;
    // The exit code of the cause would say that nothing changed.
    throw new CommandError(
      error.code,
      error.message,
      'run the command again to delete the remaining keys',
      Exit.Unknown,
    );
  });
  await session.output.result({ deleted }, `${plural(deleted, 'key')} deleted`);
}

function notFound(): CommandError {
  return new CommandError('NOT_FOUND', 'the key does not exist', 'check the key', Exit.NotFound);
}

async function ttl(session: Session, key: Bytes): Promise<void> {
  const { keys: client } = await session.keys();
  const ttlMs = await client.ttl(key);
  if (ttlMs === null) throw notFound();
  const text = ttlMs === 0 ? 'the value does not expire' : secondsText(ttlMs);
  await session.output.result({ ...bytesField('key', key), ttl_ms: ttlMs }, text);
}

/** `ttlMs`: 0 removes the time to live. */
async function expire(session: Session, key: Bytes, ttlMs: number): Promise<void> {
  const { keys } = await session.keys();
  if (!(await keys.expire(key, ttlMs || null))) throw notFound();
  const text = ttlMs === 0 ? 'OK, does not expire' : `OK, expires in ${durationText(ttlMs)}`;
  await session.output.result({ ...bytesField('key', key), ttl_ms: ttlMs }, text);
}
