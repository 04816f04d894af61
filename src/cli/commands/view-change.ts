import type { Command } from 'commander';

import { hasLeft, isDraining, isExpected, MemberState, stageOf } from '../../core/view/view.js';
import type { ViewChangeStatus } from '../../wire/gen/kvs/v1/leader.js';
import { showPreview } from './rebalance.js';
import { CommandError, Exit } from '../exit-code.js';
import { plural } from '../output.js';
import { idsIn } from '../client/server-ids.js';
import type { Session } from '../client/session.js';
import { changeLine, follow, movedFields, movedLine, takenBack } from '../client/view-change.js';

interface ChangeOptions {
  readonly servers: string;
  readonly dryRun?: boolean;
  readonly wait: boolean;
}

/** Adds `view change`. */
export function addChangeCommand(view: Command, session: Session): void {
  view
    .command('change')
    .description('choose the servers that hold the data, and move it in one view change')
    .requiredOption(
      '--servers <list>',
      'numbers, ids or addresses, separated by commas; servers may be stopped, or yet to join',
    )
    .option('--dry-run', 'only show what would move')
    .option('--no-wait', 'return without waiting until the data has moved')
    .addHelpText(
      'after',
      '\nExample:\n  $ kvs-client view change --servers 127.0.0.1:7401,127.0.0.1:7402 --dry-run',
    )
    .action((options: ChangeOptions) => change(session, options));
}

async function change(session: Session, options: ChangeOptions): Promise<void> {
  const names = options.servers.split(',').map((name) => name.trim());
  const named = names.filter((name) => name !== '');
  if (named.length === 0)
    throw CommandError.usage('no server is named', 'list the servers in --servers');
  const status = await session.surroundings.status(session.target);
  const known = status.members.filter(({ member }) => stageOf(member) !== 'removed');
  const all = idsIn({ ...status, members: known }, named);
  // Only an address can name a server that is yet to join.
  const absent = all.filter((name) => /:\d+$/.test(name));
  const ids = all.filter((name) => !absent.includes(name));
  const notes = absent.map((address) => `no server has joined at ${address} yet`);
  const drains = known.some(
    ({ member }) => member && isExpected(member) && !member.drained && !ids.includes(member.id),
  );
  // A mistyped address would drain the server that it was meant to keep.
  if (absent.length > 0 && drains) {
    const what =
      `${notes.join('; ')}, and the servers missing from --servers would be drained ` +
      '(emptied); nothing was changed';
    const hint = 'compare the address with `kvs-client members`, or start that server first';
    throw new CommandError('UNKNOWN_SERVER', what, hint, Exit.Refused);
  }
  const client = await session.connect();
  const dryRun = options.dryRun === true;
  const { epoch, replicas, preview } = await client.admin.servers.choose(ids, { dryRun });
  if (preview !== undefined) {
    await showPreview(session, preview, {}, notes);
    return;
  }
  const done = options.wait ? await untilDone(session, epoch, all) : null;
  if (replicas > 0 && done?.cancelled === true) throw takenBack('the view change');
  const fields = replicas > 0 && done !== null && movedFields(done);
  await session.output.result(
    { epoch, servers: ids, yet_to_join: absent, planned: replicas, ...fields },
    [...notes, replicas === 0 ? 'nothing to move' : resultLine(replicas, done)].join('\n'),
  );
}

/**
 * Waits until all servers but `ids` can be stopped, and for the rest of the move unless it is
 * paused or a named server does not run: the caller may start that only afterwards, and the move
 * may need it. Returns the final state; null if the move has not finished.
 */
async function untilDone(
  session: Session,
  epoch: number,
  ids: readonly string[],
): Promise<ViewChangeStatus | null> {
  let done: ViewChangeStatus | null = null;
  let leaving: readonly string[] | undefined;
  await follow(session, 'view change:', (answer) => {
    const { viewChange } = answer;
    if (viewChange === undefined) return null;
    const line =
      viewChange.phase === 'idle' ? `waits: ${viewChange.waitsFor}` : changeLine(viewChange);
    if (answer.epoch < epoch) return line;
    const members = answer.members.flatMap(({ member }) => member ?? []);
    leaving ??= members.filter(isDraining).map(({ id }) => id);
    const stays = members.some((one) => leaving!.includes(one.id) && !one.drained && !hasLeft(one));
    if (stays) throw takenBack('the view change');
    if (members.some(isDraining)) return line;
    const isAway = ids.some((id) => members.find((one) => one.id === id)?.state !== MemberState.Up);
    if (viewChange.phase !== 'idle') return isAway || viewChange.paused ? null : line;
    done = viewChange;
    return null;
  });
  return done;
}

function resultLine(replicas: number, done: ViewChangeStatus | null): string {
  if (done === null)
    return `${plural(replicas, 'replica')} to move; \`rebalance status\` shows the progress`;
  return movedLine(done);
}
