// Q1 with real processes: each kind of namespace, a restart, a dead view leader, backup and restore.
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import type { KvsError, Namespace } from '../../src/client/index.js';
import { type LocalCluster, waitFor } from '../../src/tools/harness/local-cluster.js';
import { reported } from '../support/reports.js';
import { clientOf, startCluster, temporaryDirectory, THROUGH_FAULTS_MS } from './support.js';

jest.setTimeout(180_000);

const QUOTA = 64 * 1024;
const VALUE = 'v'.repeat(1000);
const KEYS = Array.from({ length: 200 }, (_, at) => `key ${at}`);
const KINDS = ['hashed', 'ordered', 'causal'] as const;

function codeOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => 'OK',
    (error: KvsError) => error.code,
  );
}

async function run(cluster: LocalCluster, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await cluster.client(args);
  return `${code} ${stdout.toString()}${stderr}`;
}

/** Writes all keys at once, and returns the number that were accepted. */
async function fill(keys: Pick<Namespace, 'set'>): Promise<number> {
  const codes = await Promise.all(KEYS.map((key) => codeOf(keys.set(key, VALUE))));
  expect(new Set(codes)).toEqual(new Set(['OK', 'QUOTA_EXCEEDED']));
  return codes.filter((code) => code === 'OK').length;
}

test('a namespace at its quota accepts only what frees space, and then writes again', async () => {
  const cluster = await startCluster(3);
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  const { namespaces } = kvs.admin;
  expect(await run(cluster, 'namespace', 'create', 'hashed', '--max-size', '64KiB')).toBe(
    '0 hashed: hashed, quota of 64.0 KiB\n',
  );
  await namespaces.create('ordered', { kind: 'ordered', maxBytes: QUOTA });
  await namespaces.create('causal', { kind: 'causal', maxBytes: QUOTA });
  await namespaces.change('default', { maxBytes: QUOTA });
  const warns = (namespace: string, isFull: boolean) =>
    cluster.waitForStatus(`the quota of ${namespace}`, 30_000, (status) =>
      reported(status, 'quota').some(
        ({ names, figures }) =>
          names['namespace'] === namespace && figures['bytes']! >= QUOTA === isFull,
      ),
    );

  await Promise.all(KEYS.slice(0, 55).map((key) => kvs.set(key, VALUE)));
  await warns('default', false);
  const ordered = kvs.namespace('ordered', { kind: 'ordered' });
  const lock = await ordered.lock('job', { ttlMs: 120_000 });
  for (const kind of KINDS) {
    // Each of three replicas accepts causal writes before it has those of the others.
    expect(await fill(kvs.namespace(kind))).toBeLessThan(kind === 'causal' ? 199 : 68);
    await warns(kind, true);
  }
  await lock.release();
  expect(await run(cluster, '--namespace', 'hashed', 'set', 'a', 'b')).toMatch(
    /^1 kvs-client: QUOTA_EXCEEDED: namespace hashed is full, so nothing was written: .*--max-size/,
  );
  expect(await run(cluster, 'namespace', 'list')).toMatch(/hashed .* 6\d +6\d\.\d KiB +64\.0 KiB/);
  const rows = join(temporaryDirectory(), 'rows.csv');
  writeFileSync(rows, 'id,name\n1,a\n');
  expect(await run(cluster, '--namespace', 'hashed', 'import', rows)).toMatch(
    /^1 [^]*QUOTA_EXCEEDED: the import stopped.*--max-size/,
  );

  const file = join(temporaryDirectory(), 'backup');
  await namespaces.change('hashed', { maxBytes: QUOTA / 2 });
  expect(await run(cluster, 'backup', file)).toMatch(/^0 /);
  const before = await namespaces.list();
  const records = await kvs.namespace('hashed').count();

  await Promise.all(cluster.servers.map((server) => server.kill()));
  for (const server of cluster.servers) server.spawn();
  await Promise.all(cluster.servers.map((server) => server.ready()));
  await cluster.settled(3);
  await waitFor('a refusal after the restart', 60_000, async () => {
    const code = await codeOf(ordered.set('a', 'b'));
    expect(code).not.toBe('OK');
    return code === 'QUOTA_EXCEEDED';
  });
  await cluster.leader.kill();
  for (const kind of KINDS) {
    const keys = kvs.namespace(kind);
    expect(await codeOf(keys.set('a', 'b'))).toMatch(/QUOTA_EXCEEDED|OUTCOME_UNKNOWN/);
    await Promise.all(KEYS.map((key) => keys.delete(key)));
    if (kind === 'ordered') await ordered.compact(await ordered.revision());
    await waitFor(
      `writes to ${kind}`,
      30_000,
      async () => (await codeOf(keys.set('a', 'b'))) === 'OK',
    );
  }
  await cluster.killAll();

  const other = await startCluster(1);
  expect(await run(other, 'restore', file)).toMatch(/^0 /);
  const restored = await clientOf(other, THROUGH_FAULTS_MS);
  const quotas = (all: typeof before) => all.map(({ name, maxBytes }) => [name, maxBytes]);
  expect(quotas(await restored.admin.namespaces.list())).toEqual(quotas(before));
  expect(await restored.namespace('hashed').count()).toBe(records);
  expect(await run(other, 'namespace', 'set', 'hashed', '--max-size', 'off')).toBe(
    '0 hashed: no quota\n',
  );
  await waitFor(
    'a write',
    30_000,
    async () => (await codeOf(restored.namespace('hashed').set('a', 'b'))) === 'OK',
  );
});
