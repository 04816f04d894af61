// The folders of test/fixtures, which scripts/fixtures.ts has written.
import { createHash } from 'node:crypto';
import { mkdirSync, readFileSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { expect } from '@jest/globals';

import type { KvsClient, LeaseId } from '../../../src/client/index.js';
import { internals } from '../../../src/client/internal.js';
import { output } from '../../../src/tools/harness/spawned.js';
import { program, start } from '../embedded/support.js';
import { temporaryDirectory } from '../support.js';

export const FIXTURES = fileURLToPath(new URL('../../fixtures', import.meta.url));

/** Values are given as their SHA-256. */
interface WrittenSpace {
  readonly settings: object;
  readonly values: Record<string, string>;
  readonly versions?: Record<string, number>;
}

interface Written {
  readonly servers?: number;
  readonly namespaces: Record<string, WrittenSpace>;
  readonly former: { key: string; revision: number; value: string };
  readonly lease: { id: LeaseId; key: string };
  readonly user: object;
  readonly tokenId: string;
}

export function sha256(bytes: Uint8Array): string {
  return createHash('sha256').update(bytes).digest('hex');
}

export function writtenIn(fixture: string): Written {
  return JSON.parse(readFileSync(join(FIXTURES, fixture, 'written.json'), 'utf8')) as Written;
}

/** Returns a new directory for `newCluster`, and the data directories of its servers. */
export async function unpack(fixture: string): Promise<{ directory: string; paths: string[] }> {
  const directory = temporaryDirectory();
  await output('tar', ['-xzf', join(FIXTURES, fixture, 'directories.tar.gz'), '-C', directory]);
  const { servers: length = 1 } = writtenIn(fixture);
  const paths = Array.from({ length }, (_, at) => join(directory, `server-${at + 1}/data`));
  return { directory, paths };
}

/** Returns the directory of an embedded store with the data of a fixture that has one server. */
export async function unpackEmbedded(fixture: string): Promise<string> {
  const { directory, paths } = await unpack(fixture);
  const dataDir = join(directory, 'store');
  mkdirSync(dataDir);
  renameSync(join(directory, 'leader/data'), join(dataDir, 'leader'));
  renameSync(paths[0]!, join(dataDir, 'server'));
  return dataDir;
}

export function identityIn(path: string): Record<string, unknown> {
  return JSON.parse(readFileSync(join(path, 'identity'), 'utf8')) as Record<string, unknown>;
}

/** Starts a server that must exit with NOT_MIGRATED. Returns the words of the command it names. */
export async function refusalOf(path: string): Promise<string[]> {
  const server = program('kvs-server', '--data-dir', path, '--leader', '127.0.0.1:1');
  const { code, stderr } = await start([...server, '--log-format', 'json']).ended;
  const { error } = JSON.parse(stderr.trimEnd().split('\n').at(-1)!);
  expect([code, error.code]).toEqual([1, 'NOT_MIGRATED']);
  return /`(.*)`/.exec(error.hint)![1]!.split(' ');
}

/** Checks scans, and reads of single keys. A restore gives new versions. */
export async function expectKeys(client: KvsClient, fixture: string, isRestored = false) {
  for (const [name, { values, versions = {} }] of Object.entries(writtenIn(fixture).namespaces)) {
    const space = client.namespace(name);
    const scanned: [string, string][] = [];
    for await (const { key, value } of internals(space).export()) {
      scanned.push([String(key), sha256(value)]);
    }
    expect({ name, keys: scanned.toSorted() }).toEqual({
      name,
      keys: Object.entries(values).toSorted(),
    });
    const reads = Object.entries(values).map(async ([key, value]) => {
      const entry = await space.get(key);
      expect({ name, key, value: entry && sha256(entry.value) }).toEqual({ name, key, value });
      if (key in versions && !isRestored) expect(entry!.version).toBe(versions[key]);
      if (key.startsWith('{expires}') && name !== 'causal') {
        expect(await space.ttl(key)).toBeGreaterThan(0);
      }
    });
    await Promise.all(reads);
  }
}

/** Checks everything that the fixture has, and then changes it. */
export async function expectContent(client: KvsClient, fixture: string, isRestored = false) {
  const { namespaces, former, lease, user, tokenId } = writtenIn(fixture);
  const listed = await client.admin.namespaces.list();
  expect(listed.map(({ name }) => name).toSorted()).toEqual(Object.keys(namespaces).toSorted());
  for (const info of listed) expect(info).toMatchObject({ ...namespaces[info.name]!.settings });
  await expectKeys(client, fixture, isRestored);
  const ordered = client.namespace('ordered', { kind: 'ordered' }).text();
  expect((await ordered.get(former.key, { at: former.revision }))?.value).toBe(former.value);
  const users = await client.admin.users.list();
  const readable = users.map((one) => ({
    ...one,
    grants: one.grants.map((grant) => ({ ...grant, prefix: String(grant.prefix) })),
  }));
  expect(readable).toMatchObject([{ ...user, tokens: [{ id: tokenId }] }]);
  await (await ordered.resumeLease(lease.id)).revoke();
  expect(await ordered.get(lease.key)).toBeNull();
  for (const { name } of listed) await client.namespace(name).set('new', 'value');
  for (const [key, version] of Object.entries(namespaces['default']!.versions ?? {})) {
    if (key.includes('{')) expect((await client.set(key, 'new')).version).toBeGreaterThan(version);
  }
}
