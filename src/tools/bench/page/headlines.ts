// The three figures with which docs/benchmarks.md begins.
import { type Figure, threeDigits } from '../figures.js';
import { ratioOf, type Results, samplesOf, shownValueOf } from '../results.js';
import { SCENARIOS } from '../scenarios.js';

/** Returns the link to the section of a scenario. */
export function anchorOf(scenario: string): string {
  const words = SCENARIOS[scenario]!.title.replace(/[^\w -]/g, '');
  return `#${words.toLowerCase().replaceAll(' ', '-')}`;
}

/** Returns a list in Markdown. It leaves out a line whose results are missing. */
export function headlinesOf(results: Results): string {
  const of = (scenario: string, row: string, side: string, figure: Figure): number =>
    shownValueOf(samplesOf(results, scenario), { row, side, figure }) ?? NaN;

  const writes = { row: 'writes, 64 in flight', side: 'kvs', figure: 'perSecond' } as const;
  const rate = threeDigits(of('millions', writes.row, writes.side, writes.figure));
  const toEtcd = threeDigits(ratioOf(samplesOf(results, 'millions'), writes, 'etcd') ?? NaN);
  const sets = { row: 'set', side: '6 servers', figure: 'perSecond' } as const;
  const growth = threeDigits(ratioOf(samplesOf(results, 'scale-out'), sets, '3 servers') ?? NaN);
  const join = (figure: Figure): string =>
    threeDigits(of('join', 'a server joins and receives its buckets', '3 servers', figure));
  const records = /[\d,]+ records/.exec(results['join']?.[0]?.extent ?? '')?.[0];

  return [
    `- **${rate} writes/s** on three servers, each write on the disk of all three. That is
  [${toEtcd} times the rate of etcd](${anchorOf('millions')}) on the same machine.`,
    `- **${growth}× the writes** with [six servers instead of three](${anchorOf('scale-out')}),
  when each server has the same CPU limit.`,
    `- **${join('seconds')} seconds** to [add a fourth server](${anchorOf('join')}) to ${records}
  under load, with ${join('failed')} failed requests.`,
  ]
    .filter((line) => !line.includes('NaN'))
    .join('\n');
}
