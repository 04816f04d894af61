import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';

import type { Removal } from '../core/view-leader/commands/server-removal.js';
import type { RemoveServerRequest } from '../wire/gen/kvs/v1/leader.js';
import type { LeaderDriver } from './driver.js';

const AGAIN_MS = 50;
const MOST_MS = 10_000;
/** Share of the caller's timeout that is used, so that the caller still receives the refusal. */
const SHARE = 0.8;

interface RemovalCall {
  readonly request: RemoveServerRequest;
  readonly cancelled: boolean;
  getDeadline(): Date | number;
}

/**
 * Removes a server. Waits while a refusal may clear by itself: just after a death the view leader
 * or a peer still counts the server as alive, and reports of the other servers may be missing.
 */
export async function removeWhenKnown(
  driver: Pick<LeaderDriver, 'remove' | 'silentMs' | 'newestUsers'>,
  call: RemovalCall,
): Promise<Removal> {
  const { id, acceptDataLoss, dryRun } = call.request;
  const users = driver.newestUsers;
  const beganMs = performance.now();
  const mostMs = Math.min(MOST_MS, (Number(call.getDeadline()) - Date.now()) * SHARE);
  for (;;) {
    const removal = await driver.remove(id, acceptDataLoss, dryRun);
    if (removal.ok) return removal;
    const waitedMs = performance.now() - beganMs;
    // The first heartbeats may have been on their way when the process exited.
    const isRunning = driver.silentMs(id) < waitedMs - 2 * AGAIN_MS;
    const { code } = removal;
    const mayPass = code === 'NOT_YET_KNOWN' || (code === 'SERVER_IS_UP' && !isRunning);
    if (!mayPass || waitedMs >= mostMs) return removal;
    await sleep(AGAIN_MS);
    // The caller may have lost its permission (S2).
    if (call.cancelled || driver.newestUsers !== users) return removal;
  }
}
