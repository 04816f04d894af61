// S3: the refusals of open view stores that need no other program.
import { once } from 'node:events';
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createSecureServer, type ServerHttp2Stream } from 'node:http2';
import { createServer } from 'node:https';
import type { AddressInfo, Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { pino } from 'pino';

import { createCa, createNode } from '../../src/cli/files/certs-directory.js';
import { openStore, type StoreOptions } from '../../src/leader/stores.js';
import { kubeconfigOf } from '../../src/tools/harness/kube-api-server.js';
import { EtcdViewStore } from '../../src/viewstore/etcd.js';
import { RangeRequest, RangeResponse } from '../../src/wire/gen/etcd/rpc.js';

jest.setTimeout(60_000);

const REFUSED = 'VIEW_STORE_INSECURE';
const certsDir = mkdtempSync(join(tmpdir(), 'kvs-strangers-'));
beforeAll(async () => {
  await createCa(certsDir);
  await createNode(['127.0.0.1'], certsDir);
});
afterAll(() => rmSync(certsDir, { recursive: true }));

function outcomeOf(viewStore: string, more: Partial<StoreOptions> = {}): Promise<string> {
  return openStore({ viewStore, certsDir, env: {}, ...more }, pino({ enabled: false })).then(
    (store) => store.close().then(() => 'opened'),
    ({ code }) => code,
  );
}

test('an etcd without TLS is refused, also with a password, and as the source of a move', async () => {
  const url = 'etcd://127.0.0.1:1/kvs';
  expect(await outcomeOf(url)).toBe(REFUSED);
  expect(await outcomeOf(url, { env: { ETCDCTL_USER: 'kvs:secret' } })).toBe(REFUSED);
  expect(await outcomeOf(join(certsDir, 'moved'), { moveFrom: url })).toBe(REFUSED);
  expect(await outcomeOf(url, { insecureViewStore: true })).toBe('opened');
});

test('an etcd that admits a stranger and then closes the connection has not refused it', async () => {
  const [cert, key] = ['crt', 'key'].map((end) => readFileSync(join(certsDir, `node.${end}`)));
  const sockets = new Map<number | undefined, Socket>();
  const etcd = createSecureServer({ cert, key }).listen(0, '127.0.0.1');
  etcd.on('secureConnection', (socket: Socket) => sockets.set(socket.remotePort, socket));
  etcd.on('stream', (stream: ServerHttp2Stream) => {
    stream.on('error', () => undefined);
    stream.once('data', (request: Buffer) => {
      const isProbe = RangeRequest.decode(request.subarray(5)).serializable;
      if (isProbe) return void sockets.get(stream.session!.socket.remotePort)!.destroy();
      // As a list of members, this answer is empty.
      const answer = RangeResponse.encode(RangeResponse.create({ header: {} })).finish();
      stream.respond({}, { waitForTrailers: true });
      stream.once('wantTrailers', () => stream.sendTrailers({ 'grpc-status': 0 }));
      stream.end(Buffer.concat([Buffer.of(0, 0, 0, 0, answer.length), answer]));
    });
  });
  await once(etcd, 'listening');
  const viewStore = `etcd://127.0.0.1:${(etcd.address() as AddressInfo).port}/kvs`;
  const options = { mustAuthenticate: true, warn: () => undefined };
  const store = await EtcdViewStore.open(
    viewStore,
    { addresses: [new URL(viewStore).host], name: 'kvs' },
    { ...options, certsDir, cacert: join(certsDir, 'ca.crt') },
    {},
  );
  try {
    await expect(store.read(AbortSignal.timeout(50_000))).rejects.toThrow('could not test whether');
  } finally {
    await store.close();
    etcd.close();
  }
});

test('a directory is refused if other users can write to it, or to the view in it', async () => {
  const directory = join(certsDir, 'local');
  expect(await outcomeOf(directory)).toBe('opened');
  for (const path of ['', 'view', 'view/EPOCH']) {
    for (const mode of [0o757, 0o775]) {
      chmodSync(join(directory, path), mode);
      expect(await outcomeOf(directory)).toBe(REFUSED);
    }
    expect(await outcomeOf(directory, { insecureViewStore: true })).toBe('opened');
    chmodSync(join(directory, path), 0o755);
  }
});

test('a Kubernetes API is refused if it is not verified, or serves anonymous callers', async () => {
  let isOpen = false;
  const [cert, key] = ['crt', 'key'].map((end) => readFileSync(join(certsDir, `node.${end}`)));
  const api = createServer({ cert, key }, ({ headers }, response) => {
    response
      .writeHead(isOpen || headers.authorization ? 404 : 403)
      .end('{"details":{"kind":"secrets"}}');
  }).listen(0, '127.0.0.1');
  await once(api, 'listening');
  const server = `https://127.0.0.1:${(api.address() as AddressInfo).port}`;
  const outcomeWith = (more: object): Promise<string> => {
    const kubeconfig = join(certsDir, 'kubeconfig');
    writeFileSync(
      kubeconfig,
      kubeconfigOf({ server, 'certificate-authority': 'ca.crt', ...more }, { token: 't' }),
    );
    return outcomeOf('kubernetes://team/view', { kubernetes: { kubeconfig } });
  };
  try {
    expect(await outcomeWith({})).toBe('opened');
    expect(await outcomeWith({ server: server.replace('https', 'http') })).toBe(REFUSED);
    expect(await outcomeWith({ 'insecure-skip-tls-verify': true })).toBe(REFUSED);
    isOpen = true;
    expect(await outcomeWith({})).toBe(REFUSED);
  } finally {
    api.close();
  }
});
