// One real view leader with as many servers, or as many clients, as a large cluster has.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { setTimeout as pause } from 'node:timers/promises';

import { connect } from '../../client/index.js';
import { ViewSource } from '../../client/view-source.js';
import { eventSentence } from '../../core/reports/event-texts.js';
import type { View } from '../../core/view/view.js';
import { LibraryChannel } from '../../transport/grpc/library-channel.js';
import { PLAIN } from '../../transport/security/credentials.js';
import { type Daemon, type LocalCluster, waitFor } from '../harness/local-cluster.js';
import { coverage } from './coverage.js';
import { StandIn } from './stand-ins.js';

type Say = (line: string) => void;

/** Time within which all servers register again after a start of the view leader, ms. */
const BACK_MS = 15_000;
/** Longer than the view leader waits for servers after its start, ms. */
const CALM_MS = 12_000;
const IDLE_MS = 10_000;
const PATIENCE_MS = 60_000;
/** Number of servers that join, or of clients that connect, at once. */
const AT_ONCE = 24;
/** Number of clients that use the servers. The others would only fill the ports of these. */
const READERS = 100;

/** Restarts the view leader of many stand-ins. Throws if one is late, or is declared down (V6). */
export async function restartWithFleet(
  cluster: LocalCluster,
  servers: number,
  say: Say,
): Promise<void> {
  const { leader } = cluster;
  const fleet = Array.from({ length: servers }, (_, at) => new StandIn(at + 1));
  try {
    const view = await found(cluster, fleet);
    for (const one of fleet) one.run(leader.listen, view);
    await waitFor('the servers to register', PATIENCE_MS, () => fleet.every(isRegistered));
    await leader.kill();
    coverage.count('fault kill of the view leader');
    await waitFor('the servers to notice', PATIENCE_MS, () => !fleet.some(isRegistered));
    await cluster.restartLeader(leader);
    const startMs = performance.now();
    await waitFor('the servers to be back', BACK_MS, () => fleet.every(isRegistered));
    say(`${servers} servers were back after ${Math.round(performance.now() - startMs)} ms`);
    await pause(CALM_MS);
    const beforeMs = await cpuMs(leader);
    await pause(IDLE_MS);
    const cores = ((await cpuMs(leader)) - beforeMs) / IDLE_MS;
    say(`the idle view leader uses ${cores.toFixed(2)} of a core`);
    const askedMs = performance.now();
    const { epoch } = await cluster.status();
    say(`status took ${Math.round(performance.now() - askedMs)} ms`);
    // Only the log has the epochs from before the restart.
    const down = { kind: 'server-down', server: 0, cause: 'silent', silentMs: 0 } as const;
    if (readFileSync(join(leader.directory, 'log'), 'utf8').includes(eventSentence(down, '', 1))) {
      throw new Error(`V6: a running server was declared down\n${leader.logTail()}`);
    }
    say(`no server was declared down; ${epoch - view.epoch} epochs since the founding`);
  } finally {
    for (const one of fleet) one.stop();
  }
}

/** Founds a cluster of the stand-ins, and returns its view. The view leader then has defaults. */
async function found(cluster: LocalCluster, fleet: readonly StandIn[]): Promise<View> {
  const { leader } = cluster;
  leader.spawn(['--down-after', '4m']);
  await leader.ready();
  // A view leader without a view admits no server at first: see `FoundingGuard`.
  await pause(1000);
  const channel = new LibraryChannel(leader.listen, { credentials: PLAIN, pingMs: Infinity });
  await inTurns(fleet, (one) => one.join(channel)).finally(() => channel.close());
  await cluster.settled(fleet.length);
  const source = new ViewSource(leader.listen, '', PATIENCE_MS);
  const view = await source.current().finally(() => source.close());
  await leader.stop();
  await cluster.restartLeader(leader);
  return view;
}

/**
 * Fills the port of the view leader with clients. Throws unless a server can still return, another
 * can join, `status` answers, and the clients beyond the bound use the changed cluster (R2).
 */
export async function joinBesideCrowd(
  cluster: LocalCluster,
  count: number,
  say: Say,
): Promise<void> {
  await cluster.start(3);
  await cluster.settled(3);
  const clients: Awaited<ReturnType<typeof connect>>[] = [];
  const options = { ...cluster.clientOptions, timeoutMs: PATIENCE_MS };
  try {
    await inTurns(Array.from({ length: count }), async () => {
      clients.push(await connect(options));
    });
    const { problems, warnings } = await cluster.status();
    const full = problems.flatMap(({ facts }) => (facts?.kind === 'shared-resource' ? facts : []));
    if (!full.some(({ names }) => names['name'] === 'connections of a port')) {
      throw new Error(`${count} clients do not fill the port: ${warnings.join('; ')}`);
    }
    const server = cluster.servers[0]!;
    await server.kill();
    coverage.count('fault kill of a server');
    await cluster.addServer();
    server.spawn();
    await server.ready();
    // The operator has a process of its own, because all clients share the thread of this one.
    for (const command of [['rebalance', 'wait', '--servers', '4'], ['status']]) {
      const { code, stderr } = await cluster.client(command);
      if (code !== 0) throw new Error(`R2: ${command[0]} failed beside the clients: ${stderr}`);
      say(`kvs-client ${command.join(' ')} has succeeded`);
    }
    await inTurns(clients.slice(-READERS), async (client) => {
      await client.add('visits', 1);
    });
    const visits = String((await clients[0]!.get('visits'))?.value);
    if (visits !== String(Math.min(count, READERS))) throw new Error(`D4: ${visits} visits`);
    say(`beside ${count} clients, one server returned, one joined, and status answered`);
  } finally {
    await Promise.all(clients.map((client) => client.close()));
  }
}

async function cpuMs({ ports }: Daemon): Promise<number> {
  const page = await (await fetch(`http://${ports!.http}/metrics`)).text();
  return 1000 * Number(/^process_cpu_seconds_total (\S+)/m.exec(page)![1]);
}

function isRegistered(one: StandIn): boolean {
  return one.isRegistered;
}

async function inTurns<T>(all: readonly T[], work: (one: T) => Promise<void>): Promise<void> {
  const left = all.values();
  const workers = Array.from({ length: AT_ONCE }, async () => {
    for (const one of left) await work(one);
  });
  await Promise.all(workers);
}
