import { type Command, Option } from 'commander';

import type { Bytes, Conditions, SetrStep } from '../../client/index.js';
import type { DetailedWrite } from '../../client/internal.js';
import type { Ordinal } from '../../core/common/ids.js';
import { bucketOf } from '../../core/view/key-location.js';
import { keyIn } from '../../core/view/namespace.js';
import { withKeys } from './namespaces.js';
import { CommandError, Exit, type Failure, failureOf } from '../exit-code.js';
import { atRevision, clear, keysOnlyOption, limitOption, scan } from './keys.js';
import { refuseUnlessOrdered } from '../client/keys.js';
import { gather, parseAmount, parseDuration, parseLeaseId, parseVersion } from '../options.js';
import { bytesField, printable, recordLine, secondsText } from '../output.js';
import type { Session } from '../client/session.js';
import { type SetrOptions, setrSteps } from '../client/setr-steps.js';

interface GetOptions extends InSession {
  readonly confirm?: boolean;
  readonly at?: number;
  readonly prefix?: boolean;
  readonly keysOnly?: boolean;
  readonly limit?: number;
}

interface DelOptions extends Conditions, InSession {
  readonly prefix?: boolean;
}

interface SetCommandOptions extends Conditions, InSession {
  /** In ms. */
  readonly ttl?: number;
  readonly keepTtl?: boolean;
  readonly lease?: number | bigint;
}

interface AddCommandOptions {
  /** In ms. */
  readonly ttlIfNew?: number;
  readonly ifNotNegative?: boolean;
}

/** Adds `get`, `set`, `del`, `add`, `setr` and `getr`. */
export function addDataCommands(program: Command, session: Session): void {
  program
    .command('get')
    .description('print the value of a key')
    .argument('<key>')
    .addOption(
      new Option(
        '--confirm',
        'ask all replicas to confirm the read, instead of relying on clocks',
      ).conflicts('session'),
    )
    .addOption(atRevision().conflicts('session'))
    .addOption(
      new Option('--prefix', 'print all records whose key has this prefix, as scan does').conflicts(
        ['confirm', 'session'],
      ),
    )
    .addOption(keysOnlyOption())
    .addOption(limitOption())
    .addOption(sessionFile())
    .addHelpText('after', '\nExample:\n  $ kvs-client get greeting')
    .action((key: string, options: GetOptions) =>
      options.prefix ? scan(session, key, options) : get(session, session.key(key), options),
    );
  program
    .command('set')
    .description('write the value of a key')
    .argument('<key>')
    .argument('<value>', 'the value, or - to read standard input')
    .addOption(
      new Option('--if-absent', 'only if the key does not exist').conflicts([
        'ifVersion',
        'session',
      ]),
    )
    .addOption(ifVersion())
    .option('--ttl <duration>', 'let the value expire after this time', parseDuration)
    .addOption(
      new Option('--keep-ttl', 'keep the time to live or the lease of the key').conflicts([
        'ttl',
        'lease',
        'session',
      ]),
    )
    .addOption(
      new Option(
        '--lease <lease>',
        'in an ordered namespace: delete the key when this lease expires or is revoked',
      )
        .argParser(parseLeaseId)
        .conflicts('session'),
    )
    .addOption(sessionFile())
    .addHelpText('after', '\nExamples:\n  $ kvs-client set greeting hello')
    .addHelpText('after', '  $ kvs-client set photo - < photo.jpg')
    .action((key: string, value: string, options: SetCommandOptions) =>
      set(session, session.key(key), value, options),
    );
  program
    .command('del')
    .description('delete keys; a key that does not exist is not an error')
    .argument('<key...>')
    .addOption(
      new Option('--prefix', 'delete all keys with this prefix, as clear does').conflicts([
        'ifVersion',
        'session',
      ]),
    )
    .addOption(ifVersion())
    .addOption(sessionFile())
    .addHelpText('after', '\nExample:\n  $ kvs-client del greeting farewell')
    .action((keys: string[], { prefix, ...options }: DelOptions) => {
      if (prefix !== true) return del(session, keysFrom(session, keys), options);
      if (keys.length === 1) return clear(session, keys[0]!, {});
      throw CommandError.usage('--prefix takes only one key', 'run del for each prefix');
    });
  program
    .command('add')
    .description('add a number to the value of a key, and print the sum')
    .argument('<key>', 'a key that does not exist counts as 0')
    .argument('[number]', 'a whole number, such as 5 or -5', parseAmount, 1)
    .option(
      '--ttl-if-new <duration>',
      'if the key does not exist, let it expire after this time',
      parseDuration,
    )
    .option('--if-not-negative', 'change nothing if the sum would be below 0')
    .addHelpText('after', '\nExample:\n  $ kvs-client add alice --ttl-if-new 1m')
    .action((key: string, amount: number, options: AddCommandOptions) =>
      addNumber(session, session.key(key), amount, options),
    );
  program
    .command('setr')
    .description('write several keys in one transaction: all or none')
    .argument(
      '[key value...]',
      'keys and values in turn; one value may be - to read standard input',
    )
    .option('--del <key>', 'also delete this key (repeatable)', gather)
    .option('--add <key=number>', 'also add to this key, and print the sum (repeatable)', gather)
    .option(
      '--if <key=version>',
      'only if the key, written or not, has this version; 0: it does not exist (repeatable)',
      gather,
    )
    .option(
      '--if-not-negative <key>',
      'only if the sum of this --add is not below 0 (repeatable)',
      gather,
    )
    .option(
      '--ttl-if-new <key=duration>',
      'if --add creates this key, let it expire after this time (repeatable)',
      gather,
    )
    .option('--keep-ttl', 'the keys that get a value keep their time to live or their lease')
    .addHelpText('after', '\nExamples:\n  $ kvs-client setr from 90 to 110 --if from=4294967301')
    .addHelpText('after', '  $ kvs-client setr order/7 tea --add stock=-1 --if-not-negative stock')
    .action((pairs: string[], options: SetrOptions) => setr(session, pairs, options));
  program
    .command('getr')
    .description('print several keys as they were at one instant, one per line')
    .argument('<key...>')
    .addHelpText('after', '\nExample:\n  $ kvs-client getr from to')
    .action((keys: string[]) => getr(session, keysFrom(session, keys)));
}

interface InSession {
  readonly session?: string;
}

function sessionFile(): Option {
  return new Option(
    '--session <file>',
    'in a causal namespace: file that keeps what the session has seen',
  );
}

function ifVersion(): Option {
  return new Option(
    '--if-version <version>',
    'only if the key has this version; 0: the key does not exist',
  )
    .argParser(parseVersion)
    .conflicts('session');
}

function keysFrom(session: Session, keys: readonly string[]): Bytes[] {
  return keys.map((key) => session.key(key));
}

async function get(
  session: Session,
  key: Bytes,
  { session: file, ...options }: GetOptions,
): Promise<void> {
  if ((options.keysOnly ?? options.limit) !== undefined) {
    throw CommandError.usage('--keys-only and --limit require --prefix', 'add --prefix');
  }
  await withKeys(session, file, async ({ keys, isOrdered }) => {
    refuseUnlessOrdered(isOrdered, '--at', options.at);
    const found = await keys.get(key, options);
    if (found === null) {
      const what = `there is no key "${session.keyText(key)}"`;
      throw new CommandError('NOT_FOUND', what, 'check the key', Exit.NotFound);
    }
    const { output } = session;
    if (!output.json) {
      await output.raw(found.value);
      return;
    }
    const { value, version, origin, ttlMs } = found;
    const content = { ...bytesField('key', key), ...bytesField('value', value) };
    const left = ttlMs > 0 && { ttl_ms: ttlMs };
    await output.result({ ...content, version: String(version), ...left, ...origin }, '');
  });
}

async function set(
  session: Session,
  key: Bytes,
  text: string,
  { ttl, session: file, ...conditions }: SetCommandOptions,
): Promise<void> {
  const value = await session.value(text);
  await withKeys(session, file, async ({ keys, isOrdered }) => {
    refuseUnlessOrdered(isOrdered, '--lease', conditions.lease);
    const written = await keys.set(key, value, {
      ...conditions,
      ...(ttl !== undefined && { ttlMs: ttl }),
    });
    const was = written.previous === 0 ? '' : ` (was ${written.previous})`;
    // On a hashed key this write is a transaction, which reports no former version.
    const unknown = conditions.keepTtl === true && !isOrdered && { previous: undefined };
    await session.output.result(
      { ...bytesField('key', key), ...writtenFields(written), ...unknown },
      `OK version ${written.version}${was}`,
    );
  });
}

function writtenFields({ version, previous, origin }: DetailedWrite): Record<string, unknown> {
  return { version: String(version), previous: String(previous), ...origin };
}

async function del(
  session: Session,
  keys: readonly Bytes[],
  { session: file, ...options }: Conditions & InSession,
): Promise<void> {
  if (options.ifVersion !== undefined && keys.length > 1) {
    throw CommandError.usage(
      '--if-version takes only one key',
      'for several keys, use setr --del KEY --if KEY=VERSION',
    );
  }
  await withKeys(session, file, async ({ keys: place }) => {
    const outcomes = await Promise.allSettled(keys.map((key) => place.delete(key, options)));
    const failures: Failure[] = [];
    for (const [index, outcome] of outcomes.entries()) {
      const key = keys[index] ?? '';
      if (outcome.status === 'fulfilled') await printDeleted(session, key, outcome.value);
      else {
        const failure = failureOf(outcome.reason);
        const message =
          keys.length > 1 ? `${session.keyText(key)}: ${failure.message}` : failure.message;
        session.output.fail({ ...failure, message });
        failures.push(failure);
      }
    }
    session.exitCode = exitCodeOf(failures, keys.length);
  });
}

async function printDeleted(
  session: Session,
  key: Bytes,
  deleted: DetailedWrite & { readonly deleted: boolean },
): Promise<void> {
  await session.output.result(
    { ...bytesField('key', key), deleted: deleted.deleted, ...writtenFields(deleted) },
    `${session.keyText(key)} ${deleted.deleted ? 'deleted' : 'did not exist'}`,
  );
}

/** Returns the common code of all keys. If only some failed, "nothing changed" would be wrong. */
function exitCodeOf(failures: readonly Failure[], keys: number): number {
  const codes = new Set(failures.map(({ exitCode }) => exitCode));
  if (failures.length === keys && codes.size === 1) return failures[0]?.exitCode ?? Exit.Done;
  return failures.length === 0 ? Exit.Done : Exit.Unknown;
}

async function addNumber(
  session: Session,
  key: Bytes,
  amount: number,
  { ttlIfNew, ifNotNegative }: AddCommandOptions,
): Promise<void> {
  const { keys: client } = await session.keys();
  const options = { ttlIfNewMs: ttlIfNew, ifNotNegative };
  const { value, version, ttlMs } = await client.add(key, amount, options);
  const { output } = session;
  await output.result(
    { ...bytesField('key', key), value: String(value), version: String(version), ttl_ms: ttlMs },
    String(value),
  );
  if (ttlMs > 0 && !output.json) output.note(`the key expires in ${secondsText(ttlMs)}`);
}

async function setr(session: Session, pairs: string[], options: SetrOptions): Promise<void> {
  const filled: SetrStep[] = [];
  for (const step of setrSteps(pairs, options)) {
    const { value } = step;
    const key = session.key(step.key);
    const bytes = value === undefined ? {} : { value: await session.value(value) };
    filled.push({ ...step, key, ...bytes } as SetrStep);
  }
  const { keys: client, inside, space } = await session.keys();
  const { txid, version, participants, epoch, sums } = await client.setr(filled);
  const view = await inside.view();
  const primaries = filled.flatMap(({ key }) => {
    const stored = keyIn(space.number, Buffer.from(key).toString('latin1'));
    return view.rows[bucketOf(stored, view)]?.replicas[0] ?? [];
  });
  const servers = [...new Set(primaries)];
  const added = filled
    .filter(({ add }) => add !== undefined)
    .map(({ key }, at) => ({ key, value: String(sums[at]) }));
  const fields = added.map(({ key, value }) => ({ ...bytesField('key', key), value }));
  const json = { committed: true, txid, version: String(version), participants, servers, epoch };
  const lines = [
    `committed version ${version} ${commitText(participants, servers)}`,
    ...added.map(({ key, value }) => recordLine(session.keyText(key), value)),
  ];
  await session.output.result(
    { ...json, ...(added.length > 0 && { sums: fields }) },
    lines.join('\n'),
  );
}

/** `servers`: the primaries of the keys. That of the first key is the coordinator. */
function commitText(logs: number, servers: readonly Ordinal[]): string {
  const [first, ...others] = servers.map((server) => `server ${server}`);
  if (logs <= 1) return `on ${first}, in one phase, because one log has all its keys`;
  if (others.length === 0) return `by two-phase commit between ${logs} logs of ${first}`;
  const parties = [`${first} (coordinator)`, ...others];
  return `by two-phase commit between ${parties.slice(0, -1).join(', ')} and ${parties.at(-1)}`;
}

async function getr(session: Session, keys: readonly Bytes[]): Promise<void> {
  const { keys: client } = await session.keys();
  const { output } = session;
  const records = await client.getr(keys);
  const lines = records.map((record, index) => {
    const key = keys[index] ?? '';
    const json = { ...bytesField('key', key), found: record !== null };
    if (record === null) return { json, cells: [session.keyText(key), '(not found)'] };
    const version = String(record.version);
    return {
      json: { ...json, ...bytesField('value', record.value), version },
      cells: [session.keyText(key), printable(record.value), version],
    };
  });
  if (session.surroundings.stdout.isTTY === true && !output.json) {
    const rows = lines.map(({ cells }) => cells);
    await output.result({}, output.wholeTable(['KEY', 'VALUE', 'VERSION'], rows));
  } else
    for (const { json, cells } of lines)
      await output.result(json, recordLine(cells[0]!, ...cells.slice(1)));
  if (records.includes(null)) session.exitCode = Exit.NotFound;
}
