import { setTimeout as pause } from 'node:timers/promises';

import { connect } from '../../../client/index.js';
import type { LocalCluster } from '../../harness/local-cluster.js';
import { cpuMsOf } from '../ageing/measures.js';

/** Each round overwrites all keys, and then pauses. */
const ROUND = { keys: 10, pauseMs: 50 } as const;
/** So small that the server does not age. */
const HISTORY_BYTES = 256 * 1024;
const TIMEOUT_MS = 60_000;
const VALUE = 'x'.repeat(200);

/**
 * A light, constant load on a server of its own. The CPU time of its writes shows the speed of the
 * machine, which varies by a factor of two if the machine is shared.
 */
export class ReferenceLoad {
  private writes = 0;
  private isStopped = false;
  private failure: Error | null = null;
  private running: Promise<void> = Promise.resolve();

  /** `cluster` is not started yet, and has no view leader. */
  constructor(private readonly cluster: LocalCluster) {}

  /** Throws if a call has failed. */
  get totals(): { readonly writes: number; readonly cpuMs: number } {
    if (this.failure !== null) throw this.failure;
    return { writes: this.writes, cpuMs: cpuMsOf(this.cluster.servers) };
  }

  async start(): Promise<void> {
    await this.cluster.start(1);
    this.running = this.run().catch((error: Error) => void (this.failure = error));
  }

  stop(): Promise<void> {
    this.isStopped = true;
    return this.running;
  }

  private async run(): Promise<void> {
    await using kvs = await connect({ ...this.cluster.clientOptions, timeoutMs: TIMEOUT_MS });
    const history = { bytes: HISTORY_BYTES };
    await kvs.admin.namespaces.create('reference', { kind: 'ordered', history });
    const space = kvs.namespace('reference');
    while (!this.isStopped) {
      await Promise.all(Array.from({ length: ROUND.keys }, (_, at) => space.set(`${at}`, VALUE)));
      this.writes += ROUND.keys;
      await pause(ROUND.pauseMs);
    }
  }
}
