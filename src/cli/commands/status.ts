import { setTimeout as sleep } from 'node:timers/promises';

import {
  copiesText,
  type HealthFindings,
  healthOf,
  isCounted,
  machinesOf,
  isOk,
  memberStateOf,
  serversOf,
  missesWrites,
  servesAll,
  statusFrom,
  problemOf,
  problemsOf,
  factsOf,
  withoutReads,
} from '../../client/health.js';
import type { Trial } from '../../client/trial.js';
import type { Ordinal } from '../../core/common/ids.js';
import { MemberState, NO_VIEW, type View } from '../../core/view/view.js';
import type { GetStatusResponse } from '../../wire/gen/kvs/v1/leader.js';
import { warningLines } from '../client/advice.js';
import { Exit, failureOf } from '../exit-code.js';
import { agoText, count, countText, type Output, plural } from '../output.js';
import type { Session } from '../client/session.js';
import { changeFields, changeLine, presentOf } from '../client/view-change.js';
import { leaderFields, storeFields, storeLine } from './leader.js';
import { upgradeFields, upgradeLine } from './upgrade.js';

/** Servers that run register with a new view leader within this many pauses of this length. */
const REGISTRATION = { pauses: 10, ms: 200 } as const;

interface Observed extends HealthFindings {
  /** True if the servers were not observed: `up` and `down` are those of the last known view. */
  readonly isFromOldView: boolean;
}

/** Runs `kvs-client status`. */
export async function showStatus(session: Session): Promise<void> {
  const findings = await look(session);
  const { answer, trial, leaderProblem, up, down, isFromOldView } = findings;
  const isServing = servesAll(findings);
  if (!isServing || missesWrites(findings)) session.exitCode = Exit.Unavailable;
  const change = answer.viewChange;
  const problems = problemsOf(findings)
    .map(problemOf)
    .map((one) => ({
      ...one,
      remedies: one.remedies.map((words) => session.remedy(words)),
      text: session.advice(one.text),
    }));
  const backupAgeMs = Math.max(0, Date.now() - answer.backupMs);
  await session.output.result(
    {
      cluster_id: answer.clusterId,
      ok: isOk(findings),
      serving: isServing,
      last_known_view: leaderProblem !== '',
      epoch: answer.epoch,
      reason: answer.reason,
      events: answer.events.map(factsOf),
      servers: up + down,
      servers_up: isFromOldView ? null : up,
      servers_down: isFromOldView ? null : down,
      buckets: answer.bucketCount,
      replicas: answer.replicaCount,
      pool_replicas: answer.poolReplicas,
      copies: answer.copies,
      risk: answer.risk ?? null,
      records: isCounted(findings) ? answer.records : null,
      under_replicated: answer.underReplicated,
      unavailable: withoutReads(findings),
      stalled: answer.stalled,
      readable: trial?.readable ?? 0,
      writable: trial?.writable ?? 0,
      view_change: change === undefined ? null : changeFields(presentOf(change)),
      backup_age_seconds: answer.backupMs > 0 ? Math.floor(backupAgeMs / 1000) : null,
      leaders: answer.leaders.map((one) => ({
        ...leaderFields(one),
        machine: machinesOf(answer)(one.machine),
      })),
      store: storeFields(answer.store),
      upgrade: upgradeFields(answer.upgrade),
      brake: answer.brake,
      problems,
      warnings: problems.map(({ text }) => text),
    },
    screen(session, findings),
    (text) => withColors(session.output, findings, text),
  );
}

/** Queries the view leader, or uses the servers' view instead, then tries the servers. */
async function look(session: Session): Promise<Observed> {
  const { surroundings, target } = session;
  let isFromOldView = false;
  let answer: GetStatusResponse;
  let leaderProblem = '';
  let trial: Trial | null = null;
  try {
    answer = await statusOnceRegistered(session);
  } catch (error) {
    leaderProblem = leaderProblemIn(error);
    try {
      trial = await surroundings.tryBuckets(target);
    } catch (second) {
      throw failureOf(second).code === 'WRONG_CLUSTER' ? second : error;
    }
    const silent = await silentIn(session, trial.view);
    isFromOldView = silent === null;
    answer = statusFrom(trial.view, silent ?? new Set());
  }
  if (trial === null && serversOf(answer).up > 0) {
    trial = await surroundings.tryBuckets(target).catch((error: unknown) => {
      const { code, message } = failureOf(error);
      if (code === 'WRONG_CLUSTER') throw error;
      return { ...NOTHING_SERVED, tried: answer.bucketCount, problems: [`${code}: ${message}`] };
    });
    // The trial may have outlasted a failure or its end, which the first answer lacks.
    if (trial.problems.length > 0 || answer.unavailable > 0) {
      answer = await surroundings.status(target).catch(() => answer);
    }
  }
  return { answer, trial, leaderProblem, ...serversOf(answer), isFromOldView };
}

/** Returns the status. Waits briefly for servers that a new view leader still expects. */
async function statusOnceRegistered({ surroundings, target }: Session): Promise<GetStatusResponse> {
  for (let left: number = REGISTRATION.pauses; ; left -= 1) {
    const answer = await surroundings.status(target);
    if (left === 0 || !answer.members.some(({ mayRegister }) => mayRegister)) return answer;
    await sleep(REGISTRATION.ms);
  }
}

/** Returns why the view leader does not answer. Throws other errors, such as its refusal. */
export function leaderProblemIn(error: unknown): string {
  const { code, message } = failureOf(error);
  if (code !== 'UNAVAILABLE') throw error;
  return message;
}

/**
 * Returns the servers that the view has as up and that do not answer. Null if the client may only
 * use the server of `--server`, or reaches none at its own address.
 */
export async function silentIn(
  { surroundings, target }: Session,
  { members }: View,
): Promise<ReadonlySet<Ordinal> | null> {
  if (target.server !== undefined) return null;
  const up = Array.from(members.values()).filter(({ state }) => state === MemberState.Up);
  const addresses = up.map(({ address }) => address);
  const answering = await surroundings.answering(target, addresses);
  // The view has come through an address that no server advertises.
  if (answering.length === 0 && up.length > 0) return null;
  const silent = up.filter(({ address }) => !answering.includes(address));
  return new Set(silent.map(({ ordinal }) => ordinal));
}

const COLORS = { good: 'green', warning: 'yellow', critical: 'red' } as const;
const NOTHING_SERVED = { view: NO_VIEW, readable: 0, writable: 0 };

function withColors(output: Output, findings: Observed, text: string): string {
  const color = COLORS[healthOf(findings).level];
  return text.replace(/(?<=^health +)\S.*/m, (health) => output.colored(color, health));
}

function screen(session: Session, findings: Observed): string {
  const { answer, trial, up, down, isFromOldView } = findings;
  const isLastKnown = findings.leaderProblem !== '';
  const unavailable = withoutReads(findings);
  const { underReplicated, bucketCount, poolReplicas, risk, uncounted = 0 } = answer;
  const allBuckets = bucketCount * (1 + poolReplicas.length);
  const health = healthOf(findings);
  const change = answer.viewChange;
  const drained = answer.members.filter((one) => memberStateOf(one) === 'drained').length;
  const servers = `${up} up${drained > 0 ? ` (${drained} drained)` : ''}, ${down} down`;
  const whose = answer.partial === true ? ' in the namespaces of this user' : '';
  const lines = [
    ['cluster', answer.clusterId],
    ['health', health.text],
    ['epoch', `${answer.epoch} (${answer.reason})${isLastKnown ? ', the last known view' : ''}`],
    ['servers', isFromOldView ? `not known; ${up + down} in the view` : servers],
    ...leaderLines(answer),
    ...(answer.upgrade === undefined ? [] : [['version', upgradeLine(answer.upgrade)]]),
    ['buckets', `${count(bucketCount)}, ${copiesText(answer)}`],
    ...poolReplicas.map((_, at) => [
      '',
      `${count(bucketCount)} of namespaces, ${copiesText(answer, at + 1)}`,
    ]),
    ['', `${count(underReplicated)} under-replicated, ${count(unavailable)} unavailable`],
    ...(risk === undefined ? [] : [['risk', risk]]),
    ...(trial === null ? [] : [['tried', triedLine(trial, allBuckets, answer.stalled)]]),
    ['records', isLastKnown ? 'not known' : countText(answer.records, uncounted) + whose],
    ['last backup', answer.backupMs > 0 ? agoText(Date.now() - answer.backupMs) : 'none'],
    ['view change', change === undefined ? 'not known' : session.advice(changeLine(change))],
    ...problemsOf(findings)
      .flatMap(warningLines)
      .map(([name = '', text = '']) => [name, session.advice(text)]),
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

function triedLine(trial: Trial, buckets: number, stalled: number): string {
  const { tried, readable, writable, isDenied } = trial;
  if (readable === tried && writable === tried) {
    if (stalled > 0) return `servers answer, but writes to ${plural(stalled, 'bucket')} wait`;
    if (isDenied === true)
      return 'servers answer; this user lacks the permission to test reads and writes';
    const isAll = tried >= buckets;
    return `${isAll ? 'all' : count(tried)} buckets take reads and writes`;
  }
  const of = `of ${plural(tried, 'bucket')}`;
  return `${count(readable)} ${of} can be read, ${count(writable)} take writes`;
}
