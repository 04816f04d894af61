import { Code } from '../../core/common/codes.js';
import type { View } from '../../core/view/view.js';
import { keepingAlive } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { Contacts } from './contacts.js';
import { anyOf, isLaterThan } from './races.js';
import type { ViewCache } from './view-cache.js';
import { CALL_MS, type ViewRequests } from './view-requests.js';

/** With standbys, time after the first view in which other addresses may name another cluster. */
const OTHERS_MS = 50;
/** After this time without an answer of a single address, other view leaders are searched for. */
const LATE_MS = 300;

/** Gets the first view, and checks that all given addresses lead to its cluster. */
export class FirstView {
  /** The attempt under way. One that has found two clusters stays. */
  private fetching: Promise<void> | null = null;

  constructor(
    private readonly cache: ViewCache,
    private readonly contacts: Contacts,
    private readonly requests: ViewRequests,
  ) {}

  /** The newest view, once it is certain that all addresses lead to its cluster. */
  get checked(): View | null {
    return this.fetching === null ? this.cache.view : null;
  }

  /** Makes one attempt, or joins the one under way. */
  attempt(): Promise<void> {
    this.fetching ??= keepingAlive(this.fetchFirst()).then(() => void (this.fetching = null));
    return this.fetching;
  }

  /** Requests the view from all addresses. Throws `WRONG_CLUSTER` if they lead to two clusters. */
  private async fetchFirst(): Promise<void> {
    const { finder } = this.contacts;
    const given = this.contacts.relays.map((address) => this.requests.from(address));
    const all = Promise.all(given);
    const active = this.fromActive(all);
    // Waiting for a dead machine must not delay the start of a client (H1).
    if (await anyOf([...given, active])) {
      let isLate = await isLaterThan(all, OTHERS_MS);
      while (isLate && this.contacts.relays.length > 1 && !finder.isShared && !this.cache.closed) {
        isLate = await isLaterThan(all, OTHERS_MS);
      }
    }
    if (new Set(this.requests.clusters.values()).size < 2) return;
    const found = Array.from(
      this.requests.clusters,
      ([address, id]) => `${address} belongs to ${id}`,
    );
    throw KvsError.ofCode(
      Code.WrongCluster,
      `the addresses lead to more than one cluster: ${found.join(', ')}`,
      'give addresses of one cluster only; if a view leader has lost its data directory, ' +
        'restart that view leader with --recover',
    );
  }

  /**
   * Requests the view from the active view leader, which may be at none of the given addresses.
   * `given`: the calls to these. They suffice for a single view leader that answers in time.
   */
  private async fromActive(given: Promise<unknown>): Promise<boolean> {
    const { finder } = this.contacts;
    const isOfGateways = this.contacts.leaders.length === 0;
    if (this.contacts.relays.length === 1) {
      if (isOfGateways) return false;
      const isLate = await isLaterThan(given, LATE_MS);
      if (this.cache.view !== null || (!isLate && !finder.isShared)) return false;
    }
    const address = await finder.find('active', Math.min(CALL_MS, this.contacts.timeoutMs));
    if (address === null || isOfGateways || this.cache.view !== null) return false;
    return this.requests.fromLeader(address);
  }
}
