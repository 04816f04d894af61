import type { Argument, Command } from 'commander';
import { setTimeout as sleep } from 'node:timers/promises';

import type { KvsClient } from '../../client/index.js';
import { internals } from '../../client/internal.js';
import { liveNamespaces } from '../../core/view/namespace.js';
import { childOf } from '../usage.js';
import { escapeLine } from '../../runtime/escapes.js';
import { escaped, lastWordOf, wordsOf } from './words.js';

/** Most keys that are offered. */
const KEYS = 50;
/** Longest wait for keys or namespaces, ms. */
const WAIT_MS = 1000;
/** Names of arguments that are keys. */
const KEY_ARGUMENTS: ReadonlySet<string> = new Set(['key', 'keys', 'prefix']);

/** What may follow: the words, and the unfinished word that they replace. */
export type Completions = [hits: string[], word: string];

/**
 * Completes a line: commands, options and their values, then names from the cluster. `client`
 * connects with the options of the shell; it is used only for keys and namespaces.
 */
export async function complete(
  program: Command,
  line: string,
  client: () => Promise<KvsClient>,
  namespace?: string,
): Promise<Completions> {
  const word = lastWordOf(line);
  let before: string[];
  try {
    before = wordsOf(line.slice(0, line.length - word.length));
  } catch {
    // The cursor is inside quotes.
    return [[], word];
  }
  const place = placeOf(program, before[0] === 'use' ? ['--namespace'] : before, namespace);
  const fixed = fixedWords(program, place, word).filter((one) => one.startsWith(word));
  const found = fixed.length > 0 ? fixed : await namesFor(place, word, client);
  const hits = Array.from(new Set(found), escapeLine).filter((one) => one.startsWith(word));
  return [hits.length === 1 ? [`${hits[0]} `] : hits, word];
}

interface Place {
  readonly command: Command;
  /** The option whose value comes next. */
  readonly option: string | undefined;
  readonly argument: Argument | undefined;
  readonly namespace: string | undefined;
}

function placeOf(program: Command, words: readonly string[], usual: string | undefined): Place {
  let command = program;
  let option: string | undefined;
  let count = 0;
  let namespace = usual;
  for (const word of words) {
    if (option !== undefined) {
      if (option === 'namespace') namespace = word;
      option = undefined;
      continue;
    }
    const known = [...command.options, ...program.options].find(({ long, short }) =>
      [long, short].includes(word),
    );
    if (known !== undefined) {
      if (known.required) option = known.name();
      continue;
    }
    const next = childOf(command, word);
    if (next === undefined) count += 1;
    else command = next;
  }
  const { registeredArguments: all } = command;
  const last = all.at(-1);
  const argument = all[count] ?? (last?.variadic === true ? last : undefined);
  return { command, option, argument, namespace };
}

function fixedWords(program: Command, { command, option }: Place, word: string): string[] {
  const options = [...command.options, ...program.options];
  if (option !== undefined) {
    return options.find((one) => one.name() === option)?.argChoices?.slice() ?? [];
  }
  if (word.startsWith('-')) return [...options.flatMap(({ long }) => long ?? []), '--help'];
  const names = command.commands.map((one) => one.name());
  return command === program ? [...names, 'help', 'use', 'exit'] : names;
}

async function namesFor(
  { command, option, argument, namespace }: Place,
  word: string,
  connect: () => Promise<KvsClient>,
): Promise<string[]> {
  const name = argument?.name() ?? '';
  const isNamespace = option === 'namespace' || command.parent?.name() === 'namespace';
  if (!isNamespace && (option !== undefined || !KEY_ARGUMENTS.has(name))) return [];
  const find = async (): Promise<string[]> => {
    const client = await connect();
    if (isNamespace) {
      return liveNamespaces(await internals(client).view()).map((one) => one.name);
    }
    const place = namespace === undefined ? client : client.namespace(namespace);
    const keys: string[] = [];
    const [prefix = ''] = wordsOf(word);
    for await (const { key } of place.scan({ prefix }, { limit: KEYS, keysOnly: true })) {
      const text = Buffer.from(key).toString();
      if (!/\p{Cc}|\uFFFD/u.test(text)) keys.push(escaped(text));
    }
    return keys;
  };
  // Without the cluster there are no names, and the command itself will say why.
  return Promise.race([find().catch(() => []), sleep(WAIT_MS, [], { ref: false })]);
}
