import type { ViewLeaderStatus } from '../../wire/gen/kvs/v1/leader.js';

/** A view leader without contact for this time is reported as silent. */
const SILENT_MS = 3000;

/** A view leader without an id is known only from the store. */
export function isLive({ id, silentMs }: ViewLeaderStatus): boolean {
  return id !== '' && silentMs < SILENT_MS;
}
