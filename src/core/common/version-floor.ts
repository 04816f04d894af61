import type { Version } from './ids.js';
import { LIMITS } from './limits.js';

/** More versions than a log assigns in a millisecond. */
const VERSIONS_PER_MS = 1000;
/** No cluster assigned a version before 2026 began, in ms since 1970. */
const FIRST_MS = 1_767_225_600_000;
/** Skipped where no clock shows how many versions were assigned. */
const VERSIONS_SKIPPED = 2 ** 32;
/** The clock of the machine that restores or imports may be ahead of a daemon's by this, ms. */
export const AHEAD_MS = 60_000;

/** Returns more versions than a log can assign in this time. */
export function versionsIn(durationMs: number): number {
  return Math.ceil(Math.max(0, durationMs)) * VERSIONS_PER_MS;
}

/** Returns a number above all versions of all clusters whose clocks were right, up to this time. */
export function versionsUntil(wallMs: number): Version {
  return Math.min(LIMITS.restoredFloor, versionsIn(wallMs - FIRST_MS));
}

/** True if this version would raise those of a cluster beyond its floor and beyond the clock. */
export function isAhead(version: Version, floor: Version | undefined, wallMs: number): boolean {
  return version > Math.max(floor ?? 0, VERSIONS_SKIPPED, versionsUntil(wallMs));
}

/**
 * Returns the floor after a server has reported this version. The floor stays so close to the
 * reported versions that a loss skips them without any clock (D6).
 */
export function floorAfterReport(floor: Version, reported: Version): Version {
  return reported - floor < VERSIONS_SKIPPED / 2 ? floor : Math.min(LIMITS.versionFloor, reported);
}

/**
 * Returns the floor of versions after an accepted loss (D6). It is above the versions since the
 * last floor if either clock is right. It runs ahead of the wall clock only if `sinceMs` is
 * unknown, because a restore into another cluster has no other source than that clock (B1).
 *
 * `sinceMs`: monotonic time since the floor was set; null if this process has not set it.
 */
export function floorAfterLoss(floor: Version, sinceMs: number | null, wallMs: number): Version {
  const assigned = sinceMs === null ? VERSIONS_SKIPPED : versionsIn(sinceMs + 1);
  return Math.min(LIMITS.versionFloor, Math.max(floor + assigned, versionsUntil(wallMs)));
}

/**
 * Returns the version or revision from which a copy continues after an accepted loss. That is the
 * floor, unless the highest one that the copy has kept shows that the floor is too low.
 */
export function versionAfterLoss(kept: Version, floor: Version): Version {
  return kept < floor ? floor : kept + VERSIONS_SKIPPED;
}
