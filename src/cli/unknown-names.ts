import type { Command, CommanderError } from 'commander';

import { CommandError } from './exit-code.js';
import { adviceFor, commandFor, synonymOf } from './habits.js';
import { suggestionIn } from './options.js';
import { childOf, pathOf } from './usage.js';

/** Only an argument that looks like a name is repeated, because others may be secret values. */
const COMMAND_NAME = /^[\p{L}\d][\p{L}\d_.-]{0,23}$/u;
const OPTION_NAME = /^(?:--\p{L}[\p{L}\d_.-]{0,39}|-\p{L}|-[a-z][a-z-]{1,23})(?==|$)/u;
const AFTER_DASHES =
  'write -- before a command to run, and before keys and values that begin with "-"';

/**
 * Returns the error that names an unknown command or option; null if Commander exited otherwise.
 */
export function unknownName(program: Command, error: CommanderError): CommandError | null {
  const path = pathOf(program);
  const command = path.at(-1)!;
  const isClient = program.commands.length > 0;
  const help = `see ${path.map((one) => one.name()).join(' ')} --help`;
  const options = path.flatMap((one) => one.options.flatMap(({ long }) => long ?? []));
  const similar = suggestionIn(error);
  const refusal = (what: string, ...hints: (string | false | undefined)[]): CommandError =>
    CommandError.usage(what, [...hints, help].filter(Boolean).join('; ').replace('?;', '?'));

  if (error.code === 'commander.unknownOption') {
    const [name] = OPTION_NAME.exec(command.args.find((one) => /^-\D/.test(one)) ?? '') ?? [];
    if (name === undefined) {
      return refusal(
        'an argument begins with "-", but is not a known option',
        isClient && AFTER_DASHES,
      );
    }
    if (options.includes(name)) return refusal(`the switch ${name} takes no value`);
    const advice = optionLike(name, options) ?? adviceFor(name, options) ?? similar;
    const takesText = advice === undefined && command.registeredArguments.length > 0;
    return refusal(`unknown option '${name}'`, advice, takesText && AFTER_DASHES);
  }

  const words = command.args.slice(command.args[0] === 'help' && isClient ? 1 : 0);
  const [word = '-'] = words;
  const takesCommand = command.registeredArguments.length === 0;
  const isGroup = command.commands.length > 0 || !isClient;
  const isOther = !/^commander\.(?:unknownCommand|excessArguments|help)/.test(error.code);
  if (isOther || !takesCommand || !isGroup || word.startsWith('-') || childOf(command, word)) {
    return null;
  }
  const what = COMMAND_NAME.test(word) ? `unknown command '${word}'` : 'unknown command';
  if (!isClient)
    return refusal(
      what,
      optionLike(word, options) ?? 'this program takes only options, and no commands',
    );
  const names = command.commands.map((one) => one.name());
  const above = path.slice(1).map((one) => one.name());
  const lower = word.toLowerCase();
  const own = childOf(command, lower)?.name() ?? (above[0] && synonymOf(lower, names));
  const habit = own ? [...above, own].join(' ') : commandFor([...above, ...words]);
  if (habit !== undefined) return refusal(what, `use \`${habit}\``);
  return refusal(what, similar ?? (above.length > 0 && `accepted: ${names.join(', ')}`));
}

/** Suggests the option that differs from the word only in dashes and capitals. */
function optionLike(word: string, options: readonly string[]): string | undefined {
  const found = options.find((name) => bare(name) === bare(word));
  return found && `did you mean ${found}?`;
}

function bare(name: string): string {
  return name.replaceAll(/[-_]/g, '').toLowerCase();
}
