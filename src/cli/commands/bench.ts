import { randomBytes } from 'node:crypto';

import { type Command, InvalidArgumentError, Option } from 'commander';

import { commandText, shellLine } from '../../core/common/advice.js';
import { LIMITS } from '../../core/common/limits.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';
import { readText } from '../files/whole-files.js';
import { WritePool } from '../files/write-pool.js';
import { parseDuration, parseSize, wholeNumber } from '../options.js';
import { count, plural } from '../output.js';
import { Progress } from '../client/progress.js';
import type { Session } from '../client/session.js';
import type { Latencies } from '../workload/latencies.js';
import type { Mix } from '../workload/mix.js';
import type { WorkloadResult } from '../workload/run.js';
import type { Workload, WorkloadStore } from '../workload/workload.js';

interface BenchOptions {
  readonly workload: string;
  readonly mix?: string;
  /** In ms. */
  readonly duration: number;
  readonly concurrency: number;
  readonly records: number;
  readonly valueSize?: number;
  readonly rate?: number;
  readonly load: boolean;
  readonly keep?: boolean;
  readonly prefix: string;
}

const MOST_RECORDS = 100_000_000;
const MOST_AT_ONCE = 10_000;
/** Time before counting starts, so that client and servers are warm. */
const WARM_MS = 1000;
/** Time for the deletion of the keys after Ctrl-C. A second Ctrl-C ends it. */
const CLEAN_UP_MS = 600_000;
/** The random end of the prefix of one run, which no key of an application has. */
const OF_RUN = /bench-[\w-]{7}\/$/;

const EXAMPLES = `
Workloads (YCSB): a: half reads, half updates; b: 95 % reads; c: reads only; d: reads of the latest
and 5 % inserts; e: scans and 5 % inserts; f: reads and read-modify-writes. A file with workloads:
data/production-cache-workloads.csv in the source tree.
Without --rate, --concurrency loops each send the next operation after the last answer. With --rate,
latency is measured from the moment at which an operation was due.

Examples:
  $ kvs-client bench --workload b --duration 30s --concurrency 256
  $ kvs-client bench --workload a --rate 2000 -o json
  $ kvs-client bench --workload data/production-cache-workloads.csv --mix cluster29`;

/** Adds `bench`. */
export function addBenchCommand(program: Command, session: Session): void {
  program
    .command('bench')
    .description('measure the throughput and latency of reads and writes')
    .option('--workload <a…f|file>', 'a YCSB workload, or a file with workloads', 'a')
    .option('--mix <name>', 'name of the workload within the file')
    .addOption(
      new Option(
        '--duration <duration>',
        `length of the measurement, which begins after ${WARM_MS / 1000} s of warm-up`,
      )
        .argParser(parseDuration)
        .default(10_000, '10s'),
    )
    .option(
      '--concurrency <number>',
      'number of operations in flight',
      wholeNumber(1, MOST_AT_ONCE),
      64,
    )
    .option('--records <number>', 'number of keys', wholeNumber(1, MOST_RECORDS), 10_000)
    .option(
      '--value-size <size>',
      'size of a value; default: 128 bytes, or as in the file',
      parseValueSize,
    )
    .option(
      '--rate <number>',
      'operations started per second; default: no limit',
      wholeNumber(1, 10_000_000),
    )
    .addOption(
      new Option(
        '--prefix <prefix>',
        'text that all keys begin with; a random part follows',
      ).default('', 'none'),
    )
    .option('--keep', 'do not delete the keys at the end')
    .option('--no-load', 'use the keys that --keep has left under --prefix')
    .addHelpText('after', EXAMPLES)
    .action((options: BenchOptions) => bench(session, options));
}

function parseValueSize(text: string): number {
  const bytes = parseSize(text);
  if (bytes >= 1 && bytes <= LIMITS.valueBytes) return bytes;
  throw new InvalidArgumentError('A value has from 1 byte to 1.5MiB.');
}

async function bench(session: Session, options: BenchOptions): Promise<void> {
  const { stderr, interrupted } = session.surroundings;
  const mix = await mixOf(options);
  const { Workload } = await import('../workload/workload.js');
  const { run } = await import('../workload/run.js');
  if (!options.load && !OF_RUN.test(options.prefix)) {
    const hint = 'run bench with --keep, and then give the --prefix that it prints';
    throw CommandError.usage('--no-load needs the prefix of an earlier run', hint);
  }
  const own = options.load ? `bench-${randomBytes(5).toString('base64url')}/` : '';
  const prefix = options.prefix + own;
  const workload = new Workload({ mix, records: options.records, prefix });
  const progress = stderr.isTTY === true ? new Progress(stderr, 'bench:') : null;
  const { client: kvs, space } = await session.keys();
  const client = session.namespace === undefined ? kvs : kvs.namespace(space.name);
  const measure = async (): Promise<void> => {
    if (options.load) await load(session, workload, client, progress);
    if (interrupted.aborted) return;
    const { concurrency, rate } = options;
    const outcome = await run([client], workload, {
      concurrency,
      forMs: options.duration,
      warmMs: WARM_MS,
      ...(rate !== undefined && { rate }),
      interrupted,
      onProgress: (done) => progress?.update(() => plural(done, 'operation')),
    });
    progress?.end();
    await tell(session, options, workload, outcome);
  };
  session.shutdownMs = CLEAN_UP_MS;
  await measure().finally(async () => {
    progress?.end();
    if (options.keep !== true) return cleanUp(session, client, prefix);
    const again = shellLine(['--no-load', `--prefix=${prefix}`]);
    return session.output.note(`bench: the keys stay; to use them again, add ${again}`);
  });
}

async function load(
  { output, surroundings }: Session,
  workload: Workload,
  client: WorkloadStore,
  progress: Progress | null,
): Promise<void> {
  const { records, mix } = workload;
  const [first, last] = [workload.keyOf(0), workload.keyOf(records - 1)];
  output.note(
    `bench: writes ${plural(records, 'record')} of ${mix.valueBytes} bytes, ${first} to ${last}`,
  );
  await workload.load(client, (done) => {
    surroundings.interrupted.throwIfAborted();
    progress?.update(() => `${plural(done, 'record')} loaded`);
  });
  progress?.end();
}

/** Deletes the keys of a run one by one, because causal namespaces have no `clear`. */
async function cleanUp(session: Session, client: WorkloadStore, prefix: string): Promise<void> {
  const progress = new Progress(session.surroundings.stderr, 'bench:');
  const deletes = new WritePool();
  let [deleted, failure] = [0, ''];
  const fail = (error: unknown): void => void (failure ||= failureOf(error).message);
  try {
    for await (const { key } of client.scan({ prefix }, { keysOnly: true })) {
      if (failure !== '') break;
      await deletes.add(String(key), 0, () => client.delete(key).then(() => void deleted++, fail));
      progress.update(() => `${plural(deleted, 'key')} deleted`);
    }
  } catch (error) {
    fail(error);
  }
  await deletes.end();
  progress.end();
  if (failure === '') return;
  const { namespace } = session;
  const where = namespace === undefined ? [] : ['--namespace', namespace];
  const command = commandText('kvs-client clear', prefix, ...where);
  session.output.note(session.advice(`bench: keys are left: ${failure}; run ${command}`));
  session.exitCode = Exit.Unknown;
}

/** Returns the mix that the options select. */
async function mixOf({ workload, mix: wanted, valueSize }: BenchOptions): Promise<Mix> {
  const { cacheMixes, YCSB } = await import('../workload/mix.js');
  const known = YCSB.find(({ name }) => name === workload.toLowerCase());
  let mix = known;
  if (known !== undefined && wanted !== undefined) {
    throw CommandError.usage(
      '--mix requires a file with workloads',
      'give the file with --workload',
    );
  }
  if (mix === undefined) {
    const mixes = mixesIn(workload, cacheMixes);
    mix = wanted === undefined && mixes.length === 1 ? mixes[0] : undefined;
    mix ??= mixes.find(({ name }) => name === wanted);
    if (mix === undefined) {
      const what =
        wanted === undefined
          ? 'the workload file has several mixes of operations'
          : `the workload file has no mix "${wanted}"`;
      const names = mixes.map(({ name }) => name).join(', ');
      throw CommandError.usage(`${workload}: ${what}`, `name one with --mix: ${names}`);
    }
  }
  return valueSize === undefined ? mix : { ...mix, valueBytes: valueSize };
}

function mixesIn(file: string, read: (text: string) => Mix[]): Mix[] {
  if (/^\w$/.test(file)) {
    throw CommandError.usage(`there is no workload "${file}"`, 'the YCSB workloads are a to f');
  }
  const text = readText(file);
  try {
    return read(text);
  } catch (error) {
    const what = `${file} is not a valid workload file: ${(error as Error).message}`;
    throw CommandError.usage(what, 'see data/README.md for the columns');
  }
}

async function tell(
  session: Session,
  { concurrency, rate }: BenchOptions,
  { mix, records, conflicts }: Workload,
  { seconds, reads, writes, errors, firstError }: WorkloadResult,
): Promise<void> {
  const { output } = session;
  const { Latencies } = await import('../workload/latencies.js');
  const all = new Latencies();
  for (const part of [reads, writes]) all.merge(part.toCounts());
  const json = {
    workload: mix.name,
    ...figures(all, seconds),
    errors,
    conflicts,
    operations: all.count,
    seconds: Number(seconds.toFixed(3)),
    reads: figures(reads, seconds),
    writes: figures(writes, seconds),
  };
  const pace = rate === undefined ? '' : `, ${count(rate)} ops/s started`;
  const rows = [
    ['all', all],
    ['reads', reads],
    ['writes', writes],
  ] as const;
  const text = [
    `workload ${mix.name}: ${mix.about}; ${plural(records, 'record')} of ` +
      `${mix.valueBytes} bytes, ` +
      `${concurrency} in flight${pace}, ${seconds.toFixed(1)} s`,
    output.table(
      ['', 'operations', 'a second', 'p50 ms', 'p99 ms', 'p99.9 ms'],
      rows.filter(([, part]) => part.count > 0).map(([name, part]) => row(name, part, seconds)),
    ),
    (all.count === 0 ? 'no operation finished in time; ' : '') +
      `${count(errors)} failed` +
      (conflicts === 0 ? '' : `; ${count(conflicts)} retried`),
  ].join('\n');
  await output.result(json, text);
  if (errors === 0) return;
  output.note(`bench: the first failure: ${firstError}`);
  session.exitCode = Exit.Refused;
}

function figures(part: Latencies, seconds: number): Record<string, number | null> {
  return {
    ops_per_second: Math.round(part.count / seconds),
    p50_ms: rounded(part.quantile(0.5)),
    p99_ms: rounded(part.quantile(0.99)),
    p999_ms: rounded(part.quantile(0.999)),
  };
}

/** Rounds to microseconds; null if nothing was counted. */
function rounded(ms: number): number | null {
  return Number.isNaN(ms) ? null : Number(ms.toFixed(3));
}

function row(name: string, part: Latencies, seconds: number): string[] {
  const latencies = [0.5, 0.99, 0.999].map((share) => part.quantile(share).toFixed(2));
  return [name, count(part.count), count(Math.round(part.count / seconds)), ...latencies];
}
