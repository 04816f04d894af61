import type { Key } from '../common/ids.js';
import type { Space } from '../common/ordered.js';

const LOG_BYTES = 64 * 1024 * 1024;
/** A namespace may always hold this much, so that another one cannot stop it (R2). */
const OWN_BYTES = 1024 * 1024;

/** Counts the bytes of the answers of a log that wait for the commit of their entries. */
export class UncommittedAnswers {
  private all = 0;
  private readonly byPrefix = new Map<Key, number>();

  /** `bytes` is negative after the commit. */
  add(prefix: Key, bytes: number): void {
    if (bytes === 0) return;
    this.all += bytes;
    const own = (this.byPrefix.get(prefix) ?? 0) + bytes;
    if (own === 0) this.byPrefix.delete(prefix);
    else this.byPrefix.set(prefix, own);
  }

  /** True if further transactions of the namespace must wait for a commit. */
  isFull({ prefix }: Pick<Space, 'prefix'>): boolean {
    return this.all > LOG_BYTES && (this.byPrefix.get(prefix) ?? 0) > OWN_BYTES;
  }

  clear(): void {
    this.all = 0;
    this.byPrefix.clear();
  }
}
