import type { LogId } from '../common/ids.js';
import { type Entry, EntryKind } from '../protocol/entry.js';
import { MOST_TERMS, type Term, termOf, type Terms } from '../view/terms.js';

/** The terms of a copy, which grow with its entries: see `view/terms.ts`. */
export class TermList {
  private earlier: Terms;
  private newest: { -readonly [Field in keyof Term]: Term[Field] };

  /** Without `terms`, the log is empty. */
  constructor(log: LogId, terms: Terms = [termOf(log, 0, 0)]) {
    this.earlier = terms.slice(-MOST_TERMS, -1);
    this.newest = { ...terms.at(-1)! };
  }

  /** Returns a copy, which later entries do not change. */
  get all(): Term[] {
    return [...this.earlier, this.last];
  }

  get last(): Term {
    return { ...this.newest };
  }

  add({ ballot, sequence, atMs, kind }: Entry): void {
    if (ballot !== this.newest.ballot) {
      this.earlier = this.all.slice(1 - MOST_TERMS);
      this.newest = { ...termOf(this.newest.log, ballot, sequence), beganMs: atMs };
    }
    this.newest.last = sequence;
    if (changesData(kind)) this.newest.lastWrite = sequence;
  }
}

function changesData(kind: EntryKind): boolean {
  switch (kind) {
    case EntryKind.Begin:
    case EntryKind.Digest:
    case EntryKind.End:
    case EntryKind.Forget:
    case EntryKind.Propose:
      return false;
    default:
      return true;
  }
}
