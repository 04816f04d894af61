import { InvalidArgumentError } from 'commander';

import { withClusters } from '../../harness/temporary-clusters.js';
import { quantile } from '../figures.js';
import { etcdVersion, occasionOf, versionOf } from '../machine.js';
import { besideBusy, CONDITIONS, underCondition } from './conditions.js';
import {
  figureTexts,
  type Measured,
  ROW_NAMES,
  type RowName,
  ROWS,
  verdictsOf,
  verdictText,
} from './goals.js';
import { loseMachines, loseStore } from './outages.js';
import { keepWeatherRow, weatherRows } from './page.js';
import type { Figures, Trial, WeatherOptions } from './trial.js';
import { startEtcd, startKvs } from './trios.js';

const API = 'kube-apiserver';

/** Measures one system in a trial of its own. */
type Run = (system: string, measure: (trial: Trial) => Promise<Figures>) => Promise<Figures>;

/** Parses a list such as `kill,calm`. Returns the names in the order of the table. */
export function rowsOf(list: string): string[] {
  const wanted = list.split(',');
  const unknown = wanted.find((name) => !Object.hasOwn(ROWS, name));
  if (unknown !== undefined) throw new InvalidArgumentError(`There is no row ${unknown}.`);
  return ROW_NAMES.filter((name) => wanted.includes(name));
}

/**
 * Measures the chosen rows, and prints and keeps each at once. The others continue if one cannot be
 * measured. Returns true if all were measured and no goal was missed.
 */
export async function measureWeather(
  options: WeatherOptions,
  say: (line: string) => void,
): Promise<boolean> {
  const { docs, untimed } = options;
  const run: Run = (system, measure) => {
    return inTrial(options, (line) => say(`    ${system}: ${line}`), measure);
  };
  let isWell = true;
  for (const name of options.only as readonly RowName[]) {
    say(`${name}: ${ROWS[name][0]}`);
    try {
      const row = await measureRow(name, options, run);
      say(`  kvs:  ${figureTexts(row.kvs).join(', ')}`);
      if (row.etcd !== undefined) say(`  etcd: ${figureTexts(row.etcd).join(', ')}`);
      if (untimed) {
        isWell &&= row.kvs['failed'] === 0 && !row.kvs['wrongEpochs'];
        continue;
      }
      keepWeatherRow(docs, name, { ...row, occasion: occasionOf(versionsFor(name)) });
      const verdicts = verdictsOf(name, row, weatherRows(docs).calm?.kvs);
      for (const verdict of verdicts) say(`  ${verdictText(verdict)}`);
      isWell &&= verdicts.every(({ isMet }) => isMet !== false);
    } catch (error) {
      isWell = false;
      say(`  FAILED: ${(error as Error).message}`);
    }
  }
  return isWell;
}

async function measureRow(
  name: RowName,
  { seconds, rounds, kills, minutes, busy, untimed }: WeatherOptions,
  run: Run,
): Promise<Measured & { extent: string }> {
  switch (name) {
    case 'machines':
    case 'kubernetes': {
      const store = name === 'machines' ? 'etcd' : name;
      const kvs = await run('kvs', (trial) => loseMachines(trial, store));
      return { kvs, extent: `${kills} times` };
    }
    case 'away': {
      const kvs = await run('kvs', (trial) => loseStore(trial, 2 * seconds));
      return { kvs, extent: `${2 * seconds} s` };
    }
    case 'busy':
      return { kvs: await run('kvs', besideBusy), extent: `${busy} of them, ${minutes} min` };
    default: {
      if (!untimed) etcdVersion();
      const [kvs, etcd, condition] = [[] as Figures[], [] as Figures[], CONDITIONS[name]];
      for (let round = 0; round < rounds; round += 1) {
        kvs.push(await run('kvs', (trial) => underCondition(trial, startKvs, condition)));
        if (untimed) continue;
        etcd.push(await run('etcd', (trial) => underCondition(trial, startEtcd, condition)));
      }
      const extent = rounds === 1 ? `${seconds} s` : `median of ${rounds} rounds of ${seconds} s`;
      return { kvs: combined(kvs), etcd: untimed ? undefined : combined(etcd), extent };
    }
  }
}

function inTrial(
  options: WeatherOptions,
  note: (line: string) => void,
  measure: (trial: Trial) => Promise<Figures>,
): Promise<Figures> {
  return withClusters(
    async (create, directory) => {
      const cleanups: (() => unknown)[] = [];
      const defer: Trial['defer'] = (cleanup) => void cleanups.unshift(cleanup);
      try {
        return await measure({ options, create, directory, note, defer });
      } finally {
        for (const cleanup of cleanups) await cleanup();
      }
    },
    options.keep ? (directory) => note(`logs and data are in ${directory}`) : undefined,
    options.keep,
  );
}

/** Returns the medians of the times, and the sum of the failures. */
function combined(rounds: readonly Figures[]): Figures {
  const of = (figure: string): number[] => rounds.map((round) => round[figure]!);
  const medians = Object.keys(rounds[0]!).map((figure) => [figure, quantile(of(figure), 0.5)]);
  return { ...Object.fromEntries(medians), failed: of('failed').reduce((a, b) => a + b) };
}

function versionsFor(name: RowName): string[] {
  const programs = name === 'busy' ? [] : ['etcd', ...(name === 'kubernetes' ? [API] : [])];
  return programs.map((program) => `${program} ${versionOf(program)}`);
}
