import { setTimeout as sleep } from 'node:timers/promises';

import { type Command, Option } from 'commander';

import type { KvsClient, Removed } from '../../client/index.js';
import { internals } from '../../client/internal.js';
import { isOkToStop, neededLink, runningIn } from '../../core/view/ok-to-stop.js';
import { isDrained, isDraining, type View } from '../../core/view/view.js';
import { showPreview } from './rebalance.js';
import { CommandError, Exit } from '../exit-code.js';
import { count, plural } from '../output.js';
import {
  idsIn,
  type NamedServer,
  numbersIn,
  serverIds,
  serverNamed,
} from '../client/server-ids.js';
import type { Session } from '../client/session.js';
import { follow, takenBack } from '../client/view-change.js';

/** A link to a server that has just started is in the heartbeats after this time, ms. */
const LINK_REPORT_MS = 1000;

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
  const server = program
    .command('server')
    .description('take servers out of the cluster, or resume them');
  server
    .command('ok-to-stop')
    .description('check that all keys stay readable and writable without these servers')
    .argument('<servers...>', 'numbers, ids or addresses, as `members -o wide` shows them')
    .addHelpText(
      'after',
      '\nExits with 0 if they may stop together, and with 4 if not.\n\n' +
        'Example:\n  $ kvs-client server ok-to-stop 3',
    )
    .action((names: string[]) => okToStop(session, names));
  server
    .command('drain')
    .description('move the data of a server to other servers, so that it can be stopped')
    .argument('<server>', 'number, id or address, as `members -o wide` shows them')
    .option('--undo', 'cancel the drain: the server gets its share of the data back')
    .addOption(new Option('--dry-run', 'only show what would move').conflicts('undo'))
    .option('--no-wait', 'return without waiting until the data has moved')
    .addHelpText('after', '\nExample:\n  $ kvs-client server drain 3')
    .action((id: string, options: DrainOptions) => drain(session, id, options));
  server
    .command('remove')
    .description('remove a server that is gone for good; its copies are rebuilt on other servers')
    .argument('<server>', 'number, id or address, as `members -o wide` shows them')
    .option('--accept-data-loss', 'also if it has the only in-sync copy of some buckets')
    .addOption(
      new Option('--dry-run', 'only show what would be lost, and what would move').conflicts(
        'acceptDataLoss',
      ),
    )
    .addHelpText('after', '\nExample:\n  $ kvs-client server remove 3 --dry-run')
    .action((id: string, options: RemoveOptions) => remove(session, id, options));
  server
    .command('resume')
    .description(
      'let servers continue that wait with an outdated data directory, or that keep writes ' +
        'which the replicas lack',
    )
    .argument('<servers...>', 'numbers, ids or addresses, as `status` names them')
    .option('--accept-data-loss', 'give these writes up; otherwise only name the loss')
    .addHelpText('after', '\nExample:\n  $ kvs-client server resume 1 2')
    .action((names: string[], options: RemoveOptions) => resume(session, names, options));
}

async function okToStop(session: Session, names: readonly string[]): Promise<void> {
  const ids = await serverIds(session, names);
  let verdict = await judgeStop(session, ids);
  if (verdict.link !== null) {
    await sleep(LINK_REPORT_MS);
    verdict = await judgeStop(session, ids);
  }
  const { stopped, buckets, link, repairing, draining, epoch } = verdict;
  const who = `server ${stopped.join(', ')}`;
  const hint =
    link === null
      ? '; `kvs-client status` shows whether copies are missing'
      : `, because servers ${link.join(' and ')} cannot reach each other; check their link and CPU`;
  const isOk = buckets === 0 && repairing.length + draining.length === 0;
  if (!isOk) session.exitCode = Exit.NotMet;
  const why =
    buckets > 0
      ? `${plural(buckets, 'bucket')} would have too few in-sync replicas for writes${hint}`
      : draining.length > 0
        ? `the drain of server ${draining.join(', ')} has not finished`
        : `server ${repairing.join(', ')} may need data from ${who} to repair ` +
          'damaged records; try again soon';
  const causes = {
    ...(link && { cut_link: link }),
    ...(repairing.length > 0 && { repairing }),
    ...(draining.length > 0 && { draining }),
  };
  await session.output.result(
    { ok_to_stop: isOk, servers: stopped, buckets, epoch, ...causes },
    isOk ? `${who} may stop` : `${who} must not stop: ${why}`,
  );
}

interface StopVerdict {
  readonly stopped: readonly number[];
  /** Number of buckets that would take no writes. */
  readonly buckets: number;
  /** Two servers whose cut link is the cause for some of these buckets, or null. */
  readonly link: readonly number[] | null;
  /** Servers that fetch damaged records, and share a log with one that is to stop. */
  readonly repairing: readonly number[];
  /** Servers that are to stop, and whose drain has not finished. */
  readonly draining: readonly number[];
  readonly epoch: number;
}

async function judgeStop(session: Session, ids: readonly string[]): Promise<StopVerdict> {
  // This fails without a view leader, which would have to hand over the roles of the servers.
  const { members, epoch } = await session.surroundings.status(session.target);
  const stopped = ids.map((id) => {
    const known = members.find(({ member }) => member?.id === id)?.member;
    if (known !== undefined) return known.ordinal;
    const hint = '`kvs-client members` lists the servers';
    throw new CommandError('UNKNOWN_SERVER', `there is no server ${id}`, hint, Exit.Refused);
  });
  const view = await viewFrom(await session.connect(), epoch);
  const running = runningIn(view);
  for (const { member, isSilent } of members) if (isSilent) running.delete(member?.ordinal ?? 0);
  const unheard = new Map(members.map((one) => [one.member?.ordinal, one.unheardSecondaries]));
  const misses = (one: number, other: number): boolean => unheard.get(one)?.includes(other) ?? true;
  const enough = view.rows.filter((row) => isOkToStop(row, running, stopped));
  const links = enough.map((row) => neededLink(row, running, stopped, misses)).filter(Boolean);
  const buckets = view.rows.length - enough.length + links.length;
  const needs = (server: number): boolean =>
    view.logs.values().some(({ replicas }) => {
      const others = replicas.filter((one) => one !== server);
      return others.length < replicas.length && others.some((one) => stopped.includes(one));
    });
  const repairing = members.flatMap(({ member, isRepairing }) => {
    return isRepairing && needs(member!.ordinal) ? member!.ordinal : [];
  });
  const draining = stopped.filter((server) => isDraining(view.members.get(server)));
  return { stopped, buckets, link: links[0] ?? null, repairing, draining, epoch: view.epoch };
}

/** Returns a view of this epoch or a later one. The first view of a client may be a server's. */
async function viewFrom(client: KvsClient, epoch: number): Promise<View> {
  const view = await internals(client).view();
  return view.epoch >= epoch ? view : internals(client).wholeView(epoch);
}

async function drain(session: Session, name: string, options: DrainOptions): Promise<void> {
  const { id, server, who } = await serverNamed(session, name);
  const undo = options.undo === true;
  const client = await session.connect();
  if (options.dryRun === true) {
    await showPreview(session, await client.admin.rebalance.preview({ without: [id] }));
    return;
  }
  const { epoch, buckets } = await client.admin.servers.drain(id, { undo });
  if (undo) {
    await session.output.result(
      { server, id, epoch, drained: false },
      `${who} gets its share again`,
    );
    return;
  }
  const { held, isEmpty, waitsFor } = await progressOf(session, id, buckets, options.wait);
  const said = isEmpty
    ? `is drained: it holds nothing and can be stopped (it held ${plural(buckets, 'replica')})`
    : `is draining: it still holds ${count(held)} of ${plural(buckets, 'replica')}` +
      (waitsFor && `; waits: ${waitsFor}`);
  const fields = { server, id, epoch, drained: true, empty: isEmpty, replicas: held };
  await session.output.result(fields, session.advice(`${who} ${said}`));
}

/** Shows progress until the drain has finished. After Ctrl-C the server continues to drain. */
async function progressOf(
  session: Session,
  id: string,
  before: number,
  waits: boolean,
): Promise<{ readonly held: number; readonly isEmpty: boolean; readonly waitsFor: string }> {
  let [held, isEmpty, waitsFor] = [before, false, ''];
  await follow(session, 'drain:', ({ members, viewChange }) => {
    const status = members.find(({ member }) => member?.id === id);
    if (status?.member?.drained === false) throw takenBack('the drain');
    held = status?.buckets ?? 0;
    isEmpty = isDrained(status?.member);
    const own = held === 0 ? status?.drainWaitsFor : '';
    waitsFor = Array.from(new Set([own, viewChange?.waitsFor]))
      .filter(Boolean)
      .join('; ');
    if (isEmpty || !waits) return null;
    const moved = `${count(before - held)} of ${plural(before, 'replica')} moved`;
    return waitsFor === '' ? moved : `${moved}; waits: ${waitsFor}`;
  });
  return { held, isEmpty, waitsFor };
}

async function remove(session: Session, name: string, options: RemoveOptions): Promise<void> {
  const { id, server, who, numberOf } = await serverNamed(session, name);
  const { acceptDataLoss = false, dryRun = false } = options;
  const client = await session.connect();
  const answer = await client.admin.servers.remove(id, { acceptDataLoss, dryRun });
  const { epoch, buckets, bucketsLost, older, preview } = answer;
  const fields = { server, id, epoch, buckets, ...lossFields(answer, numberOf) };
  if (preview !== undefined) {
    const held = `${who} has ${plural(buckets, 'replica')}`;
    const command = `kvs-client server remove ${server} --accept-data-loss`;
    const accept = `to accept that: \`${command}\``;
    const next = bucketsLost + older.length > 0 ? [session.advice(accept)] : [];
    await showPreview(session, preview, fields, [
      held,
      ...lossLines(answer, options, numberOf),
      ...next,
      '',
    ]);
    return;
  }
  const lines = [
    `removed ${who} at epoch ${epoch}; it cannot return`,
    ...lossLines(answer, options, numberOf),
  ];
  await session.output.result(fields, lines.join('\n'));
}

async function resume(session: Session, names: string[], options: RemoveOptions): Promise<void> {
  const status = await session.surroundings.status(session.target);
  const numberOf = numbersIn(status);
  const ids = idsIn(status, names);
  const request = { ids, acceptDataLoss: options.acceptDataLoss === true };
  const client = await session.connect();
  const answer = await internals(client).resumeServers(request);
  const { epoch, bucketsLost, older, bucketsDiscarded } = answer;
  const lines = [
    `resumed server ${ids.map(numberOf).join(', ')} at epoch ${epoch}`,
    ...(bucketsLost + older.length > 0 ? lossLines(answer, options, numberOf) : []),
    ...(bucketsDiscarded > 0
      ? [`the kept writes of ${plural(bucketsDiscarded, 'bucket')} are deleted`]
      : []),
  ];
  const fields = { servers: ids.map(numberOf), epoch, ...lossFields(answer, numberOf) };
  await session.output.result({ ...fields, buckets_discarded: bucketsDiscarded }, lines.join('\n'));
}

type Losses = Pick<Removed, 'bucketsLost' | 'older'> & { readonly mayHaveCausalWrites?: boolean };

function lossFields(losses: Losses, numberOf: NamedServer['numberOf']): object {
  const { bucketsLost, older, mayHaveCausalWrites } = losses;
  return {
    buckets_lost: bucketsLost,
    ...(mayHaveCausalWrites && { may_have_causal_writes: true }),
    buckets_older: older.reduce((sum, copies) => sum + copies.buckets, 0),
    older: older.map((copies) => ({ ...copies, server: numberOf(copies.server) })),
  };
}

/** Describes the data that is lost, or would be lost, with the server. */
function lossLines(
  removed: Losses,
  { dryRun }: RemoveOptions,
  numberOf: NamedServer['numberOf'],
): string[] {
  const { bucketsLost, older, mayHaveCausalWrites } = removed;
  if (bucketsLost === 0 && older.length === 0 && !mayHaveCausalWrites) return ['no data is lost'];
  const [goes, is] = dryRun ? ['would continue', 'would be'] : ['continue', 'are'];
  const causal = `the server may have causal writes that no other server has; these ${is} lost`;
  return [
    ...older.map(({ server, buckets, records }) => {
      const most = plural(records, 'record');
      const age = `which may be older (it has at least ${most})`;
      const copy = `the copy on server ${numberOf(server)}, ${age}`;
      return `${plural(buckets, 'bucket')} ${goes} from ${copy}`;
    }),
    ...(bucketsLost === 0
      ? []
      : [
          `${plural(bucketsLost, 'bucket')} ${is} lost entirely: ` +
            'no running server has a complete copy',
        ]),
    ...(mayHaveCausalWrites ? [causal] : []),
  ];
}
