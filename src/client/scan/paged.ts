import type { Revision } from '../../core/common/ordered.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { ScanPosition } from './position.js';
import type { Scan } from '../types.js';

/** The pages of one scan. */
export interface Pages<T> {
  readonly position: ScanPosition;
  /** Fetches the next page, which may be empty, and advances the position. */
  fetch(): Promise<readonly T[]>;
}

const NO_PAGE: readonly never[] = [];
/** Times that `toArray` reads a range whose revision is compacted meanwhile. */
const TRIES = 3;

/**
 * Yields the elements of pages one by one. An async generator would do the same, but costs several
 * turns of the queue of promises for each element.
 */
export class Paged<T extends { readonly key: Buffer }> implements Scan<T> {
  private pages: Pages<T> | null = null;
  /** The last page that had elements. */
  private page: readonly T[] = NO_PAGE;
  private at = 0;
  /** True if no element of the range comes after `page`. */
  private isLastPage = false;
  private isEnded = false;
  /** The first element of the next page, if that is on its way. */
  private coming: Promise<IteratorResult<T, undefined>> | null = null;

  /** `open` is called on first use, so that `next` rejects if an argument is wrong. */
  constructor(private readonly open: () => Pages<T>) {}

  get cursor(): string | null {
    if (this.isLastPage && this.at === this.page.length) return null;
    this.pages ??= this.open();
    return this.pages.position.cursorAfter(this.page[this.at - 1]?.key);
  }

  get revision(): Revision {
    return this.pages?.position.revision ?? 0;
  }

  next(): Promise<IteratorResult<T, undefined>> {
    if (this.isEnded) return this.return();
    if (this.at < this.page.length) return Promise.resolve(this.take());
    // Callers that do not await each element share the page.
    if (this.coming !== null) return this.coming.then(() => this.next());
    try {
      this.pages ??= this.open();
    } catch (error) {
      return this.throw(error);
    }
    if (this.pages.position.isDone) return this.return();
    this.coming = this.turn(this.pages);
    return this.coming;
  }

  async toArray(): Promise<T[]> {
    for (let tries = 1; ; tries += 1) {
      const isNew = this.pages === null;
      try {
        return await this.rest();
      } catch (error) {
        const isCompacted = error instanceof KvsError && error.code === 'COMPACTED';
        if (!isCompacted || !isNew || tries === TRIES) throw error;
        // The caller has seen nothing of the scan, so it may begin again at the newest revision.
        this.pages = null;
        this.coming = null;
      }
    }
  }

  private async rest(): Promise<T[]> {
    const all: T[] = [];
    const { page, at } = this;
    try {
      for (let first = await this.next(); first.done !== true; first = await this.next()) {
        all.push(first.value);
        for (; this.at < this.page.length; this.at += 1) all.push(this.page[this.at]!);
      }
    } catch (error) {
      // The caller gets none of the elements, so the cursor must not pass them.
      this.page = page;
      this.at = at;
      throw error;
    }
    return all;
  }

  return(): Promise<IteratorResult<T, undefined>> {
    this.isEnded = true;
    return Promise.resolve({ value: undefined, done: true });
  }

  throw(error: unknown): Promise<IteratorResult<T, undefined>> {
    this.isEnded = true;
    return Promise.reject(error);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }

  private take(): IteratorResult<T, undefined> {
    const value = this.page[this.at]!;
    this.at += 1;
    return { value, done: false };
  }

  /** Fetches the next page. If that fails, `coming` stays, so later calls fail in the same way. */
  private async turn(pages: Pages<T>): Promise<IteratorResult<T, undefined>> {
    const page = await pages.fetch();
    this.coming = null;
    this.isLastPage = !pages.position.hasMore;
    if (page.length === 0) return this.next();
    this.page = page;
    this.at = 0;
    return this.take();
  }
}
