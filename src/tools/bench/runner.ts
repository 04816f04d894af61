// Runs a scenario of any kind: collects its samples and failures, and cleans up after it.
import { Option } from 'commander';

import { wholeNumber } from '../../cli/options.js';
import { plural } from '../../cli/output.js';
import { withClusters } from '../harness/temporary-clusters.js';
import { type Figure, FIGURES, threeDigits } from './figures.js';
import { NODE_VERSION, occasion } from './machine.js';
import type { Result, Sample } from './results.js';
import type { Surroundings } from './system.js';

/** The options that all scenarios have. */
export interface Settings {
  readonly rounds: number;
  /** Set only if the scenario has the option `ONLY`. */
  readonly only?: RegExp;
  readonly keep?: boolean;
}

/** One command of `make bench`. `Own`: the values of its options. */
export interface Scenario<Own = unknown> {
  readonly title: string;
  /** The default of `--rounds`. Default 3. */
  readonly rounds?: number;
  readonly options: readonly Option[];
  /** The options whose values the page shows. Others cannot be changed with `--save`. */
  readonly statedOptions?: readonly string[];
  /** Describes the duration or the size of a round, as "2 s". */
  extentOf?(settings: Own): string;
  /** Returns a table of derived figures, in Markdown, if the samples have any. */
  summaryOf?(samples: readonly Sample[]): string | undefined;
  /** Adds samples to `runner`. Throws if it cannot continue. */
  measure(runner: Runner, settings: Settings & Own): Promise<void>;
}

export const ONLY = option('--only <pattern>', 'only the rows that match', (text) => RegExp(text));
export const RECORDS_OPTION = option(
  '--records <n>',
  'use at most this number of records',
  wholeNumber(100, 2 ** 31),
);

export function option<T>(flags: string, about: string, parse: (text: string) => T, value?: T) {
  return new Option(flags, about).argParser(parse).default(value);
}

/** `result` is null if the scenario could not continue. It has failed if `failures` has any. */
export async function run(
  scenario: Scenario,
  settings: Settings,
  note: (line: string) => void,
): Promise<{ result: Result | null; failures: readonly string[] }> {
  const [runner, began] = [new Runner(settings, note), occasion()];
  const { samples, failures } = runner;
  const hasEnded = await runner.attempt(scenario.title, async () => {
    await scenario.measure(runner, settings);
    if (samples.length === 0) throw new Error('no row was measured');
  });
  const extent = [plural(settings.rounds, 'round'), scenario.extentOf?.(settings) ?? []].flat();
  const result = { ...began, programs: [...runner.programs], extent: extent.join(' of '), samples };
  return { result: hasEnded ? result : null, failures };
}

export class Runner {
  readonly samples: Sample[] = [];
  readonly failures: string[] = [];
  readonly programs = new Set([NODE_VERSION]);

  constructor(
    private readonly settings: Settings,
    /** Prints a line of progress or diagnosis. */
    readonly note: (line: string) => void,
  ) {}

  /** True unless `--only` leaves the row out. */
  selects(row: string): boolean {
    return this.settings.only?.test(row) ?? true;
  }

  /** Records the versions of programs that take part. */
  uses(...versions: readonly string[]): void {
    for (const version of versions) this.programs.add(version);
  }

  /** Keeps five digits of each figure. A fault fails the run, unless the side `mayFail`. */
  add({ faults = [], ...sample }: Sample, { mayFail = false } = {}): void {
    const { row, side, round } = sample;
    const entries = Object.entries(sample.figures)
      .filter(([, value]) => Number.isFinite(value))
      .map(([name, value]) => [name as Figure, rounded(value)] as const);
    const figures = Object.fromEntries(entries);
    this.samples.push({ row, side, round, figures, ...(faults.length > 0 && { faults }) });
    const texts = entries.map(([name, value]) => `${FIGURES[name]} ${threeDigits(value)}`);
    this.note(`${row}; ${side}, round ${round}: ${[...texts, ...faults].join('; ')}`);
    if (!mayFail) this.failures.push(...faults.map((fault) => `${row}; ${side}: ${fault}`));
  }

  /** Fails the run, which continues. */
  fail(failure: string): void {
    this.failures.push(failure);
    this.note(failure);
  }

  /** Returns false if `work` throws. That fails the run and drops the samples of this part. */
  async attempt(part: string, work: () => Promise<unknown>): Promise<boolean> {
    const before = this.samples.length;
    try {
      await work();
      return true;
    } catch (error) {
      this.samples.length = before;
      this.fail(`${part}: ${(error as Error).message}`);
      return false;
    }
  }

  /** Runs `work`, then stops what it has started, and removes the data unless `--keep` is set. */
  within<T>(work: (surroundings: Surroundings) => Promise<T>): Promise<T> {
    const { keep = false } = this.settings;
    return withClusters(
      async (create, directory) => {
        const cleanups: (() => unknown)[] = [];
        const defer: Surroundings['defer'] = (cleanup) => void cleanups.unshift(cleanup);
        try {
          return await work({ create, directory, defer });
        } finally {
          for (const cleanup of cleanups) await cleanup();
        }
      },
      keep ? (directory) => this.note(`logs and data are in ${directory}`) : undefined,
      keep,
    );
  }

  /** Yields each round with each side. The order alternates, so that no side is always first. */
  *inTurns<T>(sides: readonly T[]): Generator<[number, T]> {
    for (let round = 1; round <= this.settings.rounds; round += 1) {
      for (const side of round % 2 === 1 ? sides : sides.toReversed()) yield [round, side];
    }
  }
}

function rounded(value: number): number {
  return Number.isInteger(value) ? value : Number(value.toPrecision(5));
}
