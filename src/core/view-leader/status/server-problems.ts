// Finds servers that run, but are slow, full or damaged, and limits that users have nearly reached.
import type { Ordinal } from '../../common/ids.js';
import type { Usage } from '../../common/shares.js';
import { isCausalStore, strongStore } from '../../protocol/causal-record.js';
import type { Heartbeat } from '../../protocol/messages.js';
import type { Problem } from '../../reports/problem.js';
import { namespaceNamed } from '../../view/namespace.js';
import { otherSecondaries } from '../../view/ok-to-stop.js';
import { probationMs, slownessOf } from '../../view/slow-members.js';
import type { ClusterCondition } from './cluster-condition.js';

/** Part of its quota from which a namespace has a problem. */
const NEARLY_FULL = 0.8;

type Found<Kind> = (Problem & { kind: Kind })[];

function liveReports({ reports, isLive }: ClusterCondition): [Ordinal, Heartbeat][] {
  return Array.from(reports).filter(([server]) => isLive(server));
}

function bucketsOf({ view }: ClusterCondition, server: Ordinal): number {
  return view.rows.filter(({ replicas }) => replicas.includes(server)).length;
}

/** Returns the stalls that live servers report, for the buckets that they still lead (U4). */
export function commitStalls(cluster: ClusterCondition): Found<'commits-stalled'> {
  return liveReports(cluster).flatMap(([server, { stall }]) => {
    const ids = stall?.buckets.filter((one) => cluster.view.rows[one]?.replicas[0] === server);
    if (!stall || !ids?.length) return [];
    return { kind: 'commits-stalled', server, ids, servers: stall.awaited, stalledMs: stall.ms };
  });
}

/**
 * Finds slow servers (H2). A cut link to another secondary can first look like slowness. The slow
 * server then leads no log, so `Reachability` may never hear of that link.
 */
export function slowServers(cluster: ClusterCondition): Problem[] {
  const { view, reports, isLive } = cluster;
  const misses = (server: Ordinal, other: Ordinal): boolean =>
    isLive(server) && reports.get(server)?.heard.includes(other) === false;
  return Array.from(view.members).flatMap(([server, member]) => {
    const slowness = slownessOf(member);
    if (slowness === undefined) return [];
    const { reporter, lagMs, othersMs } = slowness;
    const peer = otherSecondaries(view, server).find(
      (one) => misses(one, server) && misses(server, one),
    );
    const starved = [server, peer ?? server].find(cluster.isShortOfCpu);
    const effect = { buckets: bucketsOf(cluster, server), probationMs: probationMs(slowness) };
    return { kind: 'server-slow', server, reporter, lagMs, othersMs, peer, starved, ...effect };
  });
}

export function fullDisks(cluster: ClusterCondition): Problem[] {
  return liveReports(cluster).flatMap(([server, { isFull }]) => {
    if (!isFull) return [];
    const [largest] = cluster.observed.namespaces.toSorted((one, other) => other.bytes - one.bytes);
    const hasHistory = largest && namespaceNamed(cluster.view, largest.name)?.history;
    const buckets = bucketsOf(cluster, server);
    return { kind: 'disk-full', server, buckets, ...(hasHistory && { namespace: largest.name }) };
  });
}

/** Finds namespaces that have reached their quota, or nearly (Q1). */
export function fullNamespaces({ view, observed }: ClusterCondition): Problem[] {
  return observed.namespaces.flatMap(({ name, bytes, maxBytes }) => {
    if (maxBytes === 0 || bytes < NEARLY_FULL * maxBytes) return [];
    const [isFull, isOrdered] = [bytes >= maxBytes, !!namespaceNamed(view, name)?.history];
    return { kind: 'quota', namespace: name, bytes, maxBytes, isFull, isOrdered };
  });
}

/** Finds the server whose clock differs most. */
export function worstSkew(skews: readonly { server: Ordinal; aheadMs: number }[]): Problem[] {
  const all = skews
    .filter(({ aheadMs }) => aheadMs !== 0)
    .toSorted((left, right) => Math.abs(right.aheadMs) - Math.abs(left.aheadMs));
  return all.slice(0, 1).map((worst) => ({ kind: 'clock-skew', ...worst, count: all.length }));
}

function shareProblem({ resource: name, user, percent }: Usage, server?: Ordinal): Problem {
  return { kind: 'shared-resource', name, user, percent, ...(server && { server }) };
}

/** Finds the resources of which a user has nearly used up its share (R2). */
export function fullShares(cluster: ClusterCondition): Problem[] {
  const ofServers = liveReports(cluster).flatMap(([server, { usages }]) => {
    // Several logs of a server may report the same.
    const distinct = new Map(usages.map((usage) => [JSON.stringify(usage), usage]));
    return Array.from(distinct.values(), (usage) => shareProblem(usage, server));
  });
  return [...ofServers, ...cluster.observed.usages.map((usage) => shareProblem(usage))];
}

/** Finds the live servers that keep a copy for its lost keys (M2). */
export function keptCopies(cluster: ClusterCondition): Found<'copy-kept'> {
  return liveReports(cluster).flatMap(([server, { keptForDamage }]) => {
    return keptForDamage.length > 0 ? { kind: 'copy-kept', server } : [];
  });
}

/** Returns the faults that servers found when they checked their stored data (D7). */
export function storageFaults({ view, reports }: ClusterCondition): Problem[] {
  return Array.from(reports).flatMap(([server, { damaged, differences }]) => [
    ...damaged.map((storeId): Problem => {
      const bucket = isCausalStore(storeId) ? strongStore(storeId) : storeId;
      const isAlone = (view.rows[bucket]?.replicas.length ?? 0) < 2;
      return { kind: 'records-damaged', server, bucket, isAlone };
    }),
    ...differences.map(({ bucket, sequence, server: peer }): Problem => {
      return { kind: 'replicas-differ', server, peer, bucket, sequence };
    }),
  ]);
}
