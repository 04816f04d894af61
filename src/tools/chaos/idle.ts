import { setTimeout as pause } from 'node:timers/promises';

import { connect } from '../../client/index.js';
import { besideBusyLoops } from '../harness/busy-loops.js';
import type { LocalCluster } from '../harness/local-cluster.js';
import { coverage } from './coverage.js';

const SERVERS = 3;
const BUSY_PROCESSES = 4;

/** Leaves a cluster with one record idle on a busy machine. Throws if its view changes (H2). */
export async function idleBesideBusy(
  cluster: LocalCluster,
  seconds: number,
  say: (line: string) => void,
): Promise<void> {
  await cluster.start(SERVERS);
  await cluster.settled(SERVERS);
  const client = await connect(cluster.clientOptions);
  await client.set('key', 'value').finally(() => client.close());
  const before = await cluster.status();
  await besideBusyLoops(BUSY_PROCESSES, () => pause(1000 * seconds));
  coverage.count('fault busy process', BUSY_PROCESSES);
  const epochs = (await cluster.status()).epoch - before.epoch;
  if (epochs > 0) throw new Error(`H2: ${epochs} epochs while idle\n${cluster.leader.logTail()}`);
  say(`no server was slow or down in ${seconds} s`);
}
