import type { ReadStream } from 'node:fs';
import { open } from 'node:fs/promises';

import { type Command, Option } from 'commander';

import type { Bytes, KvsClient } from '../../client/index.js';
import { badFile, Exit, type Failure, failureOf } from '../exit-code.js';
import type { Format } from '../files/file-kind.js';
import { bytesField, count, plural, printable, size } from '../output.js';
import { type Keys, keysIn } from '../keys.js';
import { Progress } from '../progress.js';
import type { Row } from '../files/import-file.js';
import type { Session } from '../session.js';
import { WritePool } from '../files/write-pool.js';
import { getOrAdd } from '../../core/common/get-or-add.js';

const PROBLEMS_SHOWN = 10;
/** Most keys that are remembered to find duplicate rows. Later rows are not compared. */
const MOST_KEYS = 10_000_000;
const CHUNK_CHARACTERS = 64 * 1024;

interface ImportOptions {
  readonly format?: Format;
  readonly key?: string;
  readonly prefix: string;
}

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
    .addOption(
      new Option('--key <column>', 'column that holds the keys; default: id, or the first column'),
    )
    .addOption(
      new Option('--prefix <prefix>', 'text that is put before every key').default('', 'none'),
    )
    .addHelpText('after', '\nExample:\n  $ kvs-client import data/navaids.csv --prefix navaid/')
    .action((file: string, options: ImportOptions) => importFile(session, file, options));
  program
    .command('export')
    .description('print all records, in no particular order; `import` reads the output of -o json')
    .argument('[prefix]', 'only keys that begin with this text', '')
    .addHelpText('after', '\nExample:\n  $ kvs-client export navaid/ -o json > navaids.ndjson')
    .action((prefix: string) => exportRecords(session, session.key(prefix)));
}

async function importFile(session: Session, file: string, options: ImportOptions): Promise<void> {
  const { stdin, stderr, interrupted } = session.surroundings;
  const prefix = session.key(options.prefix);
  const source = file === '-' ? stdin : await openFile(file);
  const { openRows } = await import('../files/import-file.js');
  try {
    const { found, rows } = await openRows(source, options.format, options.key);
    session.output.note(`${file === '-' ? 'standard input' : file}: ${found}`);
    await session.withClient(async (client) => {
      const progress = new Progress(stderr, 'import:');
      const load = new Load(client, session.namespace, prefix, progress);
      await load.run(rows, interrupted);
      await printImport(session, load);
    });
  } finally {
    source.destroy();
  }
}

/** Opens the file first, so that a wrong name is reported at once. */
async function openFile(file: string): Promise<ReadStream> {
  const handle = await open(file);
  if ((await handle.stat()).isDirectory()) {
    await handle.close();
    throw Object.assign(new Error('is a directory'), { code: 'EISDIR', path: file });
  }
  return handle.createReadStream();
}

async function printImport(session: Session, load: Load): Promise<void> {
  const { output } = session;
  const { records, replaced, skipped, bytes, failed, problems, seconds } = load;
  for (const problem of problems) output.note(problem);
  const untold = failed + skipped - problems.length;
  if (untold > 0) output.note(`… and ${plural(untold, 'more row')} were not written`);
  await output.result(
    { records, replaced, skipped, failed, bytes, seconds: Number(seconds.toFixed(3)) },
    `imported ${plural(records, 'record')}, ${size(bytes)} in ${seconds.toFixed(1)} s; ` +
      `${count(replaced)} replaced older ones, ${count(skipped)} skipped, ${count(failed)} failed`,
  );
  if (load.stopped !== null) {
    const { code, message, hint, retryable, exitCode } = load.stopped;
    const left = `the import stopped, rows that follow were not sent: ${message}`;
    session.exitCode = records > 0 || load.isUncertain ? Exit.Unknown : exitCode;
    output.fail({ code, message: left, hint, exitCode: session.exitCode, retryable });
  } else if (failed + skipped > 0) session.exitCode = Exit.Refused;
  if (records + failed + skipped === 0) throw badFile('the file has no rows', 'check its contents');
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
  /** Set if the cluster is unreachable or full, because every further row would fail as well. */
  stopped: Failure | null = null;
  /** True if a row that failed may have been written. */
  isUncertain = false;
  seconds = 0;
  private readonly writes = new WritePool();
  /** Line of each key, by namespace and key. */
  private readonly lines = new Map<string, number>();
  private readonly spaces = new Map<string, Promise<Keys>>();

  constructor(
    private readonly client: KvsClient,
    /** The namespace for all rows. If undefined, records of an export keep theirs. */
    private readonly namespace: string | undefined,
    private readonly prefix: Bytes,
    private readonly progress: Progress,
  ) {}

  async run(rows: AsyncIterable<Row>, interrupted: AbortSignal): Promise<void> {
    const startMs = performance.now();
    for await (const row of rows) {
      if (interrupted.aborted || this.stopped !== null) break;
      if ('problem' in row) this.fail(row.line, row.problem);
      else await this.start(row);
      this.progress.update(() => plural(this.records, 'record'));
    }
    await this.writes.end();
    this.progress.end();
    this.seconds = (performance.now() - startMs) / 1000;
  }

  private async start(row: Exclude<Row, { problem: string }>): Promise<void> {
    const { line, value, ttlMs = 0 } = row;
    const namespace = this.namespace ?? row.namespace ?? '';
    const key = Buffer.concat([Buffer.from(this.prefix), Buffer.from(row.key)]);
    const name = `${namespace} ${key.toString('latin1')}`;
    const earlier = this.lines.get(name);
    if (earlier !== undefined) {
      this.skipped += 1;
      this.note(line, `the same key as line ${earlier}; not written`);
      return;
    }
    if (this.lines.size < MOST_KEYS) this.lines.set(name, line);
    const bytes = key.length + Buffer.byteLength(value);
    await this.writes.add(name, bytes, async () => {
      try {
        const { keys } = await this.space(namespace);
        const { previous } = await keys.set(key, value, ttlMs > 0 ? { ttlMs } : {});
        this.records += 1;
        if (previous > 0) this.replaced += 1;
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

  private space(name: string): Promise<Keys> {
    return getOrAdd(this.spaces, name, () => keysIn(this.client, name || undefined));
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
  const { output, surroundings } = session;
  const progress = new Progress(surroundings.stderr, 'export:');
  await session.withKeys(async ({ inside }) => {
    let records = 0;
    let chunk = '';
    const { namespace } = session;
    for await (const record of inside.export(prefix)) {
      const { key, value, version, ttlMs } = record;
      if (surroundings.interrupted.aborted) break;
      chunk += output.json
        ? JSON.stringify({
            ...bytesField('key', key),
            ...bytesField('value', value),
            version: String(version),
            ...(ttlMs > 0 && { ttl_ms: ttlMs }),
            ...(namespace !== undefined && { namespace }),
          })
        : `${session.keyText(key)} ${printable(value)} ${version}`;
      chunk += '\n';
      records += 1;
      if (chunk.length >= CHUNK_CHARACTERS) {
        await output.write(chunk);
        chunk = '';
      }
      progress.update(() => plural(records, 'record'));
    }
    await output.write(chunk);
    progress.end();
  });
}
