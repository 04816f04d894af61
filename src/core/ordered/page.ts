import { LIMITS } from '../common/limits.js';
import { sizeOf } from '../common/operation.js';
import type { KeyVersion, ReadOptions, StepResult } from '../common/ordered.js';

const NO_BYTES = new Uint8Array(0);
/** Least size that a version counts as, because its numbers take room in the message, too. */
const LEAST_BYTES = 32;

/** Gathers what a read returns. */
export class Page {
  private readonly versions: KeyVersion[] = [];
  private count = 0;
  private bytes = 0;
  hasMore = false;

  constructor(private readonly options: ReadOptions) {}

  /** Returns false if nothing more is needed. */
  take(version: KeyVersion): boolean {
    const { limit, keysOnly, countOnly } = this.options;
    this.count += 1;
    if (countOnly) return true;
    const shown = keysOnly ? { ...version, value: NO_BYTES } : version;
    const bytes = this.bytes + shown.key.length + (shown.value?.length ?? 0);
    const isFull = this.versions.length === limit || bytes > LIMITS.getrBytes;
    if (isFull) {
      this.hasMore = true;
      this.count -= 1;
      return false;
    }
    this.bytes = bytes;
    this.versions.push(shown);
    return true;
  }

  get result(): StepResult {
    return { versions: this.versions, count: this.count };
  }
}

/** Returns the bytes of all keys and values, as the limit of an answer counts them. */
export function sizeOfResults(results: readonly StepResult[]): number {
  return results.reduce((sum, { versions }) => {
    return sum + Math.max(sizeOf(versions), LEAST_BYTES * versions.length);
  }, 0);
}
