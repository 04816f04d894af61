import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';

import { Command, Option } from 'commander';

import { parseSize, wholeNumber } from '../../cli/options.js';
import { exitOnInterrupt } from '../harness/temporary-clusters.js';
import { backupsTable, measureBackups, saveBackups } from './backups.js';
import { threeDigits } from './figures.js';
import { type LargeOptions, measureLargeStore } from './large-store.js';
import { ROOT } from './machine.js';
import { measurePackages } from './packages.js';
import { save, tablesOf, writePage } from './page.js';
import { measureProduction, type ProductionOptions } from './production/measure.js';
import { faultsOf, productionTables, saveProduction } from './production/page.js';
import { SYSTEMS, systemsOf } from './production/stores.js';
import { measure, type Sample, type Settings } from './runner.js';
import type { Scenario } from './scenario.js';
import { SCENARIOS } from './scenarios.js';
import { measureValues, type ValuesOptions } from './values/measure.js';
import { PARTS, partsOf } from './values/rows.js';
import { ROW_NAMES } from './weather/goals.js';
import { measureWeather, rowsOf } from './weather/measure.js';
import type { WeatherOptions } from './weather/trial.js';

const DOCS = join(ROOT, 'docs');

interface Options extends Settings {
  readonly only?: RegExp;
  readonly before?: string;
  readonly save?: boolean;
  readonly docs?: string;
}

function say(line: string): void {
  process.stdout.write(`${line}\n`);
}

function report({ round, row, side, figures }: Sample, error: string): void {
  const all = Object.entries(figures).map(([name, value]) => `${name} ${threeDigits(value)}`);
  process.stderr.write(`${row}; ${side}, round ${round}: ${all.join(', ')}\n`);
  if (error === '') return;
  process.stderr.write(`FAILED: ${error}\n`);
  process.exitCode = 1;
}

/** Returns the scenario with the loads and the sides that the options select. */
function selected(scenario: Scenario, { only, before }: Options): Scenario {
  const loads = scenario.loads?.filter(({ name }) => only?.test(name) ?? true) ?? [];
  if (only !== undefined && loads.length === 0) throw new Error(`no load matches ${only}`);
  if (before === undefined) return { ...scenario, loads };
  const now = { ...scenario.sides[0]!, name: 'now' };
  return { ...scenario, loads, sides: [now, { ...now, name: 'before', checkout: before }] };
}

async function runScenario(name: string, options: Options): Promise<void> {
  try {
    const scenario = selected(SCENARIOS[name]!, options);
    const measured = await measure(scenario, options, report);
    say(`${tablesOf(scenario, measured.samples)}\n\n${measured.occasion}`);
    const docs = options.docs ?? (options.save === true ? DOCS : null);
    if (docs !== null) save(docs, name, measured);
  } catch (error) {
    process.stderr.write(`FAILED: ${(error as Error).message}\n`);
    process.exitCode = 1;
  }
}

exitOnInterrupt();

const program = new Command('bench')
  .description('Measures real clusters on this machine.')
  .showHelpAfterError();
for (const [name, { title, seconds = 2 }] of Object.entries(SCENARIOS)) {
  const saving = new Option('--save', 'put the results into docs/benchmarks.md');
  program
    .command(name)
    .description(title)
    .option('--rounds <n>', 'turns of each side; the table shows medians', wholeNumber(1, 1000), 3)
    .option('--seconds <n>', 'of a turn, or of load before an event', Number, seconds)
    .option('--warm-up <seconds>', 'of each load, before its first round', Number, 8)
    .option('--records <n>', 'use at most this number of records', wholeNumber(100, 2 ** 31))
    .option('--only <pattern>', 'only loads whose names match', (text) => new RegExp(text))
    .option('--before <directory>', 'compare the first side with that of another built checkout')
    .option('--docs <directory>', 'save the results and the page there, not in docs')
    .addOption(saving.conflicts(['records', 'only', 'before']))
    .action((options: Options) => runScenario(name, options));
}
program
  .command('values')
  .description('large values, disk space, scans and cache workloads, beside etcd and Valkey')
  .option('--only <parts>', 'separated by commas', partsOf, PARTS)
  .option('--rounds <n>', 'turns of each side; the table shows medians', wholeNumber(1, 1000), 3)
  .option('--seconds <n>', 'of a turn of scans or of a cache workload', Number, 1.5)
  .option('--warm-up <seconds>', 'of each new cluster', Number, 8)
  .option('--records <n>', 'use at most this number of records', wholeNumber(100, 2 ** 31))
  .addOption(new Option('--save', 'replace these rows in docs/benchmarks.md').conflicts('records'))
  .action(async (options: ValuesOptions) => {
    if (!(await measureValues(options, DOCS, say))) process.exitCode = 1;
  });
program
  .command('backups')
  .description('backup to a real S3 server and restore, also with cut connections; needs minio')
  .option('--megabytes <n>', 'size of the values', wholeNumber(1, 1_000_000), 1000)
  .option('--save', 'put the results into docs/benchmarks.md')
  .action(async (options: { megabytes: number; save?: boolean }) => {
    const measured = await measureBackups(options.megabytes * 1e6);
    say(backupsTable(measured));
    if (options.save !== true) return;
    saveBackups(DOCS, measured);
    writePage(DOCS);
  });
program
  .command('large')
  .description("a large store through etcd's API: written, listed, compacted and restarted")
  .option('--size <size>', 'of all values', parseSize, parseSize('10GiB'))
  .option('--memory <size>', 'for the caches of the server; default: that of kvs-server')
  .action((options: LargeOptions) => measureLargeStore(options, say));
program
  .command('production')
  .description("the data of a large Kubernetes cluster through etcd's API, beside etcd")
  .option('--keys <n>', 'number of pods; other sizes follow', wholeNumber(1000, 10 ** 7), 100_000)
  .option('--rounds <n>', 'new clusters of each system; medians', wholeNumber(1, 100), 3)
  .option('--systems <names>', 'separated by commas', systemsOf, SYSTEMS)
  .option('--only <pattern>', 'only these rows, and those that they need', (text) => RegExp(text))
  .option('--memory <size>', 'limit of each server of kvs', parseSize, parseSize('2GiB'))
  .option('--no-tls', 'without certificates')
  .option('--node-options <options>', "of the servers, as '--cpu-prof --cpu-prof-dir=/tmp/p'")
  .option('--keep', 'keep the logs and the data of all processes')
  .addOption(
    new Option('--save', 'put the results into docs/benchmarks.md').conflicts([
      'systems',
      'only',
      'nodeOptions',
    ]),
  )
  .action(async (options: ProductionOptions & { save?: boolean }) => {
    const measured = await measureProduction(options, say);
    say(`\n${productionTables(measured)}`);
    for (const fault of faultsOf(measured)) {
      process.stderr.write(`FAILED: ${fault}\n`);
      process.exitCode = 1;
    }
    if (options.save !== true) return;
    saveProduction(DOCS, measured);
    writePage(DOCS);
  });
program
  .command('page')
  .description('measure nothing; write docs/benchmarks.md from the saved results')
  .action(() => writePage(DOCS));
program
  .command('packages')
  .description('import time and size of the client beside ioredis, and the start of testCluster()')
  .option('--rounds <n>', 'turns of each side; the table shows medians', wholeNumber(1, 1000), 9)
  .action(async ({ rounds }: { rounds: number }) => say(await measurePackages(rounds)));
program
  .command('weather')
  .description('a steady load while one machine is slow or gone, beside etcd; writes a table')
  .option('--only <rows>', 'separated by commas', rowsOf, ROW_NAMES)
  .option('--seconds <n>', 'for each condition; the store is away twice as long', Number, 30)
  .option('--rounds <n>', 'of each condition; the table shows medians', wholeNumber(1, 100), 1)
  .option('--kills <n>', 'machines that are killed or cut off', wholeNumber(1, 1000), 20)
  .option('--minutes <n>', 'of full load beside busy processes', Number, 10)
  .option('--busy <n>', 'busy processes', wholeNumber(0, 10_000), 4 * availableParallelism())
  .option('--keep', 'keep the logs and the data of all processes', false)
  .option('--untimed', 'run only kvs, require only that nothing fails, write no table', false)
  .option('--docs <directory>', 'where benchmarks.md and benchmarks/ are written', DOCS)
  .action(async (options: WeatherOptions) => {
    if (!(await measureWeather(options, say))) process.exitCode = 1;
  });
await program.parseAsync();
