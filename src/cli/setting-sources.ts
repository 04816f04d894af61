// Reads the settings of a program from its variables and its YAML file. A setting means what was
// written, or is refused. No error repeats a value, because it may be a secret.
import process from 'node:process';

import type { Command, Option } from 'commander';

import { CommandError } from './exit-code.js';
import { readText } from './files/whole-files.js';
import { UNDECODED } from './options.js';

const ON = /^(?:true|yes|on|1)$/i;
const OFF = /^(?:false|no|off|0)$/i;
/** What `docker --env-file` leaves of a line that was written for a shell. */
const SHELL_SYNTAX = /^(["']).*\1$|^\s|\s$|\s#/s;
const OF_PATH = /<(?:file|directory|place)>/;

/** Completes and checks the options of a program. Call it after `argv` was parsed. */
export async function readSettings(
  program: Command,
  argv: readonly string[],
  command = program,
): Promise<void> {
  refuseUndecoded(argv);
  refuseSwallowed([...program.options, ...command.options], argv);
  for (const option of program.options) applyVariable(program, option);
  const { config } = program.opts<{ config?: string }>();
  if (config !== undefined) {
    for (const [name, value] of await settingsIn(config)) applyLine(program, config, name, value);
  }
  for (const option of program.options) {
    const value: unknown = program.getOptionValue(option.attributeName());
    if (typeof value === 'string') checkText(option, value);
  }
}

/**
 * Refuses arguments that are not UTF-8, because different ones would become the same text. The
 * original bytes are lost, so the character U+FFFD itself is refused, too.
 */
function refuseUndecoded(argv: readonly string[]): void {
  const at = argv.findIndex((argument) => argument.includes(UNDECODED));
  if (at < 0) return;
  const hint = 'give a binary key with --key-format hex, and a binary value as - (standard input)';
  throw CommandError.usage(`argument ${at + 1} is not UTF-8`, hint);
}

/** Commander takes the next flag as the value of an option, as in `--zone $UNSET --insecure`. */
function refuseSwallowed(options: readonly Option[], argv: readonly string[]): void {
  const named = (word = ''): Option | undefined =>
    options.find(({ long, short }) => word === long || word === short);
  for (const [at, word] of argv.entries()) {
    if (word === '--') return;
    const next = named(argv[at + 1]?.split('=')[0]);
    if (named(word)?.required !== true || next === undefined) continue;
    const hint = `if that is its value, write ${named(word)!.long}=VALUE`;
    throw CommandError.usage(`${word} has no value, but is followed by ${next.long}`, hint);
  }
}

function checkText({ long, flags }: Option, text: string): void {
  const what = `the setting ${long}`;
  if (text.includes(UNDECODED)) throw CommandError.usage(`${what} is not UTF-8`, 'correct it');
  if (/\p{Cc}/u.test(text)) {
    throw CommandError.usage(`${what} has a line end or another control character`, 'remove it');
  }
  if (OF_PATH.test(flags) && /^~(?:\/|$)/.test(text)) {
    const hint = 'write the whole path, or ./~ for a directory of that name';
    throw CommandError.usage(`${what} begins with ~, which only a shell expands`, hint);
  }
}

/** Commander has already applied the variable, but it takes any value of a switch for "on". */
function applyVariable(program: Command, option: Option): void {
  const [attribute, name = ''] = [option.attributeName(), option.envVar];
  if (program.getOptionValueSource(attribute) !== 'env') return;
  const text = process.env[name]!;
  if (SHELL_SYNTAX.test(text)) {
    const what = `the value of ${name} has quotes, spaces, a comment or a line end around it`;
    throw CommandError.usage(what, 'remove them, and save a file of variables with LF line ends');
  }
  if (!option.isBoolean()) return;
  program.setOptionValueWithSource(attribute, text !== '' && isOn(text, name), 'env');
}

function isOn(text: string, name: string): boolean {
  if (ON.test(text) || OFF.test(text)) return ON.test(text);
  const hint = 'write true, yes, on or 1; or false, no, off or 0';
  throw CommandError.usage(`${name} is neither true nor false`, hint);
}

/** Every scalar stays text, so that `zone: 01` is not the number 1. */
async function settingsIn(file: string): Promise<[string, unknown][]> {
  const { parseDocument } = await import('yaml');
  const document = parseDocument(readText(file), { schema: 'failsafe', customTags: ['null'] });
  let settings: unknown;
  try {
    for (const problem of [...document.errors, ...document.warnings]) throw problem;
    settings = document.toJS() ?? {};
  } catch (error) {
    // The following lines quote the file.
    const [why = ''] = (error as Error).message.split(/:?\n/);
    throw CommandError.usage(`${file} is not YAML: ${why}`, 'correct it');
  }
  if (typeof settings === 'object' && !Array.isArray(settings)) return Object.entries(settings!);
  throw CommandError.usage(`${file} does not hold settings`, 'write lines such as "leader: HOST"');
}

/** Applies a setting of the file, unless a flag or a variable has set it. */
function applyLine(program: Command, file: string, name: string, value: unknown): void {
  const option = program.options.find(({ long }) => long === `--${name}`);
  if (option === undefined || ['config', 'version', 'help'].includes(name)) {
    throw CommandError.usage(
      `${file}: there is no setting "${name}"`,
      'settings have the names of the flags in --help',
    );
  }
  const attribute = option.attributeName();
  if ((program.getOptionValueSource(attribute) ?? 'default') !== 'default') return;
  const place = `${file}: "${name}"`;
  if (typeof value !== 'string') throw CommandError.usage(`${place} takes one value`, 'correct it');
  const parsed = option.isBoolean() ? isOn(value, place) : parsedBy(option, value, place);
  program.setOptionValueWithSource(attribute, parsed, 'config');
}

function parsedBy({ parseArg }: Option, text: string, place: string): unknown {
  try {
    return parseArg === undefined ? text : parseArg(text, undefined);
  } catch (error) {
    throw CommandError.usage(`${place}: ${(error as Error).message}`, 'correct it');
  }
}
