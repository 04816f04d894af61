import type { ClientId } from '../common/ids.js';
import { ownerOf, Shares } from '../common/shares.js';
import { DEDUP_LIMITS, type RequestResults, SWEEP_MS } from '../protocol/request-results.js';
import type { ReplicaState } from '../replication/replica-state.js';
import type { LogRow, View } from '../view/view.js';

/**
 * Admits client ids to the table of results of a log, within the share of their user (R2). It also
 * counts the ids whose first entry is not committed, because many may arrive together.
 */
export class NewClients {
  private readonly uncommitted = new Set<ClientId>();
  private readonly coming = Shares.of('clientIds');
  private sweptMs = -Infinity;
  private readonly results: RequestResults;
  /** Epoch of the view from which the bound was computed. */
  private epoch = 0;

  constructor(
    private readonly log: ReplicaState,
    private readonly host: { readonly view: View },
    /** Logs an entry that only carries the time, so that silent clients are removed. */
    private readonly sweep: () => void,
  ) {
    this.results = log.dedup;
  }

  /** Returns why the client may not write here, or ''. */
  objection(client: ClientId, now: number): string {
    if (this.results.has(client) || this.uncommitted.has(client)) return '';
    const { owners } = this.results;
    const { view } = this.host;
    if (view.epoch !== this.epoch) owners.narrow(boundOf(view.rows[this.log.buckets[0]!]!, view));
    this.epoch = view.epoch;
    const owner = ownerOf(client);
    if (owners.hasCapacity(owner, this.coming.heldBy(owner))) return '';
    // Refused writes log nothing, so the table would never notice that time passes.
    if (now - this.sweptMs >= SWEEP_MS) {
      this.sweptMs = now;
      this.sweep();
    }
    return owners.refusal(owner);
  }

  onLogged(client: ClientId): void {
    if (this.results.has(client) || this.uncommitted.has(client)) return;
    this.uncommitted.add(client);
    this.coming.add(ownerOf(client), 1);
  }

  onCommitted(client: ClientId): void {
    if (this.uncommitted.size === 0 || !this.uncommitted.delete(client)) return;
    this.coming.add(ownerOf(client), -1);
  }
}

/**
 * Returns the log's part of the client ids of a server. A replica cannot drop or refuse an id, so
 * the one with the most logs decides.
 */
function boundOf({ replicas }: LogRow, { logs }: View): number {
  const rows = Array.from(logs.values());
  const counts = replicas.map((one) => rows.filter((row) => row.replicas.includes(one)).length);
  return Math.floor(DEDUP_LIMITS.serverClients / Math.max(...counts));
}
