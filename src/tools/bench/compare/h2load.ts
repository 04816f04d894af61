import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { randomBytes } from 'node:crypto';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { Client, credentials } from '@grpc/grpc-js';

import { Latencies } from '../../../cli/workload/latencies.js';
import { GetRequest, SetRequest } from '../../../wire/gen/kvs/v1/kv.js';
import { cpuMs } from '../lib/cpu.js';
import { type Figures, figuresOf } from '../lib/report.js';
import { VALUE_BYTES } from './sample.js';
import { output } from '../../harness/spawned.js';

export const UNARY_KEY = 'key0000000000042';
const CONNECTIONS = 4;
const STREAMS = 16;
/** Warm-up time of the code that serves unary calls. */
const WARM_UNARY_SECONDS = 4;
/** Number of calls in flight. */
export const UNARY_IN_FLIGHT = CONNECTIONS * STREAMS;

const PATHS = {
  kvs: { read: '/kvs.v1.KeyValueService/Get', write: '/kvs.v1.KeyValueService/Set' },
  etcd: { read: '/etcdserverpb.KV/Range', write: '/etcdserverpb.KV/Put' },
} as const;

/**
 * Calls either system with the same client in C, one call per operation, always for the same key.
 * Key and value have the same field numbers in both protocols, so the requests are identical.
 */
export async function unary(
  system: 'kvs' | 'etcd',
  work: 'read' | 'write',
  address: string,
  servers: readonly number[],
  seconds: number,
): Promise<Figures> {
  const path = PATHS[system][work];
  const key = Buffer.from(UNARY_KEY);
  const message =
    work === 'read'
      ? GetRequest.encode(GetRequest.fromPartial({ key }))
      : SetRequest.encode(SetRequest.fromPartial({ key, value: randomBytes(VALUE_BYTES) }));
  const body = Buffer.from(message.finish());
  // Checked first, because h2load reads only HTTP's status, which is 200 for refusals, too.
  await call(address, path, body);
  const directory = mkdtempSync(join(tmpdir(), 'kvs-peers-'));
  try {
    const file = join(directory, 'body');
    const length = Buffer.alloc(5);
    length.writeUInt32BE(body.length, 1);
    writeFileSync(file, Buffer.concat([length, body]));
    const url = `http://${address}${path}`;
    await h2load(url, file, WARM_UNARY_SECONDS, join(directory, 'warm'));
    const log = join(directory, 'log');
    const [serversMs, clientMs] = [cpuMs(servers), childrenCpuMs()];
    await h2load(url, file, seconds, log);
    const latencies = new Latencies();
    let errors = 0;
    for (const line of readFileSync(log, 'utf8').trimEnd().split('\n')) {
      const [, status, microseconds] = line.split('\t');
      if (status === '200') latencies.add(Number(microseconds) / 1000);
      else errors += 1;
    }
    return figuresOf([
      {
        seconds,
        reads: latencies.toCounts(),
        writes: [],
        errors,
        firstError: errors > 0 ? 'an answer without status 200' : '',
        serverCpuMs: cpuMs(servers) - serversMs,
        clientCpuMs: childrenCpuMs() - clientMs,
      },
    ]);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

async function h2load(url: string, body: string, seconds: number, log: string): Promise<void> {
  const inFlight = [`--clients=${CONNECTIONS}`, `--max-concurrent-streams=${STREAMS}`];
  const headers = ['--header=content-type: application/grpc', '--header=te: trailers'];
  const length = [`--duration=${Math.round(seconds * 1000)}ms`, `--data=${body}`];
  await output('h2load', [...inFlight, ...headers, ...length, `--log-file=${log}`, url]);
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

/** Returns the CPU time of this process's finished children, in ms. */
function childrenCpuMs(): number {
  const text = readFileSync('/proc/self/stat', 'utf8');
  const fields = text.slice(text.lastIndexOf(')') + 2).split(' ');
  return (Number(fields[13]) + Number(fields[14])) * 10;
}
