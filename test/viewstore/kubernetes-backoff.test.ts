// The Kubernetes view store before API servers that refuse requests. Only the clock is simulated.
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type Server } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';

import { kubeconfigOf } from '../../src/tools/harness/kube-api-server.js';
import { openViewStore } from '../../src/viewstore/open.js';
import type { ViewStore } from '../../src/viewstore/port.js';
import { bytesOf, inTime } from './contract.js';

type Refusal = readonly [status: number, retryAfter?: string];

/** Interval at which a view leader repeats a failed call. */
const RETRY_MS = 250;
const SECRET = { kind: 'Secret', type: 'kvs/view', metadata: { resourceVersion: '1' } };
let directory: string;
let api: Server;
let store: ViewStore;
let nowMs: number;
/** `member`: which of three API servers a load balancer has given the connection to. */
let refusalOf: (request: IncomingMessage, member: number) => Refusal | null;
/** The times of the refused requests. */
let refused: number[];

beforeEach(async () => {
  [nowMs, refused] = [0, []];
  jest.spyOn(performance, 'now').mockImplementation(() => nowMs);
  // On a busy machine, a read would be hedged, which adds a request.
  jest.spyOn(globalThis, 'setInterval').mockImplementation((() => undefined) as never);
  const members = new Map<Socket, number>();
  api = createServer((request, response) => {
    const refusal = refusalOf(request.resume(), members.get(request.socket)!);
    if (refusal === null) return void response.end(JSON.stringify(SECRET));
    refused.push(nowMs);
    response.writeHead(refusal[0], refusal[1] ? { 'retry-after': refusal[1] } : {}).end();
  }).on('connection', (socket: Socket) => members.set(socket, members.size % 3));
  await once(api.listen(0, '127.0.0.1'), 'listening');
  directory = mkdtempSync(join(tmpdir(), 'kvs-backoff-'));
  const kubeconfig = join(directory, 'config');
  const server = `http://127.0.0.1:${(api.address() as AddressInfo).port}`;
  writeFileSync(kubeconfig, kubeconfigOf({ server }, { token: 't' }));
  store = await openViewStore('kubernetes://team/view', { env: {}, kubernetes: { kubeconfig } });
});

afterEach(async () => {
  jest.restoreAllMocks();
  await store.close();
  api.close();
  rmSync(directory, { recursive: true });
});

/** Repeats a call as a view leader does. Returns when it succeeded; null if not before `endMs`. */
async function repeat(
  endMs: number,
  call: () => Promise<unknown> = () => store.read(inTime()),
): Promise<number | null> {
  for (; nowMs < endMs; nowMs += RETRY_MS) {
    const [result] = await Promise.allSettled([call()]);
    if (result.status === 'fulfilled') return nowMs;
    expect(result.reason).toMatchObject({ code: 'VIEW_STORE_UNAVAILABLE', retryable: true });
  }
  return null;
}

test.each([429, 503])(
  'after %d on all routes, one request follows each Retry-After',
  async (status) => {
    refusalOf = () => (nowMs < 7000 ? [status, '2'] : null);
    expect(await repeat(20_000)).toBe(8000);
    expect(refused).toEqual([0, 0, 0, 2000, 4000, 6000]);
  },
);

test.each<Refusal>([[429], [500], [503], [503, 'soon']])(
  'after %d without a number of seconds, the pauses grow to 2 s',
  async (...refusal) => {
    refusalOf = () => refusal;
    await repeat(30_000);
    expect(refused.filter((ms) => ms >= 20_000)).toHaveLength(5);
  },
);

test('a write waits for Retry-After, although reads are served', async () => {
  refusalOf = ({ method }) => (method === 'PUT' && nowMs < 5000 ? [429, '5'] : null);
  expect(await repeat(20_000, () => store.write(null, bytesOf('a'), inTime()))).toBe(5000);
  expect(refused).toEqual([0, 250, 500]);
});

test('Retry-After counts for at most 30 s', async () => {
  refusalOf = () => (nowMs === 0 ? [429, '3600'] : null);
  expect(await repeat(60_000)).toBe(30_000);
});

test.each([429, 503])('one API server that answers %d delays no call (H1)', async (status) => {
  refusalOf = (_, member) => (member === 0 ? [status, '5'] : null);
  expect(await repeat(20_000, () => store.write(null, bytesOf('a'), inTime()))).toBe(0);
  expect(refused).toEqual([0]);
});

test.each([0, 1, 2])('API server %d is found if it alone recovers (H1)', async (healthy) => {
  refusalOf = (_, member) => (member === healthy && nowMs > 0 ? null : [503, '1']);
  expect(await repeat(20_000)).toBe(1000 * (healthy + 1));
});

test.each([500, 1000, 2000])('an election of %d ms costs at most 500 ms more (H1)', async (ms) => {
  refusalOf = () => (nowMs < ms ? [503] : null);
  expect(await repeat(20_000)).toBeLessThanOrEqual(ms + 500);
});
