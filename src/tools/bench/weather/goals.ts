import { count } from '../../../cli/output.js';
import { threeDigits } from '../figures.js';
import type { Figures } from './trial.js';

/** The figures of one row. */
export interface Measured {
  readonly kvs: Figures;
  readonly etcd?: Figures | undefined;
}

/** `isMet` is null if a figure that the goal needs was not measured. */
export interface Verdict {
  readonly text: string;
  readonly isMet: boolean | null;
}

type Goal = (row: Measured, calm: Figures | undefined) => Verdict;

/** The name and the unit of each figure, in the order in which they are shown. */
const FIGURES = {
  writeP50: ['write p50', ' ms'],
  writeP99: ['write p99', ' ms'],
  readP99: ['read p99', ' ms'],
  longest: ['longest', ' ms'],
  withoutEtcdLeader: ['longest without etcd’s leader', ' ms'],
  withEtcdLeader: ['longest with etcd’s leader', ' ms'],
  perSecond: ['ops/s', ''],
  epochs: ['epochs', ''],
  wrongEpochs: ['lost or repeated epochs', ''],
  failedReads: ['failed reads', ''],
  failed: ['failed', ''],
} as const;
type Figure = keyof typeof FIGURES;

function atMost(figure: Figure, most: number): Goal {
  return ({ kvs }) => {
    const [[name, unit], value] = [FIGURES[figure], kvs[figure]];
    const text = `${name} at most ${count(most)}${unit}`;
    return { text, isMet: value === undefined ? null : value <= most };
  };
}

function timesThatOf(other: 'etcd' | 'calm', figure: Figure, most: number): Goal {
  return ({ kvs, etcd }, calm) => {
    const ratio = (kvs[figure] ?? Number.NaN) / ({ etcd, calm }[other]?.[figure] ?? Number.NaN);
    const text = `${FIGURES[figure][0]} at most ${most} × ${other}`;
    if (Number.isNaN(ratio)) return { text, isMet: null };
    return { text: `${text} (${threeDigits(ratio)}×)`, isMet: ratio <= most };
  };
}

const NONE_FAILS = atMost('failed', 0);
const SLOW_SECONDARY = [
  timesThatOf('etcd', 'writeP99', 2),
  timesThatOf('etcd', 'readP99', 2),
  timesThatOf('calm', 'writeP50', 1.5),
  NONE_FAILS,
];
const PRIMARY = [
  timesThatOf('etcd', 'longest', 1),
  timesThatOf('etcd', 'writeP99', 1),
  timesThatOf('etcd', 'readP99', 1),
  NONE_FAILS,
];

/** The rows of the table, in its order: the condition and its goals. */
export const ROWS = {
  calm: ['calm', [NONE_FAILS]],
  stutter: ['a secondary is paused for 300 ms of each second', SLOW_SECONDARY],
  slow: ['a secondary runs 5 ms of every 50', SLOW_SECONDARY],
  disk: ['a secondary’s disk completes flushes only every 100 ms', SLOW_SECONDARY],
  link: ['a secondary’s link has 750 ms of delay', SLOW_SECONDARY],
  kill: ['a secondary is killed', [timesThatOf('etcd', 'longest', 3), NONE_FAILS]],
  'primary-kill': ['the primary is killed', PRIMARY],
  'primary-stutter': ['the primary is paused for 300 ms of each second', PRIMARY],
  machines: [
    'one of three machines is killed or cut off; the view is in etcd',
    [atMost('withoutEtcdLeader', 3000), atMost('withEtcdLeader', 4000), NONE_FAILS],
  ],
  kubernetes: [
    'one of three machines is killed or cut off; the view is in the Kubernetes API',
    [atMost('longest', 3000), NONE_FAILS],
  ],
  away: ['the view store is away', [atMost('wrongEpochs', 0), NONE_FAILS]],
  busy: ['full load beside busy processes', [atMost('failedReads', 0), atMost('epochs', 20)]],
} as const satisfies Record<string, readonly [string, readonly Goal[]]>;
export type RowName = keyof typeof ROWS;
export const ROW_NAMES = Object.keys(ROWS) as RowName[];

/** `calm`: the figures of kvs without a fault. */
export function verdictsOf(name: RowName, row: Measured, calm: Figures | undefined): Verdict[] {
  return ROWS[name][1].map((goal) => goal(row, calm));
}

export function verdictText({ text, isMet }: Verdict): string {
  return `${text}: ${isMet === null ? 'not measured' : isMet ? 'met' : '**missed**'}`;
}

export function figureTexts(figures: Figures = {}): string[] {
  return Object.entries(FIGURES).flatMap(([figure, [name, unit]]) => {
    const value = figures[figure];
    return value === undefined ? [] : [`${name} ${threeDigits(value)}${unit}`];
  });
}
