/** Failures of `connect`, and of calls on keys, locks and leases. */
export type CallErrorCode =
  /** The `signal` of the call was aborted. `cause` is its reason. */
  | 'ABORTED'
  /** The write took effect, but its result is not known any more. */
  | 'ALREADY_RESOLVED'
  /** The value is not a whole number, or the sum would be beyond ±(2^53 − 1). */
  | 'CANNOT_ADD'
  /** The certificates or the key cannot be used. */
  | 'CERTIFICATES'
  /** The client is closed. */
  | 'CLOSED'
  /** The history does not go back that far. */
  | 'COMPACTED'
  /** The key does not satisfy `ifVersion` or `ifAbsent`. */
  | 'CONDITION_NOT_MET'
  /** Other writes of the same keys interfered until the timeout. */
  | 'CONFLICT'
  /** Every copy of a record is damaged. Unless it is ordered, a scan yields all others first. */
  | 'DAMAGED'
  /** A server has no free space. Reads and deletes continue. */
  | 'DISK_FULL'
  /** Two steps of a transaction that can run together write the same key. */
  | 'DUPLICATE_KEY'
  /** The revision of a read or of `compact` does not exist yet. */
  | 'FUTURE_REVISION'
  /** The builds of two programs, or of a program and its data, are too far apart. */
  | 'INCOMPATIBLE_BUILD'
  /** An argument is wrong, or the namespace does not exist or is of another kind. */
  | 'INVALID'
  /** A step of a transaction keeps the value or the lease of a key that does not exist. */
  | 'KEY_NOT_FOUND'
  /** The lease has expired, or was revoked. */
  | 'LEASE_ENDED'
  /** A lease with this id exists. */
  | 'LEASE_EXISTS'
  /** A write `under` a lock was refused, because the lock is lost. */
  | 'LOCK_LOST'
  /** The lock did not become free in time. */
  | 'LOCK_TIMEOUT'
  /** The user lacks a permission. */
  | 'NOT_ALLOWED'
  /** Too few copies are in sync to accept writes. */
  | 'NOT_ENOUGH_REPLICAS'
  /** No answer arrived in time, and the write may have taken effect. */
  | 'OUTCOME_UNKNOWN'
  /** A shared resource, or the user's share of it, was full until the timeout. */
  | 'OVERLOADED'
  /** The namespace has reached its `maxBytes`. Reads and deletes continue. */
  | 'QUOTA_EXCEEDED'
  /** A key, a value or a list exceeds a limit. */
  | 'TOO_LARGE'
  /** A transaction has too many conditions or steps. */
  | 'TOO_MANY_STEPS'
  /** The certificate or the token is not valid. */
  | 'UNAUTHENTICATED'
  /** The servers cannot be reached. */
  | 'UNAVAILABLE'
  /** A stored value is not the text or the JSON that the handle expects. */
  | 'UNDECODABLE'
  /** The cluster was replaced, or a token, cursor or lock belongs to another one. */
  | 'WRONG_CLUSTER'
  /** The namespace was deleted, or a token, cursor or lock belongs to another one. */
  | 'WRONG_NAMESPACE';

/** Refusals of administrative commands and of registrations. The message has the details. */
export type AdminErrorCode =
  /** The view leader cannot use the address that a server advertises. */
  | 'ADDRESS_REFUSED'
  /** The user `root` is always an administrator. */
  | 'ALWAYS_ADMIN'
  /** The request has fields that cannot be combined, such as `admin` and a prefix. */
  | 'AMBIGUOUS'
  /** The server has the only in-sync copy of a bucket. */
  | 'DATA_LOSS'
  /** Another process runs with a copy of the server's data directory. */
  | 'DUPLICATE_SERVER'
  /** The namespace exists with other settings. */
  | 'EXISTS'
  /** The data directory or the view store belongs to another cluster. */
  | 'FOREIGN_CLUSTER'
  /** The only shard cannot be removed. */
  | 'LAST_SHARD'
  /** A server knows a later epoch than the view leader. */
  | 'LEADER_IS_BEHIND'
  /** The servers neither wait with outdated copies, nor keep writes that the replicas lack. */
  | 'NOTHING_TO_RESUME'
  /** The namespace, user, permission or token does not exist. */
  | 'NOT_FOUND'
  /** The view leader is a standby. */
  | 'NOT_LEADER'
  /** The placement policy `shards` does not allow the command. */
  | 'NOT_WITH_SHARDS'
  /** The view leader still lacks reports of servers. Try again in a few seconds. */
  | 'NOT_YET_KNOWN'
  /** The permission allows neither reading nor writing. */
  | 'NO_RIGHT'
  /** No server is up that could take the data. */
  | 'NO_SERVERS'
  /** The command needs the placement policy `shards`. */
  | 'NO_SHARDS'
  /** The disks have no space for the copies that the command would make. */
  | 'NO_SPACE'
  /** The view leader is taking its view from the servers. */
  | 'RECOVERING'
  /** The view leader has cancelled the registration of a server, which then registers again. */
  | 'REGISTER_AGAIN'
  /** The server was permanently removed from the cluster. */
  | 'SERVER_IS_GIVEN_UP'
  /** The server is up: drain it and stop it first. */
  | 'SERVER_IS_UP'
  /** Another copy of the data directory has started while this server ran. */
  | 'STALE_INCARNATION'
  /** A new server has registered before the view leader admits any. It tries again. */
  | 'TOO_EARLY'
  /** The cluster has too few servers for the change. */
  | 'TOO_FEW_SERVERS'
  /** The limit of namespaces, users, permissions or tokens is reached. */
  | 'TOO_MANY'
  /** A namespace with its own number of copies would exceed the limit of buckets. */
  | 'TOO_MANY_BUCKETS'
  /** The limit of servers is reached. */
  | 'TOO_MANY_SERVERS'
  /** No server has this id. */
  | 'UNKNOWN_SERVER'
  /** No shard has this number. */
  | 'UNKNOWN_SHARD'
  /** A server or a view leader lacks the protocol version that was to be activated. */
  | 'UPGRADE_INCOMPLETE'
  /** A restore or an import would raise the versions of the cluster too far. */
  | 'VERSIONS_AHEAD'
  /** The view leader has lost the view of a cluster whose servers still exist. */
  | 'VIEW_LOST'
  /** The view is too large for further namespaces, permissions or tokens. */
  | 'VIEW_STORE_FULL'
  /** The view store does not answer. */
  | 'VIEW_STORE_UNAVAILABLE'
  /** A server has another certificate than at its first registration. */
  | 'WRONG_CERTIFICATE';

/** Refusals that the library handles itself. Other gRPC clients may receive them. */
export type ProtocolErrorCode =
  /** The server is not the primary of the key. */
  | 'NOT_PRIMARY'
  /** The clock of a causal write is behind that of the record. */
  | 'STALE_CLOCK'
  /** The write was numbered before an accepted loss of data. */
  | 'STALE_EPOCH'
  /** The view leader is a standby. */
  | 'STANDBY';

/** The codes with which the core refuses a request. */
export type RefusalCode = CallErrorCode | AdminErrorCode | ProtocolErrorCode;
