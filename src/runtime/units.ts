// Numbers as the command line and the console show them. The page of the console imports this.

/** Formats a number as `11,008`. */
export function count(number: number): string {
  // The first use of a locale loads ICU's data, which takes longer than most commands.
  return Number.isInteger(number) && number >= 0 && number < 1000
    ? String(number)
    : number.toLocaleString('en-US');
}

export { sizeText as size } from '../core/common/size-text.js';

const UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1000],
] as const;

/** Formats milliseconds as in options: `90m`, `250ms`. */
export function durationText(ms: number): string {
  const unit = UNITS.find(([, length]) => ms % length === 0);
  return unit === undefined ? `${ms}ms` : `${ms / unit[1]}${unit[0]}`;
}

/** Returns `1 server`, `2 servers`. */
export function plural(number: number, word: string): string {
  return `${count(number)} ${word}${number === 1 ? '' : 's'}`;
}

/** Rounds to seconds from 10 s on, because `29m59s999ms` is hard to read. */
export function secondsText(ms: number): string {
  return durationText(ms < 10_000 ? ms : Math.round(ms / 1000) * 1000);
}

/** Formats the time since an event as `90m ago` or `3d ago`, rounded down. */
export function agoText(ms: number): string {
  const [unit, length] = UNITS.find(([, one]) => ms >= 2 * one) ?? UNITS[3];
  return `${Math.max(0, Math.floor(ms / length))}${unit} ago`;
}
