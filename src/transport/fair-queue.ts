import { Turns } from '../core/common/turns.js';

/** A connection that takes turns, such as its `MemoryShare`. */
export interface Share {
  /** Its user: see `ownerOf`. */
  readonly ownerName: string;
  /** The new connections of a user share one turn, so that a flood of them delays no others. */
  readonly isNew?: boolean;
  /** True if it is new, and has sent more than one small request. */
  readonly isNewBulk?: boolean;
}

/** The entries of one connection. `user`: its owner when it began to wait. */
interface Line<T> {
  readonly share: Share;
  readonly user: string;
  readonly entries: Set<T>;
}

/** A queue in which users take turns, and within each user its connections (promise R2). */
export class FairQueue<T> {
  /** No line is empty. */
  private readonly lines = new Map<Share, Line<T>>();
  private readonly turns = new Turns<Line<T>>(({ user }) => user);

  get isEmpty(): boolean {
    return this.lines.size === 0;
  }

  /** An entry that waits already keeps its place. */
  add(share: Share, entry: T): void {
    let line = this.lines.get(share);
    if (line === undefined) {
      const user = share.isNew === true ? `${share.ownerName}\0new` : share.ownerName;
      line = { share, user, entries: new Set() };
      this.lines.set(share, line);
      this.turns.add(line);
    }
    line.entries.add(entry);
  }

  /** Returns false if the entry is not in the queue. */
  delete(share: Share, entry: T): boolean {
    const line = this.lines.get(share);
    if (line?.entries.delete(entry) !== true) return false;
    if (line.entries.size > 0) return true;
    this.lines.delete(share);
    this.turns.delete(line);
    return true;
  }

  /** Returns the connection whose turn it is. It and its user go last. */
  next(): Share | undefined {
    const line = this.turns.take();
    if (line !== undefined) this.turns.add(line);
    return line?.share;
  }

  /** Removes the oldest entry of the connection, and returns it. */
  take(share: Share | undefined): T | undefined {
    const [first] = (share && this.lines.get(share)?.entries) ?? [];
    if (first !== undefined) this.delete(share!, first);
    return first;
  }
}

/** Limits the jobs that run at once. Further ones wait in a `FairQueue`. */
export class Semaphore {
  private running = 0;
  private readonly waiting = new FairQueue<() => void>();

  constructor(private readonly most: number) {}

  /**
   * Calls `start` now or later. Returns a function that must be called once when the job finishes.
   */
  enter(share: Share, start: () => void): () => void {
    this.waiting.add(share, start);
    this.startNext();
    return () => {
      if (!this.waiting.delete(share, start)) this.running -= 1;
      this.startNext();
    };
  }

  private startNext(): void {
    const { waiting } = this;
    if (this.running >= this.most || waiting.isEmpty) return;
    this.running += 1;
    waiting.take(waiting.next())!();
  }
}
