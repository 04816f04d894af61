import { type Command, Option } from 'commander';

import type { ViewChangeStatus } from '../../wire/gen/kvs/v1/leader.js';
import { showPreview } from './rebalance.js';
import { CommandError } from '../exit-code.js';
import { plural } from '../output.js';
import { serverIds } from '../server-ids.js';
import type { Session } from '../session.js';
import { changeLine, follow, movedLine, takenBack } from '../view-change.js';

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
      'numbers, ids or addresses of the servers, separated by commas',
    )
    .addOption(new Option('--dry-run', 'only show what would move'))
    .addOption(new Option('--no-wait', 'return without waiting until the data has moved'))
    .addHelpText(
      'after',
      '\nExample:\n  $ kvs-client view change --servers 127.0.0.1:7401,127.0.0.1:7402 --dry-run',
    )
    .action((options: ChangeOptions) => change(session, options));
}

async function change(session: Session, options: ChangeOptions): Promise<void> {
  const names = options.servers.split(',').map((name) => name.trim());
  const named = names.filter((name) => name !== '');
  if (named.length === 0) throw CommandError.usage('no server is named', 'name them by --servers');
  const ids = await serverIds(session, named);
  await session.withClient(async (client) => {
    const dryRun = options.dryRun === true;
    const { epoch, replicas, preview } = await client.admin.servers.choose(ids, { dryRun });
    if (preview !== undefined) {
      await showPreview(session, preview);
      return;
    }
    const done = options.wait ? await untilDone(session, epoch) : null;
    if (replicas > 0 && done?.cancelled === true) throw takenBack('the view change');
    const fields = replicas > 0 && done !== null && resultFields(done);
    await session.output.result(
      { epoch, servers: ids, planned: replicas, ...fields },
      replicas === 0 ? 'nothing to move' : resultLine(replicas, done),
    );
  });
}

/** Returns the final state of the change; null if the user did not wait for it. */
async function untilDone(session: Session, epoch: number): Promise<ViewChangeStatus | null> {
  let done: ViewChangeStatus | null = null;
  await follow(session, 'view change:', (answer) => {
    const { viewChange } = answer;
    if (viewChange === undefined) return null;
    if (answer.epoch < epoch || viewChange.phase !== 'idle') return changeLine(viewChange);
    done = viewChange;
    return null;
  });
  return done;
}

function resultFields(done: ViewChangeStatus): Record<string, unknown> {
  return {
    moved: done.replicasMoved,
    least_possible: done.replicasLeast,
    records: done.recordsMoved,
    seconds: done.elapsedMs / 1000,
  };
}

function resultLine(replicas: number, done: ViewChangeStatus | null): string {
  if (done === null)
    return `${plural(replicas, 'replica')} to move; \`rebalance status\` shows how`;
  return movedLine(done);
}
