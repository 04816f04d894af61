import { Code } from '../../core/common/codes.js';
import type { Epoch } from '../../core/common/ids.js';
import { isUp, type View } from '../../core/view/view.js';
import { clock, keepingAlive, sleep } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { CallError, STANDBY } from '../../transport/grpc/call-error.js';
import type { Callable } from '../../transport/grpc/channel-call.js';
import { WireError } from '../../wire/binary.js';
import { viewFromWire } from '../../wire/convert-view.js';
import { KeyValueServiceService } from '../../wire/gen/kvs/v1/kv.js';
import { LeaderServiceService } from '../../wire/gen/kvs/v1/leader.js';
import type { View as WireView } from '../../wire/gen/kvs/v1/view.js';
import { causeOf, unfounded } from '../causes.js';
import type { Contacts } from './contacts.js';
import type { ClusterIdentity } from './identity.js';
import { anyOf } from './races.js';
import type { ViewCache } from './view-cache.js';

/** Time for the answer to a request for a view. */
export const CALL_MS = 1000;
const RETRY_MS = 50;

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

  /** Returns a server's view with the users, of this epoch or a later one. For administrators. */
  async whole(epoch: Epoch): Promise<View> {
    const deadline = clock.now() + this.contacts.timeoutMs;
    for (let turn = 0, why = 'no server is up'; ; turn += 1) {
      this.cache.assertOpen();
      const view = this.cache.view!;
      const up = Array.from(view.members.values()).filter(({ ordinal }) => isUp(view, ordinal));
      const all =
        this.contacts.gateways.length > 0
          ? this.contacts.gateways
          : up.map(({ address }) => address);
      const address = all[turn % all.length];
      const timeoutMs = Math.min(CALL_MS * (turn + 1), this.contacts.timeoutMs);
      if (address !== undefined) {
        const options = { clusterId: this.cache.clusterId, timeoutMs };
        const asking = new Promise<ViewAnswer | CallError>((resolve) => {
          const { getWholeView } = KeyValueServiceService;
          this.contacts.finder.channelTo(address).unary(getWholeView, {}, options, resolve);
        });
        const answer = await keepingAlive(asking);
        if (answer instanceof CallError) {
          const refusal = answer.denial() ?? this.identity.foreignIn(answer, address);
          if (refusal !== null) throw refusal;
          why = `${address}: ${answer.reason}`;
        } else if (answer.view !== undefined && answer.view.epoch >= epoch) {
          return viewFromWire(answer.view);
        } else why = `${address} has an older one`;
      }
      if (clock.now() >= deadline) {
        throw KvsError.ofCode(Code.Unavailable, `no server has sent the view: ${why}`);
      }
      await sleep(RETRY_MS);
    }
  }

  /** Returns null for an invalid message, which must not end the process that uses this library. */
  read<T>(address: string, convert: () => T): T | null {
    try {
      return convert();
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      this.contacts.problems.set(
        address,
        causeOf(`its view is not valid: ${error.message}`, address),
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
    if (foreign === null) this.contacts.note(address, outcome.reason);
    else this.contacts.problems.set(address, foreign);
    if (outcome.code === STANDBY) this.contacts.finder.onFailure(address, outcome);
    return null;
  }
}
