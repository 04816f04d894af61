import { violated } from '../common/assert.js';
import { type Entry, entryBytes } from '../protocol/entry.js';
import type { Sequence } from '../common/ids.js';
import { newPlaces } from '../common/window-map.js';

/** Minimum number of places. Every number of places is a power of two. */
const LEAST = 4;
/** A larger array is released when the last entry is taken out. */
const KEPT = 1024;

/**
 * The tail of one log that is not known to be committed: contiguous entries with sequences `base +
 * 1 … last`. (PacificA §2.3 calls it the prepared list beyond the commit point.) The low bits of an
 * entry's sequence give its place, so a steady stream of writes allocates no memory.
 */
export class PreparedEntries {
  private places: (Entry | undefined)[] = newPlaces(LEAST);
  private baseSequence: Sequence;
  private lastSequence: Sequence;

  constructor(base: Sequence) {
    this.baseSequence = base;
    this.lastSequence = base;
  }

  /** Sequence before the first entry: the commit point. */
  get base(): Sequence {
    return this.baseSequence;
  }

  get last(): Sequence {
    return this.lastSequence;
  }

  get(sequence: Sequence): Entry | undefined {
    if (sequence <= this.baseSequence || sequence > this.lastSequence) return undefined;
    return this.places[this.placeOf(sequence)];
  }

  append(entry: Entry): void {
    if (entry.sequence !== this.lastSequence + 1) violated('a log has no gaps');
    if (this.lastSequence - this.baseSequence === this.places.length) this.grow();
    this.lastSequence = entry.sequence;
    this.places[this.placeOf(entry.sequence)] = entry;
  }

  /** Entries `from … to`, both within the list. */
  range(from: Sequence, to: Sequence): Entry[] {
    const entries: Entry[] = [];
    for (let at = from; at <= to; at += 1) entries.push(this.places[this.placeOf(at)]!);
    return entries;
  }

  /** Entries from `from` on: at least one, at most `entries`, about `bytes` of keys and values. */
  portion(from: Sequence, entries: number, bytes: number): Entry[] {
    let to = from;
    let size = entryBytes(this.get(from)!);
    while (to < this.last && to - from + 1 < entries && size < bytes) {
      to += 1;
      size += entryBytes(this.get(to)!);
    }
    return this.range(from, to);
  }

  /** Drops the entries after `sequence`. */
  cutAfter(sequence: Sequence): void {
    while (this.lastSequence > Math.max(sequence, this.baseSequence)) {
      this.places[this.placeOf(this.lastSequence)] = undefined;
      this.lastSequence -= 1;
    }
  }

  /** Removes and returns the first entry, because it is committed. */
  shift(): Entry {
    const place = this.placeOf(this.baseSequence + 1);
    const entry = this.places[place];
    if (entry === undefined) violated('only logged entries are committed');
    this.places[place] = undefined;
    this.baseSequence += 1;
    if (this.baseSequence === this.lastSequence && this.places.length > KEPT) {
      this.places = newPlaces(LEAST);
    }
    return entry;
  }

  reset(base: Sequence): void {
    this.places = newPlaces(LEAST);
    this.baseSequence = base;
    this.lastSequence = base;
  }

  private grow(): void {
    const entries = this.range(this.baseSequence + 1, this.lastSequence);
    this.places = newPlaces(this.places.length * 2);
    for (const entry of entries) this.places[this.placeOf(entry.sequence)] = entry;
  }

  /** `&` uses only the low 32 bits of a sequence, which is enough here. */
  private placeOf(sequence: Sequence): number {
    return sequence & (this.places.length - 1);
  }
}
