import type { Command } from 'commander';

import { CommandError } from '../exit-code.js';

export const SHELLS = ['bash', 'zsh', 'fish'] as const;
export type ShellName = (typeof SHELLS)[number];

/** The words that may follow a command: subcommands and options. */
interface Place {
  /** The preceding commands, such as `server drain`; '' at the start. */
  readonly path: string;
  readonly words: readonly string[];
}

function placesOf(command: Command, path = ''): Place[] {
  const names = command.commands.map((one) => one.name());
  const options = command.options.flatMap(({ long }) => long ?? []);
  const below = command.commands.flatMap((one) => placesOf(one, `${path} ${one.name()}`.trim()));
  return [{ path, words: [...names, ...options, '--help'] }, ...below];
}

/** Returns a script with which the shell completes commands and options. */
export function completionScript(program: Command, shell: ShellName): string {
  const places = placesOf(program);
  const name = program.name();
  const global = places[0]?.words.filter((word) => word.startsWith('--')).join(' ') ?? '';
  if (shell === 'fish') return fishScript(name, places);
  const cases = places.map(({ path, words }) => `    '${path}') words='${words.join(' ')}' ;;`);
  const paths = places.flatMap(({ path }) => (path === '' ? [] : `'${path}'`)).join('|');
  const lines = [
    `_${name.replaceAll('-', '_')}() {`,
    '  local word path= next words',
    '  for word in "${COMP_WORDS[@]:1:$((COMP_CWORD - 1))}"; do',
    '    next="${path:+$path }$word"',
    `    case "$next" in ${paths}) path="$next" ;; esac`,
    '  done',
    '  case "$path" in',
    ...cases,
    '  esac',
    `  COMPREPLY=($(compgen -W "$words ${global}" -- "\${COMP_WORDS[COMP_CWORD]}"))`,
    '}',
    `complete -o default -F _${name.replaceAll('-', '_')} ${name}`,
    '',
  ];
  if (shell === 'zsh') lines.unshift('autoload -U +X bashcompinit && bashcompinit');
  return lines.join('\n');
}

function fishScript(name: string, places: readonly Place[]): string {
  const lines = places.flatMap(({ path, words }) => {
    const commands = path.split(' ').filter((one) => one !== '');
    const within = commands.map((one) => `__fish_seen_subcommand_from ${one}`).join('; and ');
    const when = within === '' ? '__fish_use_subcommand' : within;
    return words.map((word) =>
      word.startsWith('--')
        ? `complete -c ${name} -n '${when}' -l ${word.slice(2)}`
        : `complete -c ${name} -f -n '${when}' -a ${word}`,
    );
  });
  return `${lines.join('\n')}\n`;
}

export function shellOf(text: string): ShellName {
  const shell = SHELLS.find((one) => one === text);
  if (shell !== undefined) return shell;
  throw CommandError.usage(
    'there is no completion script for this shell',
    `accepted: ${SHELLS.join(', ')}`,
  );
}
