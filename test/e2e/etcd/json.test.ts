// etcd's JSON gateway on real servers. The expected texts have the form that etcd 3.5 sends.
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type IncomingMessage, request as plainRequest } from 'node:http';
import { request as secureRequest, type RequestOptions } from 'node:https';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';

import { expect, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../../src/cli/files/certs-directory.js';
import { afterTest, OwnCluster, startCluster, temporaryDirectory } from '../support.js';

/** Sends a POST, or a GET if there is no body. */
async function send(url: string, body?: string, options: RequestOptions = {}) {
  const method = body === undefined ? 'GET' : 'POST';
  const request = (url.startsWith('https') ? secureRequest : plainRequest)(url, {
    method,
    ...options,
  });
  afterTest(() => void request.destroy());
  return ((await once(request.end(body), 'response')) as [IncomingMessage])[0];
}

/** Removes what differs between clusters from the headers in a text. */
function plain(json: string): string {
  return json.replace(/"(?:cluster|member)_id":"\d+",|,?"raft_term":"\d+"/g, '');
}

/** Resolves to the status and the body, such as `200 {}`. */
async function ask(...args: Parameters<typeof send>): Promise<string> {
  const response = await send(...args);
  return `${response.statusCode} ${plain(await text(response))}`;
}

/** Returns a function that resolves to the next line of a streamed answer. */
function linesOf(response: IncomingMessage): () => Promise<string> {
  const reader = createInterface(response).on('error', () => undefined);
  const lines = reader[Symbol.asyncIterator]();
  return async () => plain(String((await lines.next()).value));
}

test('keys, leases and watches work over JSON, and a clean stop ends a watch', async () => {
  const cluster = await startCluster(1);
  const url = `http://${cluster.servers[0]!.listen}`;
  const call = (path: string, body: string): Promise<string> => ask(`${url}/v3/${path}`, body);
  expect(await ask(`${url}/health`)).toBe('200 {"health":"true","reason":""}');
  // With --insecure, as here, clients may know the server by any name.
  expect(await ask(`${url}/version`, undefined, { headers: { host: 'db1' } })).toMatch(/^200/);
  expect(await call('cluster/member/list', '{}')).toContain(`"clientURLs":["${url}"]`);
  const id = '9223372036854775807';
  const lease = `{"header":{"revision":"1"},"ID":"${id}","TTL":"600"}`;
  expect(await call('lease/grant', `{"ID":${id},"TTL":600}`)).toBe(`200 ${lease}`);
  expect(await call('lease/keepalive', `{"ID":"${id}"} {"ID":7}`)).toBe(
    `200 {"result":${lease}}\n{"result":{"header":{"revision":"1"},"ID":"7"}}\n`,
  );
  const next = linesOf(await send(`${url}/v3/watch`, '{"create_request":{"key":"YQ=="}}'));
  expect(await next()).toBe('{"result":{"header":{"revision":"1"},"created":true}}');
  const compare = '{"key":"YQ==","target":"CREATE","create_revision":0}';
  const put = `{"request_put":{"key":"YQ==","value":"Yg==","lease":${id}}}`;
  const header = '"header":{"revision":"2"}';
  expect(await call('kv/txn', `{"compare":[${compare}],"success":[${put}]}`)).toBe(
    `200 {${header},"succeeded":true,"responses":[{"response_put":{${header}}}]}`,
  );
  const revisions = '"create_revision":"2","mod_revision":"2","version":"1"';
  const kv = `{"key":"YQ==",${revisions},"value":"Yg==","lease":"${id}"}`;
  expect(await call('kv/range', '{"key":"YQ=="}')).toBe(
    `200 {${header},"kvs":[${kv}],"count":"1"}`,
  );
  expect(await next()).toBe(`{"result":{${header},"events":[{"kv":${kv}}]}}`);
  expect(await call('lease/revoke', '{"ID":7}')).toMatch(
    /^404 \{"error":"etcdserver: requested lease not found",.*"code":5\}$/,
  );
  expect(await ask(`${url}/health`)).toMatch(/^200/);
  expect(await cluster.stopAll()).toEqual([]);
  expect(await next()).toMatch(/^\{"error":\{"grpc_code":14,/);
});

test('users, permissions and audit lines are those of gRPC', async () => {
  const directory = temporaryDirectory();
  const [certsDir, audit] = [join(directory, 'certs'), join(directory, 'audit')];
  await createCa(certsDir);
  await createNode(['127.0.0.1'], certsDir);
  await createClient('root', certsDir);
  const cluster = new OwnCluster({
    directory,
    certsDir,
    serverOptions: ['--audit-log', audit],
  });
  afterTest(() => cluster.killAll());
  await cluster.start(1);
  const file = (name: string): string => readFileSync(join(certsDir, name), 'utf8');
  const url = `https://${cluster.servers[0]!.listen}/v3`;
  const ca = file('ca.crt');
  const root = { ca, cert: file('client.root.crt'), key: file('client.root.key') };
  const [a, b] = ['{"key":"YQ=="}', '{"key":"Yg=="}'];
  expect(await ask(`${url}/kv/put`, b, root)).toMatch(/^200/);
  expect(await ask(`${url}/kv/put`, a, { ca })).toMatch(/^400 .*user name is empty/);
  await cluster.client(['token', 'create', 'app', '--file', join(certsDir, 'token')]);
  await cluster.client(['user', 'grant', 'app', '--read', 'etcd/a', '--write', 'etcd/a']);
  const login = JSON.stringify({ name: 'app', password: file('token').trim() });
  const { token } = JSON.parse(await text(await send(`${url}/auth/authenticate`, login, { ca })));
  const app = { ca, headers: { authorization: token as string } };
  expect(await ask(`${url}/kv/put`, a, app)).toMatch(/^200/);
  expect(await ask(`${url}/kv/put`, b, app)).toMatch(/^403 .*permission denied/);
  const next = linesOf(await send(`${url}/watch`, `{"create_request":${a}}`, app));
  expect(await next()).toMatch(/"created":true\}\}$/);
  await cluster.client(['token', 'revoke', 'app']);
  expect(await next()).toMatch(/"error"|"canceled":true/);
  expect(await cluster.stopAll()).toEqual([]);
  const lines = readFileSync(audit, 'utf8')
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as unknown);
  const from = '127.0.0.1';
  expect(lines).toEqual(
    expect.arrayContaining([
      expect.objectContaining({ user: 'root', from, keys: ['b'], outcome: 'OK' }),
      expect.objectContaining({ from, outcome: 'UNAUTHENTICATED' }),
      expect.objectContaining({ user: 'app', from, keys: ['a'], outcome: 'OK' }),
      expect.objectContaining({ user: 'app', from, keys: ['b'], outcome: 'NOT_ALLOWED' }),
    ]),
  );
});
