import { FIRST_PROTOCOL } from '../common/build.js';
import type { Ballot, BucketId, Epoch, LogId, Ordinal, Sequence, Version } from '../common/ids.js';
import type { Users } from './access.js';
import { hasLeft, type Member, MemberState } from './member.js';
import type { Namespace } from './namespace.js';
import type { Term } from './terms.js';

export * from './member.js';

/**
 * The view's entry for one replicated log: the buckets whose writes it orders, the servers that
 * hold them, and the servers that should. Immutable; a change makes a new row.
 */
export interface LogRow {
  readonly log: LogId;
  /**
   * The log's buckets, in ascending order. The list never changes: a split or merge creates new
   * logs. All are in one pool, which is a block of `bucketCount` consecutive bucket numbers.
   */
  readonly buckets: readonly BucketId[];
  /**
   * The epoch in which this log's `replicas` last changed, or one of its learners was dropped.
   * Messages call it the bucket epoch.
   */
  readonly epoch: Epoch;
  /** In-sync replicas, primary first. Never empty: if all are down, they stay listed (D6). */
  readonly replicas: readonly Ordinal[];
  /**
   * The servers that should hold the log by the placement policy, primary first. Those not in
   * `replicas` are learners.
   */
  readonly target: readonly Ordinal[];
  /** Minimum number of in-sync replicas for a write (D2). */
  readonly floor: number;
  /**
   * Epoch in which the log last lost data through `--accept-data-loss`, or 0. Copies from before it
   * are invalid (D6).
   */
  readonly founded: Epoch;
  /**
   * The servers that the log returns to if the running rebalance is cancelled: its previous
   * `target`. Empty if the rebalance has not moved this log.
   */
  readonly before: readonly Ordinal[];
  /**
   * The old logs that this log replaces after a split or merge. Each must commit a final `End`
   * entry before this log starts; the field is null once the view leader knows that all have. Logs
   * that replace the same old logs have the same replicas and the same epoch.
   */
  readonly ending: readonly EndingLog[] | null;
  /**
   * Identifies the log's last entry, so that a returning server can prove that its copy is
   * complete. Present only from a clean stop of the log's last replicas until it serves again.
   */
  readonly seal?: Seal | undefined;
  /**
   * Ends with an entry that was committed. A copy that lacks it is outdated, and does not serve:
   * see `view-leader/log-marks.ts`.
   */
  readonly mark?: Term | undefined;
}

/** The last entry of a log, as its primary reported it at a clean stop: see `view/seals.ts`. */
export interface Seal {
  readonly log: LogId;
  /** Sequence and ballot (like a Raft term) of the last entry. */
  readonly last: Sequence;
  readonly ballot: Ballot;
  /**
   * The log's last entries that carry no data, oldest first. A copy that lacks only these can
   * append them, and is then complete.
   */
  readonly empties: readonly EmptyEntry[];
  /** The servers that last held the log together with its remaining replica. Only for display. */
  readonly mates: readonly Ordinal[];
  /**
   * True once one server may be accepting writes for this log again, because that server restarted
   * or was given the log. Other copies may then be outdated, so they must not take over.
   */
  readonly resumed: boolean;
}

/**
 * A log entry without data, which changes only the log's clock and version. `previousBallot` is the
 * ballot (term) of the entry before it.
 */
export interface EmptyEntry {
  readonly previousBallot: Ballot;
  readonly version: Version;
  readonly atMs: number;
}

/** A log that was split or merged, with the servers that were last meant to hold it. */
export type EndingLog = Pick<LogRow, 'log' | 'buckets' | 'target' | 'mark'>;

/** Phase of a rebalance. The numbers are those of `ViewChangePhase` on the wire. */
export const ChangePhase = { None: 0, Prime: 1, Move: 2, Done: 3 } as const;
export type ChangePhase = (typeof ChangePhase)[keyof typeof ChangePhase];

/**
 * Progress of the running rebalance, or of the last one. It is part of the view, so that it
 * survives a restart of the view leader (V4). A copy counts as moved only once it is in sync.
 */
export interface ViewChange {
  /** The epoch in which the rebalance started. */
  readonly number: Epoch;
  /** The epoch in which the rebalance was last planned. */
  readonly planned: Epoch;
  /** Prime: the servers count the records to move. Move: they send them. Done: all arrived. */
  readonly phase: ChangePhase;
  /** True if the rebalance is being rolled back: the buckets return to their previous servers. */
  readonly cancelled: boolean;
  readonly replicasPlanned: number;
  readonly replicasMoved: number;
  /**
   * The theoretical minimum for `replicasPlanned`: the fewest moves that would give each server
   * its planned number of replicas.
   */
  readonly replicasLeast: number;
  /** Records and bytes that the servers expected to send when the rebalance started. */
  readonly recordsExpected: number;
  readonly bytesExpected: number;
  /** Records as counted by the senders, and by the receivers. */
  readonly recordsSent: number;
  readonly recordsTaken: number;
  readonly bytesSent: number;
  /** Start time on the view leader's wall clock, ms. Only for display. */
  readonly beganAtMs: number;
  /** Finish time on the view leader's wall clock, ms; 0 while the rebalance runs. */
  readonly endedAtMs: number;
}

/** Value for a cluster that has never moved data. */
export const NO_CHANGE: ViewChange = {
  number: 0,
  planned: 0,
  phase: ChangePhase.None,
  cancelled: false,
  replicasPlanned: 0,
  replicasMoved: 0,
  replicasLeast: 0,
  recordsExpected: 0,
  bytesExpected: 0,
  recordsSent: 0,
  recordsTaken: 0,
  bytesSent: 0,
  beganAtMs: 0,
  endedAtMs: 0,
};

export interface ViewParameters {
  readonly bucketCount: number;
  readonly replicaCount: number;
  readonly minInSync: number;
  readonly policy: string;
  /** Number of shards with the policy `shards`; else 0. */
  readonly shardCount: number;
  /** How servers are spread over shards: `even` or `seeded`. */
  readonly shardSpread: string;
  /**
   * A primary's lease lasts `leaseMs`. A new primary waits `graceMs` for the old lease to expire.
   * `graceMs` is longer than `leaseMs`, to allow for clock drift.
   */
  readonly leaseMs: number;
  readonly graceMs: number;
  /**
   * Bytes per second that one server may fetch in a rebalance; 0: the rate adapts to the latency of
   * commits.
   */
  readonly rebalanceRateBytes: number;
  /** If true, buckets are not moved between servers; lost replicas are still rebuilt. */
  readonly rebalancePaused: boolean;
  /** A replica counts as slow once commits wait this long for it, ms; 0 disables the detection. */
  readonly slowAfterMs: number;
  /**
   * Quota of the namespace `default`, bytes. It is here because `View.namespaces` does not list
   * that one.
   */
  readonly defaultMaxBytes?: number;
  /**
   * Lower bound for new versions of keys, and for revisions of new namespaces. A restore or a data
   * loss raises the bound, so that no version or revision is used twice (B1, D6). It never falls.
   */
  readonly versionFloor?: number;
  /** Time of the last successful backup, in ms since 1970. */
  readonly backupMs?: number;
  /**
   * All replicas have received the causal writes of every server that was removed up to this
   * epoch. Version vectors can therefore omit those servers: see `absorption.ts`.
   */
  readonly absorbedEpoch?: Epoch;
  /** The protocol version that the cluster uses; if absent, the first. */
  readonly protocol?: number;
  /**
   * True if this copy of the view is filtered for a user who may see only some namespaces: see
   * `visibility.ts`.
   */
  readonly partial?: boolean;
}

/** Everything that the processes must agree on, at one epoch. Immutable. */
export interface View {
  readonly clusterId: string;
  readonly epoch: Epoch;
  readonly parameters: ViewParameters;
  readonly members: ReadonlyMap<Ordinal, Member>;
  /** For each bucket, the entry of its log; empty until the buckets are first placed. */
  readonly rows: readonly LogRow[];
  /** The same entries as in `rows`, by log id. */
  readonly logs: ReadonlyMap<LogId, LogRow>;
  readonly change: ViewChange;
  /** Namespaces by number, except `default`. */
  readonly namespaces: ReadonlyMap<number, Namespace>;
  readonly users: Users;
  /** Why this epoch was made. Only for display. */
  readonly reason: string;
  /** Creation time on the view leader's wall clock, ms. Only for display. */
  readonly atMs: number;
}

/** Placeholder until the first view arrives. Its epoch 0 is below every real one. */
export const NO_VIEW: View = {
  clusterId: '',
  epoch: 0,
  parameters: {
    bucketCount: 0,
    replicaCount: 0,
    minInSync: 0,
    policy: '',
    shardCount: 0,
    shardSpread: 'even',
    leaseMs: 0,
    graceMs: 0,
    rebalanceRateBytes: 0,
    rebalancePaused: false,
    slowAfterMs: 0,
  },
  members: new Map(),
  rows: [],
  logs: new Map(),
  change: NO_CHANGE,
  namespaces: new Map(),
  users: new Map(),
  reason: '',
  atMs: 0,
};

/** What changed between two epochs. */
export interface ViewDelta {
  readonly clusterId: string;
  readonly fromEpoch: Epoch;
  readonly toEpoch: Epoch;
  readonly parameters: ViewParameters | null;
  readonly members: readonly Member[];
  /** Logs that are new or changed. A new log replaces the logs that had its buckets. */
  readonly rows: readonly LogRow[];
  readonly change: ViewChange | null;
  /** All namespaces; null: unchanged. */
  readonly namespaces: ReadonlyMap<number, Namespace> | null;
  /** All users; null: unchanged. */
  readonly users: Users | null;
  readonly reason: string;
  readonly atMs: number;
}

/** Number of removed servers that a view still lists. */
export const KEPT_REMOVED = 32;

/** The view after `delta`, or null when the delta does not follow this view. */
export function applyDelta(view: View, delta: ViewDelta): View | null {
  if (delta.clusterId !== view.clusterId || delta.fromEpoch !== view.epoch) return null;
  const members = new Map(view.members);
  for (const member of delta.members) members.set(member.ordinal, member);
  const table = tableOf(delta.rows, view.rows);
  if (table === null) return null;
  const parameters = delta.parameters ?? view.parameters;
  forgetRemoved({ members, parameters, logs: table.logs });
  return {
    clusterId: view.clusterId,
    epoch: delta.toEpoch,
    parameters,
    members,
    ...table,
    change: delta.change ?? view.change,
    namespaces: delta.namespaces ?? view.namespaces,
    users: delta.users ?? view.users,
    reason: delta.reason,
    atMs: delta.atMs,
  };
}

/**
 * Deletes removed servers from `members` once their causal writes have reached all replicas. Keeps
 * the `KEPT_REMOVED` most recently removed, any that a log still refers to, and the server with the
 * highest number (ordinal), because new servers are numbered from there.
 */
function forgetRemoved({
  members,
  parameters,
  logs,
}: Pick<View, 'parameters' | 'logs'> & { readonly members: Map<Ordinal, Member> }): void {
  const { highest, before: epoch } = limitsOf(members);
  if (epoch === 0) return;
  const named = new Set(
    Array.from(logs.values()).flatMap(({ replicas, target, before, ending }) => {
      return [...replicas, ...target, ...before, ...(ending ?? []).flatMap((one) => one.target)];
    }),
  );
  for (const { ordinal, givenUp } of members.values()) {
    const isOld = givenUp > 0 && givenUp < epoch && givenUp <= (parameters.absorbedEpoch ?? 0);
    if (isOld && ordinal < highest && !named.has(ordinal)) members.delete(ordinal);
  }
}

/** A view drops servers that were removed long ago. This is what is still known about them. */
interface Forgotten {
  /** Every server that the view no longer lists has a lower number (ordinal) than this. */
  readonly highest: Ordinal;
  /**
   * Every server that the view no longer lists was removed before this epoch; 0 if there are none.
   */
  readonly before: Epoch;
}

function limitsOf(members: View['members']): Forgotten {
  let highest = 0;
  const epochs: Epoch[] = [];
  for (const { ordinal, givenUp } of members.values()) {
    highest = Math.max(highest, ordinal);
    if (givenUp > 0) epochs.push(givenUp);
  }
  return { highest, before: epochs.toSorted((a, b) => b - a)[KEPT_REMOVED - 1] ?? 0 };
}

const forgotten = new WeakMap<View['members'], Forgotten>();

function forgottenIn({ members }: Pick<View, 'members'>): Forgotten {
  if (!forgotten.has(members)) forgotten.set(members, limitsOf(members));
  return forgotten.get(members)!;
}

/** True if so many servers were removed that the view may have dropped the oldest from its list. */
export function mayHaveForgotten(view: Pick<View, 'members'>): boolean {
  return forgottenIn(view).before > 0;
}

/** True if the server was removed so long ago that the view does not list it any more. */
export function isForgotten(view: Pick<View, 'members'>, server: Ordinal): boolean {
  if (server <= 0 || view.members.has(server)) return false;
  return mayHaveForgotten(view) && server < forgottenIn(view).highest;
}

/** Returns an epoch at or before which the server was removed from the cluster; 0 if it was not. */
export function removedBy(view: View, server: Ordinal): Epoch {
  if (!isForgotten(view, server)) return view.members.get(server)?.givenUp ?? 0;
  return Math.min(forgottenIn(view).before, view.parameters.absorbedEpoch ?? 0);
}

/**
 * Deletes the entries of servers that the view no longer lists. Call with each new view, for every
 * map or set that is keyed by server.
 */
export function dropForgotten(
  view: Pick<View, 'members'>,
  ...tables: (Map<Ordinal, unknown> | Set<Ordinal>)[]
): void {
  for (const table of mayHaveForgotten(view) ? tables : []) {
    for (const server of table.keys()) if (isForgotten(view, server)) table.delete(server);
  }
}

/**
 * Builds a view's indexes of logs, by bucket and by log id, from the previous index and the changed
 * logs. Null if a bucket has no log.
 */
export function tableOf(
  changed: Iterable<LogRow>,
  before: readonly LogRow[] = [],
): Pick<View, 'rows' | 'logs'> | null {
  const rows = before.slice();
  for (const row of changed) for (const bucket of row.buckets) rows[bucket] = row;
  const logs = new Map<LogId, LogRow>();
  for (let bucket = 0; bucket < rows.length; bucket += 1) {
    const row = rows[bucket];
    if (row === undefined) return null;
    if (row.buckets[0] === bucket) logs.set(row.log, row);
  }
  return { rows, logs };
}

/** Number of buckets of these logs. */
export function bucketsIn(rows: Iterable<LogRow>): number {
  let sum = 0;
  for (const { buckets } of rows) sum += buckets.length;
  return sum;
}

/** Returns, for each bucket of these logs, the servers that should hold it. */
export function targetsIn(rows: Iterable<LogRow>): (readonly Ordinal[])[] {
  const table: (readonly Ordinal[])[] = [];
  for (const { buckets, target } of rows) for (const bucket of buckets) table[bucket] = target;
  return table;
}

/** The primary of a bucket, or undefined until the buckets are first placed. */
export function primaryOf(view: View, bucket: BucketId): Ordinal | undefined {
  return view.rows[bucket]?.replicas[0];
}

/** Returns the active protocol version. No process may use features of later versions (C1). */
export function protocolOf({ parameters }: Pick<View, 'parameters'>): number {
  return parameters.protocol ?? FIRST_PROTOCOL;
}

/**
 * True if the server was removed from the cluster, which then neither waits for it nor accepts its
 * messages.
 */
export function isGivenUp(view: View, server: Ordinal): boolean {
  return removedBy(view, server) > 0;
}

/**
 * Returns the servers that have not left the cluster. Servers marked as down are included,
 * because they may only be cut off from the view leader, and still serve clients.
 */
export function remainingMembers({ members }: View): Member[] {
  return Array.from(members.values()).filter((member) => !hasLeft(member));
}

export function isUp(view: View, server: Ordinal): boolean {
  return view.members.get(server)?.state === MemberState.Up;
}

/**
 * True if the log has its full number of replicas, so its learners only move data and replace no
 * lost copy.
 */
export function onlyMoves(row: LogRow): boolean {
  return row.replicas.length >= row.target.length;
}

/**
 * True while data must not be moved, because the rebalance is paused or is still counting the
 * records to move. Lost replicas are rebuilt regardless.
 */
export function movesWait({ parameters, change }: View): boolean {
  return parameters.rebalancePaused || change.phase === ChangePhase.Prime;
}

/** Returns the learners of a log: the servers that should hold it, but are not in sync yet. */
export function learnersOf(row: LogRow): Ordinal[] {
  return row.target.filter((ordinal) => !row.replicas.includes(ordinal));
}

/**
 * True if the server is a learner that the running rebalance has added to the log, not a former
 * replica that catches up.
 */
export function isNewTo({ replicas, target, before }: LogRow, server: Ordinal): boolean {
  if (before.length === 0 || before.includes(server)) return false;
  return target.includes(server) && !replicas.includes(server);
}

/**
 * True while a stopping server should wait: the view still lists it as up, or it is still a replica
 * of a log that has another replica that is up.
 */
export function isAwaited(view: View, server: Ordinal): boolean {
  const isServed = (replica: Ordinal): boolean => isUp(view, replica);
  return (
    isUp(view, server) ||
    view.rows.some(({ replicas }) => replicas.includes(server) && replicas.some(isServed))
  );
}

/** Returns the advertised addresses of the servers that are up. */
export function addressesUp(view: View | null): string[] {
  if (view === null) return [];
  const up = Array.from(view.members.values()).filter(({ ordinal }) => isUp(view, ordinal));
  return up.map(({ address }) => address);
}
