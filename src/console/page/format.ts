import { plural } from '../../runtime/units.js';

const COMPACT = new Intl.NumberFormat('en-US', {
  notation: 'compact',
  maximumSignificantDigits: 3,
});
const LIST = new Intl.ListFormat('en-GB');
const LARGER_UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['min', 60_000],
  ['s', 1000],
] as const;

/** Formats a rate as `12.3K`. */
export function compact(number: number): string {
  return COMPACT.format(number < 10 ? Math.round(number * 10) / 10 : number);
}

/** Formats a measured time as `0.25 ms`, `1.5 s` or `12 min`. */
export function duration(ms: number): string {
  const [unit, length] = LARGER_UNITS.find(([, least]) => ms >= least) ?? ['ms', 1];
  const amount = ms / length;
  return `${amount >= 100 ? Math.round(amount) : Number(amount.toPrecision(2))} ${unit}`;
}

/** Formats the local time of day, with the date if that is not today. */
export function clockTime(atMs: number): string {
  const date = new Date(atMs);
  const time = date.toLocaleTimeString('en-GB');
  if (date.toDateString() === new Date().toDateString()) return time;
  return `${date.toLocaleDateString('en-GB', { day: 'numeric', month: 'short' })} ${time}`;
}

export function capitalized(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Leaves out the middle of a long key, which would otherwise fill the list. */
export function shortened(key: string): string {
  return key.replace(/^(.{80}).{10,}(.{40})$/su, '$1…$2');
}

/** A longer list of servers is replaced by their number. */
const MOST_LISTED = 4;

/** Formats ordinals as `server 3`, `servers 1–4 and 7` or `16 servers`. */
export function serversText(ordinals: readonly number[]): string {
  const sorted = ordinals.toSorted((one, other) => one - other);
  const starts = sorted.flatMap((one, at) => (sorted[at - 1] === one - 1 ? [] : at));
  const items = starts.flatMap((start, at) => {
    const run = sorted.slice(start, starts[at + 1]);
    return run.length > 2 ? `${run[0]}–${run.at(-1)}` : run.map(String);
  });
  if (items.length > MOST_LISTED) return plural(sorted.length, 'server');
  return `${sorted.length === 1 ? 'server' : 'servers'} ${LIST.format(items)}`;
}

export function isAnswering(state: string): boolean {
  return ['up', 'slow', 'draining', 'drained'].includes(state);
}

/** True if the server has no share of the data, and is not expected back. */
export function isOut(state: string): boolean {
  return ['replaced', 'retired', 'removed'].includes(state);
}
