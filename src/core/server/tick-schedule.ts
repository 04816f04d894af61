import type { PeerMessage } from '../protocol/messages.js';
import type { SelfMessage } from '../protocol/outbox.js';
import type { Environment } from '../protocol/server-context.js';
import { ChangePhase } from '../view/view.js';

/** Longest interval of ticks while data moves. Late ticks show that the move must slow down. */
const MOVING_MS = 20;
/** Longest interval at rest. Work without a deadline here is late by at most this time. */
const RESTING_MS = 250;

/**
 * Decides when a server gets its next tick, in production and in the simulator.
 *
 * A server *rests* when it has had only routine input for `restAfterMs`, and nothing waits for a
 * time. It then sleeps until a beacon, a heartbeat or a pulse is due, because each wake-up costs
 * CPU time. Any other input wakes it.
 */
export class TickSchedule {
  /** Time of the next tick. Read it after each batch of inputs, which may make it earlier. */
  dueMs: number;
  /** Infinity while the server does not rest. */
  restingSinceMs = Infinity;
  private tickedMs: number;
  private activeMs: number;

  constructor(private readonly host: Pick<Environment, 'now' | 'settings' | 'view'>) {
    this.tickedMs = this.activeMs = host.now;
    this.dueMs = host.now + host.settings.tickMs;
  }

  get isResting(): boolean {
    return this.restingSinceMs < Infinity;
  }

  /** Routine messages leave up to this much early, so that they share a wake-up and a frame. */
  get earlyMs(): number {
    return this.isResting ? this.host.settings.tickMs : 0;
  }

  /**
   * Like `earlyMs`, for heartbeats and pulses. Their interval exceeds that of beacons, so with
   * the same margin a beacon could leave one of them behind each time that it meets the other.
   */
  get joiningMs(): number {
    return 2 * this.earlyMs;
  }

  onMessage(message: PeerMessage | SelfMessage): void {
    if (!isRoutine(message)) this.onActivity();
  }

  onActivity(): void {
    this.activeMs = this.host.now;
    if (!this.isResting) return;
    this.restingSinceMs = Infinity;
    this.dueMs = this.tickedMs + this.host.settings.tickMs;
  }

  /** Call at the end of a tick. `routineMs`: when the next routine message is due. */
  onTicked(isWaiting: () => boolean, routineMs: number): void {
    const { now, settings, view } = this.host;
    const { phase } = view.change;
    const isMoving = phase === ChangePhase.Prime || phase === ChangePhase.Move;
    const rests = !isMoving && now - this.activeMs >= settings.restAfterMs && !isWaiting();
    this.tickedMs = now;
    this.restingSinceMs = rests ? Math.min(this.restingSinceMs, now) : Infinity;
    this.dueMs = now + Math.min(settings.tickMs, isMoving ? MOVING_MS : Infinity);
    if (rests) this.dueMs = Math.max(this.dueMs, Math.min(routineMs, now + RESTING_MS));
  }
}

/** True for the messages that an idle cluster repeats for ever. */
function isRoutine(message: PeerMessage | SelfMessage): boolean {
  const { type } = message;
  if (type === 'causalMark') return !message.asks;
  if (type === 'sizeReport' || type === 'sizeAck') return true;
  if (type === 'pulse' || type === 'pulseAnswer') return true;
  return type === 'beacon' || type === 'beaconAnswer' || type === 'beat';
}
