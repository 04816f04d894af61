import { Code } from '../../core/common/codes.js';
import { type Operation, refused, type Result } from '../../core/common/operation.js';
import type { Quota } from '../security/client-limits.js';
import { type Identity, isForwarded } from '../security/identity.js';

/** Longest time until the quota is looked at again, ms. */
const LOOK_MS = 60_000;
/** Time in which a client learns why its connection is refused before the stream closes, ms. */
const REFUSED_MS = 1000;

/** Applies the limits of a client to one stream of operations. */
export class Throttle {
  /** True while nothing should be read from the stream, and no frame be carried out. */
  isOn = false;
  /** False if a server forwards the operations, which another server has counted. */
  private isLimited = true;

  constructor(
    private readonly quota: Quota,
    private readonly sender: Identity,
    private readonly onOff: () => void,
    /** Closes the stream, because the client has too many connections. */
    private readonly end: () => void,
  ) {}

  /**
   * Returns the refusal of a frame that begins with the operation; null if it is accepted. Then it
   * must wait while `isOn`.
   */
  refusalOf(first: Operation): Result | null {
    this.isLimited = !isForwarded(first, this.sender);
    const excess = this.isLimited ? this.quota.admit() : null;
    if (excess === null) {
      // The client may have used up its quota on other connections.
      if (this.isLimited && !this.isOn) this.look();
      return null;
    }
    setTimeout(() => {
      if (this.quota.admit() !== null) this.end();
    }, REFUSED_MS).unref();
    return refused(Code.Overloaded, excess);
  }

  /** Counts what the client has sent or received. */
  take(operations: number, bytes: number): void {
    if (!this.isLimited) return;
    this.quota.take(operations, bytes);
    if (!this.isOn) this.look();
  }

  /** Looks again after the wait, because other connections of the client share the quota. */
  private look(): void {
    const wasOn = this.isOn;
    const { waitMs } = this.quota;
    this.isOn = waitMs > 0;
    if (this.isOn) setTimeout(() => this.look(), Math.min(LOOK_MS, Math.ceil(waitMs))).unref();
    else if (wasOn) this.onOff();
  }
}
