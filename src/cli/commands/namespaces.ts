import { readFile } from 'node:fs/promises';

import { type Command, InvalidArgumentError, Option } from 'commander';

import { type KvsClient, type KvsError, type NamespaceKind } from '../../client/index.js';
import { internals } from '../../client/internal.js';
import { LIMITS } from '../../core/common/limits.js';
import { liveNamespaces, Mode, type Namespace, USUAL_HISTORY } from '../../core/view/namespace.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';
import { checkWritable, writeFiles } from '../files/whole-files.js';
import { replicasOf } from '../../core/view/copies.js';
import { parseDuration, parseSize, wholeNumber } from '../options.js';
import { type Keys, keysIn } from '../client/keys.js';
import { durationText, plural, size } from '../output.js';
import type { Session } from '../client/session.js';

interface CreateOptions {
  readonly kind: NamespaceKind;
  /** In ms. */
  readonly ttl?: number;
  readonly replicas?: number;
  readonly previous?: boolean;
  /** In ms. */
  readonly history?: number;
  /** In bytes. */
  readonly historySize?: number;
  /** In bytes; 0: none. */
  readonly maxSize?: number;
}

function quotaOption(more: string): Option {
  const what = 'quota: from this size on, only writes that free space are accepted';
  return new Option('--max-size <size>', `${what}; ${more}`).argParser((text) => {
    const bytes = text === 'off' ? 0 : parseSize(text);
    if (bytes > 0 || text === 'off') return bytes;
    throw new InvalidArgumentError('Write a size above 0, or off for no quota.');
  });
}

/** Adds `namespace`, which creates, changes, lists and deletes namespaces. */
export function addNamespaceCommands(program: Command, session: Session): void {
  const namespace = program
    .command('namespace')
    .description('create, change, list and delete namespaces');
  namespace
    .command('create')
    .description('create a namespace; creating the same one again changes nothing')
    .argument('<name>', "1 to 63 of a-z, 0-9, '.', '_' and '-'")
    .addOption(
      new Option(
        '--kind <kind>',
        'hashed: keys are spread over all servers; ordered: with a history, transactions and ' +
          'leases; causal: every replica accepts writes',
      )
        .choices(['hashed', 'ordered', 'causal'])
        .default('hashed'),
    )
    .option(
      '--ttl <duration>',
      'values expire after this time, unless `set --ttl` gives another; default: never',
      parseDuration,
    )
    .option(
      '--replicas <number>',
      'number of copies of each value; default: as in the whole cluster',
      wholeNumber(1, LIMITS.replicas),
    )
    .option('--history <duration>', 'keep former values for this time; default: 1h', parseDuration)
    .option(
      '--history-size <size>',
      'remove former values earlier if all values take more; default: 1GiB',
      parseSize,
    )
    .addOption(quotaOption('default: off'))
    .option('--previous', 'in a hashed namespace: log replaced values, for `watch --previous`')
    .addHelpText('after', '\nExamples:\n  $ kvs-client namespace create sessions')
    .addHelpText('after', '  $ kvs-client namespace create config --kind ordered')
    .action((name: string, options: CreateOptions) => create(session, name, options));
  namespace
    .command('set')
    .description('change the quota of a namespace, also of `default`')
    .argument('<name>')
    .addOption(quotaOption('off: no quota').makeOptionMandatory())
    .addHelpText('after', '\nExample:\n  $ kvs-client namespace set sessions --max-size 2GiB')
    .action((name: string, { maxSize }: { maxSize: number }) => setQuota(session, name, maxSize));
  namespace
    .command('list')
    .description('list the namespaces with their records, sizes and quotas')
    .action(() => list(session));
  namespace
    .command('delete')
    .description('delete a namespace and all its records; this cannot be undone')
    .argument('<name>')
    .addHelpText('after', '\nExample:\n  $ kvs-client namespace delete carts')
    .action((name: string) => remove(session, name));
}

async function create(session: Session, name: string, options: CreateOptions): Promise<void> {
  const {
    kind,
    history: ms = USUAL_HISTORY.ms,
    historySize: bytes = USUAL_HISTORY.bytes,
  } = options;
  const ordered = kind === 'ordered';
  if (!ordered && (options.history ?? options.historySize) !== undefined) {
    throw CommandError.usage(
      '--history or --history-size was given, but only ordered namespaces have a history',
      'add --kind ordered',
    );
  }
  const client = await session.connect();
  const { ttl: ttlMs = 0, replicas = 0, previous, maxSize: maxBytes = 0 } = options;
  const logged = previous && { previous };
  const { epoch } = await client.admin.namespaces.create(name, {
    kind,
    ttlMs,
    replicas,
    maxBytes,
    ...logged,
    ...(ordered && { history: { ms, bytes } }),
  });
  const lives = ttlMs > 0 ? `, values live for ${durationText(ttlMs)}` : '';
  const copies = replicas > 0 ? `, ${plural(replicas, 'replica')}` : '';
  const kept = ordered ? `, history of ${durationText(ms)} or ${size(bytes)}` : '';
  const fields = ordered && { history_ms: ms, history_bytes: bytes };
  const quota = maxBytes > 0 && { max_bytes: maxBytes };
  const told = {
    name,
    kind,
    ...ttlFields(ttlMs),
    replicas,
    ...fields,
    ...logged,
    ...quota,
    epoch,
  };
  const more = `${kept}${previous ? ', with previous values' : ''}${copies}${lives}`;
  await session.output.result(
    told,
    `${name}: ${kind}${more}${quota ? `, ${quotaText(maxBytes)}` : ''}`,
  );
}

function quotaText(maxBytes: number): string {
  return maxBytes > 0 ? `quota of ${size(maxBytes)}` : 'no quota';
}

async function setQuota(session: Session, name: string, maxBytes: number): Promise<void> {
  const client = await session.connect();
  const { epoch } = await client.admin.namespaces.change(name, { maxBytes });
  const told = { name, max_bytes: maxBytes, epoch };
  await session.output.result(told, `${name}: ${quotaText(maxBytes)}`);
}

async function remove(session: Session, name: string): Promise<void> {
  const client = await session.connect();
  const { epoch } = await client.admin.namespaces.delete(name);
  await session.output.result({ name, deleted: true, epoch }, `${name} deleted`);
}

async function list(session: Session): Promise<void> {
  const client = await session.connect();
  const view = await internals(client).view();
  const { output } = session;
  const sizes = await sizesOf(client);
  const rows: string[][] = [];
  for (const namespace of liveNamespaces(view)) {
    const { maxBytes = 0 } = namespace;
    const bytes = sizes.get(namespace.name) ?? null;
    const fields = await fieldsOf(client, namespace, replicasOf(view));
    const told = { ...fields, bytes, max_bytes: maxBytes };
    const { name, kind, history_ms: ms = 0, ttl_ms: ttlMs, replicas, records } = told;
    if (output.json) await output.result(told, '');
    else {
      const lives = ttlMs > 0 ? durationText(ttlMs) : '-';
      const history = kind === 'ordered' ? durationText(ms) : told.previous ? 'previous' : '-';
      const use = [bytes === null ? '-' : size(bytes), maxBytes > 0 ? size(maxBytes) : '-'];
      rows.push([name, kind, history, String(replicas), lives, String(records ?? '-'), ...use]);
    }
  }
  if (!output.json) await output.result({}, output.table(HEAD, rows));
}

const HEAD = ['NAME', 'KIND', 'HISTORY', 'REPLICAS', 'TTL', 'RECORDS', 'SIZE', 'QUOTA'];

/** Returns the bytes of each namespace by its name; none while there is no view leader. */
async function sizesOf(client: KvsClient): Promise<Map<string, number>> {
  try {
    const { namespaces } = await client.admin.status();
    return new Map(namespaces.map(({ name, bytes }) => [name, bytes]));
  } catch (error) {
    if ((error as Partial<KvsError>).code === 'UNAVAILABLE') return new Map();
    throw error;
  }
}

type NamespaceFields = {
  readonly name: string;
  readonly kind: NamespaceKind;
  /** Limits of the history of an ordered namespace. */
  readonly history_ms?: number;
  readonly history_bytes?: number;
  readonly previous?: boolean;
  readonly ttl: number;
  readonly ttl_ms: number;
  readonly replicas: number;
  /** Null without the permission to read all of them. */
  readonly records: number | null;
};

async function fieldsOf(
  client: KvsClient,
  { name, mode, ttlMs, replicas, history, previous }: Namespace,
  usual: number,
): Promise<NamespaceFields> {
  const records = await countOf(await keysIn(client, name));
  const kept = history && { history_ms: history.ms, history_bytes: history.bytes };
  const rest = { ...ttlFields(ttlMs), replicas: replicas || usual, records };
  const kind = mode === Mode.Causal ? 'causal' : history === undefined ? 'hashed' : 'ordered';
  return { name, kind, ...kept, ...(previous && { previous }), ...rest };
}

/** `ttl` is in seconds, as for leases; 0: values do not expire. */
function ttlFields(ttlMs: number): Pick<NamespaceFields, 'ttl' | 'ttl_ms'> {
  return { ttl: ttlMs / 1000, ttl_ms: ttlMs };
}

async function countOf({ keys }: Keys): Promise<number | null> {
  try {
    return await keys.count();
  } catch (error) {
    const { code } = error as Partial<KvsError>;
    if (code === 'NOT_ALLOWED' || code === 'DAMAGED') return null;
    throw error;
  }
}

/** Passes on the keys of `--namespace`. If `file` is given, it holds the causal session to use. */
export async function withKeys(
  session: Session,
  file: string | undefined,
  use: (keys: Keys) => Promise<void>,
): Promise<void> {
  if (file === undefined) return use(await session.keys());
  const { namespace } = session;
  if (namespace === undefined) {
    throw CommandError.usage('--session requires --namespace', 'name the causal namespace');
  }
  const opened = await session.keys();
  if (opened.space.mode !== Mode.Causal) {
    const what = `namespace ${namespace} is not causal, so --session does not apply to it`;
    throw new CommandError('INVALID', what, 'leave out --session', Exit.Usage);
  }
  checkWritable(file);
  const causal = opened.keys.session(await tokenIn(file));
  return use({ ...opened, keys: causal }).finally(() => saveToken(file, causal.token));
}

function saveToken(path: string, token: string): void {
  try {
    writeFiles({ path, text: `${token}\n` });
  } catch (error) {
    const { code, message, hint } = failureOf(error);
    const kept = 'the command was carried out, but the session file could not be updated';
    throw new CommandError(code, message, `${kept}; ${hint}`, Exit.Unknown);
  }
}

async function tokenIn(file: string): Promise<string> {
  try {
    return (await readFile(file, 'utf8')).trim();
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return '';
    throw error;
  }
}
