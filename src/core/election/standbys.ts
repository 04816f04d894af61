import type { Build } from '../common/build.js';
import { type FailureDomains, NO_LOCATION } from '../view/failure-domains.js';

/** Most view leaders in the record. Further ones can take over, but are not listed. */
const MOST_LEADERS = 16;
/** A standby that has been silent for this time leaves the record, ms. */
const FORGET_MS = 600_000;

export interface Standby {
  /** '' until it has sent a probe to this process. */
  readonly id: string;
  readonly heardMs: number;
  readonly location: FailureDomains;
  readonly build: Build | undefined;
}

/** The other view leaders by their addresses, as the active one knows them from their probes. */
export class Standbys {
  readonly all = new Map<string, Standby>();

  constructor(private readonly ownAddress: string) {}

  /** Begins with the addresses in the record. */
  reset(addresses: readonly string[], now: number): void {
    this.all.clear();
    for (const address of addresses) this.heard('', address, now);
  }

  heard(id: string, address: string, now: number, location = NO_LOCATION, build?: Build): void {
    const { all } = this;
    if (address === this.ownAddress) return;
    if (!all.has(address) && all.size + 1 >= MOST_LEADERS) {
      // Replacing a live one would change the record with every probe.
      this.forget(now - FORGET_MS / 60);
      if (all.size + 1 >= MOST_LEADERS) return;
    }
    all.set(address, { id, heardMs: now, location, build });
  }

  /** Returns the addresses for the record, in order. */
  addresses(now: number): string[] {
    this.forget(now - FORGET_MS);
    return [this.ownAddress, ...this.all.keys()].toSorted();
  }

  /** Time of the last probe of any standby; -Infinity if there is no standby. */
  get heardMs(): number {
    return Math.max(...Array.from(this.all.values(), ({ heardMs }) => heardMs));
  }

  private forget(beforeMs: number): void {
    for (const [address, { heardMs }] of this.all) if (heardMs < beforeMs) this.all.delete(address);
  }
}
