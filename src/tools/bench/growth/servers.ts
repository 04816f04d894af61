import { connect } from '../../../client/index.js';
import { count } from '../../../cli/output.js';
import type { LocalCluster } from '../../harness/local-cluster.js';
import { ClusterSide } from './sides.js';
import { cpuRow, type Part } from './table.js';
import { inTurns } from './turns.js';

/** Size of the cluster with which the others are compared. */
const FEW = 3;
const SIZES = [4, 6, 9];
/** The cluster of this size shrinks to `FEW` servers afterwards. */
const SHRINKS = 6;
const RECORDS = 10_000;
const IN_FLIGHT = [1000, 64];
const MOVED_MS = 300_000;
/** Each server compiles its JavaScript while it gets its part of the load, so more take longer. */
const WARM_SECONDS = 4;

/** Compares the CPU time of an operation in clusters of several sizes with that of 3 servers. */
export const measureServers: Part = async ({ create, seconds, add }) => {
  const few = create();
  await few.start(FEW);
  await few.settled(FEW);
  const base = await ClusterSide.load(few, RECORDS);
  const compare = async (what: string, cluster: LocalCluster): Promise<void> => {
    const side = await ClusterSide.load(cluster, RECORDS);
    const alive = cluster.servers.filter((server) => server.alive).length;
    await side.measure({ work: 'mixed', inFlight: IN_FLIGHT[0]! }, WARM_SECONDS * alive);
    for (const inFlight of IN_FLIGHT) {
      const pair = await inTurns(side, base, { work: 'mixed', inFlight }, seconds);
      const all = `servers' CPU for an operation: ${what}, ${count(inFlight)} in flight`;
      add(cpuRow(all, `with ${FEW} servers`, pair));
    }
    await side.stop();
  };
  for (const servers of SIZES) {
    const cluster = create();
    await cluster.start(servers);
    await cluster.settled(servers);
    await compare(`${servers} servers`, cluster);
    if (servers === SHRINKS) {
      await shrink(cluster);
      await compare(`${FEW} servers again after ${servers}`, cluster);
    }
    await cluster.killAll();
  }
  await base.stop();
};

/** Drains and stops all but the first servers. */
async function shrink(cluster: LocalCluster): Promise<void> {
  const leaving = cluster.servers.slice(FEW);
  const client = await connect({ leader: cluster.leaderAddress });
  try {
    for (const { ports } of leaving) await client.admin.drainServer(ports?.id ?? '');
    await cluster.waitForStatus('the drained servers to be empty', MOVED_MS, (status) => {
      const holding = status.members.filter(({ buckets }) => buckets > 0);
      return holding.length === FEW && status.viewChange?.phase === 'idle';
    });
  } finally {
    client.close();
  }
  await Promise.all(leaving.map((server) => server.stop()));
  await cluster.settled(FEW);
}
