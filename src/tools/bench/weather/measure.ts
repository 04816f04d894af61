import { wholeNumber } from '../../../cli/options.js';
import type { Figures } from '../figures.js';
import { etcdVersion, versionOf } from '../machine.js';
import type { Sample } from '../results.js';
import { ONLY, option, type Runner, type Scenario } from '../runner.js';
import { CONDITIONS, underCondition } from './conditions.js';
import { loseMachines, loseStore } from './outages.js';
import type { Trial } from './trial.js';
import { startEtcd, startKvs } from './trios.js';

const API = 'kube-apiserver';

export const WEATHER: Scenario<{ seconds: number }> = {
  title: 'When one machine is slow or gone',
  options: [ONLY, option('--seconds <n>', 'of each condition', Number, 60)],
  extentOf: ({ seconds }) => `${seconds} s`,
  async measure(runner, { seconds }) {
    runner.uses(`etcd ${etcdVersion()}`);
    const sides = Object.entries({ kvs: startKvs, etcd: startEtcd });
    for (const [row, condition] of Object.entries(CONDITIONS)) {
      if (!runner.selects(row)) continue;
      await runner.attempt(row, async () => {
        for (const [round, [side, start]] of runner.inTurns(sides)) {
          await inTrial(runner, { row, side, round }, (trial) => {
            return underCondition(trial, start, condition, seconds);
          });
        }
      });
    }
  },
};

export const OUTAGES: Scenario<{ kills: number; seconds: number }> = {
  title: 'When a machine or the view store is lost',
  // A round has many faults, and shows the worst.
  rounds: 1,
  options: [
    ONLY,
    // Each combination of roles meets both kinds of fault.
    option('--kills <n>', 'machines that are killed or cut off', wholeNumber(1, 1000), 14),
    option('--seconds <n>', 'for which the view store is away', Number, 60),
  ],
  extentOf: ({ kills, seconds }) => `${kills} faults, or ${seconds} s without the store`,
  async measure(runner, { kills, seconds }) {
    runner.uses(`etcd ${etcdVersion()}`);
    const rows: Record<string, (trial: Trial) => Promise<Figures>> = {
      'machines: the view is in etcd': (trial) => loseMachines(trial, 'etcd', kills),
      'kubernetes: the view is in its API': (trial) => {
        runner.uses(`${API} ${versionOf(API)}`);
        return loseMachines(trial, 'kubernetes', kills);
      },
      'away: all of the view store is paused': (trial) => loseStore(trial, seconds),
    };
    for (const [row, measure] of Object.entries(rows)) {
      if (!runner.selects(row)) continue;
      await runner.attempt(row, async () => {
        for (const [round, side] of runner.inTurns(['kvs'])) {
          await inTrial(runner, { row, side, round }, measure);
        }
      });
    }
  },
};

/** Measures one sample on a new cluster. */
async function inTrial(
  runner: Runner,
  place: Omit<Sample, 'figures'>,
  measure: (trial: Trial) => Promise<Figures>,
): Promise<void> {
  const note = (line: string): void => runner.note(`    ${place.side}: ${line}`);
  const figures = await runner.within((surroundings) => measure({ ...surroundings, note }));
  runner.add({ ...place, figures, faults: faultsOf(figures) }, { mayFail: place.side === 'etcd' });
}

export function faultsOf({ failed = 0, wrongEpochs = 0 }: Figures): string[] {
  return [
    ...(failed > 0 ? [`${failed} failed operations`] : []),
    ...(wrongEpochs > 0 ? [`${wrongEpochs} lost or repeated epochs`] : []),
  ];
}
