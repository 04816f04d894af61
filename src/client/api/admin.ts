import type { Bytes, CallOptions, NamespaceKind } from './calls.js';

/**
 * Administration of a cluster. Changes need an administrator (`NOT_ALLOWED`), and a running view
 * leader (`UNAVAILABLE`). A refusal changes nothing.
 */
export interface Admin {
  /** Creates, changes, deletes and lists namespaces. */
  readonly namespaces: NamespaceAdmin;
  /** Drains, removes and chooses servers. */
  readonly servers: ServerAdmin;
  /** Grants and revokes permissions. */
  readonly users: UserAdmin;
  /** Creates and revokes bearer tokens. */
  readonly tokens: TokenAdmin;
  /** Changes the shards of a cluster with that placement policy. */
  readonly shards: ShardAdmin;
  /** Previews and controls moves of data. */
  readonly rebalance: RebalanceAdmin;
  /** Reads and changes the settings of the cluster. */
  readonly settings: SettingsAdmin;
  /** Returns the view leader's report on the cluster. */
  status(options?: CallOptions): Promise<ClusterStatus>;
  /** Returns the servers that hold a key, whether or not it exists. */
  locate(key: Bytes, options?: LocateOptions): Promise<Location>;
}

/** The result of a command. */
export interface Applied {
  /** Number of the configuration of the cluster that has the change. */
  readonly epoch: number;
}

/** The options of a command that can be previewed. */
export interface DryRunOptions extends CallOptions {
  /** Changes nothing, and only reports what would happen. */
  readonly dryRun?: boolean | undefined;
}

/** The result of a command that moves data. It has been planned; `status` shows the progress. */
export interface Planned extends Applied {
  /** What would move. Only with `dryRun`. */
  readonly preview?: Preview | undefined;
}

/** The commands of `admin.namespaces`. */
export interface NamespaceAdmin {
  /**
   * Creates a namespace. Its name has 1 to 63 of `a-z`, `0-9`, `.`, `_` and `-`. Creating it again
   * with the same settings changes nothing; other settings fail with `EXISTS`.
   */
  create(name: string, options?: NamespaceOptions): Promise<Applied>;
  /** Changes the quota of a namespace, also of `default`. An unknown one fails: `NOT_FOUND`. */
  change(name: string, settings: NamespaceSettings, options?: CallOptions): Promise<Applied>;
  /** Deletes a namespace with all its keys. Fails with `NOT_FOUND` if there is none. */
  delete(name: string, options?: CallOptions): Promise<Applied>;
  /** Returns the namespaces, beginning with `default`. */
  list(options?: CallOptions): Promise<NamespaceInfo[]>;
}

/** An ordered namespace drops former values when they exceed either limit. */
export interface History {
  /** Age in ms. Default: one hour. */
  readonly ms?: number | undefined;
  /** Size of all values in bytes. Default: 1 GiB. */
  readonly bytes?: number | undefined;
}

/** The options of `NamespaceAdmin.create`. */
export interface NamespaceOptions extends CallOptions {
  /** Default: `hashed`. */
  readonly kind?: NamespaceKind | undefined;
  /** Hashed and causal: time to live in ms of values that are written without one; 0: none. */
  readonly ttlMs?: number | undefined;
  /** Number of copies, 1 to 16. Default, or 0: as in the whole cluster. */
  readonly replicas?: number | undefined;
  /** Ordered: how much history is kept. */
  readonly history?: History | undefined;
  /** Hashed: logs replaced values, so that a watch can have the option `previous`. */
  readonly previous?: boolean | undefined;
  /** The quota: see `NamespaceSettings`. Default, or 0: none, and an existing one stays. */
  readonly maxBytes?: number | undefined;
}

/** The settings of a namespace that can change. */
export interface NamespaceSettings {
  /**
   * The quota in bytes; 0: none. From this size on, writes that add data fail with
   * `QUOTA_EXCEEDED`. One copy of the keys and values counts, and the history.
   */
  readonly maxBytes: number;
}

/** A namespace with its settings: see `NamespaceOptions`. */
export interface NamespaceInfo {
  /** The name to pass to `KvsClient.namespace`. */
  readonly name: string;
  /** The kind of the namespace, which never changes. */
  readonly kind: NamespaceKind;
  /** Time to live in ms of values that are written without one; 0: none. */
  readonly ttlMs: number;
  /** The number of copies that is in effect. */
  readonly replicas: number;
  /** The limits of the history, if the namespace is ordered. */
  readonly history?: { readonly ms: number; readonly bytes: number };
  /** True if a watch can have the option `previous`. */
  readonly previous: boolean;
  /** The quota in bytes, if the namespace has one. `Admin.status` has the size in use. */
  readonly maxBytes?: number;
}

/** Servers are named by their `id`. An unknown one fails with `UNKNOWN_SERVER`. */
export interface ServerAdmin {
  /**
   * Begins to move all data off a server. It must run until `Admin.status` shows it as `empty`.
   */
  drain(id: string, options?: DrainOptions): Promise<Drained>;
  /**
   * Removes a server that is down (`SERVER_IS_UP`). Fails with `DATA_LOSS` while the server has the
   * only in-sync copy of a bucket, unless the loss is accepted. It cannot come back.
   */
  remove(id: string, options?: RemoveOptions): Promise<Removed>;
  /** Moves all data to exactly these servers, in one change. */
  choose(ids: readonly string[], options?: DryRunOptions): Promise<Chosen>;
}

/** The options of `ServerAdmin.drain`. */
export interface DrainOptions extends CallOptions {
  /** Cancels the drain, so that the server receives data again. */
  readonly undo?: boolean | undefined;
}

/** The result of `ServerAdmin.drain`. */
export interface Drained extends Applied {
  /** Number of buckets that the server holds now. */
  readonly buckets: number;
}

/** The options of `ServerAdmin.remove`. */
export interface RemoveOptions extends DryRunOptions {
  /**
   * Accepts data loss: buckets whose only in-sync copy is on the server return to the newest
   * complete copy on a live server, or become empty.
   */
  readonly acceptDataLoss?: boolean | undefined;
}

/** The result of `ServerAdmin.remove`. */
export interface Removed extends Planned {
  /** Number of buckets that had a copy on the server. */
  readonly buckets: number;
  /** Number of buckets that become empty. */
  readonly bucketsLost: number;
  /** True if it may have causal writes that no other server has. They are lost with it. */
  readonly mayHaveCausalWrites: boolean;
  /** The servers, by id, whose copies take over although they may be older. */
  readonly older: readonly {
    readonly server: string;
    readonly buckets: number;
    readonly records: number;
  }[];
}

/** The result of `ServerAdmin.choose`. */
export interface Chosen extends Planned {
  /** Number of copies of buckets to place. */
  readonly replicas: number;
}

/** A user is the name in a client certificate, or the name that a token was created for. */
export interface UserAdmin {
  /** Returns the users that have permissions or tokens. */
  list(options?: CallOptions): Promise<User[]>;
  /** Grants a permission. Granting it again changes nothing. */
  grant(name: string, permission: Permission, options?: CallOptions): Promise<Applied>;
  /** Revokes a permission, which must have the namespace and prefix with which it was granted. */
  revoke(name: string, permission: Permission, options?: CallOptions): Promise<Applied>;
  /**
   * Serves the user's requests to etcd's API from an ordered namespace instead of `etcd`. It grants
   * no permission. Throws `NOT_FOUND`, or `INVALID` if the namespace is not ordered.
   */
  bind(name: string, namespace: string, options?: CallOptions): Promise<Applied>;
  /** Serves the user's requests to etcd's API from the namespace `etcd` again. */
  unbind(name: string, options?: CallOptions): Promise<Applied>;
  /** Removes a user with all its permissions and tokens. */
  remove(name: string, options?: CallOptions): Promise<Applied>;
}

/** Rights to the keys of a namespace, or `admin`. A field that is `undefined` is refused. */
export interface Permission {
  /** Default: `default`. */
  readonly namespace?: string;
  /** Beginning of the keys, at most 256 bytes. Default: all keys. */
  readonly prefix?: Bytes;
  /** Allows reads, scans and watches. */
  readonly read?: boolean;
  /** Does not include `read`. */
  readonly write?: boolean;
  /** Allows everything. It cannot be combined with the other fields. */
  readonly admin?: boolean;
}

/** A user with its permissions and tokens. */
export interface User {
  /** The name in its certificate, or the name that its tokens were created for. */
  readonly name: string;
  /** True if the user may do everything. */
  readonly admin: boolean;
  /** Its rights to keys: see `Permission`. */
  readonly grants: readonly {
    readonly namespace: string;
    readonly prefix: Buffer;
    readonly read: boolean;
    readonly write: boolean;
  }[];
  /** The namespace that `users.bind` has chosen. */
  readonly bound?: string | undefined;
  /** Oldest first. `expiresMs`: the expiry time in ms since 1970; 0: never. */
  readonly tokens: readonly { readonly id: string; readonly expiresMs: number }[];
}

/** The commands of `admin.tokens`. */
export interface TokenAdmin {
  /**
   * Creates a bearer token for a user, which may have 8 (`TOO_MANY`). The cluster stores only its
   * hash, so it cannot be shown again.
   */
  create(user: string, options?: TokenOptions): Promise<string>;
  /** Revokes tokens immediately. The user keeps its permissions. */
  revoke(user: string, options?: RevokeTokenOptions): Promise<Applied>;
}

/** The options of `TokenAdmin.create`. */
export interface TokenOptions extends CallOptions {
  /** Time in ms until the token expires. Default: never. An explicit `undefined` is refused. */
  readonly ttlMs?: number;
}

/** The options of `TokenAdmin.revoke`. */
export interface RevokeTokenOptions extends CallOptions {
  /** The token as `users.list` names it. Default: all. An explicit `undefined` is refused. */
  readonly id?: string;
}

/** For clusters with the placement policy `shards`; others refuse with `NO_SHARDS`. */
export interface ShardAdmin {
  /** Returns the shards with their servers. */
  list(options?: CallOptions): Promise<Shard[]>;
  /** Adds a server to a shard, whose data it then receives. */
  addServer(shard: number, id: string, options?: CallOptions): Promise<Applied>;
  /** Changes the number of shards. Fails with `TOO_FEW_SERVERS` unless each gets two. */
  resize(shards: number, options?: DryRunOptions): Promise<Planned>;
  /** Drains the servers of a shard. Its data moves to the other shards. */
  remove(shard: number, options?: CallOptions): Promise<Applied>;
}

/** A group of servers that all hold the same keys. */
export interface Shard {
  /** Its number, from 1 on. */
  readonly shard: number;
  /** Its servers: see `ServerStatus`. */
  readonly members: readonly (Pick<
    ServerStatus,
    'id' | 'ordinal' | 'address' | 'state' | 'records'
  > & {
    /** True if it is up, and is an in-sync replica of all buckets of the shard and of no others. */
    readonly isInSync: boolean;
  })[];
  /** Number of keys in its buckets, wherever they are during a move. */
  readonly records: number;
  /** Buckets that `records` lacks, because no server has reported them to this view leader. */
  readonly uncounted: number;
}

/** The commands of `admin.rebalance`. */
export interface RebalanceAdmin {
  /** Pauses, resumes or cancels the move of data. */
  steer(steering: Steering, options?: CallOptions): Promise<Steered>;
  /** Returns what would move if servers joined or left. Changes nothing. */
  preview(servers: PreviewedServers, options?: CallOptions): Promise<Preview>;
}

/** Absent fields stay as they are. */
export interface Steering {
  /** True pauses the move, and false resumes it. */
  readonly paused?: boolean | undefined;
  /** Returns to the placement before the running change. Moved data moves back. */
  readonly cancel?: boolean | undefined;
}

/** The result of `RebalanceAdmin.steer`. */
export interface Steered extends Applied {
  /** True if moves are paused now. */
  readonly paused: boolean;
}

/** The change that `RebalanceAdmin.preview` examines. */
export interface PreviewedServers {
  /** Number of servers that would join. */
  readonly added?: number | undefined;
  /** Ids of the servers that would leave. */
  readonly without?: readonly string[] | undefined;
}

/** Servers are named by the `ordinal` of their status. New ones have higher numbers. */
export interface Preview {
  /** What one server would send to another. `replicas` counts copies of buckets. */
  readonly moves: readonly {
    readonly from: number;
    readonly to: number;
    readonly replicas: number;
    readonly records: number;
    readonly bytes: number;
  }[];
  /** The copies of buckets that each server has, and would have afterwards. */
  readonly loads: readonly {
    readonly server: number;
    readonly replicasBefore: number;
    readonly replicasAfter: number;
    readonly primariesBefore: number;
    readonly primariesAfter: number;
    /** Size of the keys and values of those copies. */
    readonly bytesBefore: number;
    readonly bytesAfter: number;
  }[];
  /** Describes which copies do not fit on the disks, and what to do; `''` if all fit. */
  readonly shortage: string;
  /** The fewest copies of buckets that any plan with these loads would move. */
  readonly replicasLeast: number;
  /** Estimated duration at the present rate; 0 if the rate is unlimited. */
  readonly seconds: number;
}

/** The commands of `admin.settings`. */
export interface SettingsAdmin {
  /** Returns the settings of the cluster. */
  get(options?: CallOptions): Promise<Settings>;
  /** Changes settings. Absent ones stay as they are. */
  change(
    settings: { readonly [Name in keyof Settings]?: number | undefined },
    options?: DryRunOptions,
  ): Promise<SettingsChanged>;
}

/** The settings that can be changed while the cluster runs. */
export interface Settings {
  /** Number of copies of each key, 1 to 16. */
  readonly replicas: number;
  /** Writes are refused while fewer copies are in sync. */
  readonly minInSync: number;
  /** Bytes per second that one server may fetch during a move; 0: as fast as the load allows. */
  readonly rebalanceRateBytes: number;
  /** Minimum delay in ms at which a replica counts as slow; 0: never. */
  readonly slowAfterMs: number;
}

/** The result of `SettingsAdmin.change`. */
export interface SettingsChanged extends Planned {
  /** Human-readable effects, one sentence each. */
  readonly effects: readonly string[];
}

/** The result of `Admin.status`. */
export interface ClusterStatus {
  /** The identity that the cluster got when it was founded. */
  readonly clusterId: string;
  /** Number of the present configuration. */
  readonly epoch: number;
  /** All servers, including those that are down. */
  readonly servers: readonly ServerStatus[];
  /** The active view leader and its standbys. */
  readonly viewLeaders: readonly {
    readonly id: string;
    readonly address: string;
    readonly active: boolean;
  }[];
  /** Number of stored records, without their copies. */
  readonly records: number;
  /** The keys and bytes of each namespace, without their copies, and its quota; 0: none. */
  readonly namespaces: readonly {
    readonly name: string;
    readonly records: number;
    readonly bytes: number;
    readonly maxBytes: number;
  }[];
  /** Number of buckets with fewer copies in sync than they should have. */
  readonly underReplicated: number;
  /** Number of buckets without a live copy. */
  readonly unavailable: number;
  /** The move of data that is under way, in copies of buckets; null if there is none. */
  readonly rebalance: {
    readonly paused: boolean;
    readonly replicasPlanned: number;
    readonly replicasMoved: number;
  } | null;
  /** Why the present configuration was made. Empty until a new view leader has changed it. */
  readonly events: readonly ReportedFacts[];
  /** What needs the attention of an operator. */
  readonly problems: readonly ClusterProblem[];
  /** The `text` of each problem. */
  readonly warnings: readonly string[];
}

/** A problem or an event of the cluster. Later releases may add kinds and figures. */
export interface ReportedFacts {
  /** Such as `server-missing` or `quota`. Programs should decide by this, and not by words. */
  readonly kind: string;
  /** Ordinals of the servers that it concerns. */
  readonly servers: readonly number[];
  /** The namespace that it concerns, if any. */
  readonly namespace: string | null;
  /** The user that it concerns, if any. */
  readonly user: string | null;
  /** Counts, sizes and times, such as `buckets`, `bytes` and `silentMs`. Flags are 0 or 1. */
  readonly figures: Readonly<Record<string, number>>;
  /** Facts that are text, such as the `cause` of `server-down`. */
  readonly names: Readonly<Record<string, string>>;
}

/** Something that needs the attention of an operator. */
export interface ClusterProblem extends ReportedFacts {
  /** `critical` if keys cannot be used, lack writes, or would not fail over. */
  readonly severity: 'critical' | 'warning';
  /** The commands that `text` advises, as argument lists. Some give up data, so read it first. */
  readonly remedies: readonly (readonly string[])[];
  /** The problem in one sentence, which may change in any release. */
  readonly text: string;
}

/** A server as the view leader sees it. */
export interface ServerStatus {
  /** The identity in the server's data directory. */
  readonly id: string;
  /** A small number that is never used again in the cluster. */
  readonly ordinal: number;
  /** `HOST:PORT`. */
  readonly address: string;
  /** The server's `--zone`. */
  readonly zone: string;
  /** The server's `--machine`. */
  readonly machine: string;
  /**
   * `replaced`: it stayed down, and its data is copied elsewhere. `retired`: it is stopped, and no
   * longer needed. `removed`: it cannot return.
   */
  readonly state: 'up' | 'down' | 'replaced' | 'retired' | 'removed';
  /** True from the start of the server's drain: it is to hold no data. */
  readonly drained: boolean;
  /** True if the server's drain has finished, so it may be stopped permanently. */
  readonly empty: boolean;
  /** Number of buckets of which it has a copy. */
  readonly buckets: number;
  /** Number of buckets of which it is the primary. */
  readonly primaries: number;
  /** Number of records on this server. */
  readonly records: number;
  /** Size of their keys and values. */
  readonly bytes: number;
}

/** The options of `Admin.locate`. */
export interface LocateOptions extends CallOptions {
  /** Default: that of the client. */
  readonly namespace?: string | undefined;
}

/** The result of `Admin.locate`. */
export interface Location {
  /** The hash tag of the key, as UTF-8 text. Absent if it has none, and in an ordered namespace. */
  readonly tag?: string;
  /** The share of the key space that has the key. */
  readonly bucket: number;
  /** With the placement policy `shards`: the shard to which the bucket belongs, from 1 on. */
  readonly shard?: number;
  /** Number of the configuration since which these servers hold the bucket. */
  readonly epoch: number;
  /** `HOST:PORT` of the server that serves the key. */
  readonly primary: string;
  /** `HOST:PORT` of all servers that are in sync, the primary first. */
  readonly replicas: readonly string[];
}
