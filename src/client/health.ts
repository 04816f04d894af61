// The health of a cluster, as `kvs-client status` and the console report it.
import type { Ordinal } from '../core/common/ids.js';
import { sentenceOf } from '../core/reports/problem-texts.js';
import { copiesOf, copiesWanted, replicasOf } from '../core/view/copies.js';
import { poolsOf } from '../core/view/key-location.js';
import { machineNames } from '../core/view/machine-names.js';
import {
  bucketsIn,
  isDrained,
  isUp,
  type Member,
  MemberState,
  stageOf,
  type View,
} from '../core/view/view.js';
import { plural } from '../runtime/units.js';
import { problemToWire } from '../wire/convert-report.js';
import type { Facts, GetStatusResponse, MemberStatus, Problem } from '../wire/gen/kvs/v1/leader.js';
import type { ClusterProblem, ReportedFacts } from './api/admin.js';
import type { Trial } from './trial.js';

/** The view leader's report, and the result of a client's reads and writes. */
export interface HealthFindings {
  readonly answer: GetStatusResponse;
  /** Null if no server is up. */
  readonly trial: Trial | null;
  /** Why the view leader does not answer; '' if it does. */
  readonly leaderProblem: string;
  readonly up: number;
  readonly down: number;
}

/** Counts the servers that are up, and those that are down against the operator's will. */
export function serversOf(answer: GetStatusResponse): Pick<HealthFindings, 'up' | 'down'> {
  const states = answer.members.map(({ member, isUnreachable, isSilent }) => {
    if (isUnreachable || isSilent) return isDrained(member) ? 'drained' : 'down';
    return member?.state === MemberState.Up ? 'up' : stageOf(member);
  });
  const up = states.filter((state) => state === 'up').length;
  const down = states.filter((state) => state === 'down').length;
  return { up, down };
}

/** Derives a status from a view if the view leader does not answer. */
export function statusFrom(view: View, silent: ReadonlySet<Ordinal>): GetStatusResponse {
  const { clusterId, epoch, reason, rows, parameters } = view;
  const { bucketCount } = parameters;
  const isGone = (server: Ordinal): boolean => silent.has(server) || !isUp(view, server);
  const wanted = copiesWanted(view);
  const logs = Array.from(view.logs.values());
  const problems = Array.from(silent, (server) =>
    problemToWire({ kind: 'server-silent', server }, view.members),
  );
  const work = { recordsToSend: 0, recordsSent: 0, bytesSent: 0, recordsToGet: 0, recordsGot: 0 };
  const unknown = {
    ...work,
    records: 0,
    bytes: 0,
    disk: undefined,
    primaryRecords: 0,
    silentMs: 0,
    unheardSecondaries: [],
    isRepairing: false,
    drainWaitsFor: '',
  };
  return {
    clusterId,
    epoch,
    reason,
    bucketCount,
    replicaCount: replicasOf(view),
    copies: copiesOf(view, (server) => !isGone(server)),
    poolReplicas: poolsOf(view)
      .slice(1)
      .map((pool) => pool.replicaCount),
    records: 0,
    namespaces: [],
    backupMs: parameters.backupMs ?? 0,
    members: Array.from(view.members.values(), (member) => ({
      ...unknown,
      member,
      buckets: rows.filter(({ replicas }) => replicas.includes(member.ordinal)).length,
      primaries: rows.filter(({ replicas }) => replicas[0] === member.ordinal).length,
      isUnreachable: false,
      isSilent: silent.has(member.ordinal),
    })),
    underReplicated: bucketsIn(
      logs.filter((row) => row.replicas.filter((one) => !isGone(one)).length < wanted(row)),
    ),
    // A primary needs all of its replica set, and only the view leader can change that.
    unavailable: rows.filter(({ replicas }) => replicas.some(isGone)).length,
    stalled: 0,
    viewChange: undefined,
    leaders: [],
    store: undefined,
    brake: '',
    events: [],
    problems,
    warnings: problems.map(sentenceOf),
  };
}

/** Returns a problem of which only the words are known. */
export function problemIn(summary: string, kind = 'other', severity = 'warning'): Problem {
  const facts = { kind, servers: [], figures: {}, names: {} };
  return { facts, severity, remedies: [], summary, detail: '', steps: [] };
}

/** Returns what the view leader reports. During an upgrade, it may still send only words. */
export function reportedIn({ problems, warnings }: GetStatusResponse): Problem[] {
  return warnings.map((text, at) => problems[at] ?? problemIn(text));
}

export function problemsOf(findings: HealthFindings): Problem[] {
  const { answer, trial, leaderProblem: why } = findings;
  const effect = { isServing: servesAll(findings), isOfStore: Boolean(answer.store?.problem) };
  const none = new Map();
  return [
    ...(why === '' ? [] : [problemToWire({ kind: 'leader-silent', why, ...effect }, none)]),
    ...reportedIn(answer),
    ...(trial?.problems ?? []).map((one) =>
      problemToWire({ kind: 'client-refused', why: one }, none),
    ),
  ];
}

export function isOk(findings: HealthFindings): boolean {
  return hasAll(findings) && !missesWrites(findings) && problemsOf(findings).length === 0;
}

/** True if all keys can be read and written. */
export function servesAll(findings: HealthFindings): boolean {
  const { trial, up } = findings;
  return up > 0 && trial !== null && withoutReads(findings) + withoutWrites(findings) === 0;
}

/** True if a server keeps acknowledged writes that the in-sync replicas lack (D2). */
export function missesWrites({ answer }: HealthFindings): boolean {
  return answer.members.some(({ member }) => member?.keptBuckets && stageOf(member) !== 'removed');
}

/** Counts buckets that cannot be read, by the view leader's report or by the trial. */
export function withoutReads({ answer, trial }: HealthFindings): number {
  return Math.max(answer.unavailable, trial === null ? 0 : trial.tried - trial.readable);
}

/**
 * Counts buckets that take no writes. The view decides for those that are not tried. The writes of
 * the trial need no commit, so only the primaries can report a log that commits nothing.
 */
export function withoutWrites({ answer, trial }: HealthFindings): number {
  if (trial === null) return 0;
  const { view, tried, writable } = trial;
  const closed = view.rows.filter(({ replicas, floor }) => replicas.length < floor);
  return Math.max(tried - writable, closed.length, answer.stalled);
}

function hasAll(findings: HealthFindings): boolean {
  const { answer, down } = findings;
  return servesAll(findings) && down === 0 && answer.underReplicated === 0 && answer.brake === '';
}

/** Returns the verdict in a few words. `critical`: keys cannot be used, or lack writes. */
export function healthOf(findings: HealthFindings): {
  readonly level: 'good' | 'warning' | 'critical';
  readonly text: string;
} {
  const { answer, up } = findings;
  const level = 'critical';
  if (answer.members.length === 0) return { level, text: 'not founded: no server has registered' };
  if (up === 0) return { level, text: 'no server is up' };
  const closed = withoutReads(findings);
  if (closed > 0) return { level, text: `${plural(closed, 'bucket')} unavailable` };
  const readOnly = withoutWrites(findings);
  if (readOnly > 0) return { level, text: `${plural(readOnly, 'bucket')} without writes` };
  if (missesWrites(findings)) return { level, text: 'acknowledged writes are missing' };
  if (isOk(findings)) return { level: 'good', text: 'ok' };
  const lack = hasAll(findings) ? 'warnings' : 'fewer servers or copies than wanted';
  return { level: 'warning', text: `serving, with ${lack}` };
}

/** True if the view leader knows the records of all buckets. */
export function isCounted({ answer, leaderProblem }: HealthFindings): boolean {
  return leaderProblem === '' && (answer.uncounted ?? 0) === 0;
}

/** Describes the copies that the buckets of a pool have, and those that they should have. */
export function copiesText(
  { copies, replicaCount, poolReplicas }: GetStatusResponse,
  pool = 0,
): string {
  const wanted = [replicaCount, ...poolReplicas][pool] ?? 0;
  const { least = wanted, most = wanted } = copies[pool] ?? {};
  const range = `${least < most ? `${least} to ` : ''}${plural(most, 'replica')} each`;
  return least === wanted ? range : `${range} (${wanted} wanted)`;
}

/** Returns a function for the names of machines in output. */
export function machinesOf({
  members,
  leaders,
}: Pick<GetStatusResponse, 'members' | 'leaders'>): (machine: string) => string {
  const servers = members.flatMap(({ member }) => member ?? []);
  const alone = leaders.filter(({ machine }) => !servers.some((one) => one.machine === machine));
  return machineNames([...servers, ...alone]);
}

/** True if the figures of what a server holds are those of a heartbeat that has just come. */
export function isReporting({ member, isSilent }: MemberStatus): boolean {
  return member?.state === MemberState.Up && !isSilent;
}

/** Returns `stateInView`, or what the view leader has observed since. */
export function memberStateOf({ member, isSilent, isUnreachable }: MemberStatus): string {
  if (isUnreachable) return 'unreachable';
  return isSilent || member === undefined ? 'silent' : stateInView(member);
}

/** Returns the stage of the server, or that it is slow. */
export function stateInView(member: Member | NonNullable<MemberStatus['member']>): string {
  const stage = stageOf(member);
  return stage === 'up' && member.slowness?.endedAtMs === 0 ? 'slow' : stage;
}

/** Returns a problem or an event as the library and `-o json` show it. */
export function factsOf(facts: Facts | undefined): ReportedFacts {
  const { kind = 'other', servers = [], figures = {}, names = {} } = facts ?? {};
  const { namespace = null, user } = names;
  return { kind, servers, namespace, user: user || null, figures, names };
}

export function problemOf(problem: Problem): ClusterProblem {
  return {
    ...factsOf(problem.facts),
    severity: problem.severity === 'critical' ? 'critical' : 'warning',
    remedies: problem.remedies.map(({ words }) => words),
    text: sentenceOf(problem),
  };
}
