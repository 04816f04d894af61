import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import process from 'node:process';

import { connect, type KvsClient } from '../../../client/index.js';
import { makeCertificates } from '../../harness/certificates.js';
import { type Daemon, type LocalCluster, waitFor } from '../../harness/local-cluster.js';
import type { NewCluster } from '../../harness/temporary-clusters.js';
import { coverage } from '../coverage.js';
import { memoryMiB } from './collector.js';
import { type Kind, KINDS, LiveData } from './data.js';
import {
  diskOf,
  memoryOf,
  readCost,
  type Reads,
  Restarts,
  type Sample,
  thirdsOf,
} from './measures.js';

/** These servers, the view leader and one client run from the beginning to the end. */
const LASTING = 3;
/** Connections of the library in each round, beside one process of `kvs-client`. */
const SHORT_CLIENTS = 12;
/**
 * Few records need few buckets, each of which costs a move several messages. A failover on a busy
 * machine would only disturb the figures.
 */
const LEADER_OPTIONS = ['--buckets', '64', '--down-after', '10s', '--lease', '2s'];
const SETTLE_MS = 300_000;
/** Exceeds the 400 kB of records of a namespace, with its 256 KiB of history and one more block. */
const TRIMMED_BYTES = 1_000_000;
/** No call may fail, however busy the machine is. */
const TIMEOUT_MS = 60_000;

export interface AgeingOptions {
  /** Each has a join and a drain, and turns the data over six times. */
  readonly rounds: number;
  /** Of the sizes: see `storage/test-sizes.ts`. */
  readonly seed: number;
}

/**
 * Turns constant data over again and again, while servers, namespaces and clients come and go.
 * Throws if an answer is wrong, or if disk, memory, the cost of reads or that of a restart is more
 * than 10 % higher in the last third of the run than in the second.
 */
export async function age(
  create: NewCluster,
  directory: string,
  { rounds, seed }: AgeingOptions,
  say: (line: string) => void,
): Promise<void> {
  process.env['KVS_TEST_SIZES'] = String(seed);
  process.env['NODE_OPTIONS'] = `--import ${new URL('collector.js', import.meta.url).href}`;
  const [cluster, reference] = [create({ leaderOptions: LEADER_OPTIONS }), create({ leaders: 0 })];
  await Promise.all([cluster.start(LASTING), reference.start(1)]);
  await cluster.settled(LASTING, SETTLE_MS);
  const [client, ofReference] = await Promise.all([connectTo(cluster), connectTo(reference)]);
  try {
    const [data, young] = await Promise.all([fill(client), fill(ofReference)]);
    const lasting = cluster.servers.slice();
    const certsDir = makeCertificates(join(directory, 'certs'));
    const restarts = new Restarts(lasting[0]!, create({ leaders: 0 }), directory, certsDir);
    await restarts.keepReference();
    const costOf = (partsOf: (one: LiveData) => Reads['parts']): Promise<number> =>
      readCost(
        { servers: lasting, parts: data.flatMap(partsOf) },
        { servers: reference.servers, parts: young.flatMap(partsOf) },
      );
    const samples: Sample[] = [];
    const measure = async (): Promise<void> => {
      await cluster.settled(LASTING, SETTLE_MS);
      // A new primary keeps all history for `HOLD_MS`, and a fast round has several new ones.
      await waitFor('the history to be trimmed', SETTLE_MS, async () => {
        const { namespaces } = await client.admin.status();
        return namespaces.every(({ bytes }) => bytes < TRIMMED_BYTES);
      });
      // Unlike the session, a causal scan does not wait for its writes.
      await Promise.all(data.map((one) => one.read()));
      const daemons = [cluster.leader, ...lasting];
      const sample: Record<string, number> = {
        'cost of a restart': await restarts.cost(),
        'cost of gets': await costOf((one) => one.gets()),
        'cost of scans': await costOf((one) => [() => one.scan()]),
        'disk, MiB': diskOf(daemons),
        'memory of the client, MiB': await memoryMiB(),
      };
      for (const one of daemons) sample[`memory of ${one.name}, MiB`] = await memoryOf(one);
      samples.push(sample);
      say(`turn ${String(data[0]!.turns - 1).padStart(3)}: ${cellsOf(Object.values(sample))}`);
    };
    const during = (work?: Promise<unknown>): Promise<unknown> =>
      Promise.all([work, ...data.map((one) => one.turnOver())]);
    for (let round = 0; round < rounds; round += 1) {
      const guest = await cluster.addServer();
      await during(cluster.settled(LASTING + 1, SETTLE_MS));
      coverage.count('fault join');
      await during(visit(cluster, client, KINDS[round % KINDS.length]!));
      await Promise.all(data.map((one) => one.read()));
      await during(leave(cluster, client, guest));
      coverage.count('fault drain');
      await during();
      await measure();
      await during();
      await during();
      await measure();
    }
    judge(samples, say);
  } finally {
    await Promise.all([client, ofReference].map((one) => one.close({ timeoutMs: 0 })));
  }
}

function connectTo(cluster: LocalCluster): Promise<KvsClient> {
  return connect({ ...cluster.clientOptions, timeoutMs: TIMEOUT_MS });
}

function fill(client: KvsClient): Promise<LiveData[]> {
  return Promise.all(KINDS.map((kind) => LiveData.create(client, kind)));
}

async function leave(cluster: LocalCluster, { admin }: KvsClient, guest: Daemon): Promise<void> {
  const { id } = guest.ports!;
  await admin.servers.drain(id);
  await cluster.drained(id, SETTLE_MS);
  await guest.stop();
  await waitFor(`${guest.name} to retire`, SETTLE_MS, async () => {
    const { servers } = await admin.status();
    return servers.some((one) => one.id === id && one.state === 'retired');
  });
  await admin.servers.remove(id);
  await rm(guest.directory, { recursive: true });
}

/** Short-lived clients use a short-lived namespace, with watches, locks and expiring values. */
async function visit(cluster: LocalCluster, { admin }: KvsClient, kind: Kind): Promise<void> {
  await admin.namespaces.create('visited', { kind });
  const visits = Array.from({ length: SHORT_CLIENTS }, async (_, at) => {
    const client = await connectTo(cluster);
    try {
      const space = client.namespace('visited').text();
      if (kind !== 'causal') await space.watch({ prefix: `${at}` });
      const write = () => space.set(`${at}`, 'value', { ttlMs: 1000 });
      await client.withLock(`lock ${at}`, write, { ttlMs: SETTLE_MS });
    } finally {
      await client.close({ timeoutMs: 0 });
    }
  });
  await Promise.all(visits);
  const { code, stderr } = await cluster.client(['set', 'visitor', 'value']);
  if (code !== 0) throw new Error(`kvs-client set has failed: ${stderr}`);
  coverage.count('short-lived client', SHORT_CLIENTS + 1);
  await admin.namespaces.delete('visited');
}

function judge(samples: readonly Sample[], say: (line: string) => void): void {
  const figures = thirdsOf(samples);
  say('each third of the run; costs are multiples of those of a young server:');
  for (const { name, thirds, isGrowing } of figures) {
    const change = `${(100 * (thirds[2]! / thirds[1]! - 1)).toFixed(1).padStart(7)} %`;
    say(`  ${name.padEnd(26)}${cellsOf(thirds)}${change}${isGrowing ? '  grows' : ''}`);
  }
  const growing = figures.filter(({ isGrowing }) => isGrowing).map(({ name }) => name);
  if (growing.length > 0) throw new Error(`these figures grow: ${growing.join('; ')}`);
}

function cellsOf(values: readonly number[]): string {
  return values.map((value) => value.toFixed(2).padStart(8)).join('');
}
