// The rows of `make bench BENCH=values`, and their goals.
import { InvalidArgumentError } from 'commander';

import { type Bound, quantile, ratiosText, threeDigits, verdictOf } from '../figures.js';
import { CACHES } from './caches.js';

export const CALLERS = 32;
export const LIVE_BYTES = 64 * 2 ** 20;
/** In each round, the number of writes for each record. */
export const OVERWRITES = 2;
export const SCANNED_RECORDS = 1_000_000;
/** After all records are deleted, the disk must hold less than this part of its peak. */
export const LEFT_PERCENT = 5;

/** Value sizes by their names. */
export const SIZES = { '128B': 128, '4KiB': 4096, '16KiB': 16_384, '64KiB': 65_536 } as const;
/** The names that `--only` takes. */
export const PARTS = [...Object.keys(SIZES), 'scan', ...CACHES.map(({ name }) => name)];

export function partsOf(text: string): string[] {
  const parts = text.split(',');
  if (parts.every((part) => PARTS.includes(part))) return parts;
  throw new InvalidArgumentError(`The parts are ${PARTS.join(', ')}.`);
}

/** The figures of a row, one for each round. */
export interface Compared {
  readonly kvs: readonly number[];
  readonly peer: readonly number[];
  /** Shown after the figure of kvs. */
  readonly remark?: string;
}

interface Row {
  readonly about: string;
  /** Default: etcd. */
  readonly peer?: string;
  /** A bound for the figure of kvs, or for its ratio to that of the peer. */
  readonly goal?: readonly [of: 'kvs' | 'ratio', ...bound: Bound];
}

const LARGE = Object.keys(SIZES).slice(1);
const spaced = (size: string): string => size.replace(/\d+/, '$& ');
const cpu = (size: string): string => `server CPU for a write of ${spaced(size)}, µs`;

/** In the order of the table. */
export const ROWS = new Map<string, Row>([
  ['cpu 128B', { about: cpu('128B') }],
  ['cpu 4KiB', { about: cpu('4KiB'), goal: ['ratio', 'at most', 0.7] }],
  ['cpu 16KiB', { about: cpu('16KiB'), goal: ['ratio', 'at most', 0.9] }],
  ['cpu 64KiB', { about: cpu('64KiB'), goal: ['ratio', 'at most', 0.9] }],
  ...LARGE.map((size): [string, Row] => [
    `written ${size}`,
    { about: `bytes written for each byte, ${spaced(size)}`, goal: ['kvs', 'at most', 2.5] },
  ]),
  ...LARGE.map((size): [string, Row] => [
    `disk ${size}`,
    { about: `disk in use ÷ live bytes, ${spaced(size)}`, goal: ['kvs', 'at most', 2] },
  ]),
  [
    'deleted',
    {
      about: 'disk in use after deleting everything, % of the peak',
      goal: ['kvs', 'at most', LEFT_PERCENT],
    },
  ],
  ['scan', { about: 'server CPU for a scan of 100 records, µs', goal: ['ratio', 'at most', 3] }],
  ...CACHES.map(({ name, about }): [string, Row] => [
    name,
    { about: `\`${name}\`: ${about}, ops/s`, peer: 'Valkey', goal: ['ratio', 'at least', 1] },
  ]),
]);

export const HEAD = '|  | kvs | peer | kvs ÷ peer | goal |\n| --- | --: | --: | --: | --- |';

/** Returns a line of the table, in Markdown. */
export function lineOf(name: string, { kvs, peer, remark }: Compared): string {
  const row = ROWS.get(name)!;
  const ratios = kvs.map((figure, round) => figure / peer[round]!);
  const medians = { kvs: quantile(kvs, 0.5), ratio: quantile(ratios, 0.5) };
  let verdict = '';
  if (row.goal !== undefined) {
    const [of, ...bound] = row.goal;
    verdict = verdictOf(medians[of], bound, of === 'ratio' ? '×' : '');
  }
  const cells = [
    row.about,
    threeDigits(medians.kvs) + (remark === undefined ? '' : ` (${remark})`),
    `${row.peer ?? 'etcd'} ${threeDigits(quantile(peer, 0.5))}`,
    ratiosText(ratios),
    verdict,
  ];
  return `| ${cells.join(' | ')} |`;
}
