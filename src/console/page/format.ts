import type { ServerRow } from '../protocol.js';

const COMPACT = new Intl.NumberFormat('en-US', {
  notation: 'compact',
  maximumSignificantDigits: 3,
});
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

/** Replaces the ids of servers by their numbers, which commands accept as well. */
export function withNumbers(text: string, servers: readonly ServerRow[]): string {
  return text
    .replaceAll(/[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}/g, (found) => {
      return String(servers.find(({ id }) => id === found)?.ordinal ?? found);
    })
    .replaceAll(/\b(\d+) \(\1(?:\)|, ([^()]*)\))/g, (_, number: string, rest?: string) => {
      return rest === undefined ? number : `${number} (${rest})`;
    });
}

/** The hues of the first servers are far apart, and none is the red of faults. */
const HUES = [258, 178, 75, 310, 135, 220, 50, 345, 105, 285];

export function colorOf(server: number): string {
  const round = Math.floor((server - 1) / HUES.length);
  const hue = HUES[(server - 1) % HUES.length] ?? 0;
  return `oklch(${[0.7, 0.58, 0.8][round % 3]} 0.125 ${hue + 3 * Math.floor(round / 3)})`;
}
