import { setTimeout as pause } from 'node:timers/promises';

import { count } from '../../../cli/output.js';
import { connect, Mode } from '../../../client/index.js';
import { ClientProcess } from '../../harness/client-process.js';
import { type Daemon, type LocalCluster, waitFor } from '../../harness/local-cluster.js';
import type { Row } from '../growth/kept-rows.js';
import { mebibytes, residentOf } from '../lib/resources.js';
import type { Task } from './client.js';

const NAMESPACE = 'large';
const PROCESSES = 2;
/** Share of the records that is written again, which makes a history. */
const UPDATED = 0.1;
/** Share that changes while a server is away. */
const MISSED = 0.05;
/** Time for the engines to merge what was loaded. */
const REST_MS = 20_000;
const MOVED_MS = 3_600_000;
const TIMEOUT_MS = 60_000;

/**
 * Fills an ordered namespace, then measures the memory of the servers, restarts, and how long a
 * server needs to get what it lacks. `program` is that of the clients.
 */
export async function measureLarge(
  {
    cluster,
    records,
    add,
  }: {
    readonly cluster: LocalCluster;
    readonly records: number;
    readonly add: (row: Row) => void;
  },
  program: URL,
): Promise<void> {
  const { leaderAddress: leader } = cluster;
  const client = await connect({ leader, timeoutMs: TIMEOUT_MS });
  const writers = Array.from({ length: PROCESSES }, () => new ClientProcess<Task>(program));
  const write = async (share: number): Promise<string> => {
    const beganMs = performance.now();
    const each = Math.ceil((records * share) / PROCESSES);
    await Promise.all(
      writers.map((writer, at) => writer.ask({ do: 'fill', from: at * each, to: (at + 1) * each })),
    );
    return `${count(Math.round((records * share) / since(beganMs)))} records a second`;
  };
  try {
    const history = { ms: 24 * 3_600_000, bytes: 2 ** 34 };
    await client.admin.createNamespace(NAMESPACE, Mode.Strong, { history });
    const space = await client.ordered(NAMESPACE);
    const connected = { do: 'connect', leader, namespace: NAMESPACE } as const;
    await Promise.all(writers.map((writer) => writer.ask(connected)));
    const filled = await write(1);
    await write(UPDATED);
    await pause(REST_MS);
    const all = `${count(records)} records, of which ${UPDATED * 100} % were changed`;
    add({ what: `memory of the servers: ${all}`, result: memoryOf(cluster), figures: filled });

    const servers = cluster.servers.length;
    const [one, other] = cluster.servers as [Daemon, Daemon];
    await one.kill();
    let beganMs = performance.now();
    one.spawn();
    await one.ready(MOVED_MS);
    const ready = secondsSince(beganMs);
    await cluster.settled(servers, MOVED_MS);
    const inSync = `in sync after ${secondsSince(beganMs)}`;
    add({ what: 'one server, kill -9: ready again after', result: ready, figures: inSync });

    await Promise.all(cluster.servers.map((server) => server.kill()));
    beganMs = performance.now();
    for (const server of cluster.servers) server.spawn();
    await waitFor('a read', MOVED_MS, async () => {
      const found = await space.get('record/000000000').catch(() => null);
      return found !== null;
    });
    const read = secondsSince(beganMs);
    await Promise.all(cluster.servers.map((server) => server.ready(MOVED_MS)));
    await cluster.settled(servers, MOVED_MS);
    const memory = `memory then: ${memoryOf(cluster)}`;
    add({ what: 'all servers, kill -9: first read after', result: read, figures: memory });

    await other.kill();
    const missed = await write(MISSED);
    beganMs = performance.now();
    other.spawn();
    await other.ready(MOVED_MS);
    await cluster.settled(servers, MOVED_MS);
    add({
      what: `a server was away during ${count(records * MISSED)} changes: in sync after`,
      result: secondsSince(beganMs),
      figures: `${missed} meanwhile`,
    });

    beganMs = performance.now();
    await cluster.addServer();
    await client.admin.drainServer(one.ports?.id ?? '');
    const { viewChange } = await cluster.waitForStatus('the new copy', MOVED_MS, (status) => {
      const holding = status.members.filter(({ buckets }) => buckets > 0);
      return holding.length === servers && status.viewChange?.phase === 'idle';
    });
    add({
      what: 'a new server replaces another one: in sync after',
      result: secondsSince(beganMs),
      figures: `${count(viewChange?.recordsMoved ?? 0)} rows moved`,
    });
  } finally {
    await Promise.all(writers.map((writer) => writer.kill()));
    client.close();
  }
}

function memoryOf({ servers }: LocalCluster): string {
  return servers.map(({ pid }) => mebibytes(residentOf(pid)?.own ?? 0)).join(', ');
}

/** Returns the seconds since a time. */
function since(beganMs: number): number {
  return (performance.now() - beganMs) / 1000;
}

function secondsSince(beganMs: number): string {
  return `${since(beganMs).toFixed(1)} s`;
}
