import { InvalidArgumentError } from 'commander';

import { CommandError } from '../exit-code.js';
import { parseAmount, parseDuration, parseVersion } from '../options.js';
import { printable } from '../output.js';

/** Parses the arguments of `kvs-client setr`. */

export interface SetrOptions {
  readonly del?: readonly string[];
  readonly add?: readonly string[];
  readonly if?: readonly string[];
  readonly ifNotNegative?: readonly string[];
  readonly ttlIfNew?: readonly string[];
  readonly keepTtl?: boolean;
}

/** A step of the library's `setr`, whose key and value are still arguments. */
export interface TextStep {
  readonly key: string;
  value?: string;
  delete?: true;
  add?: number;
  check?: true;
  ifVersion?: number;
  ifNotNegative?: true;
  ttlIfNewMs?: number;
  keepTtl?: true;
}

/** The options that take `KEY=…`: the form of the rest, its parser, and advice. */
const FORMS = {
  '--add': ['NUMBER', parseAmount, 'write a whole number, as in --add stock=-1'],
  '--if': ['VERSION', parseVersion, 'versions are what get and set print; 0 means absent'],
  '--ttl-if-new': ['DURATION', parseDuration, 'write a duration as 250ms, 5s or 1h'],
} as const;

/** Returns one step for each key: the values, deletions, adds and checks, in this order. */
export function setrSteps(pairs: readonly string[], options: SetrOptions): TextStep[] {
  const steps = new Map<string, TextStep>();
  for (const step of changesIn(pairs, options)) {
    if (steps.has(step.key)) {
      throw wrongKey(step.key, 'appears twice', 'write, delete or add to each key once');
    }
    steps.set(step.key, step);
  }
  if (steps.size === 0) throw CommandError.usage('no key is changed', 'see kvs-client setr --help');
  const counter = (option: string, key: string): TextStep => {
    const step = steps.get(key);
    if (step?.add !== undefined) return step;
    throw CommandError.usage(`${option} names a key without --add`, 'name the key of an --add');
  };
  for (const key of options.ifNotNegative ?? []) {
    counter('--if-not-negative', key).ifNotNegative = true;
  }
  for (const [key, ttlMs] of assigned('--ttl-if-new', options.ttlIfNew)) {
    const step = counter('--ttl-if-new', key);
    if (step.ttlIfNewMs !== undefined) throw wrongKey(key, 'has two times to live', 'give one');
    step.ttlIfNewMs = ttlMs;
  }
  for (const [key, version] of assigned('--if', options.if)) {
    const step = steps.getOrInsert(key, { key, check: true });
    if (step.add !== undefined) {
      throw wrongKey(key, 'has both --add and --if', 'use --if-not-negative, or write a value');
    }
    if (step.ifVersion !== undefined) {
      throw wrongKey(key, 'has two conditions', 'give one --if for each key');
    }
    step.ifVersion = version;
  }
  return Array.from(steps.values());
}

function changesIn(pairs: readonly string[], { del = [], add, keepTtl }: SetrOptions): TextStep[] {
  // First, because `--add stock -1` also leaves a key without a value.
  const adds = assigned('--add', add).map(([key, amount]): TextStep => ({ key, add: amount }));
  if (pairs.length % 2 !== 0) {
    const hint = 'write KEY VALUE pairs, and quote values that contain spaces';
    throw CommandError.usage('the last key has no value', hint);
  }
  if (keepTtl === true && pairs.length === 0) {
    const hint = 'leave it out: --add always keeps the time to live';
    throw CommandError.usage('--keep-ttl requires a key with a value', hint);
  }
  const values = Array.from({ length: pairs.length / 2 }, (_, at): TextStep => {
    return { key: pairs[2 * at]!, value: pairs[2 * at + 1]!, ...(keepTtl && { keepTtl }) };
  });
  return [...values, ...del.map((key): TextStep => ({ key, delete: true })), ...adds];
}

/** Splits each value of an option at its last `=`. Errors repeat no value, which may be secret. */
function assigned(option: keyof typeof FORMS, texts: readonly string[] = []): [string, number][] {
  const [form, parse, hint] = FORMS[option];
  return texts.map((text) => {
    const [, key = '', rest = ''] = /^(.+)=(.*)$/s.exec(text) ?? [];
    try {
      return [key, parse(rest)];
    } catch (error) {
      if (!(error instanceof InvalidArgumentError)) throw error;
      throw CommandError.usage(`a value of ${option} does not have the form KEY=${form}`, hint);
    }
  });
}

function wrongKey(key: string, what: string, hint: string): CommandError {
  return CommandError.usage(`the key "${printable(key)}" ${what}`, hint);
}
