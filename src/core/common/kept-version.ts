import type { Key } from './ids.js';
import type { KeyVersion, LeaseId, Revision } from './ordered.js';

/** A version that stays in memory for watchers. It is encoded once. */
export class KeptVersion implements KeyVersion {
  readonly key: Key;
  value: Uint8Array | null;
  readonly created: Revision;
  readonly modified: Revision;
  readonly writes: number;
  readonly lease: LeaseId;
  /** Private, so that a copy with another value does not have it. */
  #encoded: Uint8Array | null = null;

  constructor({ key, value, created, modified, writes, lease }: KeyVersion) {
    this.key = key;
    this.value = value;
    this.created = created;
    this.modified = modified;
    this.writes = writes;
    this.lease = lease;
  }

  /** Encoding on the wire; opaque here. Null until `encodeAs`. */
  get encoded(): Uint8Array | null {
    return this.#encoded;
  }

  /** `valueAt`: where the encoding has the value, whose own memory is not needed any more. */
  encodeAs(encoded: Uint8Array, valueAt: number): void {
    this.#encoded = encoded;
    if (this.value !== null) this.value = encoded.subarray(valueAt, valueAt + this.value.length);
  }
}
