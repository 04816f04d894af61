import type { Buffer } from 'node:buffer';

import { deletedKeysOf } from '../../../client/ordered/deleted-keys.js';
import type { Answered } from '../../../client/ordered/ordered-store.js';
import { LIMITS } from '../../../core/common/limits.js';
import {
  type Change,
  lengthIn,
  only,
  type OrderedRequest,
  PLAIN_READ,
} from '../../../core/common/ordered.js';
import { covers, NO_RANGES } from '../../../core/records/range-lists.js';
import type { HistoryHold } from '../history-hold.js';
import { BACKLOG_BYTES, type BacklogSource } from './backlog.js';
import {
  eventBytesAtMost,
  encodedBytesOf,
  encodeEvents,
  eventsOf,
  type KeyEvent,
  nameOf,
  selected,
  type Selection,
} from './events.js';
import { isRefusal } from './requests.js';

/** Bounds of the events that are held as a list. A page of deleted keys has 1,024, too. */
const FEW_EVENTS = 1024;
const FEW_BYTES = 256 * 1024;
/** A page of deleted keys takes turns with the sweep, and a late one is read again in vain. */
const PAGE_ATTEMPT = { timeoutMs: 10_000 } as const;

/** Stands for values of which only the length matters. Its memory is never touched. */
const FILLER = new Uint8Array(LIMITS.valueBytes);

type Read = Extract<OrderedRequest, { type: 'read' }>;
type AskRead = (read: Read) => Promise<Pick<Answered, 'ordered' | 'more'>>;

/** The result of the first pass over the events. */
export interface Measured {
  /** Size of the encoded events. */
  readonly bytes: number;
  /** The encoded events; null if they are too large to keep, and must be read again. */
  readonly parts: readonly Buffer[] | null;
}

/** A first pass that streams of one user share. Its parts count for the stream that began it. */
interface Pass {
  readonly result: Promise<Measured>;
  readonly memory: BacklogSource['memory'];
  holders: number;
}

/** By transaction, then by user and selection. */
const passes = new WeakMap<Change, Map<string, Pass>>();

/**
 * The selected events of a transaction that its `Change` does not have in full: it has deleted
 * ranges, or replaced more than an answer holds. They may have any size, and are read in pages, in
 * the name of the user. All methods reject like `ask`.
 */
export class LargeRevision {
  /** Keeps the revision before it while its events are sent. */
  hold: HistoryHold | null = null;

  constructor(
    private readonly source: BacklogSource & { readonly user: string },
    readonly change: Change,
    private selection: Selection,
  ) {}

  /** Returns all events, or null if there are too many to hold. Call it first. */
  async few(): Promise<KeyEvent[] | null> {
    let events: KeyEvent[] = [];
    try {
      for await (const page of this.read(this.ask)) {
        events = events.concat(page);
        if (events.length >= FEW_EVENTS || eventBytesAtMost(events) > FEW_BYTES) return null;
      }
      return events;
    } catch (error) {
      if (!this.selection.wantsPrevious || !isRefusal(error, 'COMPACTED')) throw error;
      // As in etcd, the events of the compacted revision itself have no replaced versions.
      this.selection = { ...this.selection, wantsPrevious: false };
      return this.few();
    }
  }

  /** Calls `use` with the size of the events. Their encoding is kept until it resolves. */
  async withSize(use: (measured: Measured) => Promise<void>): Promise<void> {
    const { user, memory } = this.source;
    const name = `${user.length} ${user}${nameOf(this.selection)}`;
    const known = passes.getOrInsertComputed(this.change, () => new Map());
    for (;;) {
      const isOwn = !known.has(name);
      const pass = known.get(name) ?? { result: this.measure(), memory, holders: 0 };
      known.set(name, pass);
      pass.holders += 1;
      let measured: Measured;
      try {
        measured = await pass.result;
      } catch (error) {
        if (known.get(name) === pass) known.delete(name);
        // The stream that began the pass may have closed.
        if (isOwn) throw error;
        continue;
      }
      return use(measured).finally(() => {
        pass.holders -= 1;
        if (pass.holders > 0) return;
        known.delete(name);
        if (measured.parts !== null) pass.memory.add(-measured.bytes);
      });
    }
  }

  /** Yields the events in order. A page counts as memory until the next one is requested. */
  async *pages(): AsyncGenerator<readonly KeyEvent[], void> {
    const { memory } = this.source;
    for await (const events of this.read(this.askHolding)) {
      const bytes = eventBytesAtMost(events);
      memory.add(bytes);
      this.hold?.awaitClient();
      try {
        yield events;
      } finally {
        memory.add(-bytes);
      }
    }
  }

  private readonly ask: AskRead = (read) => this.source.ask(read, PAGE_ATTEMPT);

  /** Delays a compaction, because a response that has begun cannot be taken back. */
  private readonly askHolding: AskRead = (read) =>
    this.ask({ ...read, options: { ...read.options, holdsHistory: true } });

  /** Like `askHolding`, but the values are not read, and have only the right length. */
  private readonly askLengths: AskRead = async (read) => {
    if (read.options.keysOnly) return this.askHolding(read);
    const options = { ...read.options, keysOnly: true, withLengths: true };
    const { ordered, more } = await this.askHolding({ ...read, options });
    const versions = (ordered.results[0]?.versions ?? []).map((version) => {
      return { ...version, value: FILLER.subarray(0, lengthIn(version.value!)) };
    });
    return { ordered: { ...ordered, results: [{ versions, count: versions.length }] }, more };
  };

  private async measure(): Promise<Measured> {
    const kept = await this.encoded();
    if (kept !== null) return kept;
    let bytes = 0;
    for await (const events of this.read(this.askLengths)) bytes += encodedBytesOf(events);
    return { bytes, parts: null };
  }

  /** Returns the encoded events, which then count as memory; null if they are too large to keep. */
  private async encoded(): Promise<Measured | null> {
    const { memory } = this.source;
    const parts: Buffer[] = [];
    let bytes = 0;
    try {
      for await (const events of this.read(this.askHolding)) {
        const more = encodedBytesOf(events);
        if (bytes + more > BACKLOG_BYTES || !memory.hasCapacity(BACKLOG_BYTES)) return null;
        parts.push(encodeEvents(events));
        bytes += more;
        memory.add(more);
      }
    } finally {
      memory.add(-bytes);
    }
    memory.add(bytes);
    return { bytes, parts };
  }

  /** Yields the events in order, and no empty list. */
  private async *read(ask: AskRead): AsyncGenerator<KeyEvent[], void> {
    for await (const page of this.incompletePages(ask)) yield* this.completed(page, ask);
  }

  /** Yields the listed events, and then those of the deleted ranges in key order. */
  private async *incompletePages(ask: AskRead): AsyncGenerator<readonly KeyEvent[], void> {
    const { change, selection } = this;
    const part = selected(change, selection);
    const { deleted = NO_RANGES } = part;
    const isOfRange = ({ version }: KeyEvent): boolean =>
      version.value === null && covers(deleted, version.key);
    const listed = eventsOf(part);
    yield listed.filter((event) => !isOfRange(event));
    let rest = listed.filter(isOfRange).toSorted(byKey);
    if (deleted.length === 0) return;
    // With all listed keys, because a filter may have left out puts in these ranges.
    const pages = deletedKeysOf({ ...change, deleted }, selection.wantsPrevious, (read) =>
      ask(read as Read),
    );
    for await (const page of pages) {
      const events = eventsOf(page);
      const before = rest.filter((event) => byKey(event, events.at(-1)!) < 0);
      rest = rest.slice(before.length);
      yield before.length === 0 ? events : events.concat(before).toSorted(byKey);
    }
    yield rest;
  }

  /** Reads the replaced values that the events lack. Yields no empty list. */
  private async *completed(
    page: readonly KeyEvent[],
    ask: AskRead,
  ): AsyncGenerator<KeyEvent[], void> {
    let [events, readBytes] = [[] as KeyEvent[], 0];
    for (const event of page) {
      const whole = event.previous?.value === null ? await this.withPrevious(event, ask) : event;
      events.push(whole);
      if (whole !== event) readBytes += eventBytesAtMost([whole]);
      if (readBytes <= FEW_BYTES) continue;
      yield events;
      [events, readBytes] = [[], 0];
    }
    if (events.length > 0) yield events;
  }

  private async withPrevious({ version }: KeyEvent, ask: AskRead): Promise<KeyEvent> {
    const options = { ...PLAIN_READ, revision: this.change.revision - 1 };
    const { ordered } = await ask({ type: 'read', range: only(version.key), options });
    return { version, previous: ordered.results[0]?.versions[0] };
  }
}

function byKey(one: KeyEvent, other: KeyEvent): number {
  return one.version.key < other.version.key ? -1 : 1;
}
