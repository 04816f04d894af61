import { Code } from '../common/codes.js';
import type { Key, LogId } from '../common/ids.js';
import { keysOf, type Operation } from '../common/operation.js';
import { OperationKind } from '../common/operation-kinds.js';
import { rangeOfStep, stepsIn } from '../common/ordered.js';
import type { HostWith } from '../protocol/server-context.js';
import { PROCEED, refuse, type Verdict, wait } from '../protocol/verdict.js';
import { KeyQueues, type Waiter } from '../transactions/key-queues.js';
import { mayChange } from '../view/access.js';
import { TURN_MS } from './update-turns.js';

/** Memory of the reservations in a log. Further reads reserve nothing. */
const MOST_BYTES = 4 * 1024 * 1024;
/** Memory of a reserved key beside its text. */
const KEY_BYTES = 128;
/** Longest wait of the get of one key, and the time that every read keeps for itself. */
const SHORT_MS = 2 * TURN_MS;
const WHY = 'the update is queued behind an older update of one of its keys';

/** `sinceMs` is the ticket. */
interface Reservation extends Waiter {
  readonly bytes: number;
  untilMs: number;
}

/**
 * Lets contending updates of several keys read them in the order of their age, so that none of them
 * starves. An update has a *ticket*, the time at which it began. After a conflict it reserves its
 * keys, and the reads of younger updates wait. All logs have the same order, so no cycle of waits
 * exists (wound-wait: Rosenkrantz, Stearns and Lewis, 1978).
 *
 * The client ends its reservation when the update is over. It also expires `TURN_MS` after the last
 * read. As with `UpdateTurns`, writes and other reads never wait, and safety does not depend on it.
 */
export class UpdateReservations {
  private readonly byTicket = new Map<number, Reservation>();
  private readonly queues = new KeyQueues<Reservation>();
  private bytes = 0;

  constructor(
    private readonly log: LogId,
    private readonly host: HostWith<'parking'>,
  ) {}

  get any(): boolean {
    return this.byTicket.size > 0;
  }

  /** Judges a read that has a ticket. */
  admit(request: number, operation: Operation): Verdict {
    const { kind, ticket, keysOnly, isQueued, timeoutMs } = operation;
    const isGet = kind === OperationKind.Get;
    const reserves = isQueued && !isGet;
    if (!reserves && !this.any) return PROCEED;
    if (isGet && keysOnly) {
      this.end(this.byTicket.get(ticket));
      return PROCEED;
    }
    const keys = keysReadBy(operation);
    if (reserves) this.reserve(operation, keys);
    const waitedMs = this.host.now - this.host.parking.sinceMs(request);
    if (waitedMs >= Math.min(timeoutMs - SHORT_MS, reserves ? Infinity : SHORT_MS)) return PROCEED;
    const ahead = this.queues.lastBefore(keys, ticket);
    if (ahead === undefined) return PROCEED;
    // The first read of several keys is repeated with a reservation, which saves a futile write.
    return isGet || reserves ? wait(WHY, nameOf(ahead), Code.Conflict) : refuse(Code.Conflict, WHY);
  }

  /** Call after the waiting reads were retried, which renews their reservations. */
  sweep(): void {
    for (const one of this.byTicket.values()) if (one.untilMs <= this.host.now) this.end(one);
  }

  private reserve({ ticket, identity }: Operation, read: readonly Key[]): void {
    const { now, view } = this.host;
    const known = this.byTicket.get(ticket);
    if (known !== undefined) known.untilMs = now + TURN_MS;
    if (known !== undefined || this.bytes >= MOST_BYTES) return;
    // A user that may only read a key must not delay its updates (R2).
    const keys = Array.from(new Set(read)).filter((key) => mayChange(view.users, identity, key));
    const bytes = keys.reduce((sum, key) => sum + KEY_BYTES + key.length, KEY_BYTES);
    const reservation = { keys, sinceMs: ticket, bytes, untilMs: now + TURN_MS };
    this.byTicket.set(ticket, reservation);
    this.queues.add(reservation);
    this.bytes += bytes;
  }

  private end(reservation: Reservation | undefined): void {
    if (reservation === undefined) return;
    this.byTicket.delete(reservation.sinceMs);
    this.queues.delete(reservation);
    this.bytes -= reservation.bytes;
    this.host.parking.retry(this.log, [nameOf(reservation)]);
  }
}

/** Returns what the reads directly behind a reservation wait for, in place of a key. */
function nameOf({ sinceMs }: Reservation): Key {
  return `ticket ${sinceMs}`;
}

function keysReadBy(operation: Operation): readonly Key[] {
  const { key: space, ordered } = operation;
  if (ordered?.type !== 'transact') return keysOf(operation);
  return stepsIn(ordered).map((step) => space + rangeOfStep(step).start);
}
