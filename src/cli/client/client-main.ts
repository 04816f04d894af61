import process from 'node:process';

import { type Command, CommanderError, InvalidArgumentError, Option } from 'commander';

import { DEFAULT_TIMEOUT_MS } from '../../client/timeout.js';
import type { ViewSource } from '../../client/view-source.js';
import { LIMITS } from '../../core/common/limits.js';
import { escapeLine, escapeText } from '../../runtime/escapes.js';
import { addBackupCommands } from '../commands/backup.js';
import { addBenchCommand } from '../commands/bench.js';
import { addBulkCommands } from '../commands/import-export.js';
import { addEtcdImportCommand } from '../commands/import-etcd.js';
import { addCallCommand } from '../commands/call.js';
import { addCertCommands } from '../commands/cert.js';
import { addClusterCommands } from '../commands/cluster.js';
import { addKeyCommands } from '../commands/keys.js';
import { addLeaderCommands } from '../commands/leader.js';
import { addOrderedCommands } from '../commands/ordered.js';
import { addTransactionCommand } from '../commands/txn.js';
import { addWatchCommand } from '../commands/watch.js';
import { addRebalanceCommands } from '../commands/rebalance.js';
import { addNamespaceCommands } from '../commands/namespaces.js';
import { addServerCommands } from '../commands/server.js';
import { addSettingsCommands } from '../commands/settings.js';
import { addShardCommands } from '../commands/shards.js';
import { addShellCommand, type InheritedOptions } from '../commands/shell.js';
import { addDataCommands } from '../commands/data.js';
import { addUpgradeCommands } from '../commands/upgrade.js';
import { addUserCommands } from '../commands/users.js';
import { Exit, type Failure, failureOf } from '../exit-code.js';
import { withClusterFlags } from './advice.js';
import { ALIASES } from '../habits.js';
import { groupHelp } from '../help-groups.js';
import { makeProgram, parseDuration, usageFailure, withoutArguments } from '../options.js';
import { Output } from '../output.js';
import { runProgram } from './run-program.js';
import { readSettings } from '../setting-sources.js';
import { checkedOutput } from '../standard-output.js';
import { unknownName } from '../unknown-names.js';
import { unknownVariables } from '../unknown-variables.js';
import {
  childOf,
  misplacedFlag,
  refuseAssignments,
  refuseChangedProgram,
  refuseIgnoredOptions,
} from '../usage.js';
import {
  Session,
  type Surroundings,
  connectOptionsOf,
  type Target,
  untilAfterAbort,
} from './session.js';

/** `status` reports a server that does not serve within this time. */
const TRIAL_MS = 2000;

const HELP_GROUPS = {
  'Read and write': 'get set setr getr del add scan count clear ttl expire watch',
  'Inspect the cluster': 'status members locate view leader',
  'Import, export and back up': 'import export import-etcd backup restore',
  'Namespaces, locks and leases': 'namespace txn lock elect lease compact',
  'Change the cluster': 'server rebalance placement shards settings upgrade',
  Security: 'cert user token',
  Tools: 'shell bench call completion help',
  'Common options': '--leader --namespace --output --timeout --key-format --server --data-dir',
  'Security options': '--certs-dir --user --token-file --backup-key-file',
};

/** Runs `kvs-client` with the arguments after its name; resolves to its exit code. */
export async function main(argv: string[]): Promise<number> {
  const interrupt = new AbortController();
  process.once('SIGINT', () => interrupt.abort());
  // Restores the default action, because Node.js would open its debugger's port instead.
  process.on('SIGUSR1', () => undefined).removeAllListeners('SIGUSR1');
  const stdout = checkedOutput((failure) => {
    tell(failure, makeClientProgram(surroundings), argv, surroundings);
  });
  const surroundings: Surroundings = { ...processSurroundings(interrupt.signal), stdout };
  // What goes there is not needed for the work.
  process.stderr.on('error', () => undefined);
  for (const what of unknownVariables(process.env))
    process.stderr.write(`kvs-client: ${escapeLine(what)}\n`);
  const code = await run(argv, surroundings);
  // Do not wait for pending work after Ctrl-C.
  if (interrupt.signal.aborted) process.exit(code);
  return code;
}

/**
 * Runs `main` in the given surroundings. Never throws. `inherited`: values of global options that
 * hold unless `argv` sets them.
 */
export async function run(
  argv: string[],
  surroundings: Surroundings,
  inherited: InheritedOptions = new Map(),
): Promise<number> {
  const program = makeClientProgram(surroundings);
  // Neither variables nor a file replace values with a source that Commander does not know.
  for (const [name, given] of inherited) program.setOptionValueWithSource(name, ...given);
  // Help and the version are printed only once it is certain that they are wanted.
  let text = '';
  program.configureOutput({ writeOut: (part) => void (text += part) });
  program.hook('preAction', async (_, command) => {
    await readSettings(program, argv, command);
    refuseIgnoredOptions(program);
    refuseChangedProgram(command, argv);
    refuseAssignments(command, argv);
  });
  const session = addCommands(program, surroundings);
  program.hook('preAction', (_, command) => {
    const needsNoStore = ['cert', 'backup'].includes(command.parent?.name() ?? '');
    // `restore` attaches when it has verified the backup, because it may create the store.
    return needsNoStore || command.name() === 'restore' ? undefined : session.attach();
  });
  try {
    const command = program.parseAsync(argv, { from: 'user' }).finally(() => session.release());
    const graceMs = (): number | null => (session.endsItself ? null : session.shutdownMs);
    await untilAfterAbort(command, surroundings.interrupted, graceMs);
    const isInterrupted = surroundings.interrupted.aborted && !session.endsItself;
    return isInterrupted ? Exit.Interrupted : session.exitCode;
  } catch (error) {
    if (surroundings.interrupted.aborted && !session.endsItself) return Exit.Interrupted;
    const isUsage = error instanceof CommanderError;
    const failure = isUsage
      ? (unknownName(program, error) ??
        usageFailure(withoutArguments(error), helpOf(program, argv)) ??
        misplacedFlag(program, argv, error))
      : failureOf(error);
    if (failure === null) surroundings.stdout.write(escapeText(text));
    else tell(failure, program, argv, surroundings);
    return failure?.exitCode ?? Exit.Done;
  }
}

/** Adds every command to the program. */
export function addCommands(program: Command, surroundings: Surroundings): Session {
  const session = new Session(program, surroundings);
  addDataCommands(program, session);
  addKeyCommands(program, session);
  addBulkCommands(program, session);
  addEtcdImportCommand(program, session);
  addWatchCommand(program, session);
  addTransactionCommand(program, session);
  addOrderedCommands(program, session);
  addBackupCommands(program, session);
  addClusterCommands(program, session);
  addLeaderCommands(program, session);
  addServerCommands(program, session);
  addSettingsCommands(program, session);
  addUpgradeCommands(program, session);
  addRebalanceCommands(program, session);
  addShardCommands(program, session);
  addNamespaceCommands(program, session);
  addCertCommands(program, session);
  addUserCommands(program, session);
  addCallCommand(program, session);
  addBenchCommand(program, session);
  addShellCommand(program, session, run);
  for (const command of program.commands) command.aliases(ALIASES[command.name()] ?? []);
  groupHelp(program, HELP_GROUPS);
  return session;
}

function makeClientProgram(surroundings: Surroundings): Command {
  const program = makeProgram('kvs-client', 'Reads, writes and administers a kvs cluster.');
  return program
    .usage('[options] COMMAND …')
    .configureOutput({
      writeErr: (text) => void surroundings.stderr.write(escapeText(text)),
    })
    .setting(
      '--leader <host[:port],…>',
      'addresses of view leaders or servers, one name for all, or kvs://HOST:PORT/NAMESPACE; ' +
        'default: KVS_URL, KVS_LEADER or 127.0.0.1:7400',
    )
    .setting('--server <host:port>', 'send all requests to this server, which forwards them')
    .addOption(
      // KVS_DATA_DIR is set where a server runs, so it must not count here.
      new Option('--data-dir <directory>', 'use the embedded store in this directory, open or not'),
    )
    .setting('--certs-dir <directory>', 'directory with ca.crt and the certificate of the user')
    .setting('--user <name>', 'user whose certificate is used; default: the only one there')
    .setting('--token-file <file>', 'file with a token, which replaces the certificate of a user')
    .setting('--backup-key-file <file>', 'key that encrypts and authenticates backups')
    .setting(
      '-n, --namespace <name>',
      'namespace of the keys; default: that of the URL, or default',
    )
    .setting('--key-format <format>', 'format of keys in arguments and in the output', {
      choices: ['text', 'hex', 'base64'],
      usual: 'text',
    })
    .setting(
      '--timeout <duration>',
      'longest time that an operation may take; default: 5s without progress, and 60s in all',
      { parse: parseTimeout },
    )
    .setting('-o, --output <format>', 'text for people, wide for whole tables, json for programs', {
      choices: ['text', 'wide', 'json'],
      usual: 'text',
    })
    .setting('--config <file>', 'YAML file with values for these options')
    .addHelpText('after', '\nExample:\n  $ kvs-client --leader 127.0.0.1:7400 set greeting hello');
}

function parseTimeout(text: string): number {
  const ms = parseDuration(text);
  if (ms <= LIMITS.timeoutMs) return ms;
  throw new InvalidArgumentError(`The longest timeout is ${LIMITS.timeoutMs / 1000}s.`);
}

/** Returns the command whose help is relevant, such as `kvs-client namespace create`. */
function helpOf(program: Command, argv: readonly string[]): string {
  const names = [program.name()];
  let command = program;
  for (const argument of argv) {
    const next = childOf(command, argument);
    if (next === undefined) continue;
    names.push(next.name());
    command = next;
  }
  return names.join(' ');
}

function tell(
  failure: Failure,
  program: Command,
  argv: readonly string[],
  { stdout, stderr }: Surroundings,
): void {
  // If the command line was read only in part, its output option is still used.
  const { output } = program.opts<{ output?: string }>();
  const asked = /(?:^|\n)(?:-o\n?|--output[=\n])json(?:\n|$)/.test(argv.join('\n'));
  const isNamed = program.getOptionValueSource('output') === 'cli';
  const json = output === 'json' || asked || (!isNamed && process.env['KVS_OUTPUT'] === 'json');
  const [message = '', hint = ''] = [failure.message, failure.hint].map((text) => {
    // Usage errors repeat no argument, because it may be a secret.
    return failure.code === 'USAGE' ? text : withClusterFlags(text, program);
  });
  new Output(program.name(), stdout, stderr, json).fail({ ...failure, message, hint });
}

/** Loads the library only when a command needs it, so that usage errors and help are fast. */
export function processSurroundings(interrupted: AbortSignal): Surroundings {
  return {
    stdin: process.stdin,
    stdout: process.stdout,
    stderr: process.stderr,
    interrupted,
    connect: async (options) =>
      (await import('../../client/index.js')).connect(connectOptionsOf(options)),
    status: (options) => withViews(options, (source) => source.commands.status()),
    leaders: (options) => withViews(options, (source) => source.commands.listLeaders()),
    answering: (options, addresses) =>
      withViews(options, async (source) => {
        // With a view, a server of another cluster at one of the addresses does not count.
        await source.current(0).catch(() => null);
        const answers = await Promise.all(addresses.map((address) => source.answers(address)));
        return addresses.filter((_, at) => answers[at]);
      }),
    tryBuckets: async (options) => {
      const { connect } = await import('../../client/index.js');
      const { tryBuckets } = await import('../../client/trial.js');
      const timeoutMs = Math.min(TRIAL_MS, options.timeoutMs ?? TRIAL_MS);
      const client = await connect(connectOptionsOf({ ...options, timeoutMs }));
      try {
        return await tryBuckets(client);
      } finally {
        await client.close({ timeoutMs: 0 });
      }
    },
    runProgram,
  };
}

async function withViews<T>(options: Target, use: (source: ViewSource) => Promise<T>): Promise<T> {
  const { leader = '', server = '', timeoutMs = DEFAULT_TIMEOUT_MS } = options;
  const views = await import('../../client/view-source.js');
  const { credentialsOf } = await import('../../transport/security/credentials.js');
  const source = new views.ViewSource(leader, server, timeoutMs, credentialsOf(options));
  try {
    return await use(source);
  } finally {
    source.close();
  }
}
