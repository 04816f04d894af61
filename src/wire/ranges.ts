import { causalStore } from '../core/protocol/causal-record.js';
import { MOST_SIZES } from '../core/protocol/namespace-sizes.js';
import { LIMITS, MOST_BUCKETS } from '../core/common/limits.js';
import { MAX_EPOCH, MAX_INCARNATION, MAX_ORDINAL } from '../core/common/ids.js';
import { KEPT_TTL, NO_TTL } from '../core/common/operation.js';
import { MOST_NAMESPACES } from '../core/view/namespace.js';
import { Code } from '../core/common/codes.js';
import { MOST_USAGES } from '../core/common/shares.js';
import { LAUNCH_LIMITS } from '../core/view/launch.js';
import { WEIGHTS } from '../core/view-leader/registration.js';
import { MOST_EMPTIES } from '../core/view/seals.js';
import { MOST_TERMS } from '../core/view/terms.js';
import { MOST_SLOW_AFTER_MS, MOST_STRIKES } from '../core/view/slow-members.js';
import type { ENUMS, FIELDS, REQUESTS } from './gen/fields.js';
import {
  type Choice,
  type Many,
  many,
  type Real,
  type Signed,
  type Size,
  size,
  type Whole,
  whole,
} from './range-kinds.js';

/**
 * The range of every field of every request. `check.ts` enforces them before a message is decoded,
 * and `docs/internals/ranges.md` lists them. A field without a range does not compile, except
 * that an `int64` may have any value.
 *
 * A range states what a message may contain in any state of the cluster. The core checks if a
 * bucket or a server currently exists.
 */

type Fields = typeof FIELDS;
export type MessageName = keyof Fields;

/** The names of a message and of all messages that it may contain. */
type Within<M> = M extends MessageName
  ? | M
    | {
        [F in keyof Fields[M]]: Fields[M][F] extends readonly [number, infer T, ...unknown[]]
          ? Within<T>
          : never;
      }[keyof Fields[M]]
  : never;

/** Messages that a client, a server or an operator may send. */
export type RequestMessage = Within<(typeof REQUESTS)[keyof typeof REQUESTS]>;

type RangeOf<F> = F extends readonly [number, unknown, 'repeated']
  ? Many
  : F extends readonly [number, 'uint32' | 'uint64']
    ? Whole
    : F extends readonly [number, 'double']
      ? Real
      : F extends readonly [number, 'sint64']
        ? Signed
        : F extends readonly [number, 'string' | 'bytes']
          ? Size
          : F extends readonly [number, keyof typeof ENUMS]
            ? Choice
            : never;

type RangesOf<M extends MessageName> = {
  readonly [F in keyof Fields[M] as [RangeOf<Fields[M][F]>] extends [never] ? never : F]: RangeOf<
    Fields[M][F]
  >;
};

/** A revision or a count from a backup. It stays exact when the namespace counts on. */
const RESTORED = whole(0, 2 ** 52 - 1);
const FLOOR = whole(0, LIMITS.versionFloor);
const RESTORED_ITEMS = many(LIMITS.restoredItems);
/** Any exact integer of JavaScript: a version, a sequence, a count, a time in ms. */
const NUMBER = whole(0, Number.MAX_SAFE_INTEGER);
/** A time in ms. */
const TIME: Real = { kind: 'real', least: 0, most: Number.MAX_SAFE_INTEGER };
const LEASE_TTL = whole(1, LIMITS.leaseTtlMs);
const SIGNED: Signed = { kind: 'signed', most: Number.MAX_SAFE_INTEGER };
const SMALL = whole(0, 2 ** 32 - 1);
const PROTOCOL = whole(0, 65_535);
const WAIT = whole(0, LIMITS.timeoutMs);
const EPOCH = whole(0, MAX_EPOCH);
const INCARNATION = whole(0, MAX_INCARNATION);
const BUCKET = whole(0, MOST_BUCKETS - 1);
const LOG = whole(0, 2 ** 32 - 1);
const SERVER = whole(1, MAX_ORDINAL);
const SERVER_OR_NONE = whole(0, MAX_ORDINAL);
/** A clock of causal namespaces, until the year 2109. */
const CLOCK = whole(0, 2 ** 52 - 1);
/** A time to live in ms; 0: unlimited, or the default of the namespace. */
const TTL = whole(0, LIMITS.ttlMs);
const COUNT_OF_REPLICAS = whole(0, LIMITS.replicas);

const NAMED: Choice = { kind: 'choice', isOptional: false };
const NAMED_OR_NONE: Choice = { kind: 'choice', isOptional: true };

/** Includes the four bytes that precede the key in a namespace. */
const KEY = size(0, LIMITS.keyBytes + 4, Code.TooLarge);
const PLAIN_KEY = size(0, LIMITS.keyBytes, Code.TooLarge);
const VALUE = size(0, LIMITS.valueBytes, Code.TooLarge);
/** Rows of ordered namespaces: each zero byte of a key is two, and some rows have many keys. */
const ROW_NAME = size(0, 2 * LIMITS.keyBytes + 32);
const ROW = size(0, LIMITS.orderedBytes);
const CLIENT: Size = { ...size(16, 16), isOptional: true };
/** One for each member of a group of transactions. */
const VERSIONS = many(LIMITS.groupWrites, NUMBER);
const ID = size(1, 64);
const ID_OR_NONE = size(0, 64);
const NAME = size(0, 255);
const TEXT = size(0, 65_535);
/** Name of a client, as in its certificate. */
const USER = size(1, LIMITS.userNameBytes);
const SCOPE = { namespace: NAME, prefix: size(0, LIMITS.grantPrefixBytes) } as const;
const HASH_BYTES = 32;
/** Wall clock, ms since 1970; the last moment that a `Date` can have. */
const WALL = whole(0, 8_640_000_000_000_000);

/** Most members of a view, including former ones. */
const MOST_MEMBERS = 65_535;
const MEMBERS = many(MOST_MEMBERS);
const SERVERS = many(MOST_MEMBERS, SERVER);
const SERVER_IDS = many(MOST_MEMBERS, TEXT);
const LOGS = many(MOST_BUCKETS, LOG);
/** Logs and the causal records of each bucket, which count as buckets of their own. */
const STORE_ID = whole(0, causalStore(MOST_BUCKETS));
const STORE_IDS = many(2 * MOST_BUCKETS, STORE_ID);
const EACH_BUCKET = many(MOST_BUCKETS);
const ROW_BOUND = size(0, ROW_NAME.most + 1);
const RECORDS = many(65_536);
const WRITES = many(LIMITS.setrWrites, null, Code.TooLarge);
const SUMS = many(LIMITS.setrWrites, SIGNED);
const STEPS = many(LIMITS.setrWrites, null, Code.TooManySteps);
const BRANCHES = { conditions: STEPS, success: STEPS, failure: STEPS } as const;
/** A lock comes before the writes that depend on it. */
const WRITES_UNDER_LOCK = many(LIMITS.setrWrites + 1, null, Code.TooLarge);
/** At most six rows for each key that a transaction of an ordered namespace changes. */
const ROWS = many(8 * LIMITS.orderedKeys);
const KEYS = many(LIMITS.getrKeys, KEY, Code.TooLarge);
/** Number of parts into which a comparison of causal records divides a range of keys. */
const LEAVES = 64;

const TERMS = many(MOST_TERMS);

const VIEW = {
  Member: {
    ordinal: SERVER,
    id: TEXT,
    address: TEXT,
    zone: TEXT,
    machine: NAME,
    weight: { kind: 'real', ...WEIGHTS },
    state: NAMED,
    incarnation: NUMBER,
    shard: whole(0, LIMITS.servers),
    givenUp: EPOCH,
    keptBuckets: SMALL,
    resumedIn: EPOCH,
    certificate: NAME,
  },
  Launch: {
    dataDir: size(0, LAUNCH_LIMITS.bytes),
    options: many(LAUNCH_LIMITS.options, size(0, LAUNCH_LIMITS.bytes)),
    host: size(0, LAUNCH_LIMITS.bytes),
  },
  Emptied: { lastWrite: NUMBER },
  Build: { name: ID, oldestProtocol: PROTOCOL, newestProtocol: PROTOCOL },
  Slowness: {
    epoch: EPOCH,
    reporter: SERVER,
    lagMs: NUMBER,
    othersMs: NUMBER,
    strikes: whole(0, MOST_STRIKES),
    endedAtMs: NUMBER,
  },
  LogRow: {
    log: LOG,
    buckets: many(MOST_BUCKETS, BUCKET),
    epoch: EPOCH,
    replicas: SERVERS,
    target: SERVERS,
    floor: COUNT_OF_REPLICAS,
    founded: EPOCH,
    before: SERVERS,
    ending: many(MOST_BUCKETS),
  },
  Seal: { log: LOG, last: NUMBER, ballot: NUMBER, empties: many(MOST_EMPTIES), mates: SERVERS },
  Term: { log: LOG, ballot: NUMBER, beganMs: NUMBER, last: NUMBER, lastWrite: NUMBER },
  EmptyEntry: { previousBallot: NUMBER, version: NUMBER, atMs: NUMBER },
  EndingLog: { log: LOG, buckets: many(MOST_BUCKETS, BUCKET), target: SERVERS },
  ViewChange: {
    number: EPOCH,
    planned: EPOCH,
    phase: NAMED_OR_NONE,
    replicasPlanned: SMALL,
    replicasMoved: SMALL,
    replicasLeast: SMALL,
    recordsExpected: NUMBER,
    bytesExpected: NUMBER,
    recordsSent: NUMBER,
    recordsTaken: NUMBER,
    bytesSent: NUMBER,
    beganAtMs: NUMBER,
    endedAtMs: NUMBER,
  },
  ViewParameters: {
    bucketCount: whole(0, MOST_BUCKETS),
    replicaCount: COUNT_OF_REPLICAS,
    minInSync: COUNT_OF_REPLICAS,
    policy: NAME,
    leaseMs: SMALL,
    graceMs: SMALL,
    slowAfterMs: SMALL,
    defaultMaxBytes: NUMBER,
    versionFloor: FLOOR,
    backupMs: WALL,
    absorbedEpoch: EPOCH,
    protocol: PROTOCOL,
    rebalanceRateBytes: NUMBER,
    shardCount: whole(0, LIMITS.servers),
    shardSpread: NAME,
  },
  Namespace: {
    maxBytes: NUMBER,
    firstRevision: FLOOR,
    number: whole(1, MOST_NAMESPACES),
    name: NAME,
    mode: NAMED,
    ttlMs: whole(0, LIMITS.ttlMs),
    replicas: COUNT_OF_REPLICAS,
    pool: BUCKET,
  },
  HistoryLimits: { ms: NUMBER, bytes: NUMBER },
  NamespaceList: { namespaces: many(MOST_NAMESPACES) },
  Grant: { namespace: whole(0, MOST_NAMESPACES), prefix: SCOPE.prefix, right: NAMED },
  User: {
    name: USER,
    grants: many(LIMITS.grants),
    tokens: many(LIMITS.tokens),
    bound: NAME,
  },
  Token: { hash: size(HASH_BYTES, HASH_BYTES), expiresMs: WALL },
  UserList: { users: many(LIMITS.users) },
  View: {
    clusterId: ID_OR_NONE,
    epoch: EPOCH,
    members: MEMBERS,
    logs: EACH_BUCKET,
    reason: TEXT,
    atMs: NUMBER,
    namespaces: many(MOST_NAMESPACES),
    users: many(LIMITS.users),
  },
  ViewDelta: {
    clusterId: ID_OR_NONE,
    fromEpoch: EPOCH,
    toEpoch: EPOCH,
    members: MEMBERS,
    logs: EACH_BUCKET,
    reason: TEXT,
    atMs: NUMBER,
  },
  ViewUpdate: {},
} as const satisfies Partial<Ranges>;

const CONDITIONAL = { condition: NAMED_OR_NONE, ifVersion: NUMBER } as const;
const NUMBERED = { client: CLIENT, clientSequence: NUMBER } as const;
const IN_SESSION = { namespace: NAME, session: TEXT } as const;

const OPERATIONS = {
  Write: { key: KEY, value: VALUE, ...CONDITIONAL, ttlMs: whole(0, KEPT_TTL) },
  // The vector of a bucket also has entries for provisional writes, above all ordinals.
  Seen: { server: whole(1, 2 ** 32 - 1), number: NUMBER },
  Proof: { server: SERVER, epoch: EPOCH, tag: NUMBER },
  Context: { clock: CLOCK, seen: MEMBERS, epoch: EPOCH, ended: CLOCK },
  Operation: {
    id: NUMBER,
    kind: NAMED,
    // A count or a clear continues at its last key with a zero byte appended.
    key: size(0, KEY.most + 1, Code.TooLarge),
    value: VALUE,
    ...CONDITIONAL,
    clientSequence: NUMBER,
    firstEpoch: EPOCH,
    after: many(LIMITS.setrWrites, NUMBER),
    writes: WRITES_UNDER_LOCK,
    bucket: BUCKET,
    limit: whole(0, LIMITS.longScanRecords),
    bucketEpoch: EPOCH,
    // More than a minute counts as a minute.
    timeoutMs: SMALL,
    hops: whole(0, LIMITS.hops),
    keys: KEYS,
    holdMs: WAIT,
    ticket: NUMBER,
    ttlMs: whole(0, NO_TTL),
    clock: CLOCK,
    prefix: KEY,
    end: KEY,
    identity: size(0, LIMITS.userNameBytes),
  },
  SnapshotRequest: {
    step: NAMED,
    id: ID_OR_NONE,
    server: SERVER_OR_NONE,
    sequence: NUMBER,
    committed: RECORDS,
    start: ROW_NAME,
    end: ROW_NAME,
    keys: many(LIMITS.snapshotKeys, ROW_NAME),
    pauseMs: WAIT,
  },
  CommittedTransaction: { transaction: ID, versions: VERSIONS },
  KeyRange: { start: KEY, end: KEY },
  DeletedRange: { start: KEY, end: KEY },
  Comparison: { field: NAMED, relation: NAMED, value: VALUE },
  OrderedPut: { key: KEY, value: VALUE, ttlMs: TTL },
  OrderedExpire: { key: KEY },
  OrderedAdd: { key: KEY, amount: SIGNED },
  HeldLock: { key: KEY, created: NUMBER },
  OrderedDelete: {},
  OrderedStep: { nested: whole(0, LIMITS.nestedTransactions - 1) },
  RevisionFilter: {
    minCreated: NUMBER,
    maxCreated: NUMBER,
    minModified: NUMBER,
    maxModified: NUMBER,
  },
  OrderedRead: {
    revision: NUMBER,
    limit: SMALL,
    sortBy: NAMED_OR_NONE,
    sortedKeys: SMALL,
    after: KEY,
  },
  NestedTransaction: BRANCHES,
  OrderedTransaction: {
    ...BRANCHES,
    nested: many(LIMITS.nestedTransactions, null, Code.TooManySteps),
    reservePercent: whole(0, 100),
  },
  OrderedWatch: { after: NUMBER, waitMs: WAIT, within: many(LIMITS.watchedRanges) },
  HashedWatch: { after: NUMBER, epoch: EPOCH, waitMs: WAIT, log: LOG, server: SERVER_OR_NONE },
  LeaseGrant: { ttlMs: LEASE_TTL },
  LeaseInspection: { after: KEY, joinedBy: NUMBER },
  RestoredLease: {
    ttlMs: LEASE_TTL,
    leftMs: whole(0, LIMITS.leaseTtlMs),
    owner: size(0, LIMITS.userNameBytes),
  },
  LeaseRenewal: { leases: many(LIMITS.renewedLeases, null, Code.TooLarge) },
  OrderedRequest: { compact: NUMBER },
  ExchangeRequest: { client: CLIENT, resolvedBelow: NUMBER, operations: many(LIMITS.frameCount) },
  GetRequest: { key: KEY, ...IN_SESSION },
  SetRequest: { key: KEY, value: VALUE, ...CONDITIONAL, ...NUMBERED, ...IN_SESSION, ttlMs: TTL },
  DeleteRequest: { key: KEY, ...CONDITIONAL, ...NUMBERED, ...IN_SESSION },
  AddRequest: { key: KEY, amount: SIGNED, ...NUMBERED, namespace: NAME, ttlIfNewMs: TTL },
  SetRStep: { key: KEY, value: VALUE, add: SIGNED, ...CONDITIONAL, ttlMs: TTL },
  SetRRequest: { writes: WRITES, steps: WRITES, ...NUMBERED, namespace: NAME },
  GetRRequest: { keys: KEYS, namespace: NAME },
  ExpireRequest: { namespace: NAME, key: KEY, ttlMs: TTL, ...NUMBERED },
  Range: { prefix: PLAIN_KEY, start: PLAIN_KEY, end: PLAIN_KEY, key: PLAIN_KEY },
  ClearRequest: { namespace: NAME },
  CountRequest: { namespace: NAME },
  // A cursor has up to two keys in base64.
  ScanRequest: { namespace: NAME, limit: SMALL, cursor: size(0, 3 * LIMITS.keyBytes) },
  WatchRequest: { namespace: NAME, token: TEXT, progressMs: SMALL },
  GetServerViewRequest: {},
  GetWholeViewRequest: {},
  GetActivityRequest: { windowMs: SMALL },
  KeyVersion: {
    key: size(0, LIMITS.keyBytes + 4, Code.TooLarge),
    value: size(0, LIMITS.valueBytes, Code.TooLarge),
    created: RESTORED,
    modified: RESTORED,
    writes: RESTORED,
  },
  OrderedChange: {
    revision: RESTORED,
    versions: many(LIMITS.orderedKeys),
    previous: many(0),
    deleted: many(2 * LIMITS.transactionParts),
  },
  OrderedRestore: {
    backup: whole(0, Number.MAX_SAFE_INTEGER),
    oldest: RESTORED,
    keys: RESTORED_ITEMS,
    changes: RESTORED_ITEMS,
    leases: RESTORED_ITEMS,
  },
} as const satisfies Partial<Ranges>;

/** Records or bytes of one server, at most a pebibyte, so the sum over all servers is exact. */
const SUM = whole(0, 2 ** 50);

const LEADER = {
  RegisterRequest: {
    id: ID,
    address: NAME,
    zone: NAME,
    machine: NAME,
    weight: { kind: 'real', ...WEIGHTS },
    incarnation: INCARNATION,
    clusterId: ID_OR_NONE,
    epoch: EPOCH,
    viewAtMs: NUMBER,
    start: NUMBER,
  },
  HeartbeatRequest: {},
  Heartbeat: {
    ordinal: SERVER,
    incarnation: INCARNATION,
    epoch: EPOCH,
    records: SUM,
    bytes: SUM,
    primaryRecords: SUM,
    transfers: many(2 ** 20),
    unheard: SERVERS,
    damaged: STORE_IDS,
    differences: EACH_BUCKET,
    census: EACH_BUCKET,
    sizes: many(MOST_SIZES),
    begun: LOGS,
    unverified: LOGS,
    outdated: LOGS,
    marks: EACH_BUCKET,
    keptBuckets: SMALL,
    unreleased: LOGS,
    keptForDamage: LOGS,
    settling: LOGS,
    seals: EACH_BUCKET,
    recordsChecked: NUMBER,
    recordsToCheck: NUMBER,
    handsOverTo: SERVERS,
    lastCausalWrite: NUMBER,
    absorbedEpoch: EPOCH,
    copies: EACH_BUCKET,
    heard: SERVERS,
    usages: many(MOST_USAGES),
    lateMs: whole(0, 2 ** 32 - 1),
    loadPercent: whole(0, 100),
    highestVersion: NUMBER,
    wallMs: TIME,
  },
  CommitStall: { buckets: many(MOST_BUCKETS, BUCKET), awaited: SERVERS, ms: NUMBER },
  DiskUse: {
    dataBytes: NUMBER,
    logBytes: NUMBER,
    reserveBytes: NUMBER,
    freeBytes: NUMBER,
    minFreeBytes: NUMBER,
    fileSystem: size(0, 255),
  },
  Usage: { resource: size(0, 255), user: size(0, 255), percent: whole(0, 100) },
  HeldCopy: { log: LOG, ballot: NUMBER, last: NUMBER, commitPoint: NUMBER, records: SUM },
  BucketCount: { bucket: BUCKET, records: SUM, bytes: SUM },
  LogSize: { log: LOG, namespace: whole(0, MOST_NAMESPACES), records: SUM, bytes: SUM },
  Difference: { bucket: BUCKET, sequence: NUMBER, server: SERVER },
  TransferCount: {
    log: LOG,
    pages: NUMBER,
    to: SERVER,
    recordsPlanned: SUM,
    recordsSent: SUM,
    bytesSent: SUM,
    bytesPlanned: SUM,
  },
  PaceReport: {
    server: SERVER,
    epoch: EPOCH,
    lagMs: NUMBER,
    othersMs: NUMBER,
    keptUpMs: NUMBER,
  },
  Reconfigure: {
    log: LOG,
    bucketEpoch: EPOCH,
    admit: SERVER_OR_NONE,
    evict: SERVER_OR_NONE,
    recordsSent: SUM,
    bytesSent: SUM,
    recordsTaken: SUM,
  },
  ChangeSettingsRequest: {
    replicas: COUNT_OF_REPLICAS,
    minInSync: COUNT_OF_REPLICAS,
    rebalanceRateBytes: NUMBER,
    slowAfterMs: whole(0, MOST_SLOW_AFTER_MS),
  },
  GetViewRequest: {},
  WatchViewRequest: {},
  GetStatusRequest: {},
  ListEpochsRequest: { after: NUMBER },
  RemoveServerRequest: { id: TEXT },
  ResumeServersRequest: { ids: SERVER_IDS },
  ChangeViewRequest: { servers: SERVER_IDS },
  DrainServerRequest: { id: TEXT },
  CreateNamespaceRequest: {
    name: NAME,
    mode: NAMED,
    ttlMs: TTL,
    replicas: COUNT_OF_REPLICAS,
    maxBytes: NUMBER,
  },
  ChangeNamespaceRequest: { name: NAME, maxBytes: NUMBER },
  DeleteNamespaceRequest: { name: NAME },
  SteerRebalanceRequest: {},
  PreviewPlacementRequest: { added: whole(0, LIMITS.servers), without: SERVER_IDS },
  ListLeadersRequest: {
    id: ID_OR_NONE,
    address: NAME,
    zone: NAME,
    machine: NAME,
    seeker: ID_OR_NONE,
  },
  FinalizeUpgradeRequest: {},
  ListShardsRequest: {},
  AddShardMemberRequest: { shard: whole(1, LIMITS.servers), id: TEXT },
  ReshardRequest: { shards: whole(1, LIMITS.servers) },
  RemoveShardRequest: { shard: whole(1, LIMITS.servers) },
  GrantAccessRequest: { name: USER, ...SCOPE },
  RevokeAccessRequest: { name: USER, ...SCOPE },
  BindUserRequest: { name: USER, namespace: NAME },
  CreateTokenRequest: { name: USER, hash: size(HASH_BYTES, HASH_BYTES), expiresMs: WALL },
  RevokeTokenRequest: {
    name: USER,
    id: { ...size(LIMITS.tokenIdBytes, LIMITS.tokenIdBytes), isOptional: true },
  },
  RestoreViewRequest: { versionFloor: whole(0, LIMITS.restoredFloor), users: many(LIMITS.users) },
  RecordBackupRequest: { ageMs: WALL },
  ListUsersRequest: {},
} as const satisfies Partial<Ranges>;

const ROLE = { log: LOG, ballot: NUMBER } as const;
const GROUP = many(LIMITS.groupWrites);
const GROUP_INDEX = whole(0, LIMITS.groupWrites - 1);
const WRITE_COUNT = whole(0, LIMITS.setrWrites);
const TRANSACTION = {
  group: ID,
  coordinatorBucket: BUCKET,
  bucket: BUCKET,
} as const;
const PARTICIPANTS = many(LIMITS.setrWrites, BUCKET);
const STAMP = { key: KEY, clock: CLOCK, writer: SERVER, number: NUMBER, origin: SMALL } as const;
/** The keys after `after`, up to and including `end`. */
const RANGE = { after: KEY, end: KEY } as const;
const ROUND = { bucket: BUCKET, round: NUMBER } as const;

const PEERS = {
  IdentifyRequest: {},
  SendRequest: {
    clusterId: ID_OR_NONE,
    from: SERVER_OR_NONE,
    incarnation: INCARNATION,
    messages: many(LIMITS.frameCount),
    to: SERVER_OR_NONE,
  },
  PeerMessage: {},
  Entry: {
    kind: NAMED,
    sequence: NUMBER,
    ballot: NUMBER,
    version: NUMBER,
    atMs: NUMBER,
    client: CLIENT,
    clientSequence: NUMBER,
    resolvedBelow: NUMBER,
    key: ROW_NAME,
    // A transaction of an ordered namespace is one value.
    value: ROW,
    previous: NUMBER,
    replaced: many(Math.max(LIMITS.groupWrites, LIMITS.clearedKeys)),
    revision: NUMBER,
    deleted: NUMBER,
    intent: NUMBER,
    digested: STORE_ID,
    digestedStart: ROW_BOUND,
    digestedEnd: ROW_BOUND,
  },
  EntryWrite: { key: ROW_NAME, value: ROW },
  TransactionBody: {
    coordinatorBucket: BUCKET,
    participants: PARTICIPANTS,
    writes: ROWS,
    detail: TEXT,
    refusal: NAMED_OR_NONE,
    sums: SUMS,
  },
  GroupBody: { name: ID, members: GROUP, versions: VERSIONS },
  GroupMember: {
    client: CLIENT,
    clientSequence: NUMBER,
    resolvedBelow: NUMBER,
    home: BUCKET,
    writes: WRITE_COUNT,
    deleted: SMALL,
    sums: SUMS,
    checked: KEYS,
  },
  Prepare: {
    ...ROLE,
    previousSequence: NUMBER,
    previousBallot: NUMBER,
    commitPoint: NUMBER,
    entries: RECORDS,
  },
  PrepareAck: { ...ROLE, upTo: NUMBER, commitPoint: NUMBER },
  PrepareRefused: { ...ROLE, bucketEpoch: EPOCH, have: NUMBER, reason: whole(1, 4) },
  TailRequest: { ...ROLE, after: NUMBER, appliedBallot: NUMBER, last: NUMBER, lastBallot: NUMBER },
  Tail: {
    ...ROLE,
    last: NUMBER,
    lastBallot: NUMBER,
    promised: NUMBER,
    entries: RECORDS,
    clockMs: NUMBER,
  },
  Beacon: { epoch: EPOCH, sentMs: TIME },
  BeaconAnswer: { epoch: EPOCH, sentMs: TIME, wallMs: TIME, freeReservePercent: whole(0, 100) },
  TermsRequest: { bucket: BUCKET, epoch: EPOCH },
  TermsAnswer: { bucket: BUCKET, epoch: EPOCH, terms: TERMS },
  Pulse: { sentMs: TIME },
  PulseAnswer: { sentMs: TIME, loadMs: TIME },
  SizeReport: { sizes: many(MOST_SIZES), epoch: EPOCH, sentMs: TIME },
  SizeAck: { sentMs: TIME },
  LearnProbe: { ...ROLE, terms: TERMS },
  LearnState: {
    ...ROLE,
    last: NUMBER,
    commitPoint: NUMBER,
    commitBallot: NUMBER,
    transfer: NUMBER,
  },
  DedupEntry: { client: CLIENT, floor: NUMBER, atMs: NUMBER, results: many(2 ** 20) },
  DedupResult: {
    clientSequence: NUMBER,
    version: NUMBER,
    previous: NUMBER,
    participants: whole(0, LIMITS.setrWrites),
    bucket: BUCKET,
    fingerprint: SMALL,
    revision: NUMBER,
    deleted: NUMBER,
    sum: SIGNED,
    sums: SUMS,
  },
  ReplicaMeta: {
    sequence: NUMBER,
    ballot: NUMBER,
    version: NUMBER,
    dedup: many(2 ** 20),
    intents: RECORDS,
    decisions: RECORDS,
    clockMs: NUMBER,
    origins: many(LIMITS.frameCount),
    terms: TERMS,
  },
  Origin: { log: LOG, first: NUMBER, last: NUMBER, buckets: many(MOST_BUCKETS, BUCKET) },
  Record: { key: ROW_NAME, value: ROW, version: NUMBER, ttlMs: TTL },
  SnapshotChunk: { ...ROLE, transfer: NUMBER, index: SMALL },
  SnapshotAck: { ...ROLE, transfer: NUMBER, index: SMALL },
  CopyProgress: { ...ROLE, transfer: NUMBER, pages: NUMBER, records: NUMBER, bytes: NUMBER },
  CopyPosition: { ...ROLE, founded: NUMBER, sequence: NUMBER },
  CopyRequest: {
    id: NUMBER,
    positions: many(MOST_BUCKETS),
    start: ROW_BOUND,
    end: ROW_BOUND,
    bytes: whole(0, 2 ** 22),
    totalBytes: whole(0, 2 ** 24),
    seed: NUMBER,
    hashes: many(RECORDS.most, NUMBER),
    buckets: many(1, BUCKET),
    keys: many(LIMITS.snapshotKeys, ROW_NAME),
    fingerprints: many(LIMITS.snapshotKeys, whole(0, 2 ** 32 - 1)),
  },
  CopyPage: {
    id: NUMBER,
    start: ROW_BOUND,
    end: ROW_BOUND,
    matches: size(0, RECORDS.most),
    total: NUMBER,
    records: RECORDS,
    rows: size(0, 2 ** 23),
    damaged: RECORDS,
    sequence: NUMBER,
  },
  VoteRequest: {
    ...TRANSACTION,
    log: LOG,
    participants: PARTICIPANTS,
    members: GROUP,
    writes: GROUP,
    waitedMs: whole(0, 2 ** 32 - 1),
  },
  GroupProbe: TRANSACTION,
  VoteProgress: TRANSACTION,
  Vote: {
    ...TRANSACTION,
    version: NUMBER,
    prepared: many(LIMITS.groupWrites, GROUP_INDEX),
    deleted: many(LIMITS.groupWrites, WRITE_COUNT),
    refusals: GROUP,
    sums: many(LIMITS.groupWrites, SIGNED),
  },
  MemberRefusal: { member: GROUP_INDEX, code: NAMED, detail: TEXT, key: KEY },
  Decide: { ...TRANSACTION, versions: VERSIONS },
  DecideAck: TRANSACTION,
  DecisionQuery: { ...TRANSACTION, participants: PARTICIPANTS, members: GROUP },
  Release: { since: EPOCH, buckets: STORE_IDS, damaged: STORE_IDS },
  DigestReport: {
    bucket: BUCKET,
    sequence: NUMBER,
    digest: size(0, 65 * MOST_BUCKETS),
    end: ROW_BOUND,
  },
  CausalRecord: {
    ...STAMP,
    value: VALUE,
    past: MEMBERS,
    expires: CLOCK,
    epoch: EPOCH,
    ended: CLOCK,
  },
  Loss: { clock: CLOCK, fingerprint: SMALL },
  Starts: { sender: SMALL, receiver: SMALL },
  CausalPush: { bucket: BUCKET, since: NUMBER, upTo: NUMBER, records: RECORDS },
  CausalAck: {
    bucket: BUCKET,
    known: MEMBERS,
    bucketEpoch: EPOCH,
    former: SERVERS,
    epoch: EPOCH,
    alike: many(MOST_BUCKETS, BUCKET),
  },
  CausalProbe: { number: NUMBER },
  CausalMark: {
    epoch: EPOCH,
    upTo: NUMBER,
    underWay: EACH_BUCKET,
    used: NUMBER,
    received: NUMBER,
    keyLow: SMALL,
    keyHigh: SMALL,
  },
  UnderWay: { bucket: BUCKET, number: NUMBER },
  CausalBehind: { bucket: BUCKET },
  CausalDigest: { ...ROUND, ...RANGE, leaves: many(LEAVES, NUMBER) },
  CausalReading: ROUND,
  KeyStamp: STAMP,
  CausalStamps: {
    ...ROUND,
    known: MEMBERS,
    former: SERVERS,
    leaves: many(LEAVES, whole(0, LEAVES - 1)),
    stamps: many(2 ** 20),
    horizon: CLOCK,
    ...RANGE,
  },
  CausalPull: {
    ...ROUND,
    part: SMALL,
    wanted: many(65_536, KEY),
    records: RECORDS,
    known: MEMBERS,
    horizon: CLOCK,
    gone: RECORDS,
  },
  CausalRecords: { ...ROUND, part: SMALL, records: RECORDS, keys: SMALL },
} as const satisfies Partial<Ranges>;

type Ranges = { readonly [M in RequestMessage]: RangesOf<M> };

export const RANGES: Ranges = { ...VIEW, ...OPERATIONS, ...LEADER, ...PEERS };
