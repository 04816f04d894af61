/** A key as it was read or written. An absent key has no text, and the version 0. */
export interface Known {
  readonly text: string | null;
  readonly version: number;
}

export const ABSENT: Known = { text: null, version: 0 };

/** Characters of keys and values in each of the two generations. */
const GENERATION = 2 * 1024 * 1024;
const ENTRY_OVERHEAD = 64;

/** Recently used keys. They may be stale, so a transaction checks each one that it uses. */
export class Cache {
  private young = new Map<string, Known>();
  private old = new Map<string, Known>();
  private size = 0;

  get(key: string): Known | undefined {
    const young = this.young.get(key);
    const old = young ? undefined : this.old.get(key);
    if (old) this.set(key, old);
    return young ?? old;
  }

  set(key: string, known: Known): void {
    this.size += key.length + (known.text?.length ?? 0) + ENTRY_OVERHEAD;
    if (this.size > GENERATION) [this.old, this.young, this.size] = [this.young, new Map(), 0];
    this.young.set(key, known);
  }

  delete(key: string): void {
    this.young.delete(key);
    this.old.delete(key);
  }
}
