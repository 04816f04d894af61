/** Least number of places; a power of two. */
const LEAST = 16;
/** Largest number of places. Keys that are further apart than this go into `far`. */
const MOST = 2 ** 16;
/** Larger keys go into `far`, because a number above 2⁵³ cannot be counted up by one. */
const LARGEST = 2 ** 52;

/**
 * Map for numbers of one counter that are added in ascending order and removed soon, such as those
 * of open requests. The last bits of a key give its place, so a new key needs no hash, no chain and
 * no growth. The few keys that are too far from the others are kept in a `Map`. Do not use it for
 * numbers with gaps or of several counters, because the gaps take places, too. A plain `Map` would
 * delay the garbage collection of removed values: see `PreparedKeys`.
 */
export class WindowMap<T> {
  /** The key at a place is the one in `first … first + places.length - 1` with its last bits. */
  private places: (T | undefined)[] = newPlaces(LEAST);
  private first = 0;
  /** Values in `places`. */
  private count = 0;
  private readonly far = new Map<number, T>();

  get size(): number {
    return this.count + this.far.size;
  }

  get(key: number): T | undefined {
    if (key >= this.first && key - this.first < this.places.length) {
      const found = this.places[placeOf(key, this.places.length)];
      if (found !== undefined) return found;
    }
    return this.far.size === 0 ? undefined : this.far.get(key);
  }

  set(key: number, value: T): void {
    if (this.far.size > 0 && this.far.has(key)) this.far.set(key, value);
    else if (this.reach(key)) {
      const place = placeOf(key, this.places.length);
      if (this.places[place] === undefined) this.count += 1;
      this.places[place] = value;
    } else this.far.set(key, value);
  }

  delete(key: number): void {
    if (key >= this.first && key - this.first < this.places.length) {
      const place = placeOf(key, this.places.length);
      if (this.places[place] !== undefined) {
        this.places[place] = undefined;
        this.count -= 1;
        return;
      }
    }
    if (this.far.size > 0) this.far.delete(key);
  }

  clear(): void {
    this.places = newPlaces(LEAST);
    this.count = 0;
    this.far.clear();
  }

  /** Entries by key; those in `far` come last. */
  *entries(): Generator<readonly [key: number, value: T]> {
    const { places, first } = this;
    for (let key = first; key < first + places.length; key += 1) {
      const value = places[placeOf(key, places.length)];
      if (value !== undefined) yield [key, value];
    }
    yield* this.far;
  }

  /** Makes sure that the key has a place. Returns false if it must go into `far`. */
  private reach(key: number): boolean {
    if (key > LARGEST) return false;
    if (this.count === 0) this.first = key;
    if (key < this.first) return this.reachBack(key);
    const { places } = this;
    while (key - this.first >= places.length) {
      // Skips places whose values were deleted.
      if (places[placeOf(this.first, places.length)] !== undefined)
        return this.grow(this.first, key);
      this.first += 1;
    }
    return true;
  }

  private reachBack(key: number): boolean {
    let last = this.first + this.places.length - 1;
    while (this.places[placeOf(last, this.places.length)] === undefined) last -= 1;
    if (last - key >= this.places.length) return this.grow(key, last);
    this.first = key;
    return true;
  }

  /** Makes room for the keys from `first` to `last`; false if they are too far apart. */
  private grow(first: number, last: number): boolean {
    let length = this.places.length * 2;
    while (last - first >= length) length *= 2;
    if (length > MOST) return false;
    const places: (T | undefined)[] = newPlaces(length);
    const held = this.places;
    for (let key = this.first; key < this.first + held.length; key += 1) {
      places[placeOf(key, length)] = held[placeOf(key, held.length)];
    }
    this.places = places;
    this.first = first;
    return true;
  }
}

export function newPlaces(length: number): undefined[] {
  return Array.from({ length }, () => undefined);
}

/** The bits of a number beyond 2³² do not count here. */
function placeOf(key: number, length: number): number {
  return key & (length - 1);
}
