import type { Trial } from '../../client/trial.js';
import type { Ordinal } from '../../core/common/ids.js';
import { withAddresses } from '../../core/view/server-addresses.js';
import { poolsOf } from '../../core/view/key-location.js';
import { isUp, MemberState, NO_VIEW, type View } from '../../core/view/view.js';
import type { GetStatusResponse } from '../../wire/gen/kvs/v1/leader.js';
import { Exit, failureOf } from '../exit-code.js';
import { count, type Output, plural } from '../output.js';
import type { Session } from '../session.js';
import { changeFields, changeLine } from '../view-change.js';
import { leaderFields, storeFields, storeLine } from './leader.js';

/** The view leader's report, and the result of a client's reads and writes. */
interface Findings {
  readonly answer: GetStatusResponse;
  /** Null if no server is up. */
  readonly trial: Trial | null;
  /** Why the view leader does not answer; '' if it does. */
  readonly leaderProblem: string;
  readonly up: number;
  readonly down: number;
  /** True if the servers were not observed: `up` and `down` are those of the last known view. */
  readonly isHearsay: boolean;
}

/** Runs `kvs-client status`. */
export async function showStatus(session: Session): Promise<void> {
  const findings = await look(session);
  const { answer, trial, leaderProblem, up, down, isHearsay } = findings;
  const isServing = servesAll(findings);
  if (!isServing) session.exitCode = Exit.Unavailable;
  const change = answer.viewChange;
  const warnings = warningsOf(findings);
  await session.output.result(
    {
      cluster_id: answer.clusterId,
      well: isWell(findings),
      serving: isServing,
      last_known_view: leaderProblem !== '',
      epoch: answer.epoch,
      reason: answer.reason,
      servers: up + down,
      servers_up: isHearsay ? null : up,
      servers_down: isHearsay ? null : down,
      buckets: answer.bucketCount,
      replicas: answer.replicaCount,
      pool_replicas: answer.poolReplicas,
      records: leaderProblem === '' ? answer.records : null,
      under_replicated: answer.underReplicated,
      unavailable: withoutReads(findings),
      readable: trial?.readable ?? 0,
      writable: trial?.writable ?? 0,
      view_change: change === undefined ? null : changeFields(change),
      leaders: answer.leaders.map(leaderFields),
      store: storeFields(answer.store),
      brake: answer.brake,
      warnings,
    },
    screen(session.output, findings, warnings),
  );
}

/** Queries the view leader, or uses the servers' view instead, then tries the servers. */
async function look(session: Session): Promise<Findings> {
  const { surroundings, target } = session;
  let isHearsay = false;
  let answer: GetStatusResponse;
  let leaderProblem = '';
  let trial: Trial | null = null;
  try {
    answer = await surroundings.status(target);
  } catch (error) {
    leaderProblem = leaderProblemIn(error);
    try {
      trial = await surroundings.tryBuckets(target);
    } catch (second) {
      throw failureOf(second).code === 'WRONG_CLUSTER' ? second : error;
    }
    const silent = await silentIn(session, trial.view);
    isHearsay = silent === null;
    answer = statusFrom(trial.view, silent ?? new Set());
  }
  const states = answer.members.map(({ member, buckets, isUnreachable, isSilent }) => {
    const state = isUnreachable || isSilent ? 'down' : stateName(member?.state);
    // The server was removed as planned, so it is not reported as down.
    return state === 'down' && member?.drained === true && buckets === 0 ? 'drained' : state;
  });
  const up = states.filter((state) => state === 'up').length;
  const down = states.filter((state) => state === 'down').length;
  if (trial === null && up > 0) {
    trial = await surroundings.tryBuckets(target).catch((error: unknown) => {
      const { code, message } = failureOf(error);
      if (code === 'WRONG_CLUSTER') throw error;
      return { ...NOTHING_SERVED, tried: answer.bucketCount, problems: [`${code}: ${message}`] };
    });
  }
  return { answer, trial, leaderProblem, up, down, isHearsay };
}

/** Returns why the view leader does not answer. Throws other errors, such as its refusal. */
export function leaderProblemIn(error: unknown): string {
  const { code, message } = failureOf(error);
  if (code !== 'UNAVAILABLE') throw error;
  return message;
}

/**
 * Returns the servers that the view has as up and that do not answer. Null if the client may only
 * use the server of `--server`.
 */
export async function silentIn(
  { surroundings, target }: Session,
  { members }: View,
): Promise<ReadonlySet<Ordinal> | null> {
  if (target.server !== undefined) return null;
  const up = Array.from(members.values()).filter(({ state }) => state === MemberState.Up);
  const addresses = up.map(({ address }) => address);
  const answering = await surroundings.answering(target, addresses);
  const silent = up.filter(({ address }) => !answering.includes(address));
  return new Set(silent.map(({ ordinal }) => ordinal));
}

const NOTHING_SERVED = { view: NO_VIEW, readable: 0, writable: 0 };

/** Derives a status from a view if the view leader does not answer. */
function statusFrom(view: View, silent: ReadonlySet<Ordinal>): GetStatusResponse {
  const { clusterId, epoch, reason, rows, parameters } = view;
  const { bucketCount, replicaCount } = parameters;
  const isGone = (server: Ordinal): boolean => silent.has(server) || !isUp(view, server);
  const work = { recordsToSend: 0, recordsSent: 0, bytesSent: 0, recordsToGet: 0, recordsGot: 0 };
  const unknown = {
    ...work,
    records: 0,
    bytes: 0,
    disk: undefined,
    primaryRecords: 0,
    silentMs: 0,
  };
  return {
    clusterId,
    epoch,
    reason,
    bucketCount,
    replicaCount,
    poolReplicas: poolsOf(view)
      .slice(1)
      .map((pool) => pool.replicaCount),
    records: 0,
    namespaces: [],
    members: Array.from(view.members.values(), (member) => ({
      ...unknown,
      member,
      buckets: rows.filter(({ replicas }) => replicas.includes(member.ordinal)).length,
      primaries: rows.filter(({ replicas }) => replicas[0] === member.ordinal).length,
      isUnreachable: false,
      isSilent: silent.has(member.ordinal),
    })),
    underReplicated: rows.filter(({ replicas, target }) => {
      return replicas.filter((server) => !isGone(server)).length < target.length;
    }).length,
    // A primary needs all of its replica set, and only the view leader can change that.
    unavailable: rows.filter(({ replicas }) => replicas.some(isGone)).length,
    viewChange: undefined,
    leaders: [],
    store: undefined,
    brake: '',
    warnings:
      silent.size === 0
        ? []
        : [withAddresses(`no answer from server ${Array.from(silent).join(', ')}`, view.members)],
  };
}

function warningsOf(findings: Findings): string[] {
  const { answer, trial, leaderProblem } = findings;
  const effect = servesAll(findings) ? 'reads and writes continue, but ' : '';
  const leader =
    `${leaderProblem}; ${effect}no server can join, or take over from another one; ` +
    'start the view leader again';
  return [
    ...(leaderProblem === '' ? [] : [leader]),
    ...answer.warnings,
    ...(trial?.problems.map((problem) =>
      withAddresses(`a client was refused: ${problem}`, trial.view.members),
    ) ?? []),
  ];
}

function isWell(findings: Findings): boolean {
  return hasAll(findings) && warningsOf(findings).length === 0;
}

/** True if all keys can be read and written. */
function servesAll(findings: Findings): boolean {
  const { trial, up } = findings;
  return up > 0 && trial !== null && withoutReads(findings) + withoutWrites(trial) === 0;
}

/** Counts buckets that cannot be read, by the view leader's report or by the trial. */
function withoutReads({ answer, trial }: Findings): number {
  return Math.max(answer.unavailable, trial === null ? 0 : trial.tried - trial.readable);
}

/** Counts buckets that take no writes. The view decides for those that are not tried. */
function withoutWrites({ view, tried, writable }: Trial): number {
  const closed = view.rows.filter(({ replicas, floor }) => replicas.length < floor);
  return Math.max(tried - writable, closed.length);
}

function hasAll(findings: Findings): boolean {
  const { answer, down } = findings;
  return servesAll(findings) && down === 0 && answer.underReplicated === 0 && answer.brake === '';
}

function screen(output: Output, findings: Findings, warnings: readonly string[]): string {
  const { answer, trial, up, down, isHearsay } = findings;
  const isLastKnown = findings.leaderProblem !== '';
  const unavailable = withoutReads(findings);
  const { underReplicated, bucketCount, replicaCount, poolReplicas } = answer;
  const allBuckets = bucketCount * (1 + poolReplicas.length);
  const change = answer.viewChange;
  // The reason why a view change does not continue is a warning, too.
  const waitsFor = answer.brake === '' ? (change?.waitsFor ?? '') : '';
  const lines = [
    ['cluster', answer.clusterId],
    ['health', health(output, findings)],
    ['epoch', `${answer.epoch} (${answer.reason})${isLastKnown ? ', the last known view' : ''}`],
    ['servers', isHearsay ? `not known; ${up + down} in the view` : `${up} up, ${down} down`],
    ...leaderLines(answer),
    ['buckets', `${count(bucketCount)}, ${plural(replicaCount, 'replica')} each`],
    ...poolReplicas.map((replicas) => [
      '',
      `${count(bucketCount)} of namespaces, ${plural(replicas, 'replica')} each`,
    ]),
    ['', `${count(underReplicated)} under-replicated, ${count(unavailable)} unavailable`],
    ...(trial === null ? [] : [['tried', triedLine(trial, allBuckets)]]),
    ['records', isLastKnown ? 'not known' : count(answer.records)],
    ['view change', change === undefined ? 'not known' : changeLine({ ...change, waitsFor })],
    ...warnings.map((warning) => ['warning', warning]),
  ];
  return lines.map(([name = '', text = '']) => `${name.padEnd(12)} ${text}`).join('\n');
}

/** A single view leader with its directory needs no lines. */
function leaderLines({ leaders, store }: GetStatusResponse): string[][] {
  if (store?.shared !== true) return [];
  const lines = leaders.map((leader, at) => {
    const silent = leaderFields(leader).state === 'up' ? '' : ', silent';
    return [at === 0 ? 'view leaders' : '', `${leader.address} ${leader.role}${silent}`];
  });
  return [...lines, ['view store', storeLine(store)]];
}

function triedLine({ tried, readable, writable, isDenied }: Trial, buckets: number): string {
  if (readable === tried && writable === tried) {
    if (isDenied === true) return 'servers answer; this user may not read and write to try them';
    const isAll = tried >= buckets;
    return `${isAll ? 'all' : count(tried)} buckets take reads and writes`;
  }
  const of = `of ${plural(tried, 'bucket')}`;
  return `${count(readable)} ${of} can be read, ${count(writable)} take writes`;
}

function health(output: Output, findings: Findings): string {
  const { green, yellow, red } = output.colors;
  const { answer, trial, up } = findings;
  if (answer.members.length === 0) return red('not founded: no server has registered');
  if (up === 0) return red('no server is up');
  const closed = withoutReads(findings);
  if (closed > 0) return red(`${plural(closed, 'bucket')} unavailable`);
  const readOnly = trial === null ? 0 : withoutWrites(trial);
  if (readOnly > 0) return red(`${plural(readOnly, 'bucket')} without writes`);
  if (isWell(findings)) return green('well');
  if (hasAll(findings)) return yellow('serving, with warnings');
  return yellow('serving, with fewer servers or copies than wanted');
}

export function stateName(state: number | undefined): string {
  const names = { [MemberState.Up]: 'up', [MemberState.Down]: 'down' } as const;
  return names[state as keyof typeof names] ?? 'replaced';
}
