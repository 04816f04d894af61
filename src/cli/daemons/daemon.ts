import { chmod, readFile, rename, rm, writeFile } from 'node:fs/promises';
import process from 'node:process';

import { type Command, CommanderError, InvalidArgumentError, type OptionValues } from 'commander';

import { commandText } from '../../core/common/advice.js';
import { BUILD } from '../../core/common/build.js';
import { assertionError, setAssertionHandler } from '../../core/common/assert.js';
import type { AuditOptions } from '../../transport/security/audit-log.js';
import type { GuardOptions } from '../../transport/security/guard.js';
import {
  flushFolded,
  LOG_LEVELS,
  type Logger,
  type LogLevel,
  shownWith,
} from '../../runtime/logger.js';
import { makeLogger } from '../../runtime/make-logger.js';
import { escapeLine } from '../../runtime/escapes.js';
import { CommandError, Exit, failureJson, failureLine, failureOf } from '../exit-code.js';
import { makeProgram, parseSize, type Program, usageFailure, wholeNumber } from '../options.js';
import { readSettings } from '../setting-sources.js';
import { notifyManager } from './systemd.js';
import { checkedOutput } from '../standard-output.js';
import { unknownName } from '../unknown-names.js';
import { unknownVariables } from '../unknown-variables.js';

/** After the work is done, a leaked handle keeps the process alive for at most this time. */
const LINGER_MS = 1000;
/** Lines are written in parts that must fit into a file. */
const LEAST_AUDIT_BYTES = 2 ** 20;
const SIGNALS = { SIGHUP: 129, SIGINT: 130, SIGTERM: 143 } as const;

/** A running server or view leader. */
export interface Running {
  /** Actual address of the gRPC port. */
  readonly listen: string;
  /** Actual address of the HTTP port. */
  readonly http: string;
  /** URL of the console, if the process has one. */
  readonly console?: string;
  /** Id of the server or of the cluster. */
  readonly id: string;
  /** Connection URL, if the process is a whole cluster. It replaces the usual ready line. */
  readonly url?: string;
  /** Address of its server, if the process is a whole cluster. */
  readonly server?: string;
  /** Stops gracefully, within a deadline of its own. */
  stop(): Promise<void>;
  /** Resolves when the process cannot continue. */
  readonly failed: Promise<Error>;
}

interface CommonOptions {
  readonly logLevel: LogLevel;
  readonly logFormat: 'text' | 'json';
  readonly portsFile?: string;
  readonly checkConfig?: boolean;
}

/** Returns the options that protect the ports of the daemon. */
export function guardOptions({ certsDir, insecure }: OptionValues): GuardOptions {
  return { insecure: insecure === true, ...(certsDir !== undefined && { certsDir }) };
}

/** Returns the options of the audit log. */
export function auditOptions(options: OptionValues): AuditOptions {
  const { auditLog: file, auditSize: sizeBytes, auditFiles: files } = options;
  return file === undefined ? {} : { audit: { file, sizeBytes, files } };
}

function auditSize(text: string): number {
  const bytes = parseSize(text);
  if (bytes >= LEAST_AUDIT_BYTES) return bytes;
  throw new InvalidArgumentError('Write a size of at least 1MiB.');
}

/** The part that differs between the two daemons. */
export interface DaemonParts<Settings> {
  /** Reads the options. Throws if they are wrong or contradict each other. */
  settings(options: OptionValues): Settings;
  start(settings: Settings, log: Logger): Promise<Running>;
  onStarted?(): void;
}

/** Groups in the help for the options of `daemonProgram`. */
export const DAEMON_HELP_GROUPS = {
  Security: '--certs-dir --insecure --audit-log --audit-size --audit-files',
  'Logs and configuration': '--log-level --log-format --ports-file --config --check-config',
};

/** Creates a program with the options that both daemons have. */
export function daemonProgram(name: string, description: string): Program {
  return makeProgram(name, description)
    .allowExcessArguments(false)
    .setting('--log-level <level>', 'least severe messages that are logged', {
      choices: LOG_LEVELS,
      usual: 'info',
    })
    .setting('--log-format <format>', 'format of the log, the ready line and errors', {
      choices: ['text', 'json'],
      usual: 'text',
    })
    .setting(
      '--ports-file <file>',
      'file that holds the addresses and the process id, as JSON, while the process is ready',
    )
    .setting(
      '--certs-dir <directory>',
      'directory with ca.crt, node.crt and node.key; all connections are then encrypted, and ' +
        'clients need a certificate or a token',
    )
    .setting(
      '--insecure',
      'without certificates, listen also on addresses that other machines reach',
    )
    .setting(
      '--audit-log <file>',
      'file that records all changes by clients, and all requests refused for lack of permission',
    )
    .setting('--audit-size <size>', 'size at which the audit log begins a new file', {
      parse: auditSize,
      usualText: '64MiB',
    })
    .setting('--audit-files <number>', 'number of files of the audit log that are kept', {
      parse: wholeNumber(2, 1000),
      usual: 8,
    })
    .setting('--check-config', 'check the settings, print them and exit')
    .setting('--config <file>', 'YAML file with values for these options');
}

/**
 * Returns the advice for a daemon that only its own machine reaches: the command with which it was
 * started, with another address for `flag`.
 */
export function commandToOpen(
  program: Command,
  argv: readonly string[],
  flag: string,
  address: string,
): string {
  const kept = argv.filter((word, at) => word.split('=')[0] !== flag && argv[at - 1] !== flag);
  const { certsDir, insecure } = guardOptions(program.opts());
  const more = certsDir === undefined && !insecure ? ['--insecure'] : [];
  const where = certsDir === undefined ? ' of a network that you trust' : '';
  const command = commandText(program.name(), ...kept, flag, address, ...more);
  return `for other machines${where}, start it as ${command}`;
}

/** Adds the corrected command to the refusal of an open port. */
function withCorrection(program: Command, argv: readonly string[], error: unknown): unknown {
  const { code, message, hint, exitCode } = failureOf(error);
  if (code !== 'INSECURE') return error;
  const command = commandText(program.name(), ...argv, '--insecure');
  return new CommandError(code, message, `${hint}: ${command}`, exitCode);
}

/** An empty `--data-dir` would be the working directory, and `--recover-without` would recover. */
function refuseEmpty(program: Command): void {
  for (const option of program.options) {
    if (option.parseArg || program.getOptionValue(option.attributeName()) !== '') continue;
    throw CommandError.usage(
      `the setting ${option.long} is empty`,
      'give a value, or leave it out',
    );
  }
}

/** Checks addresses before anything is opened, because wrong ones are usage errors. */
async function checkAddresses(options: Record<string, string | undefined>): Promise<void> {
  const { checkAdvertised, LEADER_PORT, parseAddresses } =
    await import('../../transport/address.js');
  for (const name of ['leader', 'listen', 'http']) {
    const text = options[name];
    // The port is optional: it has a default, or 0 selects a free one.
    if (text !== undefined) parseAddresses(text, 0);
  }
  const { advertise } = options;
  if (advertise !== undefined) checkAdvertised(advertise, LEADER_PORT);
}

/** Runs a daemon until a signal or a failure. Resolves to the exit code. */
export async function runDaemon<Settings>(
  program: Command,
  argv: string[],
  daemon: DaemonParts<Settings>,
): Promise<number> {
  // A daemon continues when its output is no longer read, or the disk of its log is full.
  for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined);
  // The help, the version and the checked settings are results, so they must be complete.
  const print = (text: string): void => {
    checkedOutput((failure) => void told(program, failure)).write(text);
  };
  program.configureOutput({ writeOut: print });
  // Data, keys and logs are for the user of the daemon only.
  process.umask(0o077);
  // An exception could abort only the call that caused it, and the wrong state would be stored
  // later.
  setAssertionHandler((invariant) => process.exit(told(program, assertionError(invariant))));
  try {
    program.parse(argv, { from: 'user' });
    await readSettings(program, argv);
    refuseEmpty(program);
    const options = program.opts<CommonOptions>();
    const log = makeLogger(options.logLevel, options.logFormat, program.name());
    // Before the settings are checked, because a misspelt variable may be why one is missing.
    for (const warning of unknownVariables(process.env)) log.warn(warning);
    // A killed process may have left the file.
    if (options.checkConfig !== true && !(await isOfOther(options))) await removePorts(options);
    const settings = daemon.settings(program.opts());
    await checkAddresses(program.opts());
    if (options.checkConfig === true) {
      print(`${escapeLine(JSON.stringify(settings))}\n`);
      return Exit.Done;
    }
    // `--dev` changes the default level while its settings are read.
    log.level = program.opts<CommonOptions>().logLevel;
    const code = await live(program, options, log, async () => {
      const running = await daemon.start(settings, log);
      // For bin/code-cache.js.
      process.emit('kvs-started');
      daemon.onStarted?.();
      return running;
    });
    setTimeout(() => process.exit(code), LINGER_MS).unref();
    return code;
  } catch (error) {
    return told(program, withCorrection(program, argv, error));
  }
}

async function live(
  program: Command,
  options: CommonOptions,
  log: Logger,
  start: () => Promise<Running>,
): Promise<number> {
  let running: Running | null = null;
  const shown = shownWith(log, 'warn');
  const stopping = firstSignal(() => running !== null, shown);
  shown.info({ pid: process.pid }, `kvs ${BUILD.name} starts on Node.js ${process.versions.node}`);
  running = await start();
  const ended = running.failed.then((error) => ({ error }));
  try {
    await ready(running, options);
  } catch (error) {
    await running.stop();
    throw error;
  }
  notifyManager('READY=1', log);
  let end = await Promise.race([stopping.then(() => null), ended]);
  await removePorts(options);
  if (end === null) {
    notifyManager('STOPPING=1', log);
    // A stop would wait forever for a log that has failed.
    end = await Promise.race([running.stop().then(() => null), ended]);
  }
  if (end !== null) {
    flushFolded(log);
    log.error('stopping because of a failure, which the next line names');
    // After a failure the process may not exit by itself.
    process.exit(told(program, end.error));
  }
  flushFolded(log);
  shown.info('stopped cleanly');
  return Exit.Done;
}

/**
 * Resolves with the first signal. The second one terminates the process at once, and so does the
 * first if nothing is running yet.
 */
function firstSignal(runs: () => boolean, log: Logger): Promise<void> {
  return new Promise((resolve) => {
    let seen = false;
    for (const [signal, code] of Object.entries(SIGNALS)) {
      process.on(signal, () => {
        // When a terminal is closed, the system and the shell each send a SIGHUP.
        if (seen && signal === 'SIGHUP') return;
        if (seen || !runs()) {
          flushFolded(log);
          log[seen ? 'warn' : 'info'](`stopping at once on ${signal}`);
          process.exit(code);
        }
        log.info(`stopping on ${signal}`);
        seen = true;
        resolve();
      });
    }
  });
}

/** True if another process that is running has written the ports file. */
async function isOfOther({ portsFile }: CommonOptions): Promise<boolean> {
  if (portsFile === undefined) return false;
  const text = await readFile(portsFile, 'utf8').catch(() => '');
  const pid = Number(/"pid":(\d+)/.exec(text)?.[1] ?? process.pid);
  if (pid === process.pid) return false;
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
}

async function removePorts({ portsFile }: CommonOptions): Promise<void> {
  if (portsFile !== undefined) await rm(portsFile, { force: true });
}

async function ready(running: Running, options: CommonOptions): Promise<void> {
  const { listen, http, id, url, server, console: page } = running;
  if (options.portsFile !== undefined) {
    // Written atomically, so that no reader sees a partial file.
    const temporary = `${options.portsFile}.${process.pid}`;
    const ports = { listen, http, id, server, pid: process.pid };
    await writeFile(temporary, `${JSON.stringify(ports)}\n`);
    await chmod(temporary, 0o644);
    await rename(temporary, options.portsFile);
  }
  const json = JSON.stringify({ event: 'ready', listen, http, id, url, server, console: page });
  const usual = `ready listen=${listen} http=${http} id=${id}${page ? ` console=${page}` : ''}`;
  const text = url === undefined ? usual : `KVS_URL=${url}`;
  process.stdout.write(`${escapeLine(options.logFormat === 'json' ? json : text)}\n`);
}

/** Prints the error as one line on stderr. Returns the exit code. */
function told(program: Command, error: unknown): number {
  const isUsage = error instanceof CommanderError;
  const failure = isUsage
    ? (unknownName(program, error) ?? usageFailure(error, program.name()))
    : failureOf(error);
  if (failure === null) return Exit.Done;
  const json = program.opts<CommonOptions>().logFormat === 'json';
  process.stderr.write(json ? failureJson(failure) : failureLine(program.name(), failure));
  return failure.exitCode;
}
