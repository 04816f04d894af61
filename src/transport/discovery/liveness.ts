import type { ViewLeaderStatus } from '../../wire/gen/kvs/v1/leader.js';

/** A view leader without contact for this time is reported as silent. */
const SILENT_MS = 3000;

export function isLive({ silentMs }: ViewLeaderStatus): boolean {
  return silentMs < SILENT_MS;
}
