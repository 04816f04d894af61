import { randomBytes } from 'node:crypto';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { Client, credentials } from '@grpc/grpc-js';

import { Latencies } from '../../cli/workload/latencies.js';
import { RequestKind } from '../../cli/workload/mix.js';
import { GetRequest, SetRequest } from '../../wire/gen/kvs/v1/kv.js';
import { output } from '../harness/spawned.js';
import { childrenCpuMs, cpuMs, type Report } from './figures.js';
import type { Turn } from './system.js';

export const UNARY_KEY = 'key0000000000042';
const CONNECTIONS = 4;

export interface UnaryTarget {
  readonly system: 'kvs' | 'etcd';
  readonly address: string;
  /** Process ids of the servers. */
  readonly servers: readonly number[];
  /** For temporary files. */
  readonly directory: string;
}

const PATHS = {
  kvs: { read: '/kvs.v1.KeyValueService/Get', write: '/kvs.v1.KeyValueService/Set' },
  etcd: { read: '/etcdserverpb.KV/Range', write: '/etcdserverpb.KV/Put' },
} as const;

/**
 * Calls either system with the same client in C, one call per operation, always for the same key.
 * Key and value have the same field numbers in both protocols, so the requests are identical.
 */
export async function unary(target: UnaryTarget, turn: Turn): Promise<Report> {
  const { system, address, servers, directory } = target;
  const { mix, inFlight, seconds } = turn;
  const isRead = mix.shares[0]![0] === RequestKind.Read;
  const path = PATHS[system][isRead ? 'read' : 'write'];
  const key = Buffer.from(UNARY_KEY);
  const message = isRead
    ? GetRequest.encode(GetRequest.fromPartial({ key }))
    : SetRequest.encode(SetRequest.fromPartial({ key, value: randomBytes(mix.valueBytes) }));
  const body = Buffer.from(message.finish());
  // Checked first, because h2load reads only HTTP's status, which is 200 for refusals, too.
  await call(address, path, body);
  const [data, log] = [join(directory, 'h2load-body'), join(directory, 'h2load-log')];
  const length = Buffer.alloc(5);
  length.writeUInt32BE(body.length, 1);
  writeFileSync(data, Buffer.concat([length, body]));
  rmSync(log, { force: true });
  const clients = Math.min(CONNECTIONS, inFlight);
  await pause(turn.leadSeconds * 1000);
  const [serversMs, clientMs] = [cpuMs(servers), childrenCpuMs()];
  await output('h2load', [
    `--clients=${clients}`,
    `--max-concurrent-streams=${Math.ceil(inFlight / clients)}`,
    '--header=content-type: application/grpc',
    '--header=te: trailers',
    `--duration=${Math.round(seconds * 1000)}ms`,
    `--data=${data}`,
    `--log-file=${log}`,
    `http://${address}${path}`,
  ]);
  const [serverCpuMs, clientCpuMs] = [cpuMs(servers) - serversMs, childrenCpuMs() - clientMs];
  const latencies = new Latencies();
  let errors = 0;
  for (const line of readFileSync(log, 'utf8').split('\n').slice(0, -1)) {
    const [, status, microseconds] = line.split('\t');
    if (status === '200') latencies.add(Number(microseconds) / 1000);
    else errors += 1;
  }
  const firstError = errors > 0 ? 'an answer without status 200' : '';
  return { seconds, latencies: latencies.toCounts(), errors, firstError, serverCpuMs, clientCpuMs };
}

/** Makes one call, which must succeed. */
async function call(address: string, path: string, body: Buffer): Promise<void> {
  const client = new Client(address, credentials.createInsecure());
  try {
    await new Promise<void>((resolve, reject) => {
      client.makeUnaryRequest(path, same, same, body, (error) =>
        error === null ? resolve() : reject(error),
      );
    });
  } finally {
    client.close();
  }
}

function same(bytes: Buffer): Buffer {
  return bytes;
}
