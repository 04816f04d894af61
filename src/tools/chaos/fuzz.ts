import { readFileSync } from 'node:fs';
import { setTimeout as pause } from 'node:timers/promises';
import { Worker } from 'node:worker_threads';

import { type ServiceError, status } from '@grpc/grpc-js';

import { Prng } from '../checkers/prng.js';
import type { LocalCluster, Place } from '../harness/local-cluster.js';
import { MemoryCell } from '../harness/memory-cell.js';
import { type ConnectOptions, connect } from '../../client/index.js';
import { Memory } from '../../transport/http2/memory.js';
import { credentialsOf } from '../../transport/security/credentials.js';
import { BEARER } from '../../transport/security/guard.js';
import { KVService, PutRequest } from '../../wire/gen/etcd/rpc.js';
import { KeyValueServiceService } from '../../wire/gen/kvs/v1/kv.js';
import type { Orders } from './attacker.js';
import { LARGE_KEY } from './attacks.js';
import { randomMethod, randomRequest } from './etcd/attacks.js';
import { EtcdConnection } from './etcd/client.js';
import type { Counted } from '../checkers/coverage.js';
import { largestReads, readGreedily } from './greedy-reader.js';
import { HostileClient } from './hostile-client.js';
import { coverage } from './coverage.js';

const MiB = 1024 * 1024;
/** Operations per second of the normal client. */
const RATE = 100;
const KEYS = 1000;
/** The kind that `HostileClient` sends. The others are names of `ATTACKS`. */
export const PROTOCOL = 'protocol';
/** The kind that `readGreedily` sends. It saturates a machine, so it runs only if it is named. */
export const READS = 'reads';
const PATIENT_MS = 60_000;
/** Deadline of a probe, because streams and locks do not end by themselves. */
const PROBE_MS = 500;
/** Most resident memory of an idle server. */
const REST_BYTES = 256 * MiB;

export interface FuzzOptions {
  readonly seconds: number;
  readonly seed: number;
  readonly kinds: readonly string[];
}

/** Runs each process with a hard memory limit, if this process may set one. */
export class MemoryCells {
  private readonly cells: MemoryCell[] = [];
  readonly isHere: boolean;

  constructor(private readonly limitBytes: number) {
    const trial = MemoryCell.make(limitBytes, 'trial');
    trial?.remove();
    this.isHere = trial !== null;
  }

  readonly place = (name: string): Place => {
    const cell = this.isHere ? MemoryCell.make(this.limitBytes, name) : null;
    if (cell !== null) this.cells.push(cell);
    return { prefix: cell?.prefix ?? [], host: '127.0.0.1' };
  };

  remove(): void {
    for (const cell of this.cells) cell.remove();
  }
}

/** Returns the peak memory of the process, if the system reports it. */
export function peakBytes(pid: number): number {
  try {
    const [, kib = '0'] =
      /^VmHWM:\s+(\d+)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8')) ?? [];
    return Number(kib) * 1024;
  } catch {
    return 0;
  }
}

/**
 * Sends invalid and expensive requests to every port while a normal client works. Throws if a
 * process ends, an operation of that client fails, or a server takes too much memory (promise R1).
 */
export async function fuzz(
  cluster: LocalCluster,
  { seconds, seed, kinds }: FuzzOptions,
  say: (line: string) => void,
): Promise<void> {
  // Three servers have one log, and need no two-phase commit.
  const servers = kinds.includes(PROTOCOL) || kinds.includes(READS) ? 4 : 3;
  await cluster.start(servers);
  await cluster.settled(servers);
  const forMs = seconds * 1000;
  const addresses = cluster.daemons.flatMap(({ listen, ports }) => [listen, ports?.http ?? listen]);
  const { certsDir } = cluster;
  const token = await prepareEtcd(cluster);
  const hostile = kinds.includes(PROTOCOL)
    ? await HostileClient.of(cluster, new Prng(seed), ['normal 1', 'normal 2', 'normal 3'])
    : null;
  const reads = kinds.includes(READS) ? await largestReads(cluster) : null;
  const workerData: Orders = {
    addresses,
    firstAddresses: [cluster.leader.listen, cluster.servers[0]!.listen],
    seed,
    forMs,
    kinds: kinds.filter((kind) => kind !== PROTOCOL && kind !== READS),
    hasTls: certsDir !== undefined,
    token,
  };
  const worker = new Worker(new URL('./attacker.js', import.meta.url), { workerData });
  const attacks = new Promise<Counted>((resolve, reject) => {
    worker.once('message', resolve);
    worker.once('error', reject);
  });
  const credentials = credentialsOf(certsDir === undefined ? {} : { certsDir });
  const etcds = cluster.servers.map(({ listen }) => new EtcdConnection(listen, credentials));
  const [{ latencies, failures }, ...found] = await Promise.all([
    work(cluster.clientOptions, etcds, forMs),
    kinds.includes('etcd') ? probe(etcds, new Prng(seed), forMs) : [],
    hostile?.run(forMs) ?? [],
    reads === null ? [] : readGreedily(cluster, reads, new Prng(seed), forMs).then(() => []),
  ]).finally(() => {
    for (const etcd of etcds) etcd.close();
    for (const daemon of cluster.daemons) if (!daemon.alive) say(daemon.logTail());
  });
  coverage.add(await attacks);
  say(`connections from seed ${seed} on (${kinds.join(', ')})`);
  const sorted = latencies.toSorted((a, b) => a - b);
  const at = (part: number): string => (sorted[Math.floor(part * sorted.length)] ?? 0).toFixed(1);
  say(`normal client: ${sorted.length} operations, p50 ${at(0.5)} ms, p99 ${at(0.99)} ms`);
  const dead = cluster.daemons.filter(({ alive }) => !alive);
  if (dead.length > 0) throw new Error(`${dead.map(({ name }) => name).join(', ')} ended`);
  for (const [what, numbers] of failures) {
    const [first, last] = [numbers[0]!, numbers.at(-1)!].map((number) => number / RATE);
    say(`${numbers.length} times, sent from ${first} to ${last} s: ${what}`);
  }
  const faults = [...found.flat(), ...(await hanging(cluster))];
  if (faults.length > 0) throw new Error(`requests caused faults:\n${faults.join('\n')}`);
  for (const { name, pid } of cluster.daemons) {
    const bytes = peakBytes(pid);
    say(`${name}: at most ${(bytes / MiB).toFixed(0)} MiB`);
    if (bytes > REST_BYTES + 2 * new Memory().bytes)
      throw new Error(`${name} took too much memory`);
  }
  if (coverage.problems.length > 0) throw new Error(coverage.problems.join('; '));
  if (failures.size > 0) throw new Error('operations of the normal client failed');
}

/** Names the servers that no longer answer, which a failover hides from the normal client. */
async function hanging({ servers, certsDir }: LocalCluster): Promise<string[]> {
  const credentials = credentialsOf(certsDir === undefined ? {} : { certsDir });
  const faults: string[] = [];
  for (const { name, listen } of servers) {
    const connection = new EtcdConnection(listen, credentials, PATIENT_MS);
    await connection
      .call(KeyValueServiceService.getServerView, {})
      .catch((error: ServiceError) => faults.push(`${name} hangs: ${error.message}`));
    connection.close();
  }
  return faults;
}

/** Creates the namespace of etcd's API. Resolves to the attacker's token, or to '' without TLS. */
async function prepareEtcd({ clientOptions, certsDir }: LocalCluster): Promise<string> {
  const client = await connect({ ...clientOptions, timeoutMs: PATIENT_MS });
  try {
    await client.admin.namespaces.create('etcd', { kind: 'ordered' });
    if (certsDir === undefined) return '';
    await client.admin.users.grant('attacker', { namespace: 'etcd', read: true, write: true });
    return BEARER + (await client.admin.tokens.create('attacker'));
  } finally {
    await client.close();
  }
}

/**
 * Sends valid messages with extreme fields, and unlike the attacker reads the answers. Returns the
 * failures that show an exception in the server.
 */
async function probe(etcds: EtcdConnection[], random: Prng, forMs: number): Promise<string[]> {
  const faults = new Set<string>();
  coverage.expect('etcd call with extreme fields');
  const calls: Promise<unknown>[] = [];
  for (
    const endMs = performance.now() + forMs;
    performance.now() < endMs;
    await pause(1000 / RATE)
  ) {
    const { path, input } = randomMethod(random);
    const method = { path, requestSerialize: same, responseDeserialize: same };
    const call = random.pick(etcds).call(method, randomRequest(random, input), PROBE_MS);
    const onFailure = ({ code, details }: ServiceError): void => {
      if (code === status.INTERNAL) faults.add(`${path}: ${details}`);
    };
    calls.push(call.then(() => coverage.count('etcd call with extreme fields'), onFailure));
  }
  await Promise.all(calls);
  return Array.from(faults);
}

function same(bytes: Buffer): Buffer {
  return bytes;
}

/** Runs a well-behaved client of both APIs. Returns latencies, and the calls of each error. */
async function work(
  options: ConnectOptions,
  etcds: readonly EtcdConnection[],
  forMs: number,
): Promise<{ latencies: number[]; failures: Map<string, number[]> }> {
  const client = await connect(options);
  await client.set(LARGE_KEY, Buffer.alloc(1_000_000, 'x'));
  coverage.expect('etcd put', 'set', 'get');
  const latencies: number[] = [];
  const failures = new Map<string, number[]>();
  const one = async (number: number): Promise<void> => {
    const beganMs = performance.now();
    const key = `normal ${number % KEYS}`;
    const kind = number % 10 === 0 ? 'etcd put' : number % 2 === 0 ? 'set' : 'get';
    const server = Math.floor(number / 10) % etcds.length;
    try {
      if (kind === 'etcd put')
        await etcds[server]!.call(KVService.put, PutRequest.create({ key: Buffer.from(key) }));
      else if (kind === 'set') await client.set(key, String(number));
      else await client.get(key);
      coverage.count(kind);
      latencies.push(performance.now() - beganMs);
    } catch (error) {
      // Without ports and times, equal failures have equal texts.
      const text = String(error).replace(/\d+[.:][\d.:]+/g, '…');
      const what = `${kind}${kind === 'etcd put' ? ` to server-${server + 1}` : ''}: ${text}`;
      failures.set(what, [...(failures.get(what) ?? []), number]);
    }
  };
  const all: Promise<void>[] = [];
  const beganMs = performance.now();
  for (let number = 0; number * (1000 / RATE) < forMs; number += 1) {
    all.push(one(number));
    // Timers are late: without this the rate would be lower.
    await pause(Math.max(0, beganMs + (number + 1) * (1000 / RATE) - performance.now()));
  }
  await Promise.all(all);
  await client.close();
  return { latencies, failures };
}
