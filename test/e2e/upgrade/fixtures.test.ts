// This build reads what each release has stored (C1). `make fixtures` writes test/fixtures.
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { gunzipSync } from 'node:zlib';

import { fromBinary } from '@bufbuild/protobuf';
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt';
import { describe, expect, jest, test } from '@jest/globals';

import type { LeaseId } from '../../../src/client/index.js';
import { internals } from '../../../src/client/internal.js';
import type { LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { output } from '../../../src/tools/harness/spawned.js';
import { ENUMS } from '../../../src/wire/gen/fields.js';
import { clientOf, newCluster, startCluster, temporaryDirectory } from '../support.js';

jest.setTimeout(120_000);

const FIXTURES = fileURLToPath(new URL('../../fixtures', import.meta.url));

/** What scripts/fixtures.mjs has written. Values are given as their SHA-256. */
interface Written {
  readonly namespaces: Record<string, { settings: object; values: Record<string, string> }>;
  readonly former: { key: string; revision: number; value: string };
  readonly lease: { id: LeaseId; key: string };
  readonly user: object;
  readonly tokenId: string;
}

async function expectContent(cluster: LocalCluster, written: Written): Promise<void> {
  const { namespaces, former, lease, user, tokenId } = written;
  const client = await clientOf(cluster);
  const listed = await client.admin.namespaces.list();
  expect(listed.map(({ name }) => name).toSorted()).toEqual(Object.keys(namespaces).toSorted());
  for (const info of listed) {
    const { settings, values } = namespaces[info.name]!;
    expect(info).toMatchObject({ ...settings });
    const found: Record<string, string> = {};
    for await (const { key, value } of internals(client.namespace(info.name)).export()) {
      found[String(key)] = createHash('sha256').update(value).digest('hex');
    }
    expect(found).toEqual(values);
  }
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
}

describe.each(readdirSync(FIXTURES))('from kvs %s', (release) => {
  const path = (name: string): string => join(FIXTURES, release, name);
  const written = JSON.parse(readFileSync(path('written.json'), 'utf8')) as Written;

  test('the data directories are served', async () => {
    const directory = temporaryDirectory();
    await output('tar', ['-xzf', path('directories.tar.gz'), '-C', directory]);
    const cluster = newCluster(directory);
    await cluster.start(1);
    await cluster.settled(1);
    await expectContent(cluster, written);
  });

  test('the backup is restored', async () => {
    const cluster = await startCluster(1);
    expect(await cluster.client(['restore', path('backup.kvs'), '--with-users'])).toMatchObject({
      code: 0,
    });
    await expectContent(cluster, written);
  });

  test('clients can decode the view, because its enumerations have no further values', () => {
    const image = gunzipSync(readFileSync(path('proto.binpb.gz')));
    const { file } = fromBinary(FileDescriptorSetSchema, new Uint8Array(image));
    const { enumType } = file.find(({ name }) => name === 'kvs/v1/view.proto')!;
    expect(enumType.length).toBeGreaterThan(0);
    for (const { name, value } of enumType) {
      expect(ENUMS[name as keyof typeof ENUMS]).toEqual(value.map(({ number }) => number));
    }
  });
});
