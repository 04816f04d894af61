import { reportedIn } from '../../client/health.js';
import { escapeLine } from '../../runtime/escapes.js';
import type { Command } from 'commander';

import {
  comparePolicies,
  type Movement,
  type PolicyRow,
} from '../../core/placement/compare-policies.js';
import { evenness, MOST_ADDED, totals } from '../../core/view-leader/rebalance/preview.js';
import { MemberState } from '../../core/view/view.js';
import type {
  GetStatusResponse,
  MemberStatus,
  ViewChangeStatus,
} from '../../wire/gen/kvs/v1/leader.js';
import { addWaitCommand } from './rebalance-wait.js';
import { warningLines } from '../client/advice.js';
import { CommandError, Exit } from '../exit-code.js';
import { gather, wholeNumber } from '../options.js';
import { count, type Output, plural, size } from '../output.js';
import { serverIds } from '../client/server-ids.js';
import type { Session } from '../client/session.js';
import {
  bar,
  changeLine,
  isOver,
  movedFields,
  movedLine,
  presentOf,
} from '../client/view-change.js';
import { isReporting } from '../../client/health.js';
import { internals } from '../../client/internal.js';
import type { Preview } from '../../client/index.js';

const NO_WORK = { recordsToSend: 0, recordsSent: 0, bytesSent: 0, recordsToGet: 0, recordsGot: 0 };

/** Adds `rebalance` and `placement`. */
export function addRebalanceCommands(program: Command, session: Session): void {
  addSteeringCommands(program, session);
  const placement = program
    .command('placement')
    .description('compare placement policies, and preview what a change would move');
  placement
    .command('compare')
    .description(
      'show how evenly each policy spreads data, and what moves when a server joins or leaves',
    )
    .option(
      '--servers <number>',
      'number of servers, all of the same weight; default: those that are up',
      wholeNumber(2, MOST_ADDED),
    )
    .addHelpText('after', '\nExample:\n  $ kvs-client placement compare --servers 10')
    .action((options: { servers?: number }) => compare(session, options.servers));
  placement
    .command('preview')
    .description('show what would move if servers joined or left; changes nothing')
    .option('--add <number>', 'number of new servers', wholeNumber(1, MOST_ADDED))
    .option(
      '--remove <server>',
      'number, id or address of a server that leaves (repeatable)',
      gather,
    )
    .addHelpText('after', '\nExample:\n  $ kvs-client placement preview --add 1')
    .action((options: { add?: number; remove?: string[] }) =>
      preview(session, options.add ?? 0, options.remove ?? []),
    );
}

function addSteeringCommands(program: Command, session: Session): void {
  const rebalance = program
    .command('rebalance')
    .description('show or pause the data that moves between servers');
  rebalance
    .command('status')
    .description('show what each server sends and receives, and what a move waits for')
    .action(() => showRebalance(session));
  addWaitCommand(rebalance, session);
  rebalance
    .command('pause')
    .description('stop moving data; lost copies are still rebuilt')
    .action(() => steer(session, { paused: true }));
  rebalance
    .command('resume')
    .description('continue to move data, also after `cancel`')
    .action(() => steer(session, { paused: false }));
  rebalance
    .command('cancel')
    .description('undo the running view change: data that has moved moves back')
    .action(() => steer(session, { cancel: true }));
}

async function steer(
  session: Session,
  steering: { paused?: boolean; cancel?: boolean },
): Promise<void> {
  const client = await session.connect();
  const before = steering.cancel === true ? await internals(client).status() : null;
  const cancelled = before?.viewChange?.phase === 'idle' ? '; nothing to cancel' : '; cancelled';
  const { epoch, paused } = await client.admin.rebalance.steer(steering);
  const state = paused ? 'paused' : 'on';
  await session.output.result(
    { epoch, paused },
    `rebalancing is ${state}${before === null ? '' : cancelled}`,
  );
}

async function showRebalance(session: Session): Promise<void> {
  const answer = await session.surroundings.status(session.target);
  const viewChange = answer.viewChange && presentOf(answer.viewChange);
  if (viewChange === undefined) {
    throw new CommandError(
      'OLD_LEADER',
      'the view leader does not report the state of the rebalancing; it may run an older ' +
        'version of kvs',
      '',
      Exit.Refused,
    );
  }
  const eta = viewChange.secondsLeft < 0 ? null : viewChange.secondsLeft;
  const work = isOver(viewChange) && NO_WORK;
  const rows = answer.members.filter(isReporting).map((row) => ({ ...row, ...work }));
  await session.output.result(
    {
      phase: viewChange.phase,
      planned: viewChange.replicasPlanned,
      moved: viewChange.replicasMoved,
      least_possible: viewChange.replicasLeast,
      records: viewChange.recordsMoved,
      bytes: viewChange.bytesMoved,
      seconds: viewChange.elapsedMs / 1000,
      eta,
      waits_for: viewChange.waitsFor,
      paused: viewChange.paused,
      rate_bytes: viewChange.rateBytes,
      last: answer.lastMove ? movedFields(answer.lastMove) : null,
      servers: rows.map(workFields),
    },
    session.advice(rebalanceScreen(session.output, answer, viewChange, eta, rows)),
  );
}

function workFields(row: MemberStatus): Record<string, unknown> {
  return {
    server: row.member?.ordinal,
    id: row.member?.id,
    expected: row.recordsToSend,
    sent: row.recordsSent,
    bytes_sent: row.bytesSent,
    to_get: row.recordsToGet,
    got: row.recordsGot,
  };
}

function rebalanceScreen(
  output: Output,
  answer: GetStatusResponse,
  change: ViewChangeStatus,
  eta: number | null,
  rows: readonly MemberStatus[],
): string {
  const rate =
    change.rateBytes === 0
      ? 'as fast as the load allows'
      : `${size(change.rateBytes)} per second each`;
  const isBlocked = change.phase === 'blocked';
  const warnings = change.waitsFor === '' ? [] : reportedIn(answer).flatMap(warningLines);
  const left =
    change.phase === 'idle' || isBlocked ? '' : eta === null ? 'unknown' : `${eta.toFixed(0)} s`;
  const lines = [
    `epoch     ${answer.epoch} (${answer.reason})`,
    `change    ${changeLine(change)}`,
    `rate      ${rate}${change.paused ? ', paused' : ''}`,
    ...(left === '' ? [] : [`time left ${left}`]),
    ...warnings.map(([name = '', text]) => `${name.padEnd(9)} ${text}`),
  ];
  if (isOver(change)) {
    if (answer.lastMove) lines.push(`last      ${movedLine(answer.lastMove, answer.members)}`);
    return [...lines, 'transfers none: no server is sending or receiving data'].join('\n');
  }
  const head = ['SERVER', 'ID', 'TO SEND', 'SENT', 'BYTES SENT', 'TO GET', 'GOT'];
  const cells = rows.map((row) => [
    String(row.member?.ordinal ?? ''),
    row.member?.id ?? '',
    count(row.recordsToSend),
    count(row.recordsSent),
    size(row.bytesSent),
    count(row.recordsToGet),
    count(row.recordsGot),
  ]);
  return [...lines, output.table(head, cells, ['ID'])].join('\n');
}

async function preview(session: Session, added: number, without: string[]): Promise<void> {
  const ids = without.length === 0 ? [] : await serverIds(session, without);
  const client = await session.connect();
  await showPreview(session, await client.admin.rebalance.preview({ added, without: ids }));
}

async function compare(session: Session, servers: number | undefined): Promise<void> {
  const client = await session.connect();
  const { members, parameters } = await internals(client).view();
  const up = Array.from(members.values()).filter(({ state }) => state === MemberState.Up);
  const rows = comparePolicies(servers ?? Math.max(2, up.length), parameters);
  const { output } = session;
  const cells = rows.map((row) => [
    row.policy,
    String(row.servers),
    row.replicasOverMean.toFixed(3),
    row.primariesOverMean.toFixed(3),
    movement(row.join, output.wide),
    movement(row.leave, output.wide),
  ]);
  const head = ['POLICY', 'SERVERS', 'REPLICAS', 'PRIMARIES', '+1 SERVER MOVES', '-1 MOVES'];
  await output.list(
    rows.map(comparisonFields),
    'load of the fullest server divided by the mean; ' +
      `replicas moved when a server joins or leaves\n${output.table(head, cells)}`,
  );
}

function comparisonFields(row: PolicyRow): Record<string, unknown> {
  return {
    policy: row.policy,
    servers: row.servers,
    max_over_mean: row.replicasOverMean,
    primaries_max_over_mean: row.primariesOverMean,
    moved_on_join: row.join.moved,
    least_possible_on_join: row.join.least,
    moved_on_leave: row.leave.moved,
    least_possible_on_leave: row.leave.least,
  };
}

/** Returns the number of moved replicas, optionally after a bar with their share of all. */
function movement({ moved, least, all }: Movement, withBar: boolean): string {
  const text = `${count(moved)} (least ${count(least)})`;
  return withBar ? `${bar(moved / Math.max(1, all))} ${text}` : text;
}

/**
 * Shows what would move, and how even the result would be. `more` and `lines` precede it: fields of
 * the JSON object, and lines of the text.
 */
export async function showPreview(
  session: Session,
  answer: Preview,
  more: Readonly<Record<string, unknown>> = {},
  lines: readonly string[] = [],
): Promise<void> {
  const { members } = await session.surroundings.status(session.target);
  const ids = new Map(members.map(({ member }) => [member?.ordinal, member?.id]));
  const nameOf = (ordinal: number): string => `${ids.has(ordinal) ? '' : 'new '}server ${ordinal}`;
  const { output } = session;
  const warnings = answer.shortage === '' ? [] : [`warning   ${escapeLine(answer.shortage)}`];
  await output.result(
    { ...more, ...previewFields(answer, (ordinal) => ids.get(ordinal)) },
    [...lines, previewScreen(output, answer, nameOf), ...warnings].join('\n'),
  );
}

type NameOf = (ordinal: number) => string;

/** `idOf` returns undefined for a server that would join. */
function previewFields(
  answer: Preview,
  idOf: (ordinal: number) => string | undefined,
): Record<string, unknown> {
  const { moves, loads, replicasLeast, seconds } = answer;
  const { replicas, records, bytes } = totals(answer);
  return {
    moved: replicas,
    least_possible: replicasLeast,
    records,
    bytes,
    seconds,
    shortage: answer.shortage || null,
    max_over_mean: evenness(loads.map(({ replicasAfter }) => replicasAfter)),
    max_over_mean_before: evenness(loads.map(({ replicasBefore }) => replicasBefore)),
    moves,
    servers: loads.map(({ server, ...rest }) => ({
      server,
      id: idOf(server) ?? null,
      replicas_before: rest.replicasBefore,
      replicas_after: rest.replicasAfter,
      primaries_before: rest.primariesBefore,
      primaries_after: rest.primariesAfter,
      bytes_before: rest.bytesBefore,
      bytes_after: rest.bytesAfter,
    })),
  };
}

function previewScreen(output: Output, answer: Preview, nameOf: NameOf): string {
  const { moves, loads, replicasLeast, seconds } = answer;
  const { replicas, records, bytes } = totals(answer);
  const time = seconds === 0 ? '' : `, about ${Math.ceil(seconds)} s at the present rate`;
  const lines = [
    `would move ${plural(replicas, 'replica')} (least possible ${count(replicasLeast)}), ` +
      `about ${plural(records, 'record')}, ${size(bytes)}${time}`,
    '',
    output.table(
      ['FROM', 'TO', 'REPLICAS', 'RECORDS', 'SIZE'],
      moves.map((move) => [
        nameOf(move.from),
        nameOf(move.to),
        count(move.replicas),
        count(move.records),
        size(move.bytes),
      ]),
    ),
    '',
    output.table(
      ['SERVER', 'REPLICAS', 'THEN', 'PRIMARIES', 'THEN', 'SIZE', 'THEN'],
      loads.map((load) => [
        nameOf(load.server),
        count(load.replicasBefore),
        count(load.replicasAfter),
        count(load.primariesBefore),
        count(load.primariesAfter),
        size(load.bytesBefore),
        size(load.bytesAfter),
      ]),
    ),
  ];
  return replicas === 0 ? 'nothing would move' : lines.join('\n');
}
