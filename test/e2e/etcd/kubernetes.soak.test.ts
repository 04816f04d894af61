// A real API server at the size of a large cluster. `KUBERNETES_OBJECTS=n` sets another size.
import { createHash, randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { MemoryCells } from '../../../src/tools/chaos/fuzz.js';
import { makeCertificates } from '../../../src/tools/harness/certificates.js';
import { inParallel } from '../../../src/tools/harness/etcd-requests.js';
import { KubeApiServer } from '../../../src/tools/harness/kube-api-server.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { credentialsOf } from '../../../src/transport/security/credentials.js';
import { afterTest, OwnCluster, startCluster, temporaryDirectory } from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { primaryOf } from './support.js';

jest.setTimeout(3_600_000);

const OBJECTS = Number(process.env['KUBERNETES_OBJECTS'] ?? 50_000);
const SECRETS = Math.ceil(OBJECTS / 100);
/** Each kind has half of the bytes: 20 kB for each object on average. */
const KINDS = [
  { path: 'secrets', field: 'data', count: SECRETS, bytes: 1_000_000, page: 20 },
  { path: 'configmaps', field: 'binaryData', count: OBJECTS - SECRETS, bytes: 10_200, page: 500 },
] as const;
const BYTES = KINDS.reduce((sum, { count, bytes }) => sum + count * bytes, 0);
/** The limit of the Helm chart. */
const MEMORY_BYTES = 2 * 2 ** 30;
const WAIT_MS = 600_000;

type Kind = (typeof KINDS)[number];

interface Item {
  readonly metadata: { readonly name: string; readonly resourceVersion: string };
  readonly data?: { readonly content: string };
  readonly binaryData?: { readonly content: string };
}

interface List {
  readonly metadata: { readonly continue?: string };
  readonly items: readonly Item[];
}

const pathOf = ({ path }: Kind): string => `/api/v1/namespaces/default/${path}`;

/** Returns bytes that depend on the name and cannot be compressed, in base64. */
function contentOf({ bytes }: Kind, name: string): string {
  return createHash('shake128', { outputLength: bytes }).update(name).digest('base64');
}

/** Resolves to the name and the version of each object. */
async function create(api: KubeApiServer, kind: Kind): Promise<string[]> {
  const created: string[] = [];
  await inParallel(kind.count, 8, async (at) => {
    const name = `${kind.path}-${at}`;
    const metadata = { name, labels: { page: String(Math.floor(at / kind.page)) } };
    const body = { metadata, [kind.field]: { content: contentOf(kind, name) } };
    created.push(...checked(kind, [(await api.call<Item>('POST', pathOf(kind), body))!]));
  });
  return created.toSorted();
}

function checked(kind: Kind, items: readonly Item[]): string[] {
  return items.map(({ metadata: { name, resourceVersion }, [kind.field]: data }) => {
    if (data?.content !== contentOf(kind, name)) throw new Error(`${name} has another content`);
    return `${name} ${resourceVersion}`;
  });
}

/** Lists the newest state, in pages. */
async function listed(api: KubeApiServer, kind: Kind): Promise<string[]> {
  const found: string[] = [];
  let token = '';
  do {
    const path = `${pathOf(kind)}?labelSelector=page&limit=${kind.page}&continue=${token}`;
    const { metadata, items } = (await api.call<List>('GET', path))!;
    found.push(...checked(kind, items));
    token = metadata.continue ?? '';
  } while (token !== '');
  return found.toSorted();
}

/** Lists what the API server has read into its cache at its start. */
async function cached(api: KubeApiServer, kind: Kind): Promise<string[]> {
  const pageAt = (page: number): Promise<List | null> =>
    api.call<List>('GET', `${pathOf(kind)}?resourceVersion=0&labelSelector=page%3D${page}`);
  // The API server refuses this until the cache is full.
  await waitFor('the cache', WAIT_MS, () => pageAt(0).then(Boolean, () => false));
  const found: string[] = [];
  for (let page = 0; page * kind.page < kind.count; page += 1) {
    found.push(...checked(kind, (await pageAt(page))!.items));
  }
  return found.toSorted();
}

function bytesReadBy(pid: number): number {
  return Number(/^rchar: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))![1]);
}

describeWith('kube-apiserver')('Kubernetes', () => {
  test('an API server restarts and lists all objects, while the primary is killed and a server joins', async () => {
    const directory = temporaryDirectory();
    const certsDir = makeCertificates(join(directory, 'certs'));
    const cells = new MemoryCells(MEMORY_BYTES);
    afterTest(() => cells.remove());
    const cluster = new OwnCluster({ directory, certsDir, place: cells.place });
    afterTest(() => cluster.killAll());
    await cluster.start(3);
    await cluster.settled(3);
    const api = await KubeApiServer.start({
      directory: join(directory, 'api'),
      etcd: { members: cluster.servers.map(({ listen }) => ({ address: listen })) },
      etcdUser: { certsDir, name: 'root' },
      certsDir,
    });
    afterTest(() => api.kill());
    const created = [await create(api, KINDS[0]), await create(api, KINDS[1])];

    await cluster.settled(3, WAIT_MS);
    const primary = await primaryOf(cluster, credentialsOf({ certsDir }));
    const { listen } = primary;
    await api.kill();
    const faults = async (): Promise<void> => {
      const isListing = (): boolean => api.pid !== null && bytesReadBy(api.pid) > BYTES / 10;
      await waitFor('the API server to read a tenth', WAIT_MS, isListing, 5);
      await Promise.all([primary.kill(), cluster.addServer()]);
    };
    await Promise.all([api.restart(), faults()]);
    for (const [at, kind] of KINDS.entries()) {
      expect(await listed(api, kind)).toEqual(created[at]);
      expect(await cached(api, kind)).toEqual(created[at]);
    }

    // No other server has exceeded its memory, and the new one gets its share.
    expect(cluster.daemons.filter(({ alive }) => !alive).map(({ name }) => name)).toEqual([
      primary.name,
    ]);
    primary.spawn(['--listen', listen]);
    await cluster.settled(4, WAIT_MS);
    await api.call('POST', pathOf(KINDS[1]), { metadata: { name: 'last' } });
  });

  test('an API server restarts with 140 Secrets of 1 MB, which it lists in one call (R3)', async () => {
    const cluster = await startCluster(1);
    const members = cluster.servers.map(({ listen }) => ({ address: listen }));
    const api = await KubeApiServer.start({ directory: temporaryDirectory(), etcd: { members } });
    afterTest(() => api.kill());
    const secrets = '/api/v1/namespaces/default/secrets';
    const data = { value: randomBytes(1e6).toString('base64') };
    for (let at = 0; at < 140; at += 1) {
      await api.call('POST', secrets, { metadata: { name: `s${at}` }, data });
    }
    await api.restart();
    // The cache of the API server answers this, once it has listed all Secrets.
    const last = `${secrets}?resourceVersion=0&fieldSelector=metadata.name%3Ds139`;
    expect(await api.call<List>('GET', last)).toMatchObject({
      items: [{ metadata: { name: 's139' } }],
    });
  });
});
