import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';

import type { Command } from 'commander';

import { memberStateOf } from '../../client/health.js';
import { LIMITS } from '../../core/common/limits.js';
import { MemberState } from '../../core/view/view.js';
import type { GetStatusResponse } from '../../wire/gen/kvs/v1/leader.js';
import { failureOf } from '../exit-code.js';
import { wholeNumber } from '../options.js';
import { plural } from '../output.js';
import type { Session } from '../client/session.js';
import { changeLine, follow, movedFields, movedLine } from '../client/view-change.js';

const RETRY_MS = 200;

/** Adds `rebalance wait`. */
export function addWaitCommand(rebalance: Command, session: Session): void {
  rebalance
    .command('wait')
    .description('wait until no data moves, and print the epoch and what the last change moved')
    .option(
      '--servers <number>',
      'first wait until this many servers are up',
      wholeNumber(1, LIMITS.servers),
      1,
    )
    .addHelpText('after', '\nExample:\n  $ kvs-client rebalance wait --servers 4')
    .action(({ servers }: { servers: number }) => wait(session, servers));
}

async function wait(session: Session, wanted: number): Promise<void> {
  const first = await firstStatus(session);
  let last = first;
  await follow(session, 'rebalance:', (answer) => {
    last = answer;
    const up = serversIn(answer);
    if (up < wanted) return `waiting for servers: ${up} of ${wanted} up`;
    const { viewChange: change } = answer;
    if (change !== undefined && change.phase !== 'idle') return changeLine(change);
    // A view change finishes without a slow server, and the next one makes its copies.
    const slow = answer.members.find((one) => memberStateOf(one) === 'slow')?.member;
    return slow === undefined ? null : `waiting for server ${slow.ordinal}, which is slow`;
  });
  if (session.surroundings.interrupted.aborted) return;
  const { epoch, viewChange } = last;
  // After a restart, the last change is one in which a server has only caught up.
  const isRecent =
    (viewChange?.replicasMoved ?? 0) > 0 || !isDeepStrictEqual(first.lastMove, last.lastMove);
  const lastMove = isRecent ? last.lastMove : undefined;
  const servers = serversIn(last);
  const moved = lastMove === undefined ? '' : `; ${movedLine(lastMove, last.members)}`;
  await session.output.result(
    { epoch, servers, ...(lastMove && movedFields(lastMove)) },
    `epoch ${epoch}: ${plural(servers, 'server')}${moved}`,
  );
}

/** Gives a view leader that is still starting the time of `--timeout`, and then fails as usual. */
async function firstStatus(session: Session): Promise<GetStatusResponse> {
  const { surroundings, target, timeoutMs } = session;
  const deadlineMs = performance.now() + timeoutMs;
  for (;;) {
    try {
      return await surroundings.status(target);
    } catch (error) {
      const isOver = performance.now() >= deadlineMs || surroundings.interrupted.aborted;
      if (isOver || failureOf(error).code !== 'UNAVAILABLE') throw error;
    }
    await sleep(RETRY_MS);
  }
}

/** Counts the servers that are up and may hold data. */
function serversIn({ members }: GetStatusResponse): number {
  return members.filter(
    ({ member, isSilent }) => member?.state === MemberState.Up && !member.drained && !isSilent,
  ).length;
}
