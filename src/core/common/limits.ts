/** Largest number of buckets. Records of causal namespaces are stored under higher numbers. */
export const MOST_BUCKETS = 2 ** 15 - 1;
/** Enough to spread copies evenly over 1,000 servers: docs/decisions/0004. */
export const DEFAULT_BUCKETS = 2048;

/** Limits that every entrance enforces and names in its refusal (U3). */
export const LIMITS = {
  keyBytes: 4 * 1024,
  valueBytes: 1.5 * 1024 * 1024,
  setrWrites: 256,
  setrBytes: 3 * 1024 * 1024,
  /** Writes of the transactions that commit as one group, and so also its members. */
  groupWrites: 512,
  getrKeys: 256,
  getrBytes: 3 * 1024 * 1024,
  scanRecords: 1024,
  /** Records in the later pages of a long scan of hashed keys. */
  longScanRecords: 4096,
  /** Keys that one step of a clear deletes. */
  clearedKeys: 512,
  /** Keys in one entry of an ordered namespace, and that one delete returns. */
  orderedKeys: 10_000,
  /** Keys in one page of a range of an ordered namespace. */
  rangeKeys: 10_000,
  /** Ranges in one request for the changes of an ordered namespace. */
  watchedRanges: 4096,
  /** Conditions and steps of a transaction of an ordered namespace, with the nested ones. */
  transactionParts: 1024,
  /** Transactions that are nested in one, at any depth. */
  nestedTransactions: 256,
  /** Leases that one request renews. */
  renewedLeases: 1024,
  /** Keys and values that a transaction changes, which its block of the history holds. */
  orderedBytes: 12 * 1024 * 1024,
  /** One entry of a log. A message between servers has 16 MiB, and smaller entries beside it. */
  entryBytes: 13.5 * 1024 * 1024,
  /** Keys, transactions or leases in one part of a backup. */
  restoredItems: 1024,
  /** Keys that one read of a snapshot names. */
  snapshotKeys: 1024,
  /** Highest floor of versions. They stay exact when the cluster counts on. */
  versionFloor: 2 ** 52,
  /** Highest floor that a restore or a clock sets. It leaves room for 500,000 accepted losses. */
  restoredFloor: 2 ** 51,
  hops: 4,
  timeoutMs: 60_000,
  replicas: 16,
  /** Servers that may hold data. */
  servers: 1000,
  /** Operations of a client, or messages of a server, in one frame. */
  frameCount: 4096,
  /** Clients with permissions or a token. */
  users: 1000,
  /** Permissions of a client. */
  grants: 100,
  /** Tokens of one user. */
  tokens: 8,
  /** Hexadecimal digits of the id of a token. */
  tokenIdBytes: 12,
  userNameBytes: 64,
  /** Longest prefix of a permission, because each server keeps all of them. */
  grantPrefixBytes: 256,
  /** All users and permissions together, because they are in each message with a whole view. */
  accessBytes: 4 * 1024 * 1024,
  /** Ten years. */
  ttlMs: 10 * 365 * 24 * 3_600_000,
  /** Time to live of a lease: about 285 years, as in etcd. */
  leaseTtlMs: 9e12,
} as const;

/**
 * Wall clocks that differ by at most this agree, ms. Two servers that agree with a third one differ
 * by less than the `TIME_ERROR` that causal namespaces tolerate.
 */
export const TOLERATED_SKEW_MS = 2000;
