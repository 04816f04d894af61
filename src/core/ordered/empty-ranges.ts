import type { KeyRange, Space } from '../common/ordered.js';
import { bytesOfRanges, NO_RANGES, type RangeList, unionOf } from '../records/range-lists.js';
import type { ReadReach } from './rows.js';
import type { Need } from './select.js';

/** Walks whose progress is remembered. */
const MOST_WALKS = 16;
/** Most bytes of the ranges of one walk. */
const WALK_BYTES = 3 * 1024 * 1024;
/** Deleted keys that an attempt passes before later ones wait for it. */
const SLOW_ROWS = 256;

/** A walk at a committed revision. */
export interface Walk extends ReadReach, Pick<Need, 'range' | 'revision'> {
  readonly space: Space;
}

/** One attempt of a walk, and the parts of its range that have only deleted keys. */
export class Attempt {
  /** The attempts that begin when this one has ended. */
  readonly waiting: (() => void)[] = [];
  private readonly found: KeyRange[] = [];
  private bytes: number;
  private passedRows = 0;

  /** `known`: the parts that earlier attempts have found. */
  constructor(
    readonly walk: Walk,
    readonly known: RangeList,
    private readonly onSlow: (attempt: Attempt) => void,
  ) {
    this.bytes = bytesOfRanges(known);
  }

  get all(): RangeList {
    return unionOf([...this.known, ...this.found]);
  }

  /** Call for each deleted key. */
  onPassed(): void {
    this.passedRows += 1;
    if (this.passedRows === SLOW_ROWS) this.onSlow(this);
  }

  add(range: KeyRange): void {
    this.bytes += bytesOfRanges([range]);
    if (this.bytes <= WALK_BYTES) this.found.push(range);
  }
}

/**
 * Lets the attempts of a walk pass each deleted key once, so that it finishes however many there
 * are (R3). A client sends a slow read again before its timeout, so the attempts also take turns.
 */
export class EmptyRanges {
  /** By `nameOf`, the oldest first. */
  private readonly known = new Map<string, RangeList>();
  private readonly leading = new Map<string, Attempt>();
  private readonly lead = (attempt: Attempt): void => {
    this.leading.getOrInsert(nameOf(attempt.walk), attempt);
  };

  /** Returns null if another attempt passes deleted keys. `again` is called when that has ended. */
  begin(walk: Walk, again: () => void): Attempt | null {
    const name = this.known.size + this.leading.size === 0 ? '' : nameOf(walk);
    const leader = this.leading.get(name);
    leader?.waiting.push(again);
    if (leader !== undefined) return null;
    const attempt = new Attempt(walk, this.known.get(name) ?? NO_RANGES, this.lead);
    if (attempt.known.length > 0) this.lead(attempt);
    return attempt;
  }

  /** `isKept`: later attempts skip the parts that this one has found. */
  end(attempt: Attempt, isKept: boolean): void {
    const { known, leading } = this;
    const name = leading.size === 0 ? '' : nameOf(attempt.walk);
    if (leading.get(name) !== attempt) return;
    leading.delete(name);
    if (!isKept) return;
    if (!known.delete(name) && known.size === MOST_WALKS) known.delete(known.keys().next().value!);
    known.set(name, attempt.all);
  }

  forget(): void {
    this.known.clear();
    this.leading.clear();
  }
}

function nameOf({ space, revision, range: { start, end }, isForNames = false }: Walk): string {
  return `${space.prefix}${revision} ${isForNames} ${start.length} ${start}${end}`;
}
