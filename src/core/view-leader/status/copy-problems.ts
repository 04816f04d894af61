// Finds missing servers and copies. A command is advised only if the view leader would accept it.
import { ascending, type Ordinal } from '../../common/ids.js';
import type { Outlook, Problem, RemovalCost, Risk } from '../../reports/problem.js';
import { NAMED } from '../../reports/words.js';
import { poolsOf } from '../../view/key-location.js';
import { rowOf } from '../../view/log-layout.js';
import { hasCausal } from '../../view/namespace.js';
import {
  bucketsIn,
  candidates,
  isGivenUp,
  isSuccessor,
  learnersOf,
  type LogRow,
  type Member,
  MemberState,
  stageOf,
  type View,
} from '../../view/view.js';
import { standInsOf } from '../failures/sealed-logs.js';
import { shardMembers } from '../rebalance/shard-assignment.js';
import type { ClusterCondition } from './cluster-condition.js';

/** Returns causes before their effects. */
export function copyProblems(cluster: ClusterCondition): (Problem | null)[] {
  const { view, missing, observed } = cluster;
  const unnamed = missing.length - NAMED;
  return [
    ...missingWrites(view).slice(0, NAMED),
    outdatedCopies(cluster),
    ...missing.slice(0, NAMED).map((member) => missingServer(cluster, member)),
    unnamed > 0 ? { kind: 'more-servers-missing', count: unnamed } : null,
    ...replacedWriters(cluster).slice(0, NAMED),
    view.members.size === 0 ? { kind: 'no-servers' } : observed.planner.lacks,
    tooFewServers(cluster),
    smallShards(cluster),
    deadBuckets(cluster),
    ...comparisons(cluster),
    readOnlyBuckets(cluster),
    degradedBuckets(cluster),
    observed.failover.massFailure,
  ];
}

/** Finds the servers that keep acknowledged writes which the in-sync replicas lack. */
export function missingWrites(view: View): (Problem & { kind: 'writes-missing' })[] {
  return Array.from(view.members.values()).flatMap(({ ordinal: server, keptBuckets = 0 }) => {
    if (keptBuckets === 0 || isGivenUp(view, server)) return [];
    return { kind: 'writes-missing', server, buckets: keptBuckets };
  });
}

/** Finds logs that wait, because every replica that runs has returned from an older disk. */
function outdatedCopies(cluster: ClusterCondition): Problem | null {
  const rows = cluster.logsThatAre('closed').filter((row) => isOutdatedOnly(cluster, row));
  if (rows.length === 0) return null;
  const all = ascending(rows.flatMap(({ replicas }) => replicas));
  const [servers, away] = [all.filter(cluster.isUp), all.filter((one) => !cluster.isUp(one))];
  return { kind: 'copies-outdated', buckets: bucketsIn(rows), servers, away };
}

function isOutdatedOnly({ reports, isUp }: ClusterCondition, { log, replicas }: LogRow): boolean {
  const running = replicas.filter(isUp);
  return running.length > 0 && running.every((one) => reports.get(one)?.outdated.includes(log));
}

function missingServer(cluster: ClusterCondition, member: Member): Problem {
  const { liveness, now } = cluster.observed;
  const { ordinal: server } = member;
  const silentMs = cluster.isHeard(server) ? Math.round(liveness.absentMs(server, now)) : Infinity;
  const removal = removalCost(cluster, member);
  return { kind: 'server-missing', server, silentMs, removal, ...outlookOf(cluster, [server]) };
}

/** Finds the replaced servers for which causal namespaces wait until an operator acts. */
function replacedWriters(cluster: ClusterCondition): Problem[] {
  const { view, missing, isUp } = cluster;
  const members = hasCausal(view) ? Array.from(view.members.values()) : [];
  return members.flatMap((member) => {
    const { ordinal: server } = member;
    if (stageOf(member) !== 'replaced' || missing.includes(member)) return [];
    if (cluster.isUnreachable(server)) return [];
    const hasSuccessor = members.some((one) => isSuccessor(one, member) && isUp(one.ordinal));
    return { kind: 'tombstones-held', server, hasSuccessor, removal: removalCost(cluster, member) };
  });
}

export function outlookOf(cluster: ClusterCondition, servers: readonly Ordinal[]): Outlook {
  const isNeeded = cluster
    .logsThatAre('dead', 'closed')
    .some(({ replicas }) => replicas.some((one) => servers.includes(one)));
  const replacedInMs = isNeeded ? Infinity : firstReplacedInMs(cluster, servers);
  // No timer runs while the view has a server as up.
  const isUp = servers.some((one) => cluster.view.members.get(one)?.state === MemberState.Up);
  return { replacedInMs, isIrreplaceable: replacedInMs === Infinity && !isUp };
}

function firstReplacedInMs({ observed }: ClusterCondition, servers: readonly Ordinal[]): number {
  const { failover, now } = observed;
  return Math.min(...servers.slice(0, NAMED).map((one) => failover.replacedInMs(one, now)));
}

function removalCost({ observed, isLive }: ClusterCondition, { id, ordinal }: Member): RemovalCost {
  // It still has time to register.
  if (isLive(ordinal)) return 'none';
  const removal = observed.operator.remove(id, false, true);
  if (!removal.ok) return removal.code === 'DATA_LOSS' ? 'refused' : 'none';
  if (removal.lost > 0 || removal.older.length > 0) return 'buckets';
  return removal.mayHaveCausalWrites ? 'causal-writes' : 'nothing';
}

/** Finds fewer servers than wanted replicas, because waiting does not help. */
function tooFewServers({ view, short, isUp }: ClusterCondition): Problem | null {
  const { parameters } = view;
  const members = Array.from(view.members.values());
  const present = candidates(members).length;
  const wanted = mostReplicas(view);
  if (short.length === 0 || parameters.policy === 'shards' || present >= wanted) return null;
  const drained = members.flatMap((one) => (one.drained && isUp(one.ordinal) ? one.ordinal : []));
  // Namespaces with a number of replicas of their own keep it.
  const lowered = { ...view, parameters: { ...parameters, replicaCount: present } };
  const mayLower = present > 0 && mostReplicas(lowered) <= present;
  const counts = { wanted, present, drained: drained.length, minInSync: parameters.minInSync };
  const servers = drained.slice(0, wanted - present);
  return { kind: 'too-few-servers', buckets: bucketsIn(short), servers, mayLower, ...counts };
}

/** Finds shards that one death stops, unless as few copies were asked for. */
function smallShards({ view, observed }: ClusterCondition): Problem | null {
  const { policy, shardCount, replicaCount, minInSync } = view.parameters;
  if (policy !== 'shards' || view.logs.size === 0) return null;
  const sizes = shardMembers(view.members.values(), shardCount).map(({ length }) => length);
  const least = Math.min(...sizes.filter((size) => size > 0));
  if (least >= replicaCount || least > minInSync) return null;
  const shards = sizes.flatMap((size, at) => (size === least ? at + 1 : []));
  return { kind: 'shards-small', shards, least, waitMs: observed.failover.floors.waitMs };
}

/** Returns what the death of one server would stop now; null if nothing, or if it is alone. */
export function riskOf(cluster: ClusterCondition): Risk | null {
  if (cluster.view.members.size < 2) return null;
  const rows = cluster.logsThatAre('serving', 'degraded');
  const alone = mostOfOne(rows.filter(({ replicas }) => replicas.length === 1));
  if (alone > 0) return { kind: 'one-copy', buckets: alone };
  const tight = rows.filter(({ replicas, floor }) => replicas.length === floor);
  if (tight.length === 0) return null;
  const { floors } = cluster.observed.failover;
  const waitMs = tight.every((row) => floors.mayFall(row)) ? floors.waitMs : Infinity;
  return { kind: 'no-spare-copy', buckets: mostOfOne(tight), waitMs };
}

/** Returns the most buckets of these logs that one server has. */
function mostOfOne(rows: readonly LogRow[]): number {
  const buckets = new Map<Ordinal, number>();
  for (const row of rows) {
    for (const one of row.replicas) buckets.set(one, (buckets.get(one) ?? 0) + row.buckets.length);
  }
  return Math.max(0, ...buckets.values());
}

function mostReplicas(view: View): number {
  return Math.max(...poolsOf(view).map((pool) => pool.replicaCount));
}

function deadBuckets(cluster: ClusterCondition): Problem | null {
  const rows = cluster.logsThatAre('dead');
  if (rows.length === 0) return null;
  const servers = ascending(rows.flatMap(({ replicas }) => replicas));
  const buckets = bucketsIn(rows);
  return { kind: 'buckets-dead', buckets, servers, ...standInsOf(rows, cluster.isUp) };
}

/** Finds restarted servers that wait for absent ones to compare their logs with. */
function comparisons(cluster: ClusterCondition): Problem[] {
  const { view, reports, isUp } = cluster;
  return Array.from(reports).flatMap(([server, { unverified }]) => {
    const mates = unverified.flatMap((log) => {
      const row = rowOf(view, log);
      if (row === undefined || isOutdatedOnly(cluster, row)) return [];
      // A server that is the only replica compares its log with the learners.
      return row.replicas.length > 1 ? row.replicas : learnersOf(row);
    });
    const servers = ascending(mates.filter((mate) => !isUp(mate) && !isGivenUp(view, mate)));
    return servers.length === 0 || !isUp(server) ? [] : { kind: 'log-unverified', server, servers };
  });
}

/** Finds buckets with fewer in-sync replicas than writes need (D2). */
function readOnlyBuckets(cluster: ClusterCondition): Problem | null {
  const rows = cluster.logsThatAre('readOnly');
  if (rows.length === 0) return null;
  const { failover, now } = cluster.observed;
  const degradedInMs = Math.min(...rows.map(({ log }) => failover.floors.degradedInMs(log, now)));
  const isCopying = degradedInMs === Infinity && rows.every(cluster.canCopy);
  const servers = cluster.awaitedBy(rows);
  const until = { degradedInMs, replacedInMs: firstReplacedInMs(cluster, servers) };
  return { kind: 'buckets-read-only', ...countsOf(rows), servers, isCopying, ...until };
}

/** Finds buckets that take writes with too few copies (D2). */
function degradedBuckets(cluster: ClusterCondition): Problem | null {
  const rows = cluster.logsThatAre('degraded');
  if (rows.length === 0) return null;
  const [{ minInSync }, isCopying] = [cluster.view.parameters, rows.some(cluster.canCopy)];
  return { kind: 'buckets-degraded', ...countsOf(rows), minInSync, isCopying };
}

function countsOf(rows: readonly LogRow[]): { buckets: number; copies: number } {
  const copies = Math.min(...rows.map(({ replicas }) => replicas.length));
  return { buckets: bucketsIn(rows), copies };
}
