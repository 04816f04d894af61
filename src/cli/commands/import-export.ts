import { type FileHandle, open } from 'node:fs/promises';
import { addAbortSignal, type Readable } from 'node:stream';

import { type Command, InvalidArgumentError, Option } from 'commander';

import type { Bytes, KvsClient } from '../../client/index.js';
import type { DetailedEntry } from '../../client/internal.js';
import { badFile, Exit, type Failure, failureOf } from '../exit-code.js';
import { ExportText, type Row } from '../files/export-format.js';
import type { FileOptions } from '../files/file-kind.js';
import { count, plural, size } from '../output.js';
import { type Keys, keysIn } from '../client/keys.js';
import { Progress } from '../client/progress.js';
import type { Session } from '../client/session.js';
import { NewKeys } from '../files/new-keys.js';
import { chunksOf, copyOf } from '../files/read-twice.js';
import { WritePool } from '../files/write-pool.js';
import { NO_TTL } from '../../core/common/operation.js';

const PROBLEMS_SHOWN = 10;
const CHUNK_BYTES = 64 * 1024;
/** Most keys that are remembered to find duplicate rows. Later rows are not compared. */
const MOST_KEYS = 10_000_000;
/** Number of records whose times to live an export reads at once from an ordered namespace. */
const LEASES_AT_ONCE = 64;

interface ImportOptions extends FileOptions {
  readonly prefix: string;
}

const IMPORT_HELP = `
Examples:
  $ kvs-client import data/navaids.csv --prefix navaid/
  $ kvs-client import ports.csv --columns id,name,country
  $ kvs-client import events.ndjson --key user.id`;

/** Adds `import` and `export`. */
export function addBulkCommands(program: Command, session: Session): void {
  program
    .command('import')
    .description(
      'write each row of a CSV or NDJSON file as a JSON value, or the records of an export',
    )
    .argument('<file>', 'the file, or - to read standard input')
    .addOption(
      new Option('--format <format>', 'format of the file; default: detected').choices([
        'csv',
        'ndjson',
        'export',
      ]),
    )
    .option(
      '--key <column>',
      'column of the keys, or a path into JSON such as user.id; default: id in any letter case',
    )
    .option('--columns <name,…>', 'names of the columns of CSV without a header', (text) =>
      text.split(',').map((name) => name.trim()),
    )
    .option('--header', 'the first line of CSV is a header, which --columns may replace')
    .option(
      '--delimiter <text>',
      'what separates the columns; default: a comma, semicolon, tab or bar',
      parseDelimiter,
    )
    .option('--encoding <name>', 'such as windows-1252 or utf-16le; default: utf-8', parseEncoding)
    .addOption(
      new Option('--prefix <prefix>', 'text that is put before every key').default('', 'none'),
    )
    .addHelpText('after', IMPORT_HELP)
    .action((file: string, options: ImportOptions) => importFile(session, file, options));
  program
    .command('export')
    .description('print all records as JSON lines that `import` reads, in no particular order')
    .argument('[prefix]', 'only keys that begin with this text', '')
    .addHelpText('after', '\nExample:\n  $ kvs-client export navaid/ > navaids.ndjson')
    .action((prefix: string) => exportRecords(session, session.key(prefix)));
}

function parseDelimiter(text: string): string {
  if (/^[^"\r\n]+$/.test(text)) return text === '\\t' ? '\t' : text;
  throw new InvalidArgumentError(String.raw`Write a character such as ";", or \t for a tab.`);
}

function parseEncoding(text: string): string {
  try {
    return new TextDecoder(text).encoding;
  } catch {
    throw new InvalidArgumentError('Write a name such as utf-8, windows-1252 or shift_jis.');
  }
}

async function importFile(session: Session, file: string, options: ImportOptions): Promise<void> {
  const { stdin, stderr, interrupted } = session.surroundings;
  const prefix = Buffer.from(session.key(options.prefix)).toString('latin1');
  await using input = await openInput(file, stdin, interrupted);
  const { openRows, textOf } = await import('../files/import-file.js');
  const { format, found, rows } = await openRows(chunksOf(input, CHUNK_BYTES), options);
  // A wrong encoding may show only near the end.
  for await (const _ of textOf(chunksOf(input, CHUNK_BYTES), options)) interrupted.throwIfAborted();
  session.output.note(`${file === '-' ? 'standard input' : file}: ${found}`);
  const client = await session.connect();
  const progress = new Progress(stderr, 'import:');
  const load = new Load(client, session.namespace, prefix, progress);
  await session.untilInterrupted(load.run(rows, interrupted));
  progress.end();
  const isWhole = load.stopped === null && !interrupted.aborted;
  if (load.records + load.failed === 0 && isWhole && format !== 'export') {
    throw badFile(
      'the file has no rows',
      'if its only line is data and not a header, name the columns with --columns',
    );
  }
  await printImport(session, load);
}

/** Opens a file, or a copy of all that a pipe delivers. */
async function openInput(file: string, stdin: Readable, signal: AbortSignal): Promise<FileHandle> {
  if (file === '-') return copyOf(addAbortSignal(signal, stdin));
  const handle = await open(file);
  const stats = await handle.stat();
  if (stats.isFile()) return handle;
  if (!stats.isDirectory()) return copyOf(handle.createReadStream({ signal }));
  await handle.close();
  throw Object.assign(new Error('is a directory'), { code: 'EISDIR', path: file });
}

async function printImport(session: Session, load: Load): Promise<void> {
  const { output } = session;
  const { records, replaced, skipped, bytes, failed, problems } = load;
  const seconds = (performance.now() - load.startMs) / 1000;
  for (const problem of problems) output.note(problem);
  const untold = failed + skipped - problems.length;
  if (untold > 0) output.note(`… and ${plural(untold, 'more row')} were not written`);
  await output.result(
    { records, replaced, skipped, failed, bytes, seconds: Number(seconds.toFixed(3)) },
    `imported ${plural(records, 'record')}, ${size(bytes)} in ${seconds.toFixed(1)} s; ` +
      `${count(replaced)} replaced existing ones, ${count(skipped)} skipped, ` +
      `${count(failed)} failed`,
  );
  if (load.stopped !== null) {
    const { code, message, hint, retryable, exitCode } = load.stopped;
    const left = `the import stopped, rows that follow were not sent: ${message}`;
    session.exitCode = records > 0 || load.isUncertain ? Exit.Unknown : exitCode;
    output.fail({ code, message: left, hint, exitCode: session.exitCode, retryable });
  } else if (session.surroundings.interrupted.aborted) {
    const unsure = load.writes.size;
    const more = unsure === 0 ? '' : `; ${plural(unsure, 'more row')} may have been written`;
    output.note(`the import was interrupted, rows that follow were not sent${more}`);
  } else if (failed + skipped > 0) session.exitCode = Exit.Refused;
}

/** Writes rows, many at a time. Of several rows with the same key only the first is written. */
class Load {
  records = 0;
  /** Number of these records that replaced an existing one. */
  replaced = 0;
  /** Number of rows with the key of an earlier row. */
  skipped = 0;
  /** Bytes of the keys and values written. */
  bytes = 0;
  failed = 0;
  readonly problems: string[] = [];
  /** Set if the file is unreadable, a namespace missing, or the cluster unreachable or full. */
  stopped: Failure | null = null;
  /** True if a row that failed may have been written. */
  isUncertain = false;
  readonly startMs = performance.now();
  readonly writes = new WritePool();
  /** Line of each key, by namespace and key. */
  private readonly lines = new Map<string, number>();
  private readonly spaces = new Map<string, Promise<NewKeys>>();

  constructor(
    private readonly client: KvsClient,
    /** The namespace for all rows. If undefined, records of an export keep theirs. */
    private readonly namespace: string | undefined,
    /** One character for each byte. */
    private readonly prefix: string,
    private readonly progress: Progress,
  ) {}

  async run(rows: AsyncIterable<Row>, interrupted: AbortSignal): Promise<void> {
    try {
      for await (const row of rows) {
        if (interrupted.aborted || this.stopped !== null) break;
        if ('problem' in row) this.fail(row.line, row.problem);
        else await this.start(row);
        this.progress.update(() => plural(this.records, 'record'));
      }
    } catch (error) {
      this.stopped ??= failureOf(error);
    }
    await this.writes.end();
  }

  private async start(row: Exclude<Row, { problem: string }>): Promise<void> {
    const { line, ttlMs } = row;
    const namespace = this.namespace ?? row.namespace ?? '';
    const key = this.prefix + Buffer.from(row.key).toString('latin1');
    const name = `${namespace} ${key}`;
    const earlier = this.lines.get(name);
    if (earlier !== undefined) {
      this.skipped += 1;
      this.note(line, `the same key as line ${earlier}; not written`);
      return;
    }
    if (this.lines.size < MOST_KEYS) this.lines.set(name, line);
    const value = Buffer.from(row.value);
    const bytes = key.length + value.length;
    await this.writes.add(name, bytes, async () => {
      try {
        const together = await this.space(namespace);
        const { keys, space } = together.keys;
        const isEndless = ttlMs === 0 && space.ttlMs > 0;
        if (
          !(await together.create({ key, value, ttlMs: isEndless ? NO_TTL : ttlMs || undefined }))
        ) {
          const alone = Buffer.from(key, 'latin1');
          const { previous } = await keys.set(alone, row.value, ttlMs ? { ttlMs } : {});
          if (isEndless) await keys.expire(alone, null);
          if (previous > 0) this.replaced += 1;
        }
        this.records += 1;
        this.bytes += bytes;
      } catch (error) {
        const failure = failureOf(error);
        this.fail(line, `${failure.code}: ${failure.message}`);
        if (failure.exitCode === Exit.Unknown) this.isUncertain = true;
        const lost: readonly number[] = [Exit.Unavailable, Exit.Unknown];
        const isFull = failure.code === 'QUOTA_EXCEEDED' || failure.code === 'DISK_FULL';
        if (isFull || lost.includes(failure.exitCode)) this.stopped ??= failure;
      }
    });
  }

  private space(name: string): Promise<NewKeys> {
    return this.spaces.getOrInsertComputed(name, () =>
      keysIn(this.client, name || undefined)
        .then(NewKeys.of)
        .catch((error: unknown) => {
          this.stopped ??= failureOf(error);
          throw error;
        }),
    );
  }

  private fail(line: number, problem: string): void {
    this.failed += 1;
    this.note(line, problem);
  }

  private note(line: number, problem: string): void {
    if (this.problems.length < PROBLEMS_SHOWN) this.problems.push(`line ${line}: ${problem}`);
  }
}

async function exportRecords(session: Session, prefix: Bytes): Promise<void> {
  const { output, surroundings, namespace } = session;
  const progress = new Progress(surroundings.stderr, 'export:');
  const opened = await session.keys();
  const records = opened.isOrdered ? withTimesToLive(opened, prefix) : opened.inside.export(prefix);
  const text = new ExportText();
  let done = 0;
  await output.inChunks(async (add) => {
    try {
      for await (const { key, value, version, ttlMs } of records) {
        surroundings.interrupted.throwIfAborted();
        const isStated = ttlMs > 0 || opened.space.ttlMs > 0;
        await add(
          text.add({ key, value, ttlMs: isStated ? ttlMs : undefined, namespace }, version),
        );
        done += 1;
        progress.update(() => plural(done, 'record'));
      }
      await add(text.end());
    } finally {
      progress.end();
    }
  });
}

/** Yields the records with a prefix. One with a lease gets the time that this lease has left. */
async function* withTimesToLive(
  { inside, keys }: Keys,
  prefix: Bytes,
): AsyncGenerator<DetailedEntry> {
  const leased: DetailedEntry[] = [];
  async function* take(): AsyncGenerator<DetailedEntry> {
    const times = await Promise.all(leased.map(({ key }) => keys.ttl(key)));
    for (const [at, record] of leased.splice(0).entries()) {
      const ttlMs = times[at] ?? null;
      if (ttlMs !== null) yield { ...record, ttlMs };
    }
  }
  for await (const record of inside.export(prefix)) {
    if (!record.lease) yield record;
    else if (leased.push(record) === LEASES_AT_ONCE) yield* take();
  }
  yield* take();
}
