import type { Problem } from '../core/reports/problem.js';
import type { Registrant } from '../core/view-leader/registration.js';

/** A refused server that does not retry is forgotten after this time, ms. */
const KEPT_MS = 10 * 60_000;
/** Most servers that are remembered, because any process can claim to be one. */
const MOST = 5;

interface Refused {
  readonly atMs: number;
  readonly address: string;
  readonly why: string;
}

/** Servers that were refused when they tried to join. They exit, and their logs may go unread. */
export class RefusedServers {
  private readonly byId = new Map<string, Refused>();

  add({ id, address }: Pick<Registrant, 'id' | 'address'>, why: string, now: number): void {
    this.byId.delete(id);
    this.byId.set(id, { atMs: now, address, why });
    for (const oldest of this.byId.keys()) {
      if (this.byId.size <= MOST) break;
      this.byId.delete(oldest);
    }
  }

  /** Removes a server that was accepted. */
  forget(id: string): void {
    this.byId.delete(id);
  }

  problems(now: number): Problem[] {
    return Array.from(this.byId.values()).flatMap(({ atMs, address, why }) => {
      const agoMs = Math.round(now - atMs);
      return agoMs > KEPT_MS ? [] : { kind: 'server-refused', name: address, agoMs, why };
    });
  }
}
