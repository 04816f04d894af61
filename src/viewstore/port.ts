/** The value of a view store, and its version for compare-and-set. */
export interface StoredValue {
  /** Opaque. It changes with every write, and is compared only for equality. */
  readonly version: string;
  readonly bytes: Uint8Array;
}

/**
 * Holds one value that changes by compare-and-set: the view, and which view leader is active. Calls
 * may overlap, and are cancelled when `signal` aborts. A failed call rejects with a `KvsError` that
 * names the store and the cause; an error of any other class makes the process exit. A rejected
 * `write` has an unknown outcome, and may still take effect later.
 */
export interface ViewStore {
  /** The directory or URL without credentials, for messages. */
  readonly name: string;
  /** Linearizable read. Resolves to null if the store has no value. */
  read(signal: AbortSignal): Promise<StoredValue | null>;
  /**
   * Stores `bytes` durably if the present version is `expected`, or if there is no value and
   * `expected` is null. Resolves to the new version, or to null if the comparison failed and this
   * call has changed nothing.
   */
  write(expected: string | null, bytes: Uint8Array, signal: AbortSignal): Promise<string | null>;
  close(): Promise<void>;
}
