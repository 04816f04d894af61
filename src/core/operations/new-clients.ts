import type { ClientId } from '../common/ids.js';
import { ownerOf, Shares } from '../common/shares.js';
import { type RequestResults, SWEEP_MS } from '../protocol/request-results.js';

/**
 * Admits client ids to the table of results of a log, within the share of their user (R2). It also
 * counts the ids whose first entry is not committed, because many may arrive together.
 */
export class NewClients {
  private readonly uncommitted = new Set<ClientId>();
  private readonly coming = Shares.of('clientIds');
  private sweptMs = -Infinity;

  constructor(
    private readonly results: RequestResults,
    /** Logs an entry that only carries the time, so that silent clients are removed. */
    private readonly sweep: () => void,
  ) {}

  /** Returns why the client may not write here, or ''. */
  objection(client: ClientId, now: number): string {
    if (this.results.has(client) || this.uncommitted.has(client)) return '';
    const { owners } = this.results;
    const owner = ownerOf(client);
    if (owners.hasRoom(owner, this.coming.heldBy(owner))) return '';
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
