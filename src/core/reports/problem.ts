// What can be wrong with a cluster, as values. Programs decide by `kind`; `problem-texts.ts` has
// the words. `server` is the server that has the problem, and `servers` are those that it involves.
import type { BucketId, Ordinal } from '../common/ids.js';

/** What happens if servers stay away. `replacedInMs` is Infinity if the cluster waits for them. */
export interface Outlook {
  readonly replacedInMs: number;
  /** True if it waits because no other server can take their place. */
  readonly isIrreplaceable: boolean;
}

/** What `server remove` would give up. `refused`: all but `--accept-data-loss`; `none`: no way. */
export type RemovalCost = 'nothing' | 'causal-writes' | 'buckets' | 'refused' | 'none';

/** Copies that do not fit on the disks, and the servers that lack space, the worst first. */
export interface Shortage {
  readonly replicas: number;
  readonly bytes: number;
  readonly disks: readonly { server: Ordinal; limitBytes: number; lackingBytes: number }[];
}

/** Of some buckets, those that were stopped cleanly, and the servers that could resume them. */
export interface StandIns {
  readonly sealedBuckets: number;
  readonly standIns: readonly Ordinal[];
}

type Of<Kind extends string, Facts = unknown> = Readonly<{ kind: Kind } & Facts>;
type Server = { server: Ordinal };
type Servers = { servers: readonly Ordinal[] };
type Buckets = { buckets: number };
/** A server that is short of CPU time, which explains any delay. */
type Starved = { starved?: Ordinal | undefined };
type Domains = { domain: 'zone' | 'machine'; names: readonly string[] };

/** More than half of the servers are silent, and the view leader may be cut off from them (V6). */
export type MassFailure = Of<'mass-failure', { silent: number; all: number; isPartial: boolean }>;

/** Why no bucket can be placed. */
export type NoPlacement =
  | Of<'no-servers'>
  | Of<'shards-lack-servers', { shards: number; least: number; present: number }>
  | Of<'shards-not-seeded', { shards: number }>
  | Of<'shard-empty', { shard: number }>;

type MissingCopies =
  | MassFailure
  | NoPlacement
  | Of<'writes-missing', Server & Buckets>
  | Of<'copies-outdated', Servers & Buckets & { away: readonly Ordinal[] }>
  // `silentMs` is Infinity if the server has not contacted this view leader.
  | Of<'server-missing', Server & Outlook & { silentMs: number; removal: RemovalCost }>
  | Of<'more-servers-missing', { count: number }>
  | Of<'tombstones-held', Server & { hasSuccessor: boolean; removal: RemovalCost }>
  | Of<'too-few-servers', Servers & Buckets & TooFew>
  | Of<'shards-small', { shards: readonly number[]; least: number; waitMs: number }>
  | Of<'buckets-dead', Servers & Buckets & StandIns>
  // These two are only in the log output, because the status has their counts.
  | Of<'buckets-unavailable' | 'buckets-under-replicated', Buckets>
  | Of<'log-unverified', Server & Servers>
  | Of<'buckets-read-only', Servers & Buckets & Copying & ReadOnlyUntil>
  | Of<'buckets-degraded', Buckets & Copying & { minInSync: number }>;
/** `servers` are drained ones that could help. `mayLower`: `replicas` can be set to `present`. */
type TooFew = Record<'wanted' | 'present' | 'drained' | 'minInSync', number> & {
  mayLower: boolean;
};
type Copying = { copies: number; isCopying: boolean };
type ReadOnlyUntil = { replacedInMs: number; degradedInMs: number };

type UnhealthyServers =
  | Of<'commits-stalled', Server & Servers & { ids: readonly BucketId[]; stalledMs: number }>
  | Of<'server-unreachable', Server & Starved & Unreachable>
  | Of<'link-cut', Server & Starved & { peer: Ordinal }>
  // `peer` is another secondary that it cannot reach.
  | Of<
      'server-slow',
      Server & Buckets & Starved & Lag & { probationMs: number; peer: Ordinal | undefined }
    >
  | Of<'move-stalled', Servers & Starved & { stalledMs: number; obstacle: Problem | null }>
  | Of<'clock-skew', Server & { aheadMs: number; count: number }>
  | Of<'copy-kept', Server>
  | Of<'records-damaged', Server & { bucket: BucketId; isAlone: boolean }>
  | Of<'replicas-differ', Server & { peer: Ordinal; bucket: BucketId; sequence: number }>;
/** `isOut`: it is given no data. It has the only in-sync copy of `buckets` of `allBuckets`. */
type Unreachable = Record<'isOut' | 'hasBadCertificate', boolean> &
  Buckets & { why: string; allBuckets: number };
export type Lag = { reporter: Ordinal; lagMs: number; othersMs: number };

type Resources =
  // `namespace`: the largest one, if it has a history.
  | Of<'disk-full', Server & Buckets & { namespace?: string }>
  | Of<'move-lacks-space', Shortage>
  | Of<'loss-irreparable', Shortage & { lost: Ordinal }>
  // `weight` would even out the disks; 0 if none would.
  | Of<'disk-fills-early', Server & { percent: number; othersPercent: number; weight: number }>
  | Of<'share-displaced', Server & { bytes: number; weight: number }>
  | Of<'bucket-heavy', { bucket: BucketId; bytes: number; percent: number }>
  | Of<'quota', Record<'isFull' | 'isOrdered', boolean> & Quota>
  // Without `server`, the resource is the view leader's.
  | Of<'shared-resource', Partial<Server> & { user: string; name: string; percent: number }>;
type Quota = { namespace: string; bytes: number; maxBytes: number };

type Deployment =
  | Of<'copies-in-domain', Domains & Buckets & DomainRisk>
  | Of<'leaders-in-domain', Domains & Server & { leaders: number }>
  | Of<'no-standby', { addresses: readonly string[] }>
  | Of<'server-refused', { name: string; agoMs: number; why: string }>
  | Of<'certificate-ends', Partial<Server> & Record<'isCa' | 'hasEnded', boolean> & Expiry>
  | Of<'view-store-nearly-full' | 'leader-disk-nearly-full'>
  // `buckets` wait for another primary.
  | Of<'leader-disk-full' | 'view-store-fails', Buckets & { why: string }>;
type Expiry = { endsMs: number; day: string };
/** `isAvoidable`: the present servers allow a better spread. `copies`: most that a log has. */
export type DomainRisk = { loss: 'all-copies' | 'writes' | 'several-copies'; copies: number } & {
  isAvoidable: boolean;
  hasShards: boolean;
};

/** What a client finds by itself. */
type OfClient =
  | Of<'leader-silent', { why: string; isServing: boolean; isOfStore: boolean }>
  | Of<'server-silent', Server>
  | Of<'client-refused', { why: string }>;

/** What a server finds by itself: see `serviceOf`. */
export type Unserved = 'comparing_log' | 'no_lease' | 'too_few_replicas' | 'disk_full';
type OfServer =
  | Of<'led-buckets-unserved', Servers & Buckets & { name: Unserved; led: number }>
  | Of<'disk-behind'>
  | Of<'leader-unheard', { why: string }>
  | Of<'peers-unheard', Servers>;

/** What the failure of one server would stop. `waitMs` is Infinity until a copy is back. */
export type Risk = Of<'one-copy', Buckets> | Of<'no-spare-copy', Buckets & { waitMs: number }>;

/** Why a rebalance or a drain does not advance. */
type Wait =
  | Of<'awaits-joins' | 'awaits-missing' | 'drain-unsaved'>
  | Of<'awaits-servers', Servers & Outlook>
  | Of<'awaits-counts' | 'awaits-slow' | 'awaits-full', Servers>
  | Of<'copies-do-not-fit', Shortage>
  | Of<'rebalance-paused', Buckets>
  | Of<'drain-hands-over', Server & Servers>
  | Of<'drain-holds-buckets' | 'drain-unconfirmed' | 'drain-keeps-copies', Server>
  | Of<'drained-has-writes' | 'drained-has-records' | 'drained-has-copies', Server>;

export type Problem =
  MissingCopies | UnhealthyServers | Resources | Deployment | OfClient | OfServer | Risk | Wait;

/** With these, some keys cannot be used, lack writes, or would not fail over. */
const CRITICAL: ReadonlySet<Problem['kind']> = new Set([
  'writes-missing',
  'copies-outdated',
  'no-servers',
  'shards-lack-servers',
  'shards-not-seeded',
  'shard-empty',
  'buckets-dead',
  'log-unverified',
  'buckets-read-only',
  'mass-failure',
  'commits-stalled',
  'replicas-differ',
  'leader-disk-full',
  'view-store-fails',
  'leader-silent',
] as const);

export function severityOf({ kind }: Problem): 'critical' | 'warning' {
  return CRITICAL.has(kind) ? 'critical' : 'warning';
}

const NAMING = 'kind server peer bucket namespace user name domain loss isCa isFull'.split(' ');

/** Returns a string that stays the same for as long as a problem lasts. */
export function identityOf(problem: Problem): string {
  return JSON.stringify(problem, NAMING);
}

/** Returns a string that changes with the causes and remedies of a problem, not its figures. */
export function causeOf(problem: Problem): string {
  return JSON.stringify(problem, function (this: unknown, name, value: unknown) {
    if (name === 'ids' || name === 'disks') return undefined;
    if (typeof value !== 'number' || Array.isArray(this)) return value;
    return name === 'buckets' ? value > 0 : Number.isFinite(value);
  });
}
