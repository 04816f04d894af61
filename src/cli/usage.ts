import type { Command, CommanderError } from 'commander';

import { CommandError } from './exit-code.js';

/** Rules for all commands of `kvs-client`: no argument or option is ignored. */

const WITH_NAMESPACE = 'locate compact elect lock lease bench call shell restore import-etcd';
const WITH_KEYS = 'get set del add setr getr scan count clear ttl expire import export watch txn';
/** Global options that only some commands use → these commands. */
const USED_BY: ReadonlyMap<string, readonly string[]> = new Map([
  ['namespace', `${WITH_KEYS} ${WITH_NAMESPACE}`.split(' ')],
  ['keyFormat', `${WITH_KEYS} locate shell`.split(' ')],
  ['backupKeyFile', ['backup', 'restore', 'shell']],
]);

/** KEY=VALUE, but neither JSON, a URL with a query, nor base64 with its padding. */
const ASSIGNMENT = /^[^\s="?]+=[^=]/;

/** Returns the subcommand that has this name or alias. */
export function childOf({ commands }: Command, word = ''): Command | undefined {
  return commands.find((one) => one.name() === word || one.aliases().includes(word));
}

/** Returns the program and the commands down to the one that the parsed arguments name. */
export function pathOf(command: Command): Command[] {
  const next = childOf(command, command.args[0]);
  return next === undefined ? [command] : [command, ...pathOf(next)];
}

/**
 * Refuses flags that the command would ignore. Variables, the file of `--config` and the options of
 * a shell are defaults for many commands, so they are accepted.
 */
export function refuseIgnoredOptions(program: Command): void {
  const path = pathOf(program);
  const names = path.slice(1).map((command) => command.name());
  for (const parent of path.slice(0, -1)) {
    for (const option of parent.options) {
      const name = option.attributeName();
      if (parent.getOptionValueSource(name) !== 'cli') continue;
      if (parent === program && (USED_BY.get(name)?.includes(names[0] ?? '') ?? true)) continue;
      const what = `\`${names.join(' ')}\` does not use ${option.long}`;
      throw CommandError.usage(what, 'leave it out');
    }
  }
}

/** Refuses a program to run if one of its arguments was taken for an option of `kvs-client`. */
export function refuseChangedProgram(command: Command, argv: readonly string[]): void {
  if (command.registeredArguments.at(-1)?.name() !== 'command') return;
  const words = command.processedArgs.at(-1) as readonly string[];
  if (words.every((word, at) => word === argv.at(at - words.length))) return;
  throw CommandError.usage(
    'options after the command to run are ambiguous: they may be meant for it or for kvs-client',
    'write -- before the command to run',
  );
}

/** Refuses `setr a=2 b=3`, which would write the value `b=3` to the key `a=2`. */
export function refuseAssignments(command: Command, argv: readonly string[]): void {
  // `settings set` does take assignments.
  const isSubcommand = Boolean(command.parent?.parent);
  if (isSubcommand || !['set', 'setr'].includes(command.name()) || argv.includes('--')) return;
  const words = command.args;
  const isMeant = (key: string, at: number): boolean =>
    key === '=' || (ASSIGNMENT.test(key) && ASSIGNMENT.test(words[at + 1] ?? key));
  if (!words.some((word, at) => at % 2 === 0 && isMeant(word, at))) return;
  throw CommandError.usage(
    `\`${command.name()}\` takes KEY VALUE, not KEY=VALUE, so nothing was written`,
    'write a space instead of "=", or -- before keys and values that contain it',
  );
}

/**
 * Returns an error if `--help` or `--version` may be meant as a key or a value. Exit code 0 would
 * then report a command as done that did not run. `ending`: how Commander has exited successfully.
 */
export function misplacedFlag(
  program: Command,
  argv: readonly string[],
  ending: CommanderError,
): CommandError | null {
  const hint = 'write -- before keys and values that begin with "-"; nothing was done';
  if (ending.code === 'commander.version') {
    const hasCommand = argv.some((word) => childOf(program, word) !== undefined);
    return hasCommand
      ? CommandError.usage('--version cannot be combined with a command', hint)
      : null;
  }
  const command = pathOf(program).at(-1) ?? program;
  const hasArguments = command !== program && command.args.length > 1;
  if (ending.code !== 'commander.helpDisplayed' || !hasArguments) return null;
  return CommandError.usage('--help and -h cannot be combined with arguments', hint);
}
