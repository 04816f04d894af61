import type { Command } from 'commander';

import type { Session, Surroundings } from '../client/session.js';

const HELP = `
Each line is a command without "kvs-client", with quotes as in a POSIX shell. Global options given
here hold for all lines, and a line can replace them. Ctrl-C stops the running command; exit or
Ctrl-D closes the shell. Tab completes commands, options, keys and namespaces.
"use NAMESPACE" chooses the namespace of the following lines.

Lines are kept, with the values in them, in $XDG_STATE_HOME/kvs/history (~/.local/state), which only
you may read. A line that begins with a space is not kept.

Without a terminal, the shell runs all lines of standard input. Its exit code is that of the first
line that failed.

Examples:
  $ kvs-client --namespace carts shell
  $ printf 'set a 1\\nget a\\n' | kvs-client shell`;

/** Global options of a shell by name, each with its value and where that is from. */
export type InheritedOptions = ReadonlyMap<string, readonly [unknown, 'config' | 'shell']>;

/** Runs a command line with the global options of the shell. */
export type RunInShell = (
  argv: string[],
  surroundings: Surroundings,
  inherited: InheritedOptions,
) => Promise<number>;

/** Adds `shell`. `run`: runs one of its lines. */
export function addShellCommand(program: Command, session: Session, run: RunInShell): void {
  program
    .command('shell')
    .description('run commands line by line over one connection')
    .option('--no-history', 'neither read nor write the history file')
    .addHelpText('after', HELP)
    .action(async ({ history }: { history: boolean }) => {
      const { Shell } = await import('../shell/shell.js');
      const shell = new Shell(program, session, (argv, surroundings) =>
        run(argv, surroundings, givenOptions(program)),
      );
      session.exitCode = await shell.run(history);
    });
}

/** Returns the global options that flags, `use` or the file of `--config` have set. */
function givenOptions(program: Command): InheritedOptions {
  const names = program.options.map((option) => option.attributeName());
  const given = names.filter((name) => {
    const source = program.getOptionValueSource(name) ?? 'default';
    // The values of the file are among these already. Each line reads the variables itself.
    return name !== 'config' && !['default', 'env'].includes(source);
  });
  return new Map(
    given.map((name) => {
      // `KVS_URL` overrides the file, but not a flag.
      const source = program.getOptionValueSource(name) === 'config' ? 'config' : 'shell';
      return [name, [program.getOptionValue(name), source]];
    }),
  );
}
