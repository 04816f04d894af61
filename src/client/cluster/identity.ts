import { Code, CODES } from '../../core/common/codes.js';
import { clock } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { CallError } from '../../transport/grpc/call-error.js';
import type { Contacts } from './contacts.js';
import { anyOf } from './races.js';
import type { ViewCache } from './view-cache.js';

/** Shortest interval between two checks, ms. */
const CHECK_MS = 1000;

/** Finds out whether another cluster has taken the addresses of the client's own one (I1). */
export class ClusterIdentity {
  /** Why the cluster counts as replaced by another one: see `suspect`. */
  replaced: string | undefined;
  /** Called when the cluster is found to be replaced. */
  onReplaced: () => void = () => undefined;
  /** The address that last answered for the own cluster. */
  witness = '';
  private suspectedMs = -Infinity;

  constructor(
    private readonly cache: ViewCache,
    private readonly contacts: Contacts,
    /** Resolves to true if a process of the own cluster answers at the address. */
    private readonly answers: (address: string) => Promise<boolean>,
  ) {}

  /**
   * Called when the process at `address` belongs to another cluster. The own cluster counts as
   * replaced only if none of its processes answers, because it works without its view leader (V3),
   * and another server may have taken a free port.
   */
  suspect(address: string): void {
    const own = `this client's own cluster (${this.cache.clusterId})`;
    void this.verify(`${address} belongs to another cluster now, and ${own} does not answer`);
  }

  /** Returns the error if the process refused a call because it belongs to another cluster. */
  foreignIn(error: CallError, address: string): KvsError | null {
    if (error.code !== CODES[Code.WrongCluster].name) return null;
    this.suspect(address);
    const why =
      `${address} belongs to another cluster than the one that this client first connected to; ` +
      'nothing was changed';
    return KvsError.ofCode(Code.WrongCluster, why);
  }

  /** Checks whether a cluster that counts as replaced is back. */
  recheck(): void {
    if (this.replaced !== undefined) void this.verify(this.replaced);
  }

  /** Sets `replaced` to `why` if no process of the own cluster answers, and clears it otherwise. */
  private async verify(why: string): Promise<void> {
    const { view } = this.cache;
    const { gateways } = this.contacts;
    const { witness } = this;
    if (view === null || this.cache.closed || clock.now() - this.suspectedMs < CHECK_MS) return;
    this.suspectedMs = Infinity;
    const members = Array.from(view.members.values(), ({ address }) => address);
    // A client with gateways sends operations nowhere else.
    const all =
      gateways.length > 0 ? gateways : [...new Set([...this.contacts.leaders, ...members])];
    const isThere =
      (all.includes(witness) && (await this.answers(witness))) ||
      (!this.cache.closed && (await anyOf(all.map((address) => this.answers(address)))));
    this.suspectedMs = clock.now();
    if (this.cache.closed) return;
    this.replaced = isThere ? undefined : why;
    if (!isThere) this.onReplaced();
  }
}
