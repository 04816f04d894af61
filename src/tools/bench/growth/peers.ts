import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { count } from '../../../cli/output.js';
import { EtcdCluster } from '../../harness/etcd-cluster.js';
import { programPath } from '../../harness/spawned.js';
import { CONNECTIONS } from '../compare/etcd.js';
import { buildLoad, goLoad, missingForLoad } from '../compare/go-load.js';
import { type Figures, figuresOf } from '../lib/report.js';
import { ClusterSide, type Point, type Side } from './sides.js';
import { type Part, rateRow } from './table.js';
import { inTurns } from './turns.js';

const SERVERS = 3;
const RECORDS = 1_000_000;
const REST_MS = 20_000;
/** Reads come first, because after many writes etcd's reads cost more until it is restarted. */
const POINTS: readonly Point[] = [
  { work: 'reads', inFlight: 1000 },
  { work: 'reads', inFlight: 64 },
  { work: 'writes', inFlight: 1000 },
  { work: 'writes', inFlight: 64 },
];

class EtcdSide implements Side {
  constructor(private readonly cluster: EtcdCluster) {}

  async measure({ work, inFlight }: Point, seconds: number): Promise<Figures> {
    const report = await goLoad({
      work: work === 'reads' ? 'get' : 'put',
      endpoints: (await this.cluster.leader()).address,
      keys: RECORDS,
      concurrency: inFlight,
      connections: CONNECTIONS,
      warm: 0,
      seconds,
      servers: this.cluster.pids,
    });
    return figuresOf([report!]);
  }
}

/** Compares kvs with etcd, both with three servers and the same million records. */
export const measurePeers: Part = async ({ create, directory, seconds, add }) => {
  const missing = [...(programPath('etcd') === null ? ['etcd-server'] : []), ...missingForLoad()];
  if (missing.length > 0) throw new Error(`needs these Debian packages: ${missing.join(' ')}`);
  await buildLoad();
  const etcd = await EtcdCluster.start({ directory: join(directory, 'etcd') });
  try {
    await goLoad({ work: 'load', endpoints: (await etcd.leader()).address, keys: RECORDS });
    const cluster = create();
    await cluster.start(SERVERS);
    await cluster.settled(SERVERS);
    const side = await ClusterSide.load(cluster, RECORDS);
    await pause(REST_MS);
    for (const point of POINTS) {
      const load = `${point.work}, ${count(point.inFlight)} in flight`;
      const pair = await inTurns(side, new EtcdSide(etcd), point, seconds);
      add(rateRow(`${count(RECORDS)} records, kvs / etcd: ${load}`, 'etcd', pair));
    }
    await side.stop();
  } finally {
    await etcd.stop();
  }
};
