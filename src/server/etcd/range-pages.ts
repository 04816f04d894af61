// Reads a range from one revision, a page at a time.
import type { Answered } from '../../client/ordered/ordered-store.js';
import { LIMITS } from '../../core/common/limits.js';
import {
  Field,
  type KeyRange,
  type KeyVersion,
  lengthAsValue,
  lengthIn,
  only,
  type OrderedRequest,
  PLAIN_READ,
  type ReadOptions,
  type Revision,
  type Step,
} from '../../core/common/ordered.js';
import { sleep } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { EarlierWrites } from './earlier-writes.js';
import { type EtcdCall, OPERATION } from './etcd-call.js';
import { heldErrorOf } from './history-hold.js';
import { encodeKeyValues, keyValueBytes } from './key-values.js';
import type { ListPage, ListPages } from './long-answer.js';

const RETRY_MS = 50;
const NO_BYTES = new Uint8Array(0);

/**
 * Repeats a read until it is answered, refused for good, or the call is over. Each attempt has
 * more time than the last. `continues` is asked before each retry. The caller counts the answer.
 */
export async function readPatiently(
  call: EtcdCall,
  request: OrderedRequest,
  continues?: () => Promise<boolean>,
): Promise<Answered> {
  for (let timeoutMs: number = OPERATION.timeoutMs; ;) {
    try {
      const answer = await call.ask(request, { timeoutMs });
      call.store.connection.release();
      return answer;
    } catch (error) {
      if (!(error instanceof KvsError && error.retryable) || call.isLate) {
        throw request.type === 'read' && request.options.holdsHistory ? heldErrorOf(error) : error;
      }
      call.signal.throwIfAborted();
      if ((await continues?.()) === false) throw error;
    }
    timeoutMs = Math.min(2 * timeoutMs, LIMITS.timeoutMs);
    await sleep(RETRY_MS);
  }
}

/** A read of any number of pages. */
export interface LongRead {
  readonly call: EtcdCall;
  range: KeyRange;
  /** With the revision of all pages. */
  options: ReadOptions;
  /** Tag of the list in the answer. */
  readonly tag: number;
  /** Steps of its transaction that the read sees, and that revision lacks. */
  writes?: EarlierWrites;
  /** Set at its end: true if the limit has left keys out. */
  more: boolean;
}

/** Lets a read see the steps before it. `revision`: that of their transaction. */
export async function includeWrites(
  read: LongRead,
  steps: readonly Step[],
  revision: Revision,
): Promise<void> {
  const { call, range } = read;
  const { sortedKeys, ...options } = read.options;
  read.writes = await EarlierWrites.of(steps, { range, revision }, (key, keysOnly) =>
    versionAt(call, key, options.revision, keysOnly),
  );
  if (sortedKeys === undefined) return;
  // The store would count these keys without the writes, so the range ends after them instead.
  const first = { ...PLAIN_READ, revision: options.revision, limit: sortedKeys, keysOnly: true };
  let pages: RangePages | null = new RangePages({ ...read, options: first });
  while (pages !== null) {
    const { versions, rest }: Found = await pages.find(false);
    if (versions.length > 0) read.range = { ...range, end: only(versions.at(-1)!.key).end };
    pages = rest;
  }
  read.options = options;
}

interface Found {
  readonly versions: readonly KeyVersion[];
  readonly rest: RangePages | null;
}

/** The keys of a read after a version that the store has returned. */
export class RangePages implements ListPages {
  constructor(
    private readonly whole: LongRead,
    private readonly last?: KeyVersion,
    /** Number of keys that the limit still allows. */
    private readonly left = whole.options.limit || Infinity,
  ) {}

  async read(): Promise<ListPage> {
    const { options, writes } = this.whole;
    const isByNumber = options.sortBy !== undefined && options.sortBy !== Field.Value;
    if (isByNumber && !options.keysOnly && writes === undefined) {
      return new RankedPages(this.whole, await this.find(true), 0).read();
    }
    const { versions, rest } = await this.find(false);
    return { bytes: encodeKeyValues(this.whole.tag, versions), rest };
  }

  async measure(sentBytes: number): Promise<number> {
    const { whole } = this;
    const { sortBy, ...unsorted } = whole.options;
    if (sortBy !== undefined && unsorted.limit === 0) {
      // The size does not depend on the order, and each sorted page walks the whole range.
      return (await new RangePages({ ...whole, options: unsorted }).measure(0)) - sentBytes;
    }
    const withLengths = !unsorted.keysOnly;
    let bytes = 0;
    for (let found = await this.find(withLengths); ; found = await found.rest.find(withLengths)) {
      bytes += withLengths ? sizeByLengths(found.versions) : sizeOf(found.versions);
      if (found.rest === null) return bytes;
    }
  }

  /** Reads the next page. `withLengths`: see `ReadOptions`. */
  async find(withLengths: boolean): Promise<Found> {
    const { whole, last, left } = this;
    const { call, range, options, writes } = whole;
    const isMergedByValue = writes !== undefined && options.sortBy === Field.Value;
    const asked = {
      ...options,
      limit: writes !== undefined || left === Infinity ? 0 : left,
      keysOnly: (options.keysOnly || withLengths) && !isMergedByValue,
      withTotal: false,
      withLengths,
      holdsHistory: true,
      ...(last && { after: last.key }),
    };
    const { ordered, more } = await readPatiently(call, { type: 'read', range, options: asked });
    const stored = ordered.results[0]?.versions ?? [];
    if (writes === undefined) return this.after(stored, more);
    const shown = (version: KeyVersion): KeyVersion => {
      if (withLengths) return { ...version, value: lengthAsValue(version.value!.length) };
      return options.keysOnly ? { ...version, value: NO_BYTES } : version;
    };
    const merged = writes.over(stored, whole, { after: last, hasMore: more });
    const versions = merged.map((one) => (isMergedByValue || writes.has(one) ? shown(one) : one));
    // At the limit, only a further key that the writes have not deleted shows that there are more.
    whole.more = versions.length > left;
    const isEnd = whole.more || !more;
    const rest = isEnd ? null : new RangePages(whole, stored.at(-1), left - versions.length);
    return { versions: versions.slice(0, left), rest };
  }

  /** Returns the page at this position, which the store has returned. */
  after(versions: readonly KeyVersion[], hasMore: boolean): Found {
    const left = this.left - versions.length;
    if (hasMore && left > 0) {
      // Without its value, which would keep the whole page in memory.
      const last = versions.length === 0 ? this.last : { ...versions.at(-1)!, value: null };
      return { versions, rest: new RangePages(this.whole, last, left) };
    }
    this.whole.more = hasMore;
    return { versions, rest: null };
  }
}

/** Sorted keys whose values are still to be read, so that one walk of the range serves 10,000. */
class RankedPages implements ListPages {
  constructor(
    private readonly whole: LongRead,
    /** With lengths for their values. */
    private readonly ranked: Found,
    private readonly from: number,
  ) {}

  async read(): Promise<ListPage> {
    const { whole, ranked, from } = this;
    const wanted: KeyVersion[] = [];
    let bytes = 0;
    for (const version of ranked.versions.slice(from, from + LIMITS.setrWrites)) {
      bytes += version.key.length + lengthIn(version.value!);
      if (bytes > LIMITS.getrBytes) break;
      wanted.push(version);
    }
    const to = from + wanted.length;
    const rest = to < ranked.versions.length ? new RankedPages(whole, ranked, to) : ranked.rest;
    return { bytes: encodeKeyValues(whole.tag, await this.withValues(wanted)), rest };
  }

  async measure(sentBytes: number): Promise<number> {
    const own = sizeByLengths(this.ranked.versions.slice(this.from));
    return own + ((await this.ranked.rest?.measure(sentBytes + own)) ?? 0);
  }

  /** Reads the newest versions, which needs no scan, and then those that have changed since. */
  private async withValues(wanted: readonly KeyVersion[]): Promise<KeyVersion[]> {
    const { call, options } = this.whole;
    const success = wanted.map(({ key }) => ({ type: 'read', range: only(key) }) as const);
    const asked = {
      type: 'transact',
      conditions: [],
      success,
      failure: [],
      isPaged: true,
    } as const;
    const { results } = (await readPatiently(call, asked)).ordered;
    const versions: KeyVersion[] = [];
    for (const [at, { key, modified }] of wanted.entries()) {
      const [newest] = results[at]!.versions;
      const isSame = newest?.modified === modified;
      versions.push(isSame ? newest : (await versionAt(call, key, options.revision))!);
    }
    return versions;
  }
}

async function versionAt(
  call: EtcdCall,
  key: string,
  revision: number,
  keysOnly = false,
): Promise<KeyVersion | undefined> {
  const options = { ...PLAIN_READ, revision, keysOnly, holdsHistory: true };
  const { ordered } = await readPatiently(call, { type: 'read', range: only(key), options });
  return ordered.results[0]?.versions[0];
}

function sizeOf(versions: readonly KeyVersion[]): number {
  return versions.reduce((sum, version) => sum + keyValueBytes(version), 0);
}

function sizeByLengths(versions: readonly KeyVersion[]): number {
  return versions.reduce((sum, one) => sum + keyValueBytes(one, lengthIn(one.value!)), 0);
}
