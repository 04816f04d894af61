// Each server has its own colour in a small cluster, and that of its zone in a large one.
import { createContext } from 'preact';
import { useContext } from 'preact/hooks';

import type { ServerRow } from '../protocol.js';
import { isOut } from './format.js';

/** The hues are far apart, and none is the red of faults. */
const HUES = [258, 178, 75, 310, 135, 220, 50, 345, 105, 285];
/** With more colours, the ring would be noise in which missing copies are lost. */
const MOST_COLORS = 6;

/** Provides the result of `colorsOf` for the cluster that the page shows. */
export const Colors = createContext(colorsOf([]));

export function useColors(): (ordinal: number) => string {
  return useContext(Colors);
}

export function isLarge(servers: readonly ServerRow[]): boolean {
  return servers.filter(({ state }) => !isOut(state)).length > MOST_COLORS;
}

/** Returns a function from the ordinal of a server to its colour. */
export function colorsOf(servers: readonly ServerRow[]): (ordinal: number) => string {
  if (!isLarge(servers)) return (ordinal) => colorAt(ordinal - 1);
  const zones = Array.from(new Set(servers.map(({ zone }) => zone))).toSorted();
  const indexes = new Map(servers.map(({ ordinal, zone }) => [ordinal, zones.indexOf(zone)]));
  // A server of a preview has no zone yet.
  return (ordinal) => colorAt(indexes.get(ordinal) ?? zones.length);
}

function colorAt(index: number): string {
  const round = Math.floor(index / HUES.length);
  const hue = HUES[index % HUES.length] ?? 0;
  return `oklch(${[0.7, 0.52, 0.84][round % 3]} 0.125 ${hue + 3 * Math.floor(round / 3)})`;
}
