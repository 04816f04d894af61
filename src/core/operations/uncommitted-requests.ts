import type { Entry } from '../protocol/entry.js';
import type { ClientId, Sequence } from '../common/ids.js';
import { OrderedByNumber } from '../common/ordered-by-number.js';

/** Idle clients are kept up to this number of clients, because most write again soon. */
const IDLE_CLIENTS = 64;

/** Requests whose entries are logged but not committed. Retries wait for the same entry (D4). */
export class UncommittedRequests {
  private readonly clients = new Map<ClientId, OrderedByNumber<Sequence>>();

  add({ client, clientSequence, sequence }: Entry): void {
    let requests = this.clients.get(client);
    if (requests === undefined) {
      requests = new OrderedByNumber();
      this.clients.set(client, requests);
    }
    requests.add(clientSequence, sequence);
  }

  /** Sequence of the request's entry; undefined when it has none. */
  find(client: ClientId, clientSequence: number): Sequence | undefined {
    return this.clients.get(client)?.get(clientSequence);
  }

  /** Call when the entry is committed. */
  remove({ client, clientSequence, sequence }: Entry): void {
    const requests = this.clients.get(client);
    // The entry may be of another request with the same number.
    if (requests?.get(clientSequence) !== sequence) return;
    requests.delete(clientSequence);
    if (requests.size === 0 && this.clients.size > IDLE_CLIENTS) this.clients.delete(client);
  }
}
