import type { Command } from 'commander';
import { Option } from 'commander';

import type { Bytes } from '../../client/index.js';
import { CURSOR } from '../../client/scan/position.js';
import { completionScript, shellOf } from '../completion.js';
import { CommandError, Exit } from '../exit-code.js';
import { rangeOf, type RangeOptions } from '../key-range.js';
import { parseDuration, wholeNumber } from '../options.js';
import { refuseUnlessOrdered, versionFields } from '../keys.js';
import { bytesField, durationText, printable } from '../output.js';
import type { Session } from '../session.js';

interface ScanCommandOptions extends RangeOptions {
  readonly limit?: number;
  readonly cursor?: string;
  readonly keysOnly?: boolean;
  readonly reverse?: boolean;
  readonly at?: number;
}

/** Most attempts to change the time to live of a value. */
const ATTEMPTS = 10;

/** Adds `scan`, `ttl`, `expire` and `completion`. */
export function addKeyCommands(program: Command, session: Session): void {
  program
    .command('scan')
    .description('print records in the order of their keys')
    .argument('[prefix]', 'only keys that begin with this text', '')
    .addOption(new Option('--start <key>', 'only keys from this one on'))
    .addOption(new Option('--end <key>', 'only keys before this one'))
    .addOption(
      new Option('--limit <number>', 'print at most this number of records').argParser(
        wholeNumber(1, 2 ** 40),
      ),
    )
    .addOption(
      new Option(
        '--cursor <cursor>',
        'continue where a scan with --limit stopped; in an ordered namespace at its revision',
      ),
    )
    .addOption(new Option('--keys-only', 'print the keys without their values'))
    .addOption(new Option('--reverse', 'begin with the last key'))
    .addOption(atRevision())
    .addHelpText('after', '\nExample:\n  $ kvs-client scan navaid/ --limit 10 --keys-only')
    .action((prefix: string, options: ScanCommandOptions) => scan(session, prefix, options));
  program
    .command('ttl')
    .description('print the time after which the value of a key expires')
    .argument('<key>')
    .addHelpText('after', '\nExample:\n  $ kvs-client --namespace leases ttl worker-7')
    .action((key: string) => ttl(session, session.key(key)));
  program
    .command('expire')
    .description('let the value of a key expire after a time')
    .argument('<key>')
    .argument('<duration>', 'such as 30s or 1h', parseDuration)
    .addHelpText('after', '\nExample:\n  $ kvs-client --namespace leases expire worker-7 30s')
    .action((key: string, ttlMs: number) => expire(session, session.key(key), ttlMs));
  program
    .command('completion')
    .description('print a script with which a shell completes commands and options')
    .argument('<shell>', 'bash, zsh or fish')
    .addHelpText('after', '\nExample:\n  $ source <(kvs-client completion bash)')
    .action((shell: string) => session.output.write(completionScript(program, shellOf(shell))));
}

/** The option of commands that read the history. */
export function atRevision(): Option {
  const what = 'in an ordered namespace: as the transaction with this number left the keys';
  return new Option('--at <revision>', what).argParser(wholeNumber(1, Number.MAX_SAFE_INTEGER));
}

async function scan(session: Session, prefix: string, options: ScanCommandOptions): Promise<void> {
  const { output, surroundings } = session;
  const { limit, cursor = '', keysOnly = false, reverse = false, at } = options;
  if (cursor !== '' && !CURSOR.test(cursor)) {
    throw CommandError.usage('the cursor is not one that `scan` printed', 'copy it as a whole');
  }
  const range = rangeOf(session, prefix, options);
  await session.withKeys(async ({ keys, isOrdered }) => {
    refuseUnlessOrdered(isOrdered, '--at', at);
    const found = keys.scan(range, {
      cursor,
      keysOnly,
      reverse,
      ...(at !== undefined && { at }),
      // One more than requested, to find out whether there are more.
      ...(limit !== undefined && { limit: limit + 1 }),
    });
    let next: string | null = null;
    let records = 0;
    for await (const { key, value, version, ttlMs } of found) {
      if (surroundings.interrupted.aborted) break;
      if (next !== null) {
        await tellCursor(session, next);
        break;
      }
      const told = keysOnly ? {} : bytesField('value', value);
      await output.result(
        {
          ...bytesField('key', key),
          ...told,
          ...versionFields(version, isOrdered),
          ...(ttlMs > 0 && { ttl_ms: ttlMs }),
        },
        keysOnly ? session.keyText(key) : `${session.keyText(key)} ${printable(value)} ${version}`,
      );
      records += 1;
      if (records === limit) next = found.cursor;
    }
  });
}

async function tellCursor({ output }: Session, cursor: string): Promise<void> {
  if (output.json) await output.result({ cursor }, '');
  else output.note(`there are more: add --cursor ${cursor}`);
}

function notFound(): CommandError {
  return new CommandError('NOT_FOUND', 'the key does not exist', 'check the key', Exit.NotFound);
}

async function ttl(session: Session, key: Bytes): Promise<void> {
  await session.withKeys(async ({ keys: client }) => {
    const ttlMs = await client.ttl(key);
    if (ttlMs === null) throw notFound();
    const text = ttlMs === 0 ? 'the value does not expire' : secondsText(ttlMs);
    await session.output.result({ ...bytesField('key', key), ttl_ms: ttlMs }, text);
  });
}

/** Rounds to seconds from 10 s on, because `29m59s999ms` is hard to read. */
function secondsText(ms: number): string {
  return durationText(ms < 10_000 ? ms : Math.round(ms / 1000) * 1000);
}

async function expire(session: Session, key: Bytes, ttlMs: number): Promise<void> {
  await session.withKeys(async ({ keys: client }) => {
    for (let attempt = 1; ; attempt += 1) {
      const read = await client.get(key);
      if (read === null) throw notFound();
      try {
        const { version } = await client.set(key, read.value, { ifVersion: read.version, ttlMs });
        const told = { ...bytesField('key', key), version: String(version), ttl_ms: ttlMs };
        await session.output.result(
          told,
          `OK version ${version}, expires in ${durationText(ttlMs)}`,
        );
        return;
      } catch (error) {
        // Another client has written the key meanwhile, so its new value is read.
        const isLate = (error as { code?: string }).code === 'CONDITION_NOT_MET';
        if (!isLate || attempt === ATTEMPTS) throw error;
      }
    }
  });
}
