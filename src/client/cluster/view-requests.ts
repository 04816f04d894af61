import { Code } from '../../core/common/codes.js';
import type { Epoch } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import { addressesUp, type View } from '../../core/view/view.js';
import { retryUntil } from '../../runtime/backoff.js';
import { clock, keepingAlive } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { CallError, STANDBY } from '../../transport/grpc/call-error.js';
import type { Callable } from '../../transport/grpc/channel.js';
import { WireError } from '../../wire/binary.js';
import { viewFromWire } from '../../wire/convert-view.js';
import { KeyValueServiceService } from '../../wire/gen/kvs/v1/kv.js';
import { LeaderServiceService } from '../../wire/gen/kvs/v1/leader.js';
import type { View as WireView } from '../../wire/gen/kvs/v1/view.js';
import { causeOf, standbyOf, unfounded } from '../causes.js';
import type { Contacts } from './contacts.js';
import type { ClusterIdentity } from './identity.js';
import { anyOf, isLaterThan } from './races.js';
import type { ViewCache } from './view-cache.js';

/** Time for the answer to a request for a view. */
export const CALL_MS = 1000;
/** After this time without an answer, `insist` sends its second request. */
const LATE_MS = 250;
const BACKOFF_MS = { least: 25, most: 100 } as const;

interface ViewAnswer {
  readonly view?: WireView | undefined;
}

/** Requests views from view leaders and servers, and offers them to the cache. */
export class ViewRequests {
  /** The cluster of each address that has sent a view. */
  readonly clusters = new Map<string, string>();

  constructor(
    private readonly cache: ViewCache,
    private readonly contacts: Contacts,
    private readonly identity: ClusterIdentity,
  ) {}

  /** Resolves to true if a view leader or server at the address has a view of the cluster. */
  async from(given: string): Promise<boolean> {
    const records = await this.contacts.finder.recordsOf(given);
    const isServer = !this.contacts.leaders.includes(this.contacts.finder.nameOf(given));
    // The address may be a server. A view leader reports that it has no such method.
    const ask = (address: string): Promise<boolean>[] =>
      isServer
        ? [this.fromServer(address)]
        : [this.fromLeader(address), this.fromServer(address, true)];
    return anyOf(records.flatMap(ask));
  }

  /** Like `from`, and again if it is late, because a proxy may have chosen a dead server. */
  async insist(given: string): Promise<void> {
    const { view } = this.cache;
    const isLate = await isLaterThan(this.from(given), LATE_MS);
    if (isLate && this.cache.view === view && !this.cache.closed) await this.from(given);
  }

  /** Requests the view from one address of each list, in turn. Resolves with the first answer. */
  async fetch(turn: number): Promise<void> {
    if (this.cache.closed) return;
    const leader = this.contacts.leaders[turn % Math.max(1, this.contacts.leaders.length)];
    const gateway = this.contacts.gateways[turn % Math.max(1, this.contacts.gateways.length)];
    await anyOf([leader, gateway].flatMap((one) => (one === undefined ? [] : [this.from(one)])));
  }

  /** Resolves to true if the view leader has a view. */
  async fromLeader(address: string): Promise<boolean> {
    return this.offer(await this.call(address, LeaderServiceService.getView), address);
  }

  async fromServer(address: string, isGuess = false): Promise<boolean> {
    const { getServerView } = KeyValueServiceService;
    return this.offer(await this.call(address, getServerView, isGuess), address);
  }

  /** Returns the view with the users, of this epoch or a later one. For administrators. */
  async whole(epoch: Epoch): Promise<View> {
    const { cache, contacts, identity } = this;
    const { finder, gateways, leaders, timeoutMs: flowingMs } = contacts;
    let why = '';
    const found = await retryUntil(clock.now() + flowingMs, BACKOFF_MS, async (turn) => {
      cache.assertOpen();
      // The advertised addresses may be out of reach, so the one that last answered comes first.
      const others = [identity.witness, ...addressesUp(cache.view), ...leaders];
      const all = gateways.length > 0 ? gateways : [...new Set(others)];
      const address = all[turn % all.length]!;
      const timeoutMs = Math.min(CALL_MS * (turn + 1), flowingMs);
      const options = { clusterId: cache.clusterId, timeoutMs, flowingMs };
      const answer = await keepingAlive(
        new Promise<ViewAnswer | CallError>((resolve) => {
          const { getWholeView } = KeyValueServiceService;
          finder.channelTo(address).unary(getWholeView, {}, options, resolve);
        }),
      );
      if (!(answer instanceof CallError)) {
        why = `${address} has only an outdated one`;
        return answer.view !== undefined && answer.view.epoch >= epoch ? answer.view : null;
      }
      const foreign = identity.foreignIn(answer, address);
      const refusal = answer.denial() ?? (contacts.relays.includes(address) ? foreign : null);
      if (refusal !== null) throw refusal;
      why = `${address}: ${answer.reason}`;
      return null;
    });
    if (found !== null) return viewFromWire(found);
    throw KvsError.ofCode(
      Code.Unavailable,
      `no server has sent the cluster's current configuration: ${why}`,
    );
  }

  /**
   * Returns null for an invalid message, which must not crash the process that uses this library.
   */
  read<T>(address: string, convert: () => T): T | null {
    try {
      return convert();
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      this.contacts.problems.set(
        address,
        causeOf(`sent an invalid cluster configuration: ${error.message}`, address),
      );
      return null;
    }
  }

  private offer(answer: ViewAnswer | null, address: string): boolean {
    const sent = answer?.view;
    if (sent === undefined) return false;
    const view = this.read(address, () => viewFromWire(sent));
    if (view === null) return false;
    if (view.rows.length === 0) {
      this.contacts.problems.set(address, unfounded(view.members.size));
      return false;
    }
    // Servers come and go, and so do their addresses.
    for (const table of [this.clusters, this.contacts.problems]) {
      if (table.size > 2 * LIMITS.servers) table.clear();
    }
    this.clusters.set(address, view.clusterId);
    this.cache.take(view);
    if (view.clusterId !== this.cache.clusterId) return false;
    this.identity.witness = address;
    return true;
  }

  /** Requests a view. `isGuess`: a failure is expected and not reported. */
  private async call(
    address: string,
    method: Callable<object, ViewAnswer>,
    isGuess = false,
  ): Promise<ViewAnswer | null> {
    if (this.cache.closed) return null;
    const options = {
      clusterId: this.cache.clusterId,
      timeoutMs: Math.min(CALL_MS, this.contacts.timeoutMs),
      flowingMs: this.contacts.timeoutMs,
    };
    const outcome = await new Promise<ViewAnswer | CallError>((resolve) => {
      this.contacts.finder.channelTo(address).unary(method, {}, options, resolve);
    });
    if (!(outcome instanceof CallError)) {
      this.contacts.denial = null;
      return outcome;
    }
    this.contacts.denial = outcome.denial() ?? this.contacts.denial;
    const foreign = this.identity.foreignIn(outcome, address);
    if (isGuess) return null;
    if (foreign === null) this.contacts.note(address, outcome);
    else this.contacts.problems.set(address, foreign);
    if (outcome.active !== '')
      this.contacts.problems.set(address, standbyOf(address, outcome.active));
    if (outcome.code === STANDBY) this.contacts.finder.onFailure(address, outcome);
    return null;
  }
}
