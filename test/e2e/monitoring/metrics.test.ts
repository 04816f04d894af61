// What the daemons count, and what they report as slow.
import { readFileSync } from 'node:fs';

import { expect, jest, test } from '@jest/globals';

import { type Daemon, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { GetRequest, SetRequest } from '../../../src/wire/gen/kvs/v1/kv.js';
import { clientOf } from '../support.js';
import { callOn, pageOf, samplesIn, startWithFixedRoles, sumOf } from './support.js';

jest.setTimeout(180_000);

const key = Buffer.from('secret-key');
const REQUESTS = 'kvs_requests_total';

test('each request counts once, however it arrives, and docs/metrics.md lists all metrics', async () => {
  const { cluster, servers } = await startWithFixedRoles();
  const [primary, secondary] = servers;
  const client = await clientOf(cluster);
  await client.admin.namespaces.create('config', { kind: 'ordered' });
  await client.admin.namespaces.create('carts', { kind: 'causal', maxBytes: 2 ** 20 });
  await client.namespace('carts').set('k', 'v');
  const watch = await client.namespace('config').watch({ prefix: 'flags/' });
  const change = watch[Symbol.asyncIterator]().next();

  const beganMs = performance.now();
  await client.add('k');
  await expect(client.set('k', 'v', { ifAbsent: true })).rejects.toThrow();
  // The library sends another attempt after each second without an answer, and each one counts.
  const mostAttempts = 1 + Math.floor((performance.now() - beganMs) / 1000);
  // The secondary forwards it.
  await callOn(secondary, 'set', { ...SetRequest.decode(Buffer.alloc(0)), key });
  const get = { ...GetRequest.decode(Buffer.alloc(0)), key };
  await callOn(primary, 'get', get);
  await expect(callOn(primary, 'get', { ...get, namespace: 'invented' })).rejects.toThrow();

  const put = { method: 'POST', body: '{"key":"aw==","value":"dg=="}' };
  expect((await fetch(`http://${secondary.listen}/v3/kv/put`, put)).status).toBe(200);

  const sets = { operation: 'set', namespace: 'default', code: 'OK' };
  expect(await sumOf([primary], REQUESTS, sets)).toBe(0);
  expect(await sumOf([secondary], REQUESTS, sets)).toBe(1);
  for (const labels of [{ operation: 'add' }, { code: 'CONDITION_NOT_MET' }]) {
    const attempts = await sumOf(servers, REQUESTS, { ...sets, ...labels });
    expect(attempts).toBeGreaterThan(0);
    expect(attempts).toBeLessThanOrEqual(mostAttempts);
  }
  expect(await sumOf(servers, REQUESTS, { ...sets, operation: 'get' })).toBe(1);
  // The client repeats a causal write at another replica if the answer is slow.
  expect(await sumOf(servers, REQUESTS, { ...sets, namespace: 'carts' })).toBeGreaterThan(0);
  expect(await sumOf(servers, REQUESTS, { namespace: 'etcd', code: 'OK' })).toBe(1);
  expect(await sumOf(servers, REQUESTS, { namespace: '(other)', code: 'INVALID' })).toBe(1);

  await waitFor('the watch to wait', 60_000, async () => {
    const { watches } = await callOn(primary, 'getActivity', { windowMs: 0 });
    return watches.some(({ namespace, start: from, waiting }) => {
      return namespace === 'config' && from.toString() === 'flags/' && waiting === 1;
    });
  });
  await client.namespace('config').set('flags/a', 'on');
  await change;
  expect(await sumOf(servers, REQUESTS, { operation: 'watch', code: 'OK' })).toBeGreaterThan(0);
  expect(await sumOf(servers, 'kvs_request_duration_seconds_count', { operation: 'watch' })).toBe(
    0,
  );
  const { samples } = await callOn(secondary, 'getActivity', { windowMs: 600_000 });
  expect(samples.at(-1)!.writes).toBeGreaterThan(samples[0]!.writes);

  await (await fetch(`http://${cluster.leader.ports?.http}/`)).text();
  const pages = await Promise.all([cluster.leader, primary].map(pageOf));
  expect(pages[0]).toContain('{resource="live views of the console"} 0');
  expect(pages[1]).toContain('{resource="calls relayed to the view leader"}');
  const served = pages.flatMap((page) => {
    const all = samplesIn(page);
    return Array.from(page.matchAll(/^# HELP (\w+) (.*)\n# TYPE \w+ (\w+)$/gm), (found) => {
      const [, name, help, type] = found;
      const { labels = {} } = all.find((one) => [name, `${name}_sum`].includes(one.name)) ?? {};
      const names = Object.keys(labels).map((label) => `\`${label}\``);
      return `| \`${name}\` | ${type} | ${names.join(', ')} | ${help} |`;
    });
  });
  const listed = readFileSync(new URL('../../../docs/metrics.md', import.meta.url), 'utf8');
  const rows = listed.match(/^\| `\w+` \| (?:gauge|counter|histogram) .*/gm)!;
  expect(new Set(rows)).toEqual(new Set(served));
});

test('slow operations name their slowest step, and the log has no key', async () => {
  const { cluster, servers } = await startWithFixedRoles();
  const [primary, secondary, stopped] = servers;
  const client = await clientOf(cluster, 60_000);
  await client.set('k', 'v');
  stopped.signal('SIGSTOP');
  const write = callOn(secondary, 'set', { ...SetRequest.decode(Buffer.alloc(0)), key });
  await waitFor('the loss of the lease', 60_000, async () => {
    return (await sumOf([primary], 'kvs_buckets_unserved', { reason: 'no_lease' })) > 0;
  });
  const read = client.get('k');
  const waitedS = await sumOf([primary], 'kvs_replica_lag_seconds', { peer: stopped.listen });
  await waitFor('more lag', 60_000, async () => {
    const lagS = await sumOf([primary], 'kvs_replica_lag_seconds', { peer: stopped.listen });
    return lagS > waitedS + 2;
  });
  stopped.signal('SIGCONT');
  await Promise.all([write, read]);

  const stepsOf = async (server: Daemon): Promise<string[]> => {
    const { slow } = await callOn(server, 'getActivity', { windowMs: 0 });
    return slow.map((one) => `${one.operation} ${one.key.toString()}: ${one.step}`);
  };
  expect(await stepsOf(secondary)).toContain(`set secret-key: forwarded to ${primary.listen}`);
  expect(await stepsOf(primary)).toEqual(
    expect.arrayContaining([
      `set secret-key: waiting for replica ${stopped.listen}`,
      'get k: waiting, because the primary cannot confirm that it is still the primary: ' +
        'another replica does not answer',
    ]),
  );
  await waitFor('the line', 60_000, () => /slow operation: set took/.test(secondary.logTail()));
  for (const server of servers) expect(server.logTail()).not.toContain('secret-key');
});
