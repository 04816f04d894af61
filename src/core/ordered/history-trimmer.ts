import { assert } from '../common/assert.js';
import type { Key } from '../common/ids.js';
import type { Operation } from '../common/operation.js';
import { answerAt, type Revision, type Space } from '../common/ordered.js';
import type { Entry, EntryWrite } from '../protocol/entry.js';
import { changesWith, Effect, summaryOf } from '../records/history-block.js';
import { STAMP_BYTES } from '../records/stored-value.js';
import type { HostWith } from '../protocol/server-context.js';
import { namespaceOf } from '../view/namespace.js';
import type { KeptSpace, OrderedLog } from './ordered-log.js';
import {
  beyondGaps,
  blockRow,
  deletedRow,
  keyOfNewest,
  packState,
  readableFrom,
  revisionOfPart,
  Row,
  type SpaceState,
  unpackFormer,
  unpackVersion,
  valueRow,
  watchableAfter,
} from './rows.js';
import type { SpaceWriter } from './space-writer.js';
import { namesOf } from './transaction-writes.js';
import type { NeededRow } from '../protocol/outbox.js';

/** Interval at which a namespace is looked at that has nothing to remove, ms. */
const LOOK_MS = 1000;
/**
 * One entry removes no further block when it removes this number of rows, or of bytes. Each replica
 * reads and removes the rows in one step, which takes about 10 ms.
 */
const ENOUGH = { rows: 512, bytes: 1024 * 1024 } as const;
/** Entries in one tick while the history is too large, because writes may outrun a single one. */
const MOST_ENTRIES = 16;
/** Fetches before one entry: as many as it removes complete blocks, twice. */
const MOST_FETCHES = 64;
/** A block is complete when its first transaction has been kept for this part of the time. */
const PART = 1 / 8;
/**
 * Holds keep at most `bytes` beyond the size of the history, and nothing from `quotaPart` of a
 * quota on. The rest of the quota takes the writes until space is freed.
 */
export const OVERDRAFT = { bytes: 4 * 1024 ** 3, quotaPart: 3 / 4 };
/** On a full disk, deletes may add this much to the history, and large deletes as much again. */
const SPARE_BYTES = 8 * 1024 * 1024;
/**
 * For `forMs` after a transaction that may use the reserve, the history lasts only `keptMs` while
 * space is short. That is long enough for watches that keep up.
 */
const GIVING_WAY = { forMs: 60_000, keptMs: 5000 } as const;
/** The effects that leave a row outside of their block. */
const ALL_ROWS = Effect.Deletes | Effect.ReplacesLarge;

/**
 * Removes blocks of the history that no read needs any more, because all of their transactions are
 * older than the oldest revision that is kept. It runs beside all reads and writes and blocks none
 * of them. The row of the last removed block stays: see `SpaceState.kept`.
 *
 * Deletes copy values into the history. So that they cannot use up a disk that is nearly full, the
 * history then grows only by `SPARE_BYTES`, and its oldest blocks give way.
 */
export class HistoryTrimmer {
  /** When to look at each namespace again. */
  private readonly nextMs = new Map<Key, number>();
  /** For each namespace, while a disk is full: its history then, and its parts since; bytes. */
  private readonly whenFull = new Map<Key, { readonly historyBytes: number; partBytes: number }>();
  /** For each namespace: the lowest revisions that were held since `sinceMs`, and just before. */
  private readonly holds = new Map<Key, { sinceMs: number; lowest: Revision; earlier: Revision }>();
  /** For each namespace: the time until which its history gives way. See `GIVING_WAY`. */
  private readonly givesWayMs = new Map<Key, number>();
  /** For each namespace, the last part that is known to have no values. */
  private readonly stripped = new Map<Key, number>();
  /** For each namespace whose next blocks were looked for on a slow disk. */
  private readonly fetches = new Map<Key, 'fetching' | 'fetched'>();
  /** Until then, reads may not have renewed the holds that they had at a former primary. */
  private knowsHoldsMs: number;

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: HostWith<'quotas'>,
  ) {
    this.knowsHoldsMs = log.commitPoint > 0 ? Infinity : 0;
  }

  /** Refuses reads before a revision from now on. The versions are removed later. */
  drop(operation: Operation, space: Space, before: Revision): Entry {
    const state = this.spaces.rows.stateOf(space, false);
    const compacted = readableFrom(state, before);
    assert(compacted > state.compacted, 'a compaction never makes history readable again');
    this.nextMs.delete(space.prefix);
    const rows = [{ key: Row.state, value: packState({ ...state, compacted }) }];
    return this.spaces.logRows(operation, space, rows, answerAt(state.revision));
  }

  /** Keeps the history after a revision despite compactions, its age and its size (R3). */
  hold({ prefix }: Space, revision: Revision): void {
    const hold = this.holds.get(prefix);
    if (hold !== undefined) hold.lowest = Math.min(hold.lowest, revision);
    else this.holds.set(prefix, { sinceMs: this.host.now, lowest: revision, earlier: Infinity });
  }

  /** Returns the lowest revision that a read holds. Holds give way when no space is left. */
  heldIn({ prefix }: Space): Revision {
    const { now, settings, quotas } = this.host;
    const hold = this.holds.get(prefix);
    if (hold !== undefined && now - hold.sinceMs >= settings.holdMs) {
      Object.assign(hold, { sinceMs: now, lowest: Infinity, earlier: hold.lowest });
    }
    const lowest = hold === undefined ? Infinity : Math.min(hold.lowest, hold.earlier);
    if (lowest === Infinity) this.holds.delete(prefix);
    if (this.log.isDiskFull || quotas.isFull(namespaceOf(prefix))) return Infinity;
    return now < this.knowsHoldsMs ? 0 : lowest;
  }

  /** Call for a write that may use the reserve, because its deletes free nothing otherwise. */
  giveWay({ prefix }: Space): void {
    this.givesWayMs.set(prefix, this.host.now + GIVING_WAY.forMs);
  }

  /** Returns the time of the oldest transaction that the history keeps now, wall-clock ms. */
  private oldestMs({ prefix, historyMs }: KeptSpace): number {
    const { now, wallMs } = this.host;
    const givesWay = now < (this.givesWayMs.get(prefix) ?? 0) && this.isSpaceShort(prefix);
    return wallMs - (givesWay ? Math.min(historyMs, GIVING_WAY.keptMs) : historyMs);
  }

  /** True well before writes are refused, so that a reader does not cause that (R2). */
  private isSpaceShort(prefix: Key): boolean {
    return (
      this.log.isDiskShort || this.host.quotas.isFull(namespaceOf(prefix), OVERDRAFT.quotaPart)
    );
  }

  /** Call only while the primary serves, because no hold can be renewed before that. */
  tick(space: KeptSpace): void {
    const { now, settings } = this.host;
    this.knowsHoldsMs = Math.min(this.knowsHoldsMs, now + settings.holdMs);
    const { isDiskFull } = this.log;
    const { rows } = this.spaces;
    if (!isDiskFull) this.whenFull.clear();
    else if (!this.whenFull.has(space.prefix)) {
      const { historyBytes } = rows.stateOf(space, false);
      this.whenFull.set(space.prefix, { historyBytes, partBytes: 0 });
    }
    const isUrgent =
      this.isSpaceShort(space.prefix) && (this.isTooLarge(space) || this.delaysSweep(space));
    if (!isUrgent && now < (this.nextMs.get(space.prefix) ?? 0)) return;
    if (this.host.store.isSlow && !this.fetches.has(space.prefix)) this.fetchBlocks(space);
    if (this.fetches.get(space.prefix) === 'fetching') return;
    this.fetches.delete(space.prefix);
    let hasMore = this.trim(space);
    for (let left = MOST_ENTRIES - 1; left > 0 && hasMore && this.isTooLarge(space); left -= 1) {
      hasMore = this.trim(space);
    }
    hasMore = this.trimPart(space) || hasMore;
    this.nextMs.set(space.prefix, hasMore ? now : now + LOOK_MS);
  }

  /** Fetches what the next `trim` may read, a block at a time, because each names the next one. */
  private fetchBlocks(space: KeptSpace): void {
    const { rows } = this.spaces;
    const state = rows.stateOf(space, false);
    const isTooLarge = this.isTooLarge(space, state);
    const read = (name: string) => rows.peekCommitted(space, name);
    const oldestMs = this.oldestMs(space);
    let [last, bytes, blocks] = [state.trimmed, 0, 0];
    const cold = (): NeededRow[] => {
      const names = [blockRow(state.block)];
      const next = rows.coldIn([space], () => {
        for (; bytes < ENOUGH.bytes && blocks < ENOUGH.rows; blocks += 1) {
          const first = beyondGaps(state, last) + 1;
          const block = read(blockRow(first));
          if (block === null) return;
          const { count, lastMs } = summaryOf(block);
          const isOld = lastMs < oldestMs;
          if (first > state.compacted && !isOld && !isTooLarge) return;
          for (const { name } of changesWith(block, Effect.Deletes)) names.push(deletedRow(name));
          last = first - 1 + count;
          bytes += block.length;
        }
      });
      return [...next, ...rows.coldIn(names, read)];
    };
    this.fetches.set(space.prefix, 'fetching');
    this.host.fetches.before(
      '',
      cold,
      () => this.fetches.set(space.prefix, 'fetched'),
      MOST_FETCHES,
    );
  }

  /** Call when a part of that size was logged. */
  onPart({ prefix }: Space, bytes: number): void {
    const whenFull = this.whenFull.get(prefix);
    if (whenFull !== undefined) whenFull.partBytes += bytes;
  }

  /** Call when the namespace was deleted. */
  forget(prefix: Key): void {
    this.nextMs.delete(prefix);
    this.whenFull.delete(prefix);
    this.holds.delete(prefix);
    this.givesWayMs.delete(prefix);
    this.stripped.delete(prefix);
    this.fetches.delete(prefix);
  }

  /** True while the sweep of the namespace must wait for the removal of its parts. */
  delaysSweep(space: Space): boolean {
    const state = this.spaces.rows.stateOf(space, false);
    return this.isSweepTooLarge(space, state) && state.parts > state.trimmedParts;
  }

  private isSweepTooLarge({ prefix }: Space, { rangeTombstone }: SpaceState): boolean {
    return rangeTombstone !== null && (this.whenFull.get(prefix)?.partBytes ?? 0) > SPARE_BYTES;
  }

  private isTooLarge(space: KeptSpace, state = this.spaces.rows.stateOf(space, false)): boolean {
    const whenFull = this.whenFull.get(space.prefix)?.historyBytes ?? Infinity;
    if (state.historyBytes > Math.min(space.historyBytes, whenFull + SPARE_BYTES)) return true;
    if (!this.isSweepTooLarge(space, state)) return false;
    // Parts leave the history in order, each with the transaction that deleted its keys.
    return state.trimmed < state.rangeTombstone!.revision;
  }

  /** Removes the oldest blocks that are not kept. Returns true if there may be more. */
  private trim(space: KeptSpace): boolean {
    const { rows } = this.spaces;
    const state = rows.stateOf(space, false);
    const { block: growing } = rows.stateOf(space, true);
    const isGrowing = rows.pendingIn(space) > 0;
    const [held, oldestMs] = [this.heldIn(space), this.oldestMs(space)];
    const removed: EntryWrite[] = [];
    const remove = (first: Revision): void => {
      if (first > 0) removed.push({ key: blockRow(first), value: null });
    };
    let next = state;
    let removedBytes = 0;
    const heldBytes = this.isSpaceShort(space.prefix) ? 0 : space.historyBytes + OVERDRAFT.bytes;
    const stays = (last: Revision, isNeeded: boolean): boolean =>
      this.isTooLarge(space, next)
        ? last > held && next.historyBytes < heldBytes
        : last > held || isNeeded;
    while (removed.length < ENOUGH.rows && removedBytes < ENOUGH.bytes) {
      const first = beyondGaps(next, next.trimmed) + 1;
      const name = blockRow(first);
      const isWhole = growing !== first || !isGrowing;
      const block = isWhole ? rows.peekCommitted(space, name) : null;
      if (block === null) break;
      const { count, lastMs } = summaryOf(block);
      const last = first - 1 + count;
      const isOld = lastMs < oldestMs;
      if (stays(last, last > next.compacted && !isOld)) break;
      remove(next.kept);
      removedBytes += block.length;
      const largeBytes = this.endOf(space, rows.committed(space, name)!, removed);
      const historyBytes = next.historyBytes - block.length - STAMP_BYTES - largeBytes;
      const compacted = Math.max(next.compacted, last);
      next = { ...next, compacted, historyBytes, trimmed: last, kept: first };
      if (next.block === first) next = { ...next, block: 0, blockBytes: 0 };
    }
    if (next.block === growing && !isGrowing && this.isLong(space, growing)) {
      next = { ...next, block: 0, blockBytes: 0 };
    }
    // Only later writes would remove this row and its parts, which a full namespace lacks (Q1).
    const isFull = !isGrowing && this.host.quotas.isFull(namespaceOf(space.prefix));
    if (next === state && state.kept > 0 && (isFull || this.keepsPartsOnFullDisk(state))) {
      remove(state.kept);
      next = { ...state, kept: 0 };
    }
    if (next === state) return false;
    removed.push({ key: Row.state, value: packState(next) });
    this.spaces.logRows(null, space, removed, answerAt(state.revision));
    return removedBytes > 0;
  }

  private keepsPartsOnFullDisk({ parts, trimmedParts }: SpaceState): boolean {
    return this.log.isDiskFull && parts > trimmedParts;
  }

  /**
   * Removes the oldest part if its transaction was removed. Returns true if there may be more. The
   * parts of the compacted transaction lose only their values, so that a watch can start with it.
   */
  private trimPart(space: Space): boolean {
    const { rows } = this.spaces;
    const state = rows.stateOf(space, false);
    const trimmedParts = state.trimmedParts + 1;
    if (trimmedParts > rows.stateOf(space, true).parts) return false;
    const name = blockRow(-trimmedParts);
    const part = rows.newest(space, name);
    const revision = part ? revisionOfPart(part) : 0;
    if (revision > state.trimmed) return false;
    if (revision > watchableAfter(state)) return this.removeValues(space, state);
    const removed: EntryWrite[] = [{ key: name, value: null }];
    if (part !== null) this.endOf(space, part, removed);
    removed.push({ key: Row.state, value: packState({ ...state, trimmedParts }) });
    this.spaces.logRows(null, space, removed, answerAt(state.revision));
    return true;
  }

  /** Removes the values of the next part of the compacted transaction. Returns false at its end. */
  private removeValues(space: Space, state: SpaceState): boolean {
    const { rows } = this.spaces;
    const number = Math.max(this.stripped.get(space.prefix) ?? 0, state.trimmedParts) + 1;
    if (number > rows.stateOf(space, true).parts) return false;
    const name = blockRow(-number);
    const part = rows.newest(space, name);
    if (part !== null && revisionOfPart(part) > state.trimmed) return false;
    this.stripped.set(space.prefix, number);
    const value = part && namesOf(part, number);
    if (part === null || value === null) return true;
    const written: EntryWrite[] = [{ key: name, value }];
    this.endOf(space, part, written, Effect.ReplacesLarge);
    this.spaces.logRows(null, space, written, answerAt(state.revision));
    return true;
  }

  /** True if the first transaction of the newest block is old, so the next one begins a block. */
  private isLong(space: KeptSpace, first: Revision): boolean {
    const { rows } = this.spaces;
    const block = first === 0 ? null : rows.peekCommitted(space, blockRow(first));
    if (block === null) return false;
    return summaryOf(block).firstMs < this.host.wallMs - space.historyMs * PART;
  }

  /**
   * Adds the rows that are not needed without the block: those of deleted keys, and large values
   * that were replaced. Returns the size of the latter.
   */
  private endOf(space: Space, block: Uint8Array, removed: EntryWrite[], wanted = ALL_ROWS): number {
    const { Deletes, ReplacesLarge } = Effect;
    const { rows } = this.spaces;
    let bytes = 0;
    for (const { effects, name, former, row } of changesWith(block, wanted)) {
      const key = keyOfNewest(name);
      if ((effects & wanted & Deletes) !== 0) {
        const { modified } = unpackVersion(key, row.subarray(STAMP_BYTES));
        const newest = rows.newest(space, deletedRow(name));
        if (newest !== null && unpackFormer(newest).revision === modified) {
          removed.push({ key: deletedRow(name), value: null });
        }
      }
      if ((effects & ReplacesLarge) === 0) continue;
      const { apartBytes, revision } = unpackFormer(former);
      removed.push({ key: valueRow(key, revision), value: null });
      bytes += apartBytes;
    }
    return bytes;
  }
}
