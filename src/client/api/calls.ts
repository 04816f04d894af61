/** A string is encoded as UTF-8. A call copies a `Uint8Array`, so it can be reused at once. */
export type Bytes = string | Uint8Array;

/** The options of every call. */
export interface CallOptions {
  /**
   * Makes the call fail with `ABORTED`. The outcome of a write that was already sent is `unknown`.
   * A watch that has begun closes without an error.
   */
  readonly signal?: AbortSignal | undefined;
  /**
   * Longest wait for the cluster in ms, including retries: 1 to 60 000. Default: that of the
   * client. A call with many requests, such as a scan, applies it to each of them. If neither the
   * call nor `connect` sets it, a call fails when its servers have made no progress for 5 s, and
   * after 60 s at the latest.
   */
  readonly timeoutMs?: number | undefined;
}

/**
 * `hashed`: linearizable keys that are spread over all servers. `ordered`: linearizable keys on one
 * primary, with a history, transactions and leases. `causal`: every replica accepts writes.
 */
export type NamespaceKind = 'hashed' | 'ordered' | 'causal';
