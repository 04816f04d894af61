/**
 * A queue in which users take turns, so that the entries of one user do not delay those of others
 * (R2). The entries of each user keep their order.
 */
export class Turns<T> {
  /** The user whose turn it is comes first. No set is empty. */
  private readonly byUser = new Map<string, Set<T>>();

  constructor(private readonly userOf: (entry: T) => string) {}

  get isEmpty(): boolean {
    return this.byUser.size === 0;
  }

  add(entry: T): void {
    const user = this.userOf(entry);
    const own = this.byUser.get(user);
    if (own === undefined) this.byUser.set(user, new Set([entry]));
    else own.add(entry);
  }

  /** Returns false if the entry is not in the queue. */
  delete(entry: T): boolean {
    const user = this.userOf(entry);
    const own = this.byUser.get(user);
    if (own?.delete(entry) !== true) return false;
    if (own.size === 0) this.byUser.delete(user);
    return true;
  }

  /** Returns the oldest entry of the next user that `mayGo`, and finishes that user's turn. */
  next(mayGo: (user: string) => boolean = always): T | undefined {
    for (const [user, own] of this.byUser) {
      if (!mayGo(user)) continue;
      this.byUser.delete(user);
      this.byUser.set(user, own);
      const [first] = own;
      return first;
    }
    return undefined;
  }

  /** Like `next`, and removes the entry. */
  take(mayGo?: (user: string) => boolean): T | undefined {
    const entry = this.next(mayGo);
    if (entry !== undefined) this.delete(entry);
    return entry;
  }

  clear(): void {
    this.byUser.clear();
  }

  *[Symbol.iterator](): Iterator<T> {
    for (const own of this.byUser.values()) yield* own;
  }
}

function always(): boolean {
  return true;
}
