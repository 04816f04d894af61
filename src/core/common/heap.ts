/** A priority queue, as a binary heap. Adding entries in ascending order takes constant time. */
export class Heap<T> {
  private readonly entries: T[] = [];

  constructor(private readonly isBefore: (one: T, other: T) => boolean) {}

  /** The entry that is before all others. */
  get first(): T | undefined {
    return this.entries[0];
  }

  add(entry: T): void {
    const { entries, isBefore } = this;
    let at = entries.length;
    for (; at > 0 && isBefore(entry, entries[(at - 1) >> 1]!); at = (at - 1) >> 1) {
      entries[at] = entries[(at - 1) >> 1]!;
    }
    entries[at] = entry;
  }

  removeFirst(): void {
    const { entries, isBefore } = this;
    const last = entries.pop()!;
    if (entries.length === 0) return;
    let at = 0;
    for (let child = 1; child < entries.length; at = child, child = 2 * at + 1) {
      if (child + 1 < entries.length && isBefore(entries[child + 1]!, entries[child]!)) child += 1;
      if (isBefore(last, entries[child]!)) break;
      entries[at] = entries[child]!;
    }
    entries[at] = last;
  }
}
