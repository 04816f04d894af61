import { Code, CODES } from '../../../core/common/codes.js';
import { int64Of } from '../../../core/common/int64.js';
import type { LeaseId, OrderedRequest } from '../../../core/common/ordered.js';
import type { Prng } from '../../checkers/prng.js';
import type { OrderedCaller } from './ordered-caller.js';

const TTL_MS = 2000;
/** No other client has a number from here on. */
const FIRST = 1e12;

/** Maps positive numbers to different ids: small, negative, and beyond 2^53 with both signs. */
export function leaseNumbered(number: number): LeaseId {
  const far = 2n ** 63n - BigInt(number);
  return int64Of([number, -number, far, -far][number % 4]!);
}

/**
 * Grants and revokes one lease in random order, and checks each outcome, also after retries (D4).
 * It continues with another id when an outcome is unknown.
 */
export class LeaseProber {
  idle = false;
  private number = FIRST;
  /** The lease certainly exists until this time; null: it certainly does not exist. */
  private heldUntilMs: number | null = null;

  constructor(
    private readonly caller: OrderedCaller,
    private readonly random: Prng,
    private readonly isOver: () => boolean,
  ) {
    this.next();
  }

  private next(): void {
    if (this.isOver()) this.idle = true;
    else this.caller.world.clock.after(this.random.between(0, 100), () => this.probe());
  }

  private probe(): void {
    const { caller, random } = this;
    const { clock, settings } = caller.world;
    const lease = leaseNumbered(this.number);
    const isGrant = random.chance(0.5);
    const request: OrderedRequest = isGrant
      ? { type: 'grant', lease, ttlMs: TTL_MS }
      : { type: 'revoke', lease };
    const endMs = clock.now + TTL_MS / settings.drift;
    caller.history.leases.probed.add(lease);
    caller.send(request, 4 * settings.attemptMs, ({ code }) => {
      const existed = code === (isGrant ? Code.LeaseExists : Code.Ok);
      if (existed || code === (isGrant ? Code.Ok : Code.LeaseEnded)) {
        const { heldUntilMs } = this;
        if (existed ? heldUntilMs === null : clock.now < (heldUntilMs ?? 0)) {
          const what = `the ${request.type} of lease ${lease} was answered ${CODES[code].name}`;
          caller.history.violated('D4', `${caller.name}: ${what}`);
        }
        if (!isGrant) this.heldUntilMs = null;
        else if (!existed) this.heldUntilMs = endMs;
      } else {
        this.number += 1;
        this.heldUntilMs = null;
      }
      this.next();
    });
  }
}
