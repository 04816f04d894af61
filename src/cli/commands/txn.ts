import { isUtf8 } from 'node:buffer';

import type { Command } from 'commander';

import type { Action, Bytes } from '../../client/index.js';
import type { DetailedEntry } from '../../client/internal.js';
import { LIMITS } from '../../core/common/limits.js';
import type { Session } from '../client/session.js';
import { CommandError, Exit } from '../exit-code.js';
import { gather } from '../options.js';
import { bytesField, printable } from '../output.js';
import { actionIn, conditionIn } from '../client/transaction-text.js';

/** The parts of a transaction as text. */
interface Lines {
  readonly if?: readonly string[];
  readonly do?: readonly string[];
  readonly else?: readonly string[];
}

const HINT = 'see kvs-client txn --help';
const HELP = `
Example:
  $ kvs-client --namespace config txn --if 'mod("port") = 7' --do 'put port 81' --else 'get port'

Without options, standard input has the conditions, an empty line, the steps for success,
an empty line, and the steps for failure, as for etcdctl.

Conditions: FIELD("KEY") = VALUE, or with !=, < or >. For all keys of a range:
FIELD("START", "END") = VALUE or FIELD("PREFIX") = VALUE --prefix. The fields:
  value    compared byte by byte
  create   the revision that created the key; 0: it does not exist
  mod      the revision that wrote the value, which get and set print as its version
  writes   the number of writes since it was created; also named version, as in etcdctl
  lease    its lease; 0: none

Steps: put KEY VALUE [--lease N], get KEY [END | --prefix], del KEY [END | --prefix]
With --prev-kv, put and del also print the records that they replace.

Prints SUCCESS or FAILURE, then the results. The exit code is 4 after FAILURE, unless
that branch has a put or a del: 4 always means that nothing changed.`;

export function addTransactionCommand(program: Command, session: Session): void {
  program
    .command('txn')
    .description('run a transaction with conditions and two branches in an ordered namespace')
    .option('--if <condition>', 'a condition (repeatable)', gather)
    .option('--do <step>', 'a step that runs if all conditions hold (repeatable)', gather)
    .option('--else <step>', 'a step that runs otherwise (repeatable)', gather)
    .addHelpText('after', HELP)
    .action(async (options: Lines) => {
      await transact(session, Object.keys(options).length > 0 ? options : await readLines(session));
    });
}

async function readLines(session: Session): Promise<Lines> {
  const input = Buffer.from(await session.value('-'));
  if (input.length > LIMITS.valueBytes || !isUtf8(input)) {
    const hint = 'use the Node.js library for binary or larger transactions';
    throw CommandError.usage('standard input is not UTF-8 text of at most 1.5 MiB', hint);
  }
  const parts: string[][] = [[]];
  for (const line of input.toString().trimEnd().split('\n')) {
    if (line.trim() === '') parts.push([]);
    else parts.at(-1)!.push(line);
  }
  if (parts.length > 3)
    throw CommandError.usage(
      'the transaction has more than 3 sections: conditions, steps for success and ' +
        'steps for failure',
      HINT,
    );
  if (parts.flat().length === 0) throw CommandError.usage('the transaction is empty', HINT);
  const [conditions = [], success = [], failure = []] = parts;
  return { if: conditions, do: success, else: failure };
}

async function transact(session: Session, lines: Lines): Promise<void> {
  const keyOf = (text: string): Bytes => session.key(text);
  const stepsOf = (branch: string, steps: readonly string[] = []): Action[] =>
    steps.map((line, at) => actionIn(line, `step ${at + 1} for ${branch}`, keyOf));
  const transaction = {
    if: (lines.if ?? []).map((line, at) => conditionIn(line, `condition ${at + 1}`, keyOf)),
    do: stepsOf('success', lines.do),
    else: stepsOf('failure', lines.else),
  };
  const space = await session.ordered();
  const { succeeded, version, results, counts } = await space.transact(transaction);
  const steps = succeeded ? transaction.do : transaction.else;
  const texts = steps.flatMap((step, at) => textOf(session, step, results[at] ?? [], counts[at]));
  await session.output.result(
    {
      succeeded,
      version: String(version),
      results: results.map((one) => one.map(fieldsOf)),
      counts,
    },
    [succeeded ? 'SUCCESS' : 'FAILURE', ...texts].join('\n'),
  );
  if (!succeeded && steps.every(isRead)) session.exitCode = Exit.NotMet;
}

function isRead(step: Action): boolean {
  return 'get' in step || 'read' in step;
}

/** Returns the lines that etcdctl prints for a step. */
function textOf(
  session: Session,
  step: Action,
  found: readonly DetailedEntry[],
  count = 0,
): string[] {
  const records = found.flatMap(({ key, value }) => [session.keyText(key), printable(value)]);
  return isRead(step) ? ['', ...records] : ['', 'set' in step ? 'OK' : String(count), ...records];
}

function fieldsOf({ key, value, created, version, writes, lease }: DetailedEntry): object {
  return {
    ...bytesField('key', key),
    ...bytesField('value', value),
    version: String(version),
    created: String(created),
    writes: String(writes),
    lease: String(lease),
  };
}
