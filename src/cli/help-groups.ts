import { type Command, Help } from 'commander';

/** Heading → the names of its commands and options, separated by spaces. */
type HelpGroups = Readonly<Record<string, string>>;

/**
 * Arranges the help of a program in the order of `groups`. Entries without a group come last.
 * Commander's own groups follow the order of definition, and put all options before the commands.
 * Call it after adding the commands, because they would inherit it.
 */
export function groupHelp(program: Command, groups: HelpGroups): void {
  const formatHelp = (command: Command, help: Help): string => {
    const entries = entriesOf(command, help);
    const grouped = Object.values(groups).flatMap((names) => names.split(' '));
    const others = [...entries.keys()].filter((name) => !grouped.includes(name));
    const lists = Object.entries({ ...groups, Other: others.join(' ') }).map(([heading, names]) => {
      const items = names.split(' ').flatMap((name) => entries.get(name) ?? []);
      const width = Math.max(...items.map(({ label }) => label.length));
      const lines = items.map(({ label, text }) => help.formatItem(label, width, text, help));
      return [`${heading}:`, ...lines].join('\n');
    });
    const usage = `Usage: ${help.commandUsage(command)}`;
    return `${[usage, command.description(), ...lists].join('\n\n')}\n`;
  };
  program.configureHelp({ ...program.configureHelp(), formatHelp });
}

/** Formats the help as Commander does, but with the commands of a group before all options. */
export function commandsFirst(command: Command, help: Help): string {
  const sections = Help.prototype.formatHelp.call(help, command, help).trimEnd().split('\n\n');
  const options = sections.filter((section) => /^(?:Global )?Options:/.test(section));
  const others = sections.filter((section) => !options.includes(section));
  return `${[...others, ...options].join('\n\n')}\n`;
}

function entriesOf(program: Command, help: Help): Map<string, { label: string; text: string }> {
  const commands = help.visibleCommands(program).map((command) => {
    const label = help.subcommandTerm(command).replace(' [options]', '');
    return [command.name(), { label, text: help.subcommandDescription(command) }] as const;
  });
  const options = help.visibleOptions(program).map((option) => {
    const entry = { label: help.optionTerm(option), text: help.optionDescription(option) };
    return [`--${option.name()}`, entry] as const;
  });
  return new Map([...commands, ...options]);
}
