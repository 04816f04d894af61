import type { Action, Bytes, Condition, Range } from '../../client/index.js';
import { type Int64, parseInt64 } from '../../core/common/int64.js';
import { CommandError } from '../exit-code.js';

/** Parses the lines of `kvs-client txn`, which are those of `etcdctl txn`. */

/** Parses a key in the format of `--key-format`. */
type KeyOf = (text: string) => Bytes;

const QUOTED = String.raw`"(?:[^"\\]|\\.)*"`;
const WORD = String.raw`${QUOTED}|'[^']*'|[^\s"']\S*`;
const KEYS = String.raw`\(\s*(${QUOTED})\s*(?:,\s*(${QUOTED})\s*)?\)`;
const CONDITION = new RegExp(
  String.raw`^(\w+)${KEYS}\s*(==?|!=|<|>)(?![=<>])\s*(${WORD})(\s+--prefix)?$`,
);
const ONE_WORD = new RegExp(String.raw`(?:${WORD})(?:\s+|$)`, 'gy');

/** The names of each field, including those of etcdctl. */
const FIELDS = [
  ['value', 'val'],
  ['created', 'create', 'c'],
  ['modified', 'mod', 'm'],
  ['writes', 'version', 'ver'],
  ['lease'],
];
const BOUNDS = new Map([
  ['!=', 'not'],
  ['<', 'less'],
  ['>', 'greater'],
]);

/** `place`: names the line in errors, which do not quote it because values may be secret. */
export function conditionIn(line: string, place: string, keyOf: KeyOf): Condition {
  const [, name = '', key = '', end, relation = '', operand = '', prefix] =
    CONDITION.exec(line.trim()) ?? [];
  const [field] = FIELDS.find((names) => names.includes(name)) ?? [];
  if (field === undefined || (end !== undefined && prefix !== undefined)) {
    throw wrong(place, 'does not have a form such as mod("KEY") > 0');
  }
  const text = unquoted(operand, place);
  const wanted = field === 'value' ? text : (field === 'lease' ? leaseIn : numberIn)(text, place);
  const bound = BOUNDS.get(relation);
  const first = keyOf(unquoted(key, place));
  const keys = selectionOf(first, end && keyOf(unquoted(end, place)), prefix !== undefined);
  return {
    ...(keys ?? { key: first }),
    // In etcdctl the version is the number of writes.
    [field === 'modified' ? 'version' : field]: bound === undefined ? wanted : { [bound]: wanted },
  };
}

/** `place`: as for `conditionIn`. */
export function actionIn(line: string, place: string, keyOf: KeyOf): Action {
  const { words, isPrefix, lease, previous } = partsOf(line.trim(), place);
  const [verb, name, second] = words;
  if (name !== undefined && words.length <= 3) {
    const key = keyOf(name);
    if (verb === 'put' || verb === 'set') {
      if (second !== undefined && !isPrefix) return { set: key, value: second, lease, previous };
    } else if (lease === 0 && (second === undefined || !isPrefix)) {
      const keys = selectionOf(key, second && keyOf(second), isPrefix);
      if (verb === 'get') return keys === null ? { get: key } : { read: keys };
      if (verb === 'del' && keys === null) return { delete: key, previous };
      if (verb === 'del' && isPrefix && key.length === 0) {
        const hint = 'to delete all keys, use `kvs-client clear --all`';
        throw CommandError.usage(`${place} has an empty prefix, so it would delete all keys`, hint);
      }
      if (verb === 'del') return { deleteAll: keys!, previous };
    }
  }
  throw wrong(place, 'does not have the form put KEY VALUE, get KEY or del KEY');
}

/** Separates the options of a step from its words. A quoted word is never an option. */
function partsOf(
  line: string,
  place: string,
): { words: string[]; isPrefix: boolean; lease: Int64; previous: boolean } {
  const found: string[] = line.match(ONE_WORD) ?? [];
  if (found.join('') !== line)
    throw wrong(place, 'has an unclosed quote, or text directly after a closing quote');
  const parts = { words: [] as string[], isPrefix: false, lease: 0 as Int64, previous: false };
  const rest = found.map((word) => word.trim()).values();
  for (const word of rest) {
    if (word === '--prefix') parts.isPrefix = true;
    else if (word === '--prev-kv') parts.previous = true;
    else if (word === '--lease') parts.lease = leaseIn(rest.next().value ?? '', place);
    else if (word.startsWith('--lease=')) {
      parts.lease = leaseIn(word.slice('--lease='.length), place);
    } else if (word.startsWith('--')) throw wrong(place, 'has an unknown option');
    else parts.words.push(unquoted(word, place));
  }
  return parts;
}

/** Returns null for a single key. As in etcd, an empty end also means a single key. */
function selectionOf(start: Bytes, end: Bytes | undefined, isPrefix: boolean): Range | null {
  if (isPrefix) return { prefix: start };
  return end === undefined || end.length === 0 ? null : { start, end };
}

function unquoted(word: string, place: string): string {
  if (!word.startsWith('"')) return word.startsWith("'") ? word.slice(1, -1) : word;
  try {
    return JSON.parse(word) as string;
  } catch {
    throw wrong(place, 'has text in double quotes that is not a JSON string');
  }
}

function numberIn(text: string, place: string): number {
  if (/^\d+$/.test(text) && Number.isSafeInteger(Number(text))) return Number(text);
  throw wrong(place, 'needs a whole number');
}

function leaseIn(text: string, place: string): Int64 {
  const lease = parseInt64(text);
  if (lease !== null) return lease;
  throw wrong(place, 'needs a whole number');
}

function wrong(place: string, what: string): CommandError {
  return CommandError.usage(`${place} ${what}`, 'see kvs-client txn --help');
}
