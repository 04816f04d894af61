import { setTimeout as pause } from 'node:timers/promises';

import { count } from '../../../cli/output.js';
import { connect, type KvsClient } from '../../../client/index.js';
import type { LocalCluster } from '../../harness/local-cluster.js';
import { SteadyLoad } from '../lib/steady-load.js';
import type { Row } from './kept-rows.js';
import type { Part } from './table.js';

const SERVERS = 3;
const RECORDS = 1_000_000;
/** Operations per second of the steady load. */
const RATE = 1000;
/** Time for the engines to merge what was loaded. */
const REST_MS = 20_000;
/** Time under load with three servers, with which the time of the move is compared. */
const BEFORE_MS = 30_000;
/** The load generator runs cold for this time, which does not count. */
const COLD_MS = 5000;
const MOVED_MS = 1_800_000;

/** Lets a fourth server join a million records, at default settings, without and with load. */
export const measureJoins: Part = async ({ create, add }) => {
  for (const measure of [joinAtRest, joinUnderLoad]) {
    const cluster = create();
    await cluster.start(SERVERS);
    await cluster.settled(SERVERS);
    const client = await connect({ leader: cluster.leaderAddress, timeoutMs: 30_000 });
    try {
      add(await measure(cluster, client));
    } finally {
      client.close();
      await cluster.killAll();
    }
  }
};

async function joinAtRest(cluster: LocalCluster, client: KvsClient): Promise<Row> {
  await new SteadyLoad(client, RECORDS, RATE).fill();
  await pause(REST_MS);
  const { seconds, moved } = await join(cluster);
  const what = `a 4th server joins ${count(RECORDS)} records, without load`;
  return { what, result: `${seconds.toFixed(1)} s`, figures: moved };
}

async function joinUnderLoad(cluster: LocalCluster, client: KvsClient): Promise<Row> {
  const load = new SteadyLoad(client, RECORDS, RATE);
  await load.fill();
  await pause(REST_MS);
  load.start();
  await pause(COLD_MS + BEFORE_MS);
  const beganMs = performance.now();
  const { seconds, moved } = await join(cluster);
  const endedMs = performance.now();
  await load.stop();
  const before = load.p99(beganMs - BEFORE_MS, beganMs);
  const during = load.p99(beganMs, endedMs);
  const [failed] = load.failures;
  const [stale] = load.stale;
  return {
    what: `the same with ${count(RATE)} operations a second`,
    result:
      `${seconds.toFixed(1)} s; ${load.failures.length} failed operations; ` +
      `p99 ${(during / before).toFixed(2)}× that before`,
    figures:
      `${moved}; p99 ${during.toFixed(1)} ms, before ${before.toFixed(1)} ms; ` +
      `${count(load.samples.length)} operations` +
      (failed === undefined ? '' : `, first failure: ${failed}`) +
      (stale === undefined ? '' : `; ${load.stale.length} STALE READS: ${stale}`),
  };
}

async function join(cluster: LocalCluster): Promise<{ seconds: number; moved: string }> {
  const beganMs = performance.now();
  await cluster.addServer();
  const { viewChange } = await cluster.settled(SERVERS + 1, MOVED_MS);
  const seconds = (performance.now() - beganMs) / 1000;
  return { seconds, moved: `${count(viewChange?.recordsMoved ?? 0)} records moved` };
}
