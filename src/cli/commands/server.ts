import { type Command, Option } from 'commander';

import type { Removed } from '../../client/index.js';
import { showPreview } from './rebalance.js';
import { count, plural } from '../output.js';
import { serverIds } from '../server-ids.js';
import type { Session } from '../session.js';
import { follow, takenBack } from '../view-change.js';

interface DrainOptions {
  readonly undo?: boolean;
  readonly dryRun?: boolean;
  readonly wait: boolean;
}

interface RemoveOptions {
  readonly acceptDataLoss?: boolean;
  readonly dryRun?: boolean;
}

/** Adds `server`, which removes servers. */
export function addServerCommands(program: Command, session: Session): void {
  const server = program.command('server').description('take servers out of the cluster');
  server
    .command('drain')
    .description('move the data of a server to other servers, so that it can be stopped')
    .argument('<server>', 'number, id or address, as `members` shows them')
    .addOption(new Option('--undo', 'cancel the drain: the server gets its share of the data back'))
    .addOption(new Option('--dry-run', 'only show what would move').conflicts('undo'))
    .addOption(new Option('--no-wait', 'return without waiting until the data has moved'))
    .addHelpText('after', '\nExample:\n  $ kvs-client server drain 3')
    .action((id: string, options: DrainOptions) => drain(session, id, options));
  server
    .command('remove')
    .description('remove a server that is gone for good; its copies are rebuilt on other servers')
    .argument('<server>', 'number, id or address, as `members` shows them')
    .addOption(
      new Option(
        '--accept-data-loss',
        'also if data is lost that only this server has; it cannot join again',
      ),
    )
    .addOption(
      new Option('--dry-run', 'only show what would be lost, and what would move').conflicts(
        'acceptDataLoss',
      ),
    )
    .addHelpText('after', '\nExample:\n  $ kvs-client server remove 3 --dry-run')
    .action((id: string, options: RemoveOptions) => remove(session, id, options));
}

async function drain(session: Session, name: string, options: DrainOptions): Promise<void> {
  const [id = name] = await serverIds(session, [name]);
  const undo = options.undo === true;
  await session.withClient(async (client) => {
    if (options.dryRun === true) {
      await showPreview(session, await client.admin.rebalance.preview({ without: [id] }));
      return;
    }
    const { epoch, buckets } = await client.admin.servers.drain(id, { undo });
    if (undo) {
      await session.output.result({ id, epoch, drained: false }, `${id} gets its share again`);
      return;
    }
    const { held, isEmpty } = await progressOf(session, id, buckets, options.wait);
    const said = isEmpty
      ? `is drained: it holds nothing and can be stopped (it held ${plural(buckets, 'replica')})`
      : `is draining: it still holds ${count(held)} of ${plural(buckets, 'replica')}`;
    await session.output.result({ id, epoch, drained: true, replicas: held }, `${id} ${said}`);
  });
}

/** Shows progress until the server has dropped its copies. After Ctrl-C it continues to drain. */
async function progressOf(
  session: Session,
  id: string,
  before: number,
  waits: boolean,
): Promise<{ readonly held: number; readonly isEmpty: boolean }> {
  let [held, isEmpty] = [before, before === 0];
  if (!waits) return { held, isEmpty };
  await follow(session, 'drain:', ({ members, viewChange }) => {
    const status = members.find(({ member }) => member?.id === id);
    if (status?.member?.drained === false) throw takenBack('the drain');
    held = status?.buckets ?? 0;
    isEmpty = held === 0 && viewChange?.phase !== 'dropping';
    if (isEmpty) return null;
    const waitsFor = viewChange?.waitsFor ?? '';
    const moved = `${count(before - held)} of ${plural(before, 'replica')} moved`;
    return waitsFor === '' ? moved : `${moved}; waits: ${waitsFor}`;
  });
  return { held, isEmpty };
}

async function remove(session: Session, name: string, options: RemoveOptions): Promise<void> {
  const [id = name] = await serverIds(session, [name]);
  const { acceptDataLoss = false, dryRun = false } = options;
  await session.withClient(async (client) => {
    const answer = await client.admin.servers.remove(id, { acceptDataLoss, dryRun });
    const { epoch, buckets, bucketsLost, older, preview } = answer;
    const fields = {
      id,
      epoch,
      buckets,
      buckets_lost: bucketsLost,
      buckets_older: older.reduce((sum, copies) => sum + copies.buckets, 0),
      older: older.map((copies) => ({ ...copies })),
    };
    if (preview !== undefined) {
      const held = `${id} has ${plural(buckets, 'replica')}`;
      await showPreview(session, preview, fields, [held, ...lossLines(answer, true), '']);
      return;
    }
    const lines = [
      `removed ${id} at epoch ${epoch}: it had ${plural(buckets, 'replica')}` +
        (acceptDataLoss ? '; it is not let in again' : ''),
      ...lossLines(answer, false),
    ];
    await session.output.result(fields, lines.join('\n'));
  });
}

/** Describes the data that is lost, or would be lost, with the server. */
function lossLines({ bucketsLost, older }: Removed, isDryRun: boolean): string[] {
  if (bucketsLost === 0 && older.length === 0) return ['no data is lost'];
  const [goes, is] = isDryRun ? ['would go', 'would be'] : ['go', 'are'];
  return [
    ...older.map(({ server, buckets, records }) => {
      const most = plural(records, 'record');
      const copy = `the copy on ${server}, which may be older (at least ${most})`;
      return `${plural(buckets, 'bucket')} ${goes} on from ${copy}`;
    }),
    ...(bucketsLost === 0
      ? []
      : [`${plural(bucketsLost, 'bucket')} ${is} lost entirely: no live server has a copy`]),
  ];
}
