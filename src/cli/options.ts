import { homedir } from 'node:os';
import process from 'node:process';

import { Command, CommanderError, InvalidArgumentError, Option } from 'commander';

import { BUILD } from '../core/common/build.js';
import { parseInt64 } from '../core/common/int64.js';
import type { LeaseId } from '../core/common/ordered.js';
import { MOST_SLOW_AFTER_MS } from '../core/view/slow-members.js';

import { CommandError, type Failure } from './exit-code.js';
import { commandsFirst } from './help-groups.js';

const MILLISECONDS = new Map([
  ['ms', 1],
  ['s', 1000],
  ['m', 60_000],
  ['h', 3_600_000],
  ['d', 86_400_000],
]);
const BYTES = new Map([
  ['', 1],
  ['B', 1],
  ['KiB', 2 ** 10],
  ['MiB', 2 ** 20],
  ['GiB', 2 ** 30],
]);

/** Parses `250ms`, `5s`, `1.5m`, `1h` as milliseconds. */
export function parseDuration(text: string): number {
  const match = /^(\d+(?:\.\d+)?)(ms|s|m|h|d)$/.exec(text);
  const ms = Math.round(Number(match?.[1]) * (MILLISECONDS.get(match?.[2] ?? '') ?? Number.NaN));
  if (Number.isSafeInteger(ms) && ms > 0) return ms;
  throw new InvalidArgumentError('Write a duration as 250ms, 5s or 1h.');
}

/** Parses a duration of at most an hour, or `off` as 0. */
export function parseSlowAfter(text: string): number {
  const ms = text === 'off' ? 0 : parseDuration(text);
  if (ms <= MOST_SLOW_AFTER_MS) return ms;
  throw new InvalidArgumentError('Write a duration of at most 1h, or off.');
}

/** Parses `512`, `64KiB`, `16MiB` as bytes; 0 is allowed. */
export function parseSize(text: string): number {
  const match = /^(\d+(?:\.\d+)?)(|B|KiB|MiB|GiB)$/.exec(text);
  const bytes = Number(match?.[1]) * (BYTES.get(match?.[2] ?? '') ?? Number.NaN);
  if (Number.isSafeInteger(Math.round(bytes))) return Math.round(bytes);
  throw new InvalidArgumentError('Write a size as 64KiB, 16MiB or 1GiB.');
}

/** Returns a parser of whole numbers from `least` to `most`. */
export function wholeNumber(least: number, most: number): (text: string) => number {
  return (text) => {
    const number = /^\d+$/.test(text) ? Number(text) : Number.NaN;
    if (number >= least && number <= most) return number;
    throw new InvalidArgumentError(`Write a whole number from ${least} to ${most}.`);
  };
}

export function parseLeaseId(text: string): LeaseId {
  const id = parseInt64(text) ?? 0;
  if (id !== 0) return id;
  throw new InvalidArgumentError('Write a signed 64-bit decimal number other than 0.');
}

/** Collects the values of an option that may be repeated. */
export function gather(text: string, before: string[] | undefined): string[] {
  return [...(before ?? []), text];
}

/** Parses a number that `add` adds. */
export function parseAmount(text: string): number {
  const number = /^-?\d+$/.test(text) ? Number(text) : Number.NaN;
  if (Number.isSafeInteger(number)) return number;
  throw new InvalidArgumentError('Write a whole number from -(2^53 - 1) to 2^53 - 1.');
}

/** Parses a version as `get` and `set` print it; 0 means absent. */
export function parseVersion(text: string): number {
  const number = /^\d+$/.test(text) ? Number(text) : Number.NaN;
  if (Number.isSafeInteger(number)) return number;
  throw new InvalidArgumentError('Write a version as get and set print it; 0 means absent.');
}

/** The values that a setting takes. */
interface SettingValues {
  readonly parse?: (text: string) => unknown;
  readonly choices?: readonly string[];
  /** The default. */
  readonly usual?: unknown;
  /** The default as the help shows it. Without `usual`, it is parsed. */
  readonly usualText?: string;
}

/** The top command of a program. */
export class Program extends Command {
  /**
   * Adds an option that the environment can set, too: `--down-after` is also `KVS_DOWN_AFTER`. For
   * whole programs only, as a forgotten variable must not change what one command does. The program
   * must call `readSettings`.
   */
  setting(flags: string, description: string, values: SettingValues = {}): this {
    const { parse, choices, usualText, usual = usualText && parse?.(usualText) } = values;
    const option = new Option(flags, description).default(usual, usualText);
    if (parse !== undefined) option.argParser(parse);
    if (choices !== undefined) option.choices(choices);
    return this.addOption(option.env(`KVS_${option.name().replaceAll('-', '_').toUpperCase()}`));
  }
}

/** Creates a program that throws errors instead of printing them, to unify format and codes. */
export function makeProgram(name: string, description: string): Program {
  ensureHome();
  const program = new Program(name)
    .description(description)
    .version(BUILD.name, '--version', 'print the version')
    .helpOption('-h, --help', 'print this help')
    .exitOverride()
    .configureHelp({ showGlobalOptions: true, minWidthToWrap: 30, formatHelp: commandsFirst });
  return program.configureOutput({ outputError: () => undefined });
}

/**
 * `homedir` throws, also within the AWS SDK, for a user that has neither HOME nor an entry in
 * /etc/passwd, such as a dynamic user of systemd.
 */
function ensureHome(): void {
  try {
    homedir();
  } catch {
    process.env['HOME'] = '/';
  }
}

/** Commander lists the excess arguments after their number, and one may be a secret. */
const EXCESS_ARGUMENTS = /^(error: too many arguments[^:]* got \d+):.*/s;

/** Converts an error of Commander; null if it only exited after `--help` or `--version`. */
export function usageFailure(error: CommanderError, program: string): Failure | null {
  if (error.exitCode === 0) return null;
  const [first = '', ...rest] = error.message
    .replace(EXCESS_ARGUMENTS, '$1')
    .replace(/^error: |\.$/g, '')
    .split('\n');
  const hint = [...rest, `see ${program} --help`].join(' ');
  // Without any argument, Commander has printed only the help.
  return CommandError.usage(first === '(outputHelp)' ? 'a command is missing' : first, hint);
}

/** Returns the similar names that Commander has found, as a question. */
export function suggestionIn({ message }: CommanderError): string | undefined {
  const [, names] = /\n\(Did you mean ([^()\n]*)\?\)$/.exec(message) ?? [];
  return names && `did you mean ${names}?`;
}

/** Removes the arguments from the error, because one of them may be a secret value. */
export function withoutArguments(error: CommanderError): CommanderError {
  const message = error.message
    .replace(/^(error: unknown (?:command|option)) '.*'/s, '$1')
    .replace(/ (?:argument|value) '.*'( from env '\w+')? is invalid/s, '$1 is invalid')
    .replace(/command-argument is invalid for (argument '[^']*')/, '$1 is invalid')
    .replace(EXCESS_ARGUMENTS, '$1\nquote values that contain spaces;');
  return new CommanderError(error.exitCode, error.code, message);
}

/** Node.js decodes all bytes that are not UTF-8 as this character. */
export const UNDECODED = '\uFFFD';
