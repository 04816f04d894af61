import { Client } from '@grpc/grpc-js';

import { internals } from '../../../src/client/internal.js';
import { channelOptions, insecure } from '../../../src/tools/harness/grpc-js.js';
import type { Daemon, LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { KeyValueServiceService } from '../../../src/wire/gen/kvs/v1/kv.js';
import { clientOf, newCluster, temporaryDirectory } from '../support.js';

/**
 * Starts three servers, and returns them, the primary first. They keep their roles when they stall,
 * because the tests count requests by server, and make a write wait for a stopped one.
 */
export async function startWithFixedRoles(): Promise<{
  cluster: LocalCluster;
  servers: [Daemon, Daemon, Daemon];
}> {
  const cluster = newCluster(temporaryDirectory(), [
    '--slow-after',
    'off',
    '--down-after',
    '10m',
    '--degrade-after',
    '1h',
    '--replace-after',
    '1h',
  ]);
  await cluster.start(3);
  await cluster.settled(3);
  const { rows, members } = await internals(await clientOf(cluster)).view();
  const servers = rows[0]!.replicas.map((ordinal) => {
    return cluster.servers.find(({ listen }) => listen === members.get(ordinal)?.address)!;
  });
  return { cluster, servers: servers as [Daemon, Daemon, Daemon] };
}

/** One line of a page of metrics. */
export interface Sample {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly value: number;
}

export async function pageOf({ ports }: Daemon): Promise<string> {
  return (await fetch(`http://${ports?.http}/metrics`)).text();
}

export function samplesIn(page: string): Sample[] {
  return Array.from(page.matchAll(/^(\w+)(?:\{(.*)\})? (\S+)$/gm), ([, name, labels, value]) => {
    const pairs = Array.from((labels ?? '').matchAll(/(\w+)="([^"]*)"/g), (one) => one.slice(1));
    return { name: name!, labels: Object.fromEntries(pairs), value: Number(value) };
  });
}

/** Returns the sum of the series with these labels, over all daemons. */
export async function sumOf(
  daemons: readonly Daemon[],
  name: string,
  labels: Sample['labels'] = {},
): Promise<number> {
  return (await Promise.all(daemons.map(pageOf)))
    .flatMap(samplesIn)
    .filter((one) => one.name === name)
    .filter((one) => Object.entries(labels).every(([key, value]) => one.labels[key] === value))
    .reduce((sum, { value }) => sum + value, 0);
}

type Service = typeof KeyValueServiceService;

/** Calls a unary method with grpc-js. `request` has all fields. */
export function callOn<M extends 'get' | 'set' | 'getActivity'>(
  { listen }: Daemon,
  method: M,
  request: Parameters<Service[M]['requestSerialize']>[0],
): Promise<ReturnType<Service[M]['responseDeserialize']>> {
  const client = new Client(listen, insecure(), channelOptions());
  const { path, requestSerialize, responseDeserialize } = KeyValueServiceService[method];
  const write = requestSerialize as (request: unknown) => Buffer;
  const options = { deadline: Date.now() + 60_000 };
  return new Promise((resolve, reject) => {
    client.makeUnaryRequest<unknown, unknown>(
      path,
      write,
      responseDeserialize,
      request,
      options,
      (error, answer) => {
        client.close();
        if (error === null) resolve(answer as never);
        else reject(error);
      },
    );
  });
}
