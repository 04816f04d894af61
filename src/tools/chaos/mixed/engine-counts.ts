import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { get } from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';

import type { LocalCluster } from '../../harness/local-cluster.js';
import { coverage } from '../coverage.js';

/** What the servers have reached, by the names of their counters. */
export const REACHED = {
  kvs_engine_compactions_total: 'compaction',
  kvs_engine_cache_misses_total: 'cache miss',
} as const;
/** No fault of the run damages data. A repair from other replicas would hide a wrong engine. */
const FORBIDDEN = ['kvs_damages_total', 'kvs_replica_differences_total'];

/** Adds the counters of all server processes of a run to the coverage. */
export class EngineCounts {
  /** The last value of each counter, by its name and the id of its process. */
  private readonly seen = new Map<string, number>();

  constructor(private readonly cluster: LocalCluster) {}

  /** Call it while no server is paused or starting. Throws if a server has found damage. */
  async collect(): Promise<void> {
    for (const { alive, name, ports } of this.cluster.servers) {
      if (!alive) continue;
      const page = await this.metricsAt(ports!.http);
      const valueOf = (counter: string): number =>
        Number(new RegExp(`^${counter} (\\S+)`, 'm').exec(page)![1]);
      for (const [counter, kind] of Object.entries(REACHED)) {
        const added = valueOf(counter) - (this.seen.get(counter + ports!.pid) ?? 0);
        this.seen.set(counter + ports!.pid, valueOf(counter));
        if (added > 0) coverage.count(kind, added);
      }
      const found = FORBIDDEN.find((counter) => valueOf(counter) > 0);
      if (found !== undefined) throw new Error(`D7: ${name} has ${found} ${valueOf(found)}`);
    }
  }

  private async metricsAt(address: string): Promise<string> {
    const file = (name: string): Buffer => readFileSync(join(this.cluster.certsDir!, name));
    const tls = { ca: file('ca.crt'), cert: file('client.root.crt'), key: file('client.root.key') };
    const request = get(`https://${address}/metrics`, { ...tls, agent: false });
    const [response] = await once(request, 'response');
    return text(response);
  }
}
