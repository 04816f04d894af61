import { deletedKeysOf } from '../../../client/ordered/deleted-keys.js';
import type { Key } from '../../../core/common/ids.js';
import {
  type Change,
  type KeyVersion,
  only,
  PLAIN_READ,
  type Revision,
} from '../../../core/common/ordered.js';
import type { MemoryShare } from '../../../transport/http2/memory.js';
import type { Event } from '../../../wire/gen/etcd/mvcc.js';
import { ERRORS } from '../errors.js';
import { bytesOf, eventsOf, FIELD_BYTES, selected, type Selection } from './events.js';
import { type Ask, isRefusal } from './requests.js';

/** Most transactions in one response, as in etcd. */
const RESPONSE_REVISIONS = 1000;
/** No further page is read for a response of this size. */
const RESPONSE_BYTES = 12 * 1024 * 1024;

/** A page of deleted keys takes turns with the sweep, and a late one is read again in vain. */
const PAGE_ATTEMPT = { timeoutMs: 10_000 } as const;

/** All selected events up to a revision that are not in an earlier batch. */
export interface BacklogBatch {
  readonly revision: Revision;
  readonly events: Event[];
  /** Further changes of the only transaction, which has deleted ranges of any size. */
  readonly rest?: AsyncIterable<Change>;
}

/** One read of the history, for a watcher that is behind the shared feed. */
export class Backlog {
  /** One for each transaction with selected events. */
  private readonly found: BacklogBatch[] = [];
  /** Memory that is counted for them. */
  private bytes = 0;

  constructor(
    /** Reads with the identity of the watcher's user. */
    private readonly ask: Ask,
    private readonly memory: Pick<MemoryShare, 'add' | 'hasRoom'>,
    private readonly selection: Selection,
  ) {}

  /**
   * Returns the next batches, of which the last may have no events. None is beyond the feed, so
   * that a progress response is never older than an event. Rejects with `COMPACTED`, `NOT_ALLOWED`,
   * or `ERRORS.tooManyRequests` if the replaced values of one transaction do not fit into memory.
   */
  async read(after: Revision, feed: { readonly position: Revision }): Promise<BacklogBatch[]> {
    const { range, wantsPrevious: previous } = this.selection;
    const request = { type: 'changes', range, waitMs: 0, previous } as const;
    let upTo = after;
    try {
      do {
        const { ordered } = await this.ask({ ...request, after: upTo });
        let end = Math.min(ordered.revision, feed.position);
        for (const change of ordered.changes) {
          if (change.revision > end) break;
          const part = selected(change, this.selection);
          const isWhole = part.previous?.every(({ value }) => value !== null) ?? true;
          // A transaction that needs further reads comes alone, because it may be of any size.
          const isAlone = !isWhole || part.deleted !== undefined;
          if (isAlone && this.found.length > 0) return this.batchesUpTo(change.revision - 1);
          const listed = isWhole ? part : await this.completed(part);
          if (part.deleted !== undefined) {
            // With all listed keys, because a filter may have left out puts in these ranges.
            const rest = deletedKeysOf({ ...change, deleted: part.deleted }, previous, (read) =>
              this.ask(read, PAGE_ATTEMPT),
            );
            return [{ revision: change.revision, events: eventsOf(listed), rest }];
          }
          this.add(listed);
          if (!isWhole) end = change.revision;
        }
        upTo = Math.max(upTo, end);
      } while (upTo < feed.position && this.wantsMore);
      return this.batchesUpTo(upTo);
    } finally {
      this.count(-this.bytes);
    }
  }

  private get wantsMore(): boolean {
    const { found, bytes, memory } = this;
    // Without events the read ends, so that the other watchers of the stream get their turn.
    if (found.length === 0 || found.length >= RESPONSE_REVISIONS) return false;
    return bytes < RESPONSE_BYTES && memory.hasRoom(RESPONSE_BYTES);
  }

  private add(part: Change): void {
    if (part.versions.length === 0) return;
    const events = eventsOf(part);
    this.found.push({ revision: part.revision, events });
    this.count(bytesOf(events));
  }

  private count(bytes: number): void {
    this.bytes += bytes;
    this.memory.add(bytes);
  }

  /** Reads the replaced values that the answer lacks. Leaves out those that are compacted. */
  private async completed(part: Change): Promise<Change> {
    const previous: KeyVersion[] = [];
    const before = this.bytes;
    try {
      for (const version of part.previous!) {
        const whole =
          version.value === null ? await this.at(version.key, part.revision - 1) : version;
        if (whole === undefined) continue;
        previous.push(whole);
        this.count(FIELD_BYTES + whole.value!.length);
        // The response needs as much again.
        if (!this.memory.hasRoom(this.bytes)) throw ERRORS.tooManyRequests;
      }
    } catch (error) {
      if (!isRefusal(error, 'COMPACTED')) throw error;
    }
    this.count(before - this.bytes);
    return { ...part, previous };
  }

  private async at(key: Key, revision: Revision): Promise<KeyVersion | undefined> {
    const options = { ...PLAIN_READ, revision };
    const { ordered } = await this.ask({ type: 'read', range: only(key), options });
    return ordered.results[0]?.versions[0];
  }

  private batchesUpTo(upTo: Revision): BacklogBatch[] {
    const batches: BacklogBatch[] = [];
    for (let at = 0; at === 0 || at < this.found.length; at += RESPONSE_REVISIONS) {
      const some = this.found.slice(at, at + RESPONSE_REVISIONS);
      const isLast = at + RESPONSE_REVISIONS >= this.found.length;
      const events = some.flatMap((one) => one.events);
      batches.push({ revision: isLast ? upTo : some.at(-1)!.revision, events });
    }
    return batches;
  }
}
