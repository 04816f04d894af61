import type { Epoch, Key } from '../../../core/common/ids.js';
import { sizeOf } from '../../../core/common/operation.js';
import type { Change, KeyRange, Revision } from '../../../core/common/ordered.js';
import { meets, unionOf } from '../../../core/records/range-lists.js';
import type { MemoryShare } from '../../../transport/http2/memory.js';
import {
  eventBytesAtMost,
  type Delivery,
  eventsOf,
  FIELD_BYTES,
  type KeyEvent,
  type Selection,
} from './events.js';
import type { Ask } from './requests.js';

/** Most transactions in one response, as in etcd. */
const RESPONSE_REVISIONS = 1000;
/** No further page is read for a backlog of this size. */
export const BACKLOG_BYTES = 12 * 1024 * 1024;

/** What a watcher gets of a backlog: all its events up to a revision. */
export interface BacklogPart {
  readonly deliveries: readonly Delivery[];
  readonly bytes: number;
  readonly upTo: Revision;
  /** The transaction after `upTo`, if its events need further reads: see `LargeRevision`. */
  readonly large: Change | undefined;
}

/** Where a backlog is read, and where its memory is counted meanwhile. */
export interface BacklogSource {
  readonly ask: Ask;
  readonly memory: Pick<MemoryShare, 'add' | 'hasCapacity'>;
}

interface Entry {
  readonly key: Key;
  /** Position in the order of the history. */
  readonly place: number;
  readonly change: Change;
  readonly event: KeyEvent;
}

/** A piece of the history, for any number of watchers that are behind the shared feed. */
export class Backlog {
  /** The newest view by which the primary has answered. */
  epoch: Epoch = 0;
  /** In key order once it is read, so that a watcher costs only as much as its own events. */
  private readonly entries: Entry[] = [];
  private readonly withRanges: Change[] = [];
  private revisions = 0;
  private bytes = 0;
  private hasLarge = false;

  private constructor(public upTo: Revision) {}

  /**
   * Reads the transactions after a revision that concern the selections. None is beyond the feed,
   * so that a progress response is never older than an event. Rejects like `ask`.
   */
  static async read(
    { ask, memory }: BacklogSource,
    selections: readonly Selection[],
    after: Revision,
    feed: { readonly position: Revision },
  ): Promise<Backlog> {
    const within = unionOf(selections.map(({ range }) => range));
    const request = {
      type: 'changes',
      range: { start: within[0]!.start, end: within.at(-1)!.end },
      ...(within.length > 1 && { within }),
      waitMs: 0,
      previous: selections.some(({ wantsPrevious }) => wantsPrevious),
    } as const;
    const backlog = new Backlog(after);
    try {
      do {
        const { ordered, epoch } = await ask({ ...request, after: backlog.upTo });
        const end = Math.min(ordered.revision, feed.position);
        for (const change of ordered.changes) {
          if (change.revision <= end) memory.add(backlog.add(change));
        }
        backlog.upTo = Math.max(backlog.upTo, end);
        backlog.epoch = Math.max(backlog.epoch, epoch);
        // A page without events stops the read, so that other watchers get their turn.
        if (ordered.changes.length === 0) break;
      } while (
        backlog.upTo < feed.position &&
        backlog.wantsMore &&
        memory.hasCapacity(BACKLOG_BYTES)
      );
    } finally {
      memory.add(-backlog.bytes);
    }
    backlog.entries.sort((one, other) => compare(one.key, other.key));
    return backlog;
  }

  /** Returns the number of events and range deletes that `partOf` looks at for a range. */
  workFor(range: KeyRange): number {
    const [first, end] = this.spanOf(range);
    return end - first + this.withRanges.filter(({ deleted }) => meets(deleted!, range)).length;
  }

  /** `by`: one of the selections that were read. `after` is not before the start of that read. */
  partOf(by: Selection, after: Revision): BacklogPart {
    const own = this.entries
      .slice(...this.spanOf(by.range))
      .filter(({ change, event: { version } }) => {
        return change.revision > after && (version.value === null ? by.wantsDeletes : by.wantsPuts);
      })
      .toSorted((one, other) => one.place - other.place);
    let large = this.withRanges.find(({ revision, deleted }) => {
      return by.wantsDeletes && revision > after && meets(deleted!, by.range);
    });
    const lacking = own.find(({ event }) => by.wantsPrevious && event.previous?.value === null);
    if (lacking && lacking.change.revision < (large?.revision ?? Infinity)) large = lacking.change;
    const upTo = large === undefined ? Math.max(after, this.upTo) : large.revision - 1;

    const deliveries: Delivery[] = [];
    let [events, revisions, last] = [[] as KeyEvent[], 0, after];
    for (const { change, event } of own) {
      if (change.revision > upTo) break;
      if (change.revision > last && revisions++ === RESPONSE_REVISIONS) {
        deliveries.push({ revision: last, events, bytes: eventBytesAtMost(events) });
        [events, revisions] = [[], 1];
      }
      last = change.revision;
      events.push(by.wantsPrevious ? event : { version: event.version, previous: undefined });
    }
    if (events.length > 0)
      deliveries.push({ revision: upTo, events, bytes: eventBytesAtMost(events) });
    return { deliveries, bytes: deliveries.reduce((sum, one) => sum + one.bytes, 0), upTo, large };
  }

  private get wantsMore(): boolean {
    return !this.hasLarge && this.revisions < RESPONSE_REVISIONS && this.bytes < BACKLOG_BYTES;
  }

  /** Returns the memory that it takes. */
  private add(change: Change): number {
    const { entries } = this;
    for (const event of eventsOf(change)) {
      entries.push({ key: event.version.key, place: entries.length, change, event });
      this.hasLarge ||= event.previous?.value === null;
    }
    if (change.deleted !== undefined) this.withRanges.push(change);
    this.hasLarge ||= change.deleted !== undefined;
    const bytes = memoryOf(change);
    this.revisions += 1;
    this.bytes += bytes;
    return bytes;
  }

  /** Returns the index of the first entry of the range, and that after its last one. */
  private spanOf({ start, end }: KeyRange): [number, number] {
    return [this.indexOf(start), end === '' ? this.entries.length : this.indexOf(end)];
  }

  private indexOf(key: Key): number {
    let [low, high] = [0, this.entries.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.entries[middle]!.key < key) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

export function memoryOf({ versions, previous = [] }: Change): number {
  return sizeOf(versions) + sizeOf(previous) + FIELD_BYTES * (versions.length + previous.length);
}

function compare(one: Key, other: Key): number {
  return one < other ? -1 : one > other ? 1 : 0;
}
