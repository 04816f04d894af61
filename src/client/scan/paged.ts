import type { Revision } from '../../core/common/ordered.js';
import type { Scan } from '../api/entries.js';
import { hasCode } from '../store/retries.js';
import type { FoundKey, Pages } from '../store/store.js';

/** Runs work as one call of the handle. `open` returns the pages from the beginning. */
type RunCall = <R>(work: (open: () => Pages) => Promise<R>) => Promise<R>;

const NO_PAGE: readonly never[] = [];
/** Times that `toArray` reads a range whose revision is compacted meanwhile. */
const TRIES = 3;

/**
 * Yields the elements of pages one by one. An async generator would do the same, but costs several
 * turns of the queue of promises for each element.
 */
export class Paged<T> implements Scan<T> {
  readonly #run: RunCall;
  readonly #convert: (found: FoundKey) => T;
  readonly #firstCursor: string;
  #pages: Pages | null = null;
  /** The last page that had elements. */
  #page: readonly FoundKey[] = NO_PAGE;
  #at = 0;
  /** True if no element of the range comes after `page`. */
  #isLastPage = false;
  #isEnded = false;
  /** The call under way. One that has failed stays, so that later calls fail in the same way. */
  #coming: Promise<unknown> | null = null;

  constructor(
    run: RunCall,
    convert: (found: FoundKey) => T,
    /** The cursor with which the scan begins. */
    firstCursor: string,
  ) {
    this.#run = run;
    this.#convert = convert;
    this.#firstCursor = firstCursor;
  }

  get cursor(): string | null {
    if (this.#isLastPage && this.#at === this.#page.length) return null;
    const last = this.#page[this.#at - 1];
    return last === undefined ? this.#firstCursor : this.#pages!.position.cursorAfter(last.key);
  }

  get revision(): Revision {
    return this.#pages?.position.revision ?? 0;
  }

  next(): Promise<IteratorResult<T, undefined>> {
    if (this.#isEnded) return this.return();
    // Callers that do not await each element share the page.
    if (this.#coming !== null) return this.#coming.then(() => this.next());
    if (this.#at < this.#page.length) {
      try {
        return Promise.resolve({ value: this.#convert(this.#page[this.#at++]!), done: false });
      } catch (error) {
        return Promise.reject(error);
      }
    }
    if (this.#pages?.position.isDone === true) {
      return Promise.resolve(this.#pages).then((pages) => {
        pages.finish?.();
        return this.return();
      });
    }
    return this.#call((open) => this.#turn(open)).then(() => this.next());
  }

  toArray(): Promise<T[]> {
    if (this.#isEnded) return Promise.resolve([]);
    if (this.#coming !== null) return this.#coming.then(() => this.toArray());
    return this.#call((open) => this.#rest(open));
  }

  async return(): Promise<IteratorResult<T, undefined>> {
    const last = this.#isEnded ? undefined : this.#page[this.#at - 1];
    this.#isEnded = true;
    // The cursor has passed the lost keys before the last element.
    if (last !== undefined) this.#pages!.finish?.(last.key);
    return { value: undefined, done: true };
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  #call<R>(work: (open: () => Pages) => Promise<R>): Promise<R> {
    const coming = this.#run(work).then((result) => {
      this.#coming = null;
      return result;
    });
    this.#coming = coming;
    return coming;
  }

  async #rest(open: () => Pages): Promise<T[]> {
    const [pages, page, at, isLastPage] = [this.#pages, this.#page, this.#at, this.#isLastPage];
    for (let tries = 1; ; tries += 1) {
      const all: T[] = [];
      try {
        for (; ; await this.#turn(open)) {
          while (this.#at < this.#page.length) all.push(this.#convert(this.#page[this.#at++]!));
          if (this.#pages?.position.isDone !== true) continue;
          this.#pages.finish?.();
          return all;
        }
      } catch (error) {
        // The caller gets none of the elements, so the cursor must not pass them.
        [this.#pages, this.#page, this.#at, this.#isLastPage] = [pages, page, at, isLastPage];
        // If the caller has seen nothing of the scan, it may begin again at the newest revision.
        if (!hasCode(error, 'COMPACTED') || pages !== null || tries === TRIES) throw error;
      }
    }
  }

  async #turn(open: () => Pages): Promise<void> {
    const pages = (this.#pages ??= open());
    if (pages.position.isDone) return;
    const page = await pages.fetch();
    this.#isLastPage = !pages.position.hasMore;
    if (page.length === 0) return;
    this.#page = page;
    this.#at = 0;
  }
}
