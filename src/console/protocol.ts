// What the page and its server exchange: `POST console/api/NAME` with a request as JSON. This is no
// public interface, because both ends come from the same build.
import type { Explanation } from '../core/reports/problem-texts.js';
import type { Preview, PreviewLoad } from '../core/view-leader/rebalance/preview.js';
import type { ViewChangeStatus } from '../core/view-leader/status/rebalance-status.js';

/** A key or a name of a lock. All but a `KEY_ESCAPE` stands for itself. */
export type KeyText = string;

/** A byte outside printable ASCII, or a backslash, which needs this only if it would begin one. */
export const KEY_ESCAPE = /\\x([0189a-f][\da-f]|5c|7f)/g;

/** The beginning of a value. */
export interface Excerpt {
  readonly format: 'text' | 'base64';
  readonly data: string;
  /** Size of the whole value. */
  readonly bytes: number;
  readonly isCut: boolean;
}

/** The body of every answer whose status is not 200. */
export interface CallRefusal {
  readonly code: string;
  readonly message: string;
  readonly hint: string;
}

export interface ServerRow {
  readonly ordinal: number;
  readonly id: string;
  readonly address: string;
  readonly zone: string;
  readonly machine: string;
  /** Its version of kvs. */
  readonly build: string;
  /** As in `kvs-client members`. */
  readonly state: string;
  readonly drained: boolean;
  readonly buckets: number;
  readonly primaries: number;
  /** Null unless the server is up and the view leader answers. */
  readonly held: { readonly records: number; readonly bytes: number } | null;
  readonly freeBytes: number | null;
  /** Records of the running view change. */
  readonly recordsToGet: number;
  readonly recordsGot: number;
}

/** See `ViewChangeStatus` in `leader.proto`. */
export interface MoveReport extends Omit<ViewChangeStatus, 'phase' | 'waitsFor' | 'stalledMs'> {
  readonly phase: string;
  readonly waitsFor: string;
}

export interface NamespaceRow {
  readonly name: string;
  readonly kind: 'hashed' | 'ordered' | 'causal';
  readonly replicas: number;
  readonly ttlMs: number;
  /** Null while the view leader does not answer. `maxBytes`: 0 if there is no quota. */
  readonly size: {
    readonly records: number;
    readonly bytes: number;
    readonly maxBytes: number;
  } | null;
}

/** Buckets that share a log. Servers are ordinals, the primary first. */
export interface BucketSet {
  readonly buckets: readonly number[];
  readonly replicas: readonly number[];
  readonly target: readonly number[];
}

export interface ClusterReport {
  /** '' without certificates. */
  readonly user: string;
  /** True if the user sees only its own namespaces, and no other sizes and no reasons. */
  readonly isPartial: boolean;
  /** Age of the last known view, from which the report is derived; null if it is current. */
  readonly ageMs: number | null;
  readonly clusterId: string;
  readonly epoch: number;
  readonly policy: string;
  /** The copies that the buckets have, and those that they should have. */
  readonly copies: string;
  readonly health: { readonly level: 'good' | 'warning' | 'critical'; readonly text: string };
  readonly problems: readonly Explanation[];
  readonly up: number;
  readonly down: number;
  /** Null while the view leader does not answer, or if the user may see no namespace's size. */
  readonly records: number | null;
  /** Instant of the last good backup, in ms since 1970; 0: there was none. */
  readonly backupMs: number;
  readonly underReplicated: number;
  /** Buckets that refuse reads or writes. */
  readonly unavailable: number;
  readonly servers: readonly ServerRow[];
  readonly leaders: readonly {
    readonly address: string;
    readonly role: string;
    readonly isLive: boolean;
  }[];
  readonly logs: readonly BucketSet[];
  readonly move: MoveReport | null;
  readonly namespaces: readonly NamespaceRow[];
}

/** See `EpochSummary` in `leader.proto`. */
export interface EpochRow {
  readonly epoch: number;
  readonly atMs: number;
  readonly reason: string;
  readonly events: readonly { readonly kind: string }[];
  readonly subject: string;
  readonly viewChange: number;
}

/** Length of the interval of a `LoadPoint`. */
export const POINT_MS = 5000;
/** Time that the charts cover. */
export const CHART_MS = 600_000;

/** The whole cluster in one interval. Rates are per second; latencies are null without requests. */
export interface LoadPoint {
  /** Beginning of the interval, ms since 1970. */
  readonly atMs: number;
  readonly reads: number;
  readonly writes: number;
  readonly failures: number;
  readonly readP50Ms: number | null;
  readonly readP99Ms: number | null;
  readonly writeP50Ms: number | null;
  readonly writeP99Ms: number | null;
}

export interface LoadReport {
  /** Oldest first. The last interval has not finished. */
  readonly points: readonly LoadPoint[];
  /** Recent operations per second of the servers that have answered, by ordinal. */
  readonly servers: Readonly<Record<number, number>>;
}

export interface ClientsReport {
  readonly slow: readonly {
    readonly server: number;
    readonly ageMs: number;
    readonly durationMs: number;
    readonly operation: string;
    readonly namespace: string;
    readonly key: KeyText;
    readonly user: string;
    readonly code: string;
    readonly step: string;
  }[];
  readonly watches: readonly {
    readonly user: string;
    readonly namespace: string;
    /** The keys, for people. */
    readonly range: string;
    readonly lagMs: number;
  }[];
  readonly hasMoreWatches: boolean;
  /** Ordinals of the servers that are up in the view, and did not answer. */
  readonly silent: readonly number[];
}

export interface PreviewReport extends Omit<Preview, 'loads'> {
  readonly replicas: number;
  readonly records: number;
  readonly bytes: number;
  /** The fullest server over the mean. */
  readonly evennessBefore: number;
  readonly evennessAfter: number;
  readonly loads: readonly Pick<PreviewLoad, 'server' | 'replicasBefore' | 'replicasAfter'>[];
}

export interface KeyListing {
  /** A folder stands for all keys that begin with it, and ends with `/`. */
  readonly rows: readonly { readonly key: KeyText; readonly isFolder: boolean }[];
  /** The `start` of the next page; null at the end. */
  readonly next: KeyText | null;
}

export interface KeyDetails {
  /** Names the cluster and the namespace, so that no write reaches a later one (I1). */
  readonly scope: string;
  /** Null if the key does not exist. */
  readonly entry: {
    readonly base64: string;
    readonly bytes: number;
    readonly version: number;
    /** 0: none. */
    readonly ttlMs: number;
    /** '' if the key has none. */
    readonly lease: string;
  } | null;
  readonly bucket: number;
  /** Addresses, the primary first. */
  readonly replicas: readonly string[];
}

export interface KeyHistory {
  /** Newest first. `value`: null if the key was deleted. */
  readonly versions: readonly { readonly version: number; readonly value: Excerpt | null }[];
  /** The `before` of the next page. */
  readonly next: number;
  /** Why there are no further versions in the answer. */
  readonly end: 'created' | 'compacted' | 'more';
}

export interface LockListing {
  readonly locks: readonly {
    readonly name: KeyText;
    /** The holder first. */
    readonly queue: readonly {
      readonly value: Excerpt;
      readonly token: number;
      readonly lease: string;
    }[];
  }[];
  readonly hasMore: boolean;
}

export interface LeaseListing {
  readonly leases: readonly {
    readonly id: string;
    readonly ttlMs: number;
    readonly remainingMs: number;
    readonly keys: number;
  }[];
  readonly hasMore: boolean;
}

interface InNamespace {
  readonly namespace: string;
}

interface OfKey extends InNamespace {
  readonly key: KeyText;
}

/** `version`: the one that the user has seen; 0: the key did not exist. */
export interface KeyChange extends OfKey {
  readonly scope: string;
  readonly version: number;
}

/** The request and the answer of each call. */
export interface ConsoleCalls {
  cluster: [Record<string, never>, ClusterReport];
  epochs: [{ readonly after: number }, readonly EpochRow[]];
  load: [{ readonly windowMs: number }, LoadReport];
  clients: [Record<string, never>, ClientsReport];
  preview: [{ readonly added: number; readonly without: readonly string[] }, PreviewReport];
  drain: [{ readonly id: string; readonly undo: boolean }, null];
  pause: [{ readonly paused: boolean }, null];
  keys: [InNamespace & { readonly prefix: KeyText; readonly start: KeyText }, KeyListing];
  key: [OfKey, KeyDetails];
  /** `before`: a revision; 0: from the newest one on. */
  history: [OfKey & { readonly before: number }, KeyHistory];
  /** `ttlMs`: 0 keeps the key's own. The answer is the new version. */
  set: [KeyChange & { readonly base64: string; readonly ttlMs: number }, number];
  delete: [KeyChange, number];
  locks: [InNamespace, LockListing];
  leases: [InNamespace, LeaseListing];
}

export type CallName = keyof ConsoleCalls;
export type CallRequest<Name extends CallName> = ConsoleCalls[Name][0];
export type CallAnswer<Name extends CallName> = ConsoleCalls[Name][1];

/** The request of `changes`, whose answer is a stream of `ChangeLine`. */
export interface ChangesRequest extends InNamespace {
  readonly prefix: KeyText;
}

/** One line of JSON. Empty lines keep the connection open. */
export type ChangeLine =
  /** The watch has begun. Changes before each further line of this type were skipped. */
  | { readonly type: 'begun' }
  /** `value`: null if the key was deleted. */
  | {
      readonly type: 'change';
      readonly key: KeyText;
      readonly version: number;
      readonly value: Excerpt | null;
    }
  | ({ readonly type: 'failed' } & CallRefusal);
