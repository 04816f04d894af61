// The console without a browser: what it refuses, what it bounds, and what it records.
import { readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { createInterface } from 'node:readline';

import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';

import { ApiClient } from '../../../src/console/api-client.js';
import { BODY_BYTES } from '../../../src/console/exchange.js';
import type { ChangeLine, KeyDetails } from '../../../src/console/protocol.js';
import { problemText } from '../../../src/core/reports/problem-texts.js';
import { makeCertificates } from '../../../src/tools/harness/certificates.js';
import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { Daemon, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { callsIn } from '../audit-lines.js';
import { afterTest, temporaryDirectory } from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { responseTo, SecureCluster, Visitor, WAIT_MS } from './support.js';

jest.setTimeout(180_000);

const CLUSTER = '/console/api/cluster';
const CHANGES = '/console/api/changes';
const DENIED = { status: 403, code: 'NOT_ALLOWED' };

async function started(program: Daemon['program'], ...options: string[]): Promise<Daemon> {
  const daemon = new Daemon(program, program, temporaryDirectory(), options, false, [], []);
  afterTest(() => daemon.kill());
  daemon.spawn();
  await daemon.ready();
  return daemon;
}

/** Writes a key as the editor does after it has shown `seen`. */
function save(visitor: Visitor, namespace: string, key: string, seen: KeyDetails, data: string) {
  const change = { namespace, key, scope: seen.scope, version: seen.entry?.version ?? 0 };
  return visitor.call('set', { ...change, base64: btoa(data), ttlMs: 0 });
}

async function* linesOf(response: IncomingMessage): AsyncGenerator<ChangeLine> {
  for await (const line of createInterface(response)) if (line !== '') yield JSON.parse(line);
}

test('--dev has the console, which refuses other names and other sites', async () => {
  const dev = await started('kvs-server', '--dev', '--listen', '127.0.0.1:0');
  const visitor = new Visitor(dev.ports!.http);
  expect(dev.logTail()).toContain(`http://${visitor.address}/`);
  const page = await visitor.send('/');
  expect(page.body).toContain('<script type="module" src="console/page.js">');
  expect(page.headers['content-security-policy']).toMatch(
    /^default-src 'none'; script-src 'self';/,
  );
  expect(await visitor.call('cluster', {})).toMatchObject({ user: '', health: { level: 'good' } });

  const statusWith = async (headers: Record<string, string>) =>
    (await visitor.send(CLUSTER, '{}', headers)).status;
  for (const host of ['localhost:8080', '[::1]:7480', '10.0.0.4']) {
    expect(await statusWith({ host, origin: `http://${host}` })).toBe(200);
  }
  // After DNS rebinding, both headers have the attacker's name.
  for (const host of ['evil.example:7480', '127.0.0.1.evil.example', 'localhost.evil.example']) {
    expect(await statusWith({ host, origin: `http://${host}` })).toBe(403);
    expect((await visitor.send('/', undefined, { host })).status).toBe(403);
  }
  for (const origin of ['http://evil.example', 'null', 'http://127.0.0.1:1']) {
    expect(await statusWith({ origin })).toBe(403);
  }
  expect(await statusWith({ 'sec-fetch-site': 'same-site' })).toBe(403);
  // Forms and images can send these without a preflight request.
  expect(await statusWith({ 'content-type': 'text/plain' })).toBe(400);
  expect((await visitor.send(CLUSTER)).status).toBe(400);
  const preflight = await responseTo(visitor.open(CLUSTER, 'OPTIONS').end());
  expect(preflight.resume().headers['access-control-allow-origin']).toBeUndefined();
  for (const path of ['/console/%2e%2e%2fpackage.json', '/console/api/constructor']) {
    expect((await visitor.send(path, '{}')).status).toBe(404);
  }
  expect(await dev.stop()).toBe(0);
});

test('a view leader serves it without servers, and with a certificate for another name', async () => {
  const certs = makeCertificates(join(temporaryDirectory(), 'certs'), ['kvs.example']);
  const free = ['--listen', '127.0.0.1:0', '--http', '127.0.0.1:0'];
  const leader = await started('kvs-viewleader', ...free, '--certs-dir', certs);
  await waitFor('the ready line', WAIT_MS, () => leader.logTail().includes('ready listen='));
  expect(leader.logTail()).toContain(` console=https://${leader.ports!.http}/`);
  const root = new ApiClient(leader.listen, certs, '');
  afterTest(() => root.close());
  const tls = { ca: readFileSync(join(certs, 'ca.crt')), servername: 'kvs.example' };
  const visitor = new Visitor(
    leader.ports!.http,
    await root.kvs.admin.tokens.create('monitor'),
    tls,
  );
  expect(await visitor.call('cluster', {})).toMatchObject({
    health: { level: 'critical', text: 'not founded: no server has registered' },
  });
  expect(await visitor.call('load', { windowMs: 0 })).toEqual({ points: [], servers: {} });
  // Warnings name users and namespaces, so a probe without an identity gets none.
  expect((await visitor.send('/readyz')).body).toContain(problemText({ kind: 'no-servers' }));
  expect((await new Visitor(visitor.address, '', tls).send('/readyz')).body).toBe('ready\n');
});

describe('with certificates', () => {
  let secure: SecureCluster;
  let [root, reader] = [] as unknown as [Visitor, Visitor];
  beforeAll(async () => {
    secure = new SecureCluster(['--replicas', '1']);
    await secure.start('a');
    [root, reader] = [secure.visitor(secure.tokens.root), secure.visitor(secure.tokens.reader)];
  });
  afterAll(() => secure.stop());

  test('only a token signs in, and no certificate, not even that of a node', async () => {
    expect((await secure.visitor('').send('/')).status).toBe(200);
    const read = (name: string): Buffer => readFileSync(join(secure.certsDir, name));
    const holders = ['client.root', 'node'].map((name) => {
      const tls = { ...root.tls, cert: read(`${name}.crt`), key: read(`${name}.key`) };
      return new Visitor(root.address, '', tls);
    });
    for (const visitor of [secure.visitor(''), secure.visitor('root.wrong'), ...holders]) {
      await expect(visitor.call('cluster', {})).rejects.toMatchObject({ status: 401 });
    }
    const posing = new Visitor(root.address, reader.token, holders[1]!.tls);
    await expect(posing.call('pause', { paused: true })).rejects.toMatchObject(DENIED);
  });

  test('a user has the permissions of the API and no others', async () => {
    await secure.kvs.setr(['public/a', 'secret'].map((key) => ({ key, value: 'v' })));
    const [namespace, key] = ['default', 'public/a'];
    const partial = { user: 'reader', up: 1, isPartial: true, records: null };
    expect(await reader.call('cluster', {})).toMatchObject(partial);
    expect(await root.call('cluster', {})).toMatchObject({ isPartial: false });
    expect(Object.keys((await reader.call('load', { windowMs: 60_000 })).servers)).toEqual(['1']);
    const listing = await reader.call('keys', { namespace, prefix: 'public/', start: '' });
    expect(listing.rows).toContainEqual({ key, isFolder: false });
    const seen = await reader.call('key', { namespace, key });
    const refused = [
      () => save(reader, namespace, key, seen, 'x'),
      () => reader.call('delete', { namespace, key, scope: seen.scope, ...versionOf(seen) }),
      () => reader.call('key', { namespace, key: 'secret' }),
      () => reader.call('keys', { namespace, prefix: '', start: '' }),
      () => reader.call('clients', {}),
      () => reader.call('preview', { added: 1, without: [] }),
      () => reader.call('drain', { id: secure.cluster.servers[0]!.ports!.id, undo: false }),
    ];
    for (const attempt of refused) await expect(attempt()).rejects.toMatchObject(DENIED);
    expect((await reader.send(CHANGES, '{"namespace":"default","prefix":""}')).status).toBe(403);
    expect((await secure.kvs.text().get(key))?.value).toBe('v');
  });

  test('changes are audited under the user, by the cluster and by the console', async () => {
    await secure.kvs.admin.users.grant('ann', { admin: true });
    const ann = secure.visitor(await secure.newToken('ann'));
    const seen = await ann.call('key', { namespace: 'default', key: 'audited' });
    await save(ann, 'default', 'audited', seen, 'a secret value');
    await ann.call('pause', { paused: false });
    const of = (name: string) => callsIn(secure.audit(name)).filter(({ user }) => user === 'ann');
    await waitFor(
      'the audit lines',
      WAIT_MS,
      () => of('server-1').length + of('leader').length >= 4,
    );
    expect(of('server-1')).toMatchObject([{ method: 'Set', outcome: 'OK' }]);
    expect(of('leader')).toMatchObject([
      { method: 'Console', action: 'set', from: '127.0.0.1', outcome: 'OK' },
      { method: 'SteerRebalance', outcome: 'OK' },
      { method: 'Console', action: 'pause', outcome: 'OK' },
    ]);
    const all = JSON.stringify([secure.audit('server-1'), secure.audit('leader')]);
    for (const secret of [ann.token, 'a secret value']) expect(all).not.toContain(secret);
  });

  test.each(['hashed', 'ordered', 'causal'] as const)(
    'an edit in a %s namespace checks the version, and keeps the time to live',
    async (kind) => {
      const { kvs } = secure;
      await kvs.admin.namespaces.create(kind, { kind });
      const [keys, place] = [kvs.namespace(kind).text(), { namespace: kind, key: 'k' }];
      await keys.set('k', 'first', { ttlMs: 3_600_000 });
      const seen = await root.call('key', place);
      expect(seen.entry?.ttlMs).toBeGreaterThan(0);
      await save(root, kind, 'k', seen, 'second');
      expect(await keys.ttl('k')).toBeGreaterThan(0);
      const conflict = { status: 409, code: 'CONDITION_NOT_MET' };
      await expect(save(root, kind, 'k', seen, 'third')).rejects.toMatchObject(conflict);
      const creation = save(root, kind, 'k', { ...seen, entry: null }, 'third');
      await expect(creation).rejects.toMatchObject(conflict);
      expect((await keys.get('k'))?.value).toBe('second');
      await root.call('delete', {
        ...place,
        scope: seen.scope,
        ...versionOf(await root.call('key', place)),
      });
      expect(await keys.get('k')).toBeNull();
    },
  );

  test('an edit does not reach a later namespace of the same name', async () => {
    const { admin } = secure.kvs;
    await admin.namespaces.create('again');
    const place = { namespace: 'again', key: 'k' };
    const seen = await root.call('key', place);
    await admin.namespaces.delete('again');
    await admin.namespaces.create('again');
    const isReplaced = async () =>
      (await root.call('key', place).catch(() => seen)).scope !== seen.scope;
    await waitFor('the new namespace', WAIT_MS, isReplaced);
    const saving = save(root, 'again', 'k', seen, 'x');
    await expect(saving).rejects.toMatchObject({ code: 'WRONG_NAMESPACE' });
  });

  test('pages of a folder have each key and each folder once', async () => {
    const numbers = Array.from({ length: 120 }, (_, at) => String(1000 + at));
    const names = numbers.flatMap((number) => [`tree/${number}`, `tree/1050/${number}`]);
    await secure.kvs.setr([...names, 'trees'].map((key) => ({ key, value: '' })));
    await secure.kvs.set(Buffer.from('tree/\xff', 'latin1'), '');
    const found: string[] = [];
    for (let start: string | null = ''; start !== null;) {
      const request: { namespace: string; prefix: string; start: string } = {
        namespace: 'default',
        prefix: 'tree/',
        start,
      };
      const { rows, next } = await root.call('keys', request);
      found.push(...rows.map(({ key }) => key.slice('tree/'.length)));
      start = next;
    }
    expect(found).toEqual([...[...numbers, '1050/'].toSorted(), '\\xff']);
  });

  test('the history of a key ends at its creation, or where it is compacted', async () => {
    await secure.kvs.admin.namespaces.create('history', { kind: 'ordered' });
    const keys = secure.kvs.namespace('history', { kind: 'ordered' });
    const versions: number[] = [];
    for (let at = 0; at < 13; at += 1) versions.push((await keys.set('k', String(at))).version);
    const read = (before: number) =>
      root.call('history', { namespace: 'history', key: 'k', before });
    const first = await read(versions[12]!);
    expect(first.versions.map(({ value }) => value?.data).join()).toBe('11,10,9,8,7,6,5,4,3,2');
    expect([first.end, (await read(versions[2]!)).end]).toEqual(['more', 'created']);
    await keys.compact(versions[10]!);
    expect(await read(versions[12]!)).toMatchObject({ versions: { length: 2 }, end: 'compacted' });
  });

  test('the history continues beyond deletions, also for a reader of one prefix', async () => {
    const namespace = 'deletions';
    await secure.kvs.admin.namespaces.create(namespace, { kind: 'ordered' });
    await secure.kvs.admin.users.grant('historian', { namespace, prefix: 'k', read: true });
    const historian = secure.visitor(await secure.newToken('historian'));
    const keys = secure.kvs.namespace(namespace, { kind: 'ordered' });
    const read = async () => {
      const found: string[] = [];
      for (let before = 0; ;) {
        const { versions, next, end } = await historian.call('history', {
          namespace,
          key: 'k',
          before,
        });
        found.push(...versions.map(({ version, value }) => `${version} ${value?.data ?? '-'}`));
        if (end !== 'more') return [...found, end];
        before = next;
      }
    };
    await keys.set('k', 'a');
    await keys.delete('k');
    await Promise.all(Array.from({ length: 100 }, () => keys.set('other', '')));
    await keys.set('k', 'b');
    await keys.clear({ prefix: 'k' });
    expect(await read()).toEqual(['105 -', '104 b', '3 -', '2 a', 'created']);
    await keys.set('k', 'c');
    await keys.compact(104);
    expect(await read()).toEqual(['106 c', '105 -', '104 b', 'compacted']);
  });

  test('wrong and large bodies are refused, and the largest value fits', async () => {
    const wrong = ['', '{', 'null', '[]', '{"a":1}', '['.repeat(1e6), '{"__proto__":{}}'];
    for (const body of wrong) expect((await root.send(CLUSTER, body)).status).toBe(400);
    const announced = root.open(CLUSTER, 'POST', { 'content-length': String(BODY_BYTES + 1) });
    const endless = root.open(CLUSTER, 'POST', { 'transfer-encoding': 'chunked' });
    const statuses = [announced, endless].map(async (request) => {
      request.write('{');
      return (await responseTo(request).finally(() => request.destroy())).statusCode;
    });
    expect(await Promise.all(statuses)).toEqual([413, 400]);
    const seen = await root.call('key', { namespace: 'default', key: 'large' });
    const change = { namespace: 'default', key: 'large', scope: seen.scope, version: 0, ttlMs: 0 };
    await expect(root.call('set', { ...change, base64: '!' })).rejects.toMatchObject({
      status: 400,
    });
    const largest = '"'.repeat(1.5 * 2 ** 20);
    const saving = save(root, 'default', 'large', seen, `${largest}x`);
    await expect(saving).rejects.toMatchObject({ status: 413 });
    await save(root, 'default', 'large', seen, largest);
  });

  test('a user has a share of the live views, which end with the token', async () => {
    await secure.kvs.admin.users.grant('eve', { prefix: 'live/', read: true });
    const eve = secure.visitor(await secure.newToken('eve'));
    const body = JSON.stringify({ namespace: 'default', prefix: 'live/' });
    const open = async (visitor: Visitor): Promise<IncomingMessage> => {
      const response = await visitor.begin(CHANGES, body);
      afterTest(() => void response.destroy());
      return response;
    };
    const responses: IncomingMessage[] = [];
    for (let at = 0; at < 5; at += 1) responses.push(await open(eve));
    expect(responses.map(({ statusCode }) => statusCode)).toEqual([200, 200, 200, 200, 429]);
    responses[1]!.destroy();
    await waitFor('a free place', WAIT_MS, async () => (await open(eve)).statusCode === 200);
    expect((await open(root)).statusCode).toBe(200);

    // A busy prefix is sampled.
    const keys = Array.from({ length: 256 }, (_, at) => ({ key: `live/${at}`, value: 'v' }));
    await secure.kvs.setr(keys);
    const types: string[] = [];
    for await (const { type } of linesOf(responses[0]!)) {
      types.push(type);
      if (type === 'begun' && types.length > 1) await secure.kvs.admin.tokens.revoke('eve');
    }
    expect(types).toEqual(['begun', ...Array<string>(200).fill('change'), 'begun', 'failed']);
    await expect(eve.call('cluster', {})).rejects.toMatchObject({ status: 401 });
  });

  test('unfinished calls of one user leave room for others, and count until they end', async () => {
    const requests = Array.from({ length: 17 }, () => {
      const request = reader.open(CLUSTER, 'POST', { 'content-length': '2' });
      request.write('{');
      return request;
    });
    // The others wait for their bodies, until the port gives up on them.
    const first = await Promise.any(requests.map(responseTo));
    expect(first.statusCode).toBe(429);
    await root.call('cluster', {});
    for (const request of requests) request.destroy();
    const isServed = async () => (await reader.send(CLUSTER, '{}')).status === 200;
    await waitFor('the places to be free', WAIT_MS, isServed);
  });
});

function versionOf({ entry }: KeyDetails): { version: number } {
  return { version: entry!.version };
}

describeWith('etcd')('on a standby', () => {
  test('it accepts a new token, refuses a revoked one, and outlives the active one', async () => {
    const etcd = await EtcdCluster.start({ directory: temporaryDirectory(), members: 1 });
    afterTest(() => etcd.stop());
    const secure = new SecureCluster(
      ['--replicas', '1', '--view-store', etcd.url(), '--insecure-view-store'],
      2,
    );
    afterTest(() => secure.stop());
    await secure.start('a');
    const { cluster, tokens, kvs } = secure;
    const active = await cluster.activeLeader();
    const standby = cluster.leaders.find((one) => one !== active)!;
    const [root, reader] = [tokens.root, tokens.reader].map((one) => secure.visitor(one, standby));
    expect(await reader!.call('cluster', {})).toMatchObject({ user: 'reader', up: 1 });
    await root!.call('pause', { paused: true });
    await expect(reader!.call('pause', { paused: false })).rejects.toMatchObject(DENIED);
    await kvs.admin.tokens.revoke('reader');
    for (const visitor of [reader!, secure.visitor('root.wrong', standby)]) {
      await expect(visitor.call('cluster', {})).rejects.toMatchObject({ status: 401 });
    }

    await active.kill();
    await waitFor('the console to show the takeover', WAIT_MS, async () => {
      const { leaders } = await root!.call('cluster', {});
      return leaders.some(({ address, role }) => address === standby.listen && role === 'active');
    });
    expect((await root!.call('epochs', { after: 0 }))[0]).toMatchObject({ subject: '' });
  });
});
