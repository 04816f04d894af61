// Warnings about missing servers and copies. Each says what is wrong, what happens next, and what
// to do now. A command is advised only if the view leader would accept it.
import { commandText } from '../../common/advice.js';
import type { Ordinal } from '../../common/ids.js';
import { poolsOf } from '../../view/key-location.js';
import { howToStart, joinCommand } from '../../view/launch.js';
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
import type { Account } from './cluster-condition.js';
import { isOutdatedOnly, keepersIn, keptWarning, outdatedWarning } from './outdated-problems.js';
import { standInAdvice } from '../failures/sealed-logs.js';
import { shardMembers } from '../commands/shard-commands.js';

/** Most servers that a warning names, or that get a warning of their own. */
export const NAMED = 5;

/** Returns causes before their effects. `lacks`: why nothing can be placed, or ''. */
export function problemsOf(account: Account, lacks: string): string[] {
  const { view, missing } = account;
  const unnamed = missing.length - NAMED;
  const nowhere =
    view.members.size === 0 ? 'no server has registered, so there is no place for data' : lacks;
  return [
    ...keepersIn(view).slice(0, NAMED).map(keptWarning),
    outdatedWarning(account),
    ...missing.slice(0, NAMED).map((member) => missingServer(account, member)),
    unnamed > 0 ? `${unnamed} more servers send no heartbeats: see \`kvs-client members\`` : '',
    ...replacedWriters(account).slice(0, NAMED),
    nowhere && `${nowhere}; start servers, each with its own directory: ${newServer(view)}`,
    tooFewServers(account),
    smallShards(account),
    deadBuckets(account),
    ...comparisons(account),
    readOnlyBuckets(account),
    degradedBuckets(account),
  ];
}

/** Names the servers without which copies cannot be made, and the end of that wait; else ''. */
export function copiesWaitFor(account: Account): string {
  const servers = account.awaitedBy(account.learning);
  if (servers.length === 0) return '';
  const what = `${listed(servers)} ${servers.length > 1 ? 'are' : 'is'} down`;
  return sentence(what, outlook(account, servers));
}

function missingServer(account: Account, member: Member): string {
  const { isHeard, silentMs } = account.observed;
  const { ordinal } = member;
  const since = isHeard(ordinal)
    ? `for ${Math.round(silentMs(ordinal) / 1000)} s`
    : 'since the view leader started';
  return sentence(
    `no heartbeat from server ${ordinal} ${since}`,
    outlook(account, [ordinal]),
    howToStart(member.launch),
    howToRemove(account, member),
  );
}

/** Names the replaced servers for which causal namespaces wait until an operator acts. */
function replacedWriters(account: Account): string[] {
  const { view, missing, observed, isUp } = account;
  const members = hasCausal(view) ? Array.from(view.members.values()) : [];
  return members.flatMap((member) => {
    const { ordinal } = member;
    if (stageOf(member) !== 'replaced' || missing.includes(member)) return [];
    const hasSuccessor = members.some((one) => isSuccessor(one, member) && isUp(one.ordinal));
    if (observed.isUnreachable(ordinal)) return [];
    const what =
      'causal namespaces cannot free the space of deleted keys (tombstones), because ' +
      `server ${ordinal} is down and may return`;
    const start = hasSuccessor
      ? 'a new server now uses its address; if its data directory is intact, start a server on it'
      : howToStart(member.launch);
    return sentence(what, start, howToRemove(account, member));
  });
}

/** Says what happens if these servers stay away. */
function outlook(account: Account, servers: readonly Ordinal[]): string {
  const [them, their] = servers.length > 1 ? ['them', 'their'] : ['it', 'its'];
  const isNeeded = account
    .logsThatAre('dead', 'closed')
    .some(({ replicas }) => replicas.some((one) => servers.includes(one)));
  const ms = isNeeded
    ? Infinity
    : soonest(servers.slice(0, NAMED).map(account.observed.replacedInMs));
  if (ms < Infinity) return `${inSeconds(ms)} ${their} copies are rebuilt on other servers`;
  const waits = `the cluster waits for ${them}`;
  // No timer runs while the view has a server as up.
  if (servers.some((one) => account.view.members.get(one)?.state === MemberState.Up)) return waits;
  return `${waits}, because no other server can take ${their} place now`;
}

function howToRemove({ observed }: Account, { id, ordinal }: Member): string {
  // It still has time to register.
  if (observed.isLive(ordinal)) return '';
  const removal = observed.tryRemoval(id);
  if (!removal.ok) {
    return removal.code === 'DATA_LOSS'
      ? 'removing it instead can lose data, and needs --accept-data-loss'
      : '';
  }
  const remove = `kvs-client server remove ${ordinal}`;
  const effect = removal.mayHaveCausalWrites
    ? 'give up the causal writes that only it has'
    : 'stop waiting now';
  return removal.lost === 0 && removal.older.length === 0
    ? `or, if it is gone for good, ${effect}: ${commandText(remove)}`
    : `or, if it is gone for good, see what would be lost: ${commandText(remove, '--dry-run')}`;
}

/** Warns of fewer servers than wanted replicas, because waiting does not help. */
function tooFewServers({ view, short, isUp }: Account): string {
  const { parameters } = view;
  const members = Array.from(view.members.values());
  const servers = candidates(members).length;
  const wanted = mostReplicas(view);
  if (short.length === 0 || parameters.policy === 'shards' || servers >= wanted) return '';
  const drained = members.flatMap((one) => (one.drained && isUp(one.ordinal) ? one.ordinal : []));
  const returning = drained.slice(0, wanted - servers);
  const more = wanted - servers - returning.length;
  // Namespaces with a number of replicas of their own keep it.
  const lowered = { ...view, parameters: { ...parameters, replicaCount: servers } };
  const floor = parameters.minInSync > servers ? [`min-in-sync=${servers}`] : [];
  const lower = commandText('kvs-client settings set', `replicas=${servers}`, ...floor);
  return sentence(
    `${bucketsIn(short)} buckets have fewer replicas than the ${wanted} wanted, because the ` +
      `cluster has ${servers} server${servers === 1 ? '' : 's'}` +
      (drained.length > 0 ? ` besides ${drained.length} drained` : ''),
    ...returning.map((one) => `use server ${one} again: \`kvs-client server drain ${one} --undo\``),
    more > 0 ? `start ${more} more, each with its own directory: ${newServer(view)}` : '',
    servers > 0 && mostReplicas(lowered) <= servers ? `or accept fewer copies: ${lower}` : '',
  );
}

/** Warns of shards that one death stops, unless as few copies were asked for. */
function smallShards({ view, observed }: Account): string {
  const { policy, shardCount, replicaCount, minInSync } = view.parameters;
  if (policy !== 'shards' || view.logs.size === 0) return '';
  const sizes = shardMembers(view.members.values(), shardCount).map(({ length }) => length);
  const least = Math.min(...sizes.filter((size) => size > 0));
  if (least >= replicaCount || least > minInSync) return '';
  const small = sizes.flatMap((size, at) => (size === least ? at + 1 : []));
  const more = small.length > NAMED ? ` and ${small.length - NAMED} more` : '';
  const numbers = small.slice(0, NAMED).join(', ') + more;
  const who = small.length > 1 ? `shards ${numbers} each have` : `shard ${numbers} has`;
  const effect =
    least === 1
      ? 'one server: if that fails, the shard is unavailable, and no other copy exists'
      : `${least} servers: the failure of one stops the writes of its shard ${waitText(observed)}`;
  const fewer = commandText('kvs-client settings set', `min-in-sync=${least - 1}`);
  return sentence(
    `${who} ${effect}`,
    `start ${small.length} more, each with its own directory: ${newServer(view)}`,
    least > 1 ? `or write with fewer copies meanwhile: ${fewer}` : '',
  );
}

function isTight({ replicas, floor }: LogRow): boolean {
  return replicas.length === floor;
}

/** Says what the death of one server would stop now; '' if nothing, or if there is only one. */
export function riskOf(account: Account): string {
  if (account.view.members.size < 2) return '';
  const rows = account.logsThatAre('serving', 'degraded');
  const mostOfOne = (isAffected: (row: LogRow) => boolean): number => {
    const buckets = new Map<Ordinal, number>();
    for (const row of rows.filter(isAffected)) {
      for (const one of row.replicas)
        buckets.set(one, (buckets.get(one) ?? 0) + row.buckets.length);
    }
    return Math.max(0, ...buckets.values());
  };
  const alone = mostOfOne(({ replicas }) => replicas.length === 1);
  if (alone > 0) return `the failure of one server can make ${alone} buckets unavailable`;
  const tight = mostOfOne(isTight);
  if (tight === 0) return '';
  const isLasting = rows.some((row) => isTight(row) && !account.observed.mayDegrade(row));
  const wait = isLasting ? 'until a copy is back' : waitText(account.observed);
  return `the failure of one server can stop the writes of ${tight} buckets ${wait}`;
}

function waitText({ writesWaitMs }: Account['observed']): string {
  return `for ${Math.ceil(writesWaitMs / 1000)} s or more`;
}

function mostReplicas(view: View): number {
  return Math.max(...poolsOf(view).map((pool) => pool.replicaCount));
}

/** Returns the command for a further server, with a directory that no member has. */
function newServer({ members }: View): string {
  const launches = Array.from(members.values()).flatMap(({ launch }) => launch ?? []);
  const taken = new Set(launches.map(({ dataDir }) => dataDir.split('/').at(-1)));
  let number = members.size + 1;
  while (taken.has(`kvs-server-${number}`)) number += 1;
  return joinCommand(launches.at(-1)?.options ?? [], `kvs-server-${number}`);
}

function deadBuckets(account: Account): string {
  const rows = account.logsThatAre('dead');
  if (rows.length === 0) return '';
  const servers = listed(rows.flatMap(({ replicas }) => replicas));
  const what = `${bucketsIn(rows)} buckets have no live replica`;
  return sentence(`${what}: their newest data is on ${servers}`, standInAdvice(rows, account.isUp));
}

/** Names restarted servers that wait for absent ones to compare their logs with. */
function comparisons(account: Account): string[] {
  const { view, observed, isUp } = account;
  return Array.from(observed.reports).flatMap(([server, { unverified }]) => {
    const mates = unverified.flatMap((log) => {
      const row = rowOf(view, log);
      if (row === undefined || isOutdatedOnly(account, row)) return [];
      // A server that is the only replica compares its log with the learners.
      return row.replicas.length > 1 ? row.replicas : learnersOf(row);
    });
    const away = mates.filter((mate) => !isUp(mate) && !isGivenUp(view, mate));
    if (away.length === 0 || !isUp(server)) return [];
    const what =
      `server ${server} started again, and cannot serve until it has checked with other ` +
      'replicas that it lacks no writes';
    return `${what}: start ${listed(away)}`;
  });
}

/** Warns of buckets with fewer in-sync replicas than writes need (D2). */
function readOnlyBuckets(account: Account): string {
  const rows = account.logsThatAre('readOnly');
  if (rows.length === 0) return '';
  const what = `${bucketsIn(rows)} buckets take no writes: too few in-sync replicas`;
  const { replacedInMs, degradedInMs } = account.observed;
  const degradedMs = soonest(rows.map(({ log }) => degradedInMs(log)));
  if (degradedMs === Infinity && rows.every(account.canCopy))
    return `${what}; a copy is being made`;
  const away = account.awaitedBy(rows);
  const replacedMs = soonest(away.slice(0, NAMED).map(replacedInMs));
  const least = Math.min(...rows.map(({ replicas }) => replicas.length));
  const copies = least === 1 ? 'one copy' : `${least} copies`;
  const degrades = degradedMs < Infinity && replacedMs === Infinity;
  return sentence(
    what,
    away.length > 0 ? `they wait for ${listed(away)}` : '',
    replacedMs < Infinity ? `${inSeconds(replacedMs)} another server begins a copy` : '',
    degrades ? `${inSeconds(degradedMs)} they take writes with ${copies}` : '',
    `to accept writes with ${copies} from now on: \`kvs-client settings set min-in-sync=${least}\``,
  );
}

/** Warns of buckets that take writes with too few copies (D2). */
function degradedBuckets(account: Account): string {
  const rows = account.logsThatAre('degraded');
  if (rows.length === 0) return '';
  const { view } = account;
  const least = Math.min(...rows.map(({ replicas }) => replicas.length));
  return sentence(
    `${bucketsIn(rows)} buckets take writes with fewer in-sync replicas than --min-in-sync: ` +
      `${least} instead of ${view.parameters.minInSync}`,
    'losing a server may lose writes',
    rows.some(account.canCopy) ? 'a copy is being made' : '',
  );
}

function sentence(...clauses: readonly string[]): string {
  return clauses.filter((clause) => clause !== '').join('; ');
}

function listed(servers: readonly Ordinal[]): string {
  const all = Array.from(new Set(servers)).toSorted((left, right) => left - right);
  const more = all.length > NAMED ? ` and ${all.length - NAMED} more` : '';
  return `server${all.length > 1 ? 's' : ''} ${all.slice(0, NAMED).join(', ')}${more}`;
}

function soonest(times: readonly number[]): number {
  return times.reduce((least, ms) => Math.min(least, ms), Infinity);
}

function inSeconds(ms: number): string {
  return `in ${Math.max(1, Math.ceil(ms / 1000))} s`;
}
