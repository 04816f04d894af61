/** Removed places at the front of the arrays before the arrays are compacted. */
const SLACK = 64;

/**
 * Map for numbers that are added in ascending order and removed from the lowest on, such as those
 * of one client's requests, with any gaps between them. Adding the next number and removing the
 * lowest one need no search, no hash and no new memory.
 */
export class OrderedByNumber<T> {
  /** Ascending from `head` on. */
  private numbers: number[] = [];
  private values: (T | undefined)[] = [];
  private head = 0;
  /** Sum of the weights of the values. */
  weight = 0;

  constructor(private readonly weightOf: (value: T) => number = () => 1) {}

  get size(): number {
    return this.numbers.length - this.head;
  }

  get(number: number): T | undefined {
    const at = this.placeOf(number);
    return this.numbers[at] === number ? this.values[at] : undefined;
  }

  /** Adds a value. A number that has a value keeps it. */
  add(number: number, value: T): void {
    const at = this.placeOf(number);
    if (at === this.numbers.length) {
      this.numbers.push(number);
      this.values.push(value);
    } else if (this.numbers[at] !== number) {
      this.numbers.splice(at, 0, number);
      this.values.splice(at, 0, value);
    } else return;
    this.weight += this.weightOf(value);
  }

  delete(number: number): void {
    const at = this.placeOf(number);
    if (this.numbers[at] !== number) return;
    if (at === this.head) this.dropFirst();
    else {
      this.weight -= this.weightOf(this.values[at]!);
      this.numbers.splice(at, 1);
      this.values.splice(at, 1);
    }
  }

  /** Drops all lower numbers. */
  deleteBelow(number: number): void {
    while (this.head < this.numbers.length && this.numbers[this.head]! < number) this.dropFirst();
  }

  /** Keeps the highest numbers, up to this weight. Returns the one from which on they are kept. */
  keepLast(weight: number): number {
    const end = this.size === 0 ? 0 : this.numbers.at(-1)! + 1;
    while (this.weight > weight) this.dropFirst();
    return this.numbers[this.head] ?? end;
  }

  /** All entries, in ascending order of their numbers. */
  entries(): (readonly [number: number, value: T])[] {
    return this.numbers
      .slice(this.head)
      .map((number, index) => [number, this.values[this.head + index]!] as const);
  }

  private dropFirst(): void {
    this.weight -= this.weightOf(this.values[this.head]!);
    this.values[this.head] = undefined;
    this.head += 1;
    if (this.head > SLACK && this.head * 2 > this.numbers.length) {
      this.numbers = this.numbers.slice(this.head);
      this.values = this.values.slice(this.head);
      this.head = 0;
    }
  }

  /** Index of the number, or the index at which it belongs. */
  private placeOf(number: number): number {
    const { numbers } = this;
    let low = this.head;
    let high = numbers.length;
    if (low === high || number > numbers[high - 1]!) return high;
    if (number <= numbers[low]!) return low;
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (numbers[middle]! < number) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
