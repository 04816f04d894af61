import type { Space } from '../common/ordered.js';
import type { Key } from '../common/ids.js';
import type { ServerContext } from '../protocol/server-context.js';

/** A reservation ends after this time if its holder vanished, ms. */
const HELD_MS = 5000;

interface Reservation {
  readonly holder: number;
  readonly untilMs: number;
}

/**
 * Returns the key under which transactions with ranges wait for a reservation. Other writes wait
 * under the prefix and go first, because each of these transactions may take a reservation.
 */
export function rangeQueueOf({ prefix }: Space): Key {
  return `${prefix}\0`;
}

/**
 * Namespaces whose writes wait while one operation reads ranges. They only avoid repeated work: the
 * holder checks before it writes that no other transaction was logged since it read.
 */
export class Reservations {
  private readonly held = new Map<Key, Reservation>();

  constructor(private readonly host: Pick<ServerContext, 'now' | 'isOpen'>) {}

  /**
   * True when the holder may write to the namespace. `holder`: number of a request; below 0 for the
   * server's own work; 0: any other one.
   */
  isFreeFor({ prefix }: Space, holder: number): boolean {
    const held = this.held.get(prefix);
    return held === undefined || held.holder === holder || !this.isValid(held);
  }

  /** A holder may be refused while it waits, for example because it lost its permission. */
  private isValid({ holder, untilMs }: Reservation): boolean {
    return this.host.now < untilMs && (holder < 0 || this.host.isOpen(holder));
  }

  /** Returns false if another operation has reserved the namespace. */
  take(space: Space, holder: number): boolean {
    if (!this.isFreeFor(space, holder)) return false;
    this.held.set(space.prefix, { holder, untilMs: this.host.now + HELD_MS });
    return true;
  }

  /** Returns false if the holder has no reservation. */
  end({ prefix }: Space, holder: number): boolean {
    return this.held.get(prefix)?.holder === holder && this.held.delete(prefix);
  }

  clear(): void {
    this.held.clear();
  }
}
