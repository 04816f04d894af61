import { join } from 'node:path';
import process from 'node:process';

import { Argument, Command, Option } from 'commander';

import { wholeNumber } from '../../cli/options.js';
import { exitOnInterrupt } from '../harness/temporary-clusters.js';
import { ROOT } from './machine.js';
import { sourceOf, writePage } from './page/page.js';
import { SECTIONS } from './page/sections.js';
import { readResults, type Result, withRowsOf, writeResults } from './results.js';
import { ONLY, run, type Settings } from './runner.js';
import { SCENARIOS } from './scenarios.js';
import { tableByFigure } from './tables.js';
import { need } from './weather/trial.js';

const DOCS = join(ROOT, 'docs');
const FILE = join(DOCS, 'benchmarks/results.json');
/** What the scenarios of the page need. A missing one should not show only after an hour. */
const PROGRAMS = 'etcd go valkey-server postgres initdb strace ip kube-apiserver';

function note(line: string): void {
  process.stderr.write(`${line}\n`);
}

function print(name: string, result: Result): void {
  const summary = SCENARIOS[name]?.summaryOf?.(result.samples) ?? [];
  const parts = [tableByFigure(result.samples), summary, sourceOf(result)].flat();
  process.stdout.write(`\n${parts.join('\n\n')}\n`);
}

async function measure(name: string, settings: Settings & { save?: boolean }): Promise<void> {
  const { result, failures } = await run(SCENARIOS[name]!, settings, note);
  if (result !== null) print(name, result);
  for (const failure of failures) note(`FAILED: ${failure}`);
  if (failures.length > 0) process.exitCode = 1;
  if (result === null || settings.save !== true) return;
  const results = readResults(FILE);
  // A complete run also removes the rows that the scenario no longer has.
  const isComplete = settings.only === undefined && failures.length === 0;
  const former = isComplete ? [] : (results[name] ?? []);
  writeResults(FILE, { ...results, [name]: withRowsOf(result, former) });
  writePage(DOCS, readResults(FILE));
}

exitOnInterrupt();

const program = new Command('bench')
  .description('Measures real clusters on this machine.')
  .showHelpAfterError();
for (const [name, { title, rounds = 3, options, statedOptions = [] }] of Object.entries(
  SCENARIOS,
)) {
  const command = program
    .command(name)
    .description(title)
    .option('--rounds <n>', 'turns of each side', wholeNumber(1, 1000), rounds)
    .option('--keep', 'keep the logs and the data of all processes');
  for (const one of options) command.addOption(one);
  // The page describes the default settings.
  const others = options
    .filter((one) => one !== ONLY)
    .map((one) => one.attributeName())
    .filter((one) => !statedOptions.includes(one));
  const saving = new Option('--save', 'save the results, and write docs/benchmarks.md');
  command.addOption(saving.conflicts(others)).action((settings) => measure(name, settings));
}
program
  .command('all')
  .description('measure and save each scenario of docs/benchmarks.md')
  .action(async () => {
    need(...PROGRAMS.split(' '));
    for (const name of Object.keys(SECTIONS)) {
      const beganMs = performance.now();
      const defaults = program.commands.find((one) => one.name() === name)!.opts<Settings>();
      await measure(name, { ...defaults, save: true });
      note(`${name} took ${Math.round((performance.now() - beganMs) / 1000)} s`);
    }
  });
program
  .command('page')
  .description('measure nothing; write docs/benchmarks.md and its charts from the saved results')
  .action(() => writePage(DOCS, readResults(FILE)));
program
  .command('show')
  .description('measure nothing; print all saved figures of a scenario')
  .addArgument(new Argument('<scenario>').choices(Object.keys(readResults(FILE))))
  .action((name: string) => readResults(FILE)[name]!.forEach((one) => print(name, one)));
await program.parseAsync();
