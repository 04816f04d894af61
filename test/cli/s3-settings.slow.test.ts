// The settings that providers of S3 need, seen by a server that records its requests.
import dns from 'node:dns';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type RequestListener, type Server } from 'node:http';
import { createServer as createSecureServer } from 'node:https';
import { type AddressInfo, connect } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { pipeline } from 'node:stream';
import { buffer } from 'node:stream/consumers';

import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';

import { S3Bucket } from '../../src/cli/backup/s3-bucket.js';
import { createCa, createNode } from '../../src/cli/files/certs-directory.js';

const MIB = 1024 * 1024;
const VIRTUAL = 's3 =\n  addressing_style = virtual\n';
const { lookup } = dns;
let directory: string;
let server: Server;
let requests: { place: string; region: string | undefined; bytes: number }[];

const record: RequestListener = async (request, response) => {
  const { host = '', authorization = '' } = request.headers;
  const place = host.replace(/:\d+$/, '') + request.url!.replace(/\?.*/, '');
  const region = authorization.split('/')[2];
  requests.push({ place, region, bytes: (await buffer(request)).length });
  response.writeHead(request.method === 'HEAD' ? 404 : 200, { etag: 'e', connection: 'close' });
  response.end(request.method === 'POST' ? '<Result><UploadId>u</UploadId></Result>' : '');
};

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'kvs-s3-'));
  server = createServer(record);
  requests = [];
  const local = (_: string, ...more: unknown[]) =>
    Reflect.apply(lookup, dns, ['127.0.0.1', ...more]);
  jest.spyOn(dns, 'lookup').mockImplementation(local as never);
});

afterEach(() => {
  jest.restoreAllMocks();
  server.close();
  rmSync(directory, { recursive: true });
});

/** `URL` in the profile stands for the server, which a variable names otherwise. */
async function bucketWith(
  profile: string,
  variables: object,
  scheme = 'http',
  stallMs = 30_000,
): Promise<S3Bucket> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const url = `${scheme}://s3.test:${(server.address() as AddressInfo).port}`;
  writeFileSync(join(directory, 'config'), `[default]\n${profile.replace('URL', url)}`);
  jest.replaceProperty(process, 'env', {
    AWS_CONFIG_FILE: join(directory, 'config'),
    AWS_ACCESS_KEY_ID: 'id',
    AWS_SECRET_ACCESS_KEY: 'secret',
    AWS_EC2_METADATA_DISABLED: 'true',
    ...(!profile.includes('URL') && { AWS_ENDPOINT_URL: url }),
    ...variables,
  });
  return S3Bucket.open('backups', { note: () => undefined, stallMs });
}

test.each([
  ['', {}, { place: 's3.test/backups/a', region: 'us-east-1' }],
  [VIRTUAL, {}, { place: 'backups.s3.test/a' }],
  ['', { AWS_S3_ADDRESSING_STYLE: 'virtual' }, { place: 'backups.s3.test/a' }],
  [VIRTUAL, { AWS_S3_ADDRESSING_STYLE: 'path' }, { place: 's3.test/backups/a' }],
  ['s3 =\n  endpoint_url = URL\n', {}, { place: 's3.test/backups/a' }],
  ['region = own\n', {}, { region: 'own' }],
  ['region = own\n', { AWS_DEFAULT_REGION: 'usual' }, { region: 'usual' }],
  ['', { AWS_DEFAULT_REGION: 'usual', AWS_REGION: 'first' }, { region: 'first' }],
])('the profile %j and the variables %j', async (profile, variables, expected) => {
  await (await bucketWith(profile, variables)).folder('').remove('a');
  expect(requests).toMatchObject([expected]);
});

/** Replaces the server by one with TLS. Returns the variable that makes a client trust it. */
async function withTls(): Promise<object> {
  await createCa(directory);
  await createNode(['s3.test'], directory);
  const [cert, key] = ['crt', 'key'].map((end) => readFileSync(join(directory, `node.${end}`)));
  server = createSecureServer({ cert, key }, record);
  return { AWS_CA_BUNDLE: join(directory, 'ca.crt') };
}

test('AWS_CA_BUNDLE names a private CA', async () => {
  const bucket = await bucketWith('', await withTls(), 'https');
  await bucket.folder('').remove('a');
  expect(requests).toHaveLength(1);
});

// `PROXY` stands for the host and the port of the proxy.
test.each<[string, Record<string, string>, boolean]>([
  ['http', { HTTP_PROXY: 'http://PROXY' }, true],
  ['http', { HTTP_PROXY: 'PROXY' }, true],
  ['http', { http_proxy: 'http://PROXY', HTTP_PROXY: 'http://127.0.0.1:1' }, true],
  ['http', { HTTPS_PROXY: 'http://PROXY' }, false],
  ['https', { HTTPS_PROXY: 'http://PROXY' }, true],
  ['https', { HTTP_PROXY: 'http://PROXY' }, false],
  ['http', { HTTP_PROXY: 'http://PROXY', NO_PROXY: 'other.test, s3.test' }, false],
  ['http', { HTTP_PROXY: 'http://PROXY', NO_PROXY: '.test' }, false],
  ['http', { HTTP_PROXY: 'http://PROXY', no_proxy: 'test' }, false],
  ['http', { HTTP_PROXY: 'http://PROXY', NO_PROXY: '*' }, false],
  ['http', { HTTP_PROXY: 'http://PROXY', NO_PROXY: '3.test,' }, true],
])('%s with %j uses the proxy: %j', async (scheme, variables, isProxied) => {
  let passed = 0;
  const proxy = createServer((_, response) => {
    passed += 1;
    response.writeHead(204, { connection: 'close' }).end();
  }).on('connect', (_, socket) => {
    passed += 1;
    const target = connect((server.address() as AddressInfo).port, '127.0.0.1');
    socket.write('HTTP/1.1 200 OK\r\n\r\n');
    pipeline(socket, target, socket, () => undefined);
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  try {
    const address = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
    const own = Object.entries(variables).map(([name, text]) => [
      name,
      text.replace('PROXY', address),
    ]);
    const all = { ...Object.fromEntries(own), ...(scheme === 'https' && (await withTls())) };
    await (await bucketWith('', all, scheme)).folder('').remove('a');
    expect(passed).toBe(Number(isProxied));
  } finally {
    proxy.close();
  }
});

test('connections to a silent proxy are closed, so that the command can exit', async () => {
  const proxy = createServer().on('connect', (_, socket) => {
    socket
      .on('error', () => undefined)
      .on('end', () => socket.destroy())
      .resume();
  });
  await once(proxy.listen(0, '127.0.0.1'), 'listening');
  const HTTPS_PROXY = `127.0.0.1:${(proxy.address() as AddressInfo).port}`;
  const bucket = await bucketWith('', { HTTPS_PROXY, AWS_MAX_ATTEMPTS: '1' }, 'https', 100);
  await expect(bucket.folder('').list()).rejects.toMatchObject({ code: 'S3_UNAVAILABLE' });
  await once(proxy.close(), 'close');
});

test('KVS_S3_PART_SIZE sets the size of all parts', async () => {
  const sink = await (await bucketWith('', { KVS_S3_PART_SIZE: '5MiB' })).sink('a');
  await sink.write(Buffer.alloc(11 * MIB));
  await sink.commit();
  const parts = requests.map(({ bytes }) => bytes / MIB).filter((size) => size >= 1);
  expect(parts.toSorted((a, b) => a - b)).toEqual([1, 5, 5]);
});

test.each([
  ['AWS_S3_ADDRESSING_STYLE', 'host'],
  ['AWS_CA_BUNDLE', '/no/such/file'],
  ['HTTPS_PROXY', 'socks5://127.0.0.1:1'],
  ['HTTP_PROXY', 'http://127.0.0.1:port'],
  ['KVS_S3_PART_SIZE', '1MiB'],
  ['KVS_S3_PART_SIZE', 'large'],
])('%s=%s is refused by name', async (name, value) => {
  const { message, hint } = await bucketWith('', { [name]: value }).catch((error) => error);
  expect(`${message} ${hint}`).toContain(name);
});
