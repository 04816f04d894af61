// When servers are stopped one after the other, the last replica of a set has the only in-sync
// copy. So its primary *seals* the log: it stops serving, and reports the last entry. The view
// stores that seal, and a server whose copy ends with the same entry may resume the log (D6).
// See "Planned stops" in docs/internals/replication.md.

import type { Ballot, Ordinal, Sequence } from '../common/ids.js';
import type { LogRow, Seal } from './view.js';

/** Longest wait for the replicas of a log to become equal when one of them stops, ms. */
export const SETTLE_MS = 1000;
/** Most empty entries in a seal. Each start of a single replica adds one. */
export const MOST_EMPTIES = 16;

type IsUp = (server: Ordinal) => boolean;

/** True if writes need several replicas, and too few are left without those that are down. */
export function fallsBelowFloor({ replicas, floor }: LogRow, isUp: IsUp): boolean {
  const up = replicas.filter(isUp).length;
  return floor > 1 && up < replicas.length && up < floor;
}

/**
 * True if all replicas are down, and the log could not continue if one of them stayed away. Of
 * three or more, two can compare their logs. A replica that may write alone seals nothing.
 */
export function needsSeal({ replicas, floor, ending, seal }: LogRow, isUp: IsUp): boolean {
  if (seal?.resumed === false || ending !== null) return false;
  return floor > 1 && replicas.length <= 2 && !replicas.some(isUp);
}

/** Returns the number of entries that a copy with this end lacks; null if it is not eligible. */
export function entriesToSeal(seal: Seal, last: Sequence, ballot: Ballot): number | null {
  const missing = seal.last - last;
  if (missing === 0) return ballot === seal.ballot ? 0 : null;
  const next = seal.empties[seal.empties.length - missing];
  return last > 0 && ballot === next?.previousBallot ? missing : null;
}

/**
 * Returns the servers that may resume a sealed log if they have a complete copy. Two replicas can
 * serve again without the view leader (V3), so only one of these may replace both.
 */
export function mayResume({ replicas, target, before, seal }: LogRow): Ordinal[] {
  if (seal?.resumed !== false) return [];
  if (replicas.length > 1) return [...replicas];
  // If the target has no other server, a former replica may be deleting its copy (M2).
  const others = target.filter((server) => !replicas.includes(server));
  return others.length === 0 ? [] : [...others, ...before.filter((one) => one !== replicas[0])];
}

/** Returns the servers outside of the set that should have a complete copy of the sealed log. */
export function standIns(row: LogRow): Ordinal[] {
  const mates = row.replicas.length > 1 ? [] : (row.seal?.mates ?? []);
  return mates.filter((server) => mayResume(row).includes(server));
}

export function withoutSeal(row: LogRow): LogRow {
  const { seal: _, ...unsealed } = row;
  return unsealed;
}
