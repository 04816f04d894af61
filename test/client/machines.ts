// A router in front of server machines in this thread, with links that fail as a test says.
import { setTimeout as pause } from 'node:timers/promises';

import { jest } from '@jest/globals';

import { Links } from '../../src/client/links.js';
import { Router } from '../../src/client/router.js';
import { Code } from '../../src/core/common/codes.js';
import { readdressed, refused } from '../../src/core/common/operation.js';
import { WriteClock } from '../../src/client/write-clock.js';
import { FIRST_ORDERED, Mode, type Namespace } from '../../src/core/view/namespace.js';
import type { LogRow, View } from '../../src/core/view/view.js';
import { codecOf } from '../../src/tools/sim/codec.js';
import type { Asker, ExchangeClient } from '../../src/transport/streams/exchange-client.js';
import { Cluster } from '../core/cluster.js';
import { viewOf } from '../core/views.js';

export const CAUSAL = 1;
const SERVERS = [1, 2, 3];
const WIRE = codecOf({ wireBytes: true });
const USUAL = { mode: Mode.Strong, ttlMs: 0, replicas: 0, pool: 0, deleted: false };
const NAMESPACES: Namespace[] = [
  { ...USUAL, number: CAUSAL, name: 'causal', mode: Mode.Causal },
  { ...USUAL, number: FIRST_ORDERED, name: 'ordered', history: { ms: 1e12, bytes: 1e12 } },
];

/** What happens to an attempt. `lost`: the link breaks on the way there, `unanswered`: back. */
export type Fate =
  'served' | 'overloaded' | 'aborted' | 'lost' | 'unanswered' | 'late' | 'forwarded';

export class Machines {
  readonly cluster = new Cluster(SERVERS);
  readonly router: Router;
  /** Number of attempts that were sent. */
  attempts = 0;
  /** Number of round trips, each of which allows a commit. */
  rounds = 0;
  fate: (asker: Asker, address: string) => Fate = () => 'served';
  view: View | null = null;
  /** What the wall clock of the client is wrong by. */
  clockErrorMs = 0;
  private sent: (readonly [Asker, string])[] = [];
  private readonly open = new Map<number, () => void>();

  constructor(rows: readonly LogRow[]) {
    const links = new Map<string, ExchangeClient>();
    jest.spyOn(Links.prototype, 'to').mockImplementation((address) => {
      const submit = (asker: Asker): void => {
        this.attempts += 1;
        this.sent.push([asker, address]);
      };
      const state = { address, isOpen: true, servedLateMs: -Infinity, transferMs: -Infinity };
      const link = { ...state, submit, isBacklogged: () => false } as unknown as ExchangeClient;
      return links.getOrInsert(address, link);
    });
    // The clock of causal writes runs in the virtual time of the servers.
    const wallMs = (): number => this.cluster.now + this.clockErrorMs;
    jest.spyOn(WriteClock.prototype, 'wallMs').mockImplementation(wallMs);
    this.router = new Router(this, []);
    this.adopt(1, rows);
    this.cluster.pass(1200);
  }

  newer(): void {}
  revalidate(): void {}
  suspect(): void {}

  adopt(epoch: number, rows: readonly LogRow[]): void {
    const namespaces = new Map(NAMESPACES.map((one) => [one.number, one]));
    this.view = { ...viewOf(epoch, rows, SERVERS), namespaces };
    this.cluster.adopt(this.view);
    this.router.onView(this.view);
  }

  /** Runs the machines until the promise is settled. `midway`: called before each commit. */
  async until<T>(promise: Promise<T>, midway = (): void => undefined): Promise<T> {
    const state = { isSettled: false };
    const settled = promise.finally(() => (state.isSettled = true));
    settled.catch(() => undefined);
    while (!state.isSettled) {
      if (this.sent.length > 0) this.rounds += 1;
      for (const [asker, address] of this.sent.splice(0)) this.deliver(asker, address);
      midway();
      this.cluster.pass(20);
      for (const [request, answer] of this.open) if (this.cluster.results.has(request)) answer();
      await (this.sent.length > 0 ? Promise.resolve() : pause(2));
    }
    return settled;
  }

  private deliver(asker: Asker, address: string): void {
    const { cluster } = this;
    const fate = this.fate(asker, address);
    const broken = (): void => asker.onBroken({ sent: true, why: 'broken' }, address);
    if (fate === 'overloaded') asker.onResult(refused(Code.Overloaded, 'full'), address);
    else if (fate === 'aborted') asker.onResult(refused(Code.Conflict, 'a move'), address);
    else if (fate === 'lost') broken();
    else if (fate === 'late') this.sent.push([asker, address]);
    else {
      const server = Number(address.split(':')[1]);
      const operation = readdressed(asker.operation, asker.bucketEpoch, asker.timeoutMs, 0);
      const at = fate === 'forwarded' ? 1 + (server % SERVERS.length) : server;
      const request = cluster.submit(at, WIRE.operation(operation));
      this.open.set(request, () => {
        this.open.delete(request);
        if (fate === 'unanswered') broken();
        else asker.onResult(WIRE.result(cluster.results.get(request)!), address);
      });
    }
  }
}
