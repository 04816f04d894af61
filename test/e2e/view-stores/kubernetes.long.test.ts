import { randomUUID } from 'node:crypto';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { KubeApiServer, kubeconfigOf } from '../../../src/tools/harness/kube-api-server.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { output } from '../../../src/tools/harness/spawned.js';
import type { ViewStore } from '../../../src/viewstore/port.js';
import { bytesOf, inTime, readWhenBack, shown, testContract } from '../../viewstore/contract.js';
import { newCluster, temporaryDirectory } from '../support.js';
import { describeWith, expectProblem, open, relayTo, testNetwork } from './shared.js';

jest.setTimeout(240_000);

const CHART = fileURLToPath(new URL('../../../deploy/helm/kvs', import.meta.url));

describeWith(
  'etcd',
  'kube-apiserver',
  'kubectl',
  'helm',
)('a real API server', () => {
  let directory: string;
  let etcd: EtcdCluster;
  let api: KubeApiServer;
  /** File with the chart's objects for the view store. */
  let manifest: string;
  /** Of the service account in the manifest. */
  let token: string;

  const asAdmin = (url: string): Promise<ViewStore> =>
    open(url, { env: { KUBECONFIG: api.kubeconfig } });
  const kubectl = (command: string): Promise<string> => api.control(...command.split(' '));
  const certificate = (name: string): string => join(api.certsDir, name);
  const base64Of = (name: string): string => readFileSync(certificate(name), 'base64');

  /** Opens the store of the manifest with a kubeconfig in `folder`. */
  function openAs(
    user: object,
    more: object = {},
    folder = temporaryDirectory(),
  ): Promise<ViewStore> {
    const cluster = {
      server: api.server,
      'certificate-authority-data': base64Of('ca.crt'),
      ...more,
    };
    const kubeconfig = join(folder, 'config');
    writeFileSync(kubeconfig, kubeconfigOf(cluster, user));
    return open('kubernetes://team/kvs-view', { kubernetes: { kubeconfig } });
  }

  async function expectAccess(store: ViewStore): Promise<void> {
    const version = (await store.read(inTime()))?.version ?? null;
    expect(await store.write(version, bytesOf('a'), inTime())).not.toBeNull();
  }

  beforeAll(async () => {
    directory = mkdtempSync(join(tmpdir(), 'kvs-kubernetes-'));
    etcd = await EtcdCluster.start({ directory, members: 1 });
    api = await KubeApiServer.start({ directory, etcd });
    await kubectl('create namespace team');
    await kubectl('create rolebinding root -n team --role kvs-viewleader --user root');
    manifest = join(directory, 'view-store.yaml');
    const only = ['--namespace=team', '--show-only=templates/view-store.yaml'];
    writeFileSync(manifest, await output('helm', ['template', 'kvs', CHART, ...only]));
    await api.control('apply', '-n', 'team', '-f', manifest);
    token = (await kubectl('create token -n team kvs-viewleader')).trim();
  });
  afterAll(async () => {
    await api?.kill();
    await etcd?.stop();
    rmSync(directory, { recursive: true, force: true });
  });

  testContract({
    open: (handles) => {
      const url = api.url(randomUUID());
      return Promise.all(Array.from({ length: handles }, () => asAdmin(url)));
    },
    restart: async (store) => {
      await api.kill();
      await expectProblem(store.read(inTime()), 'UNAVAILABLE');
      await api.restart();
      return store;
    },
  });

  test('a cluster with certificates refuses a Secret that anonymous callers get (S3)', async () => {
    const options = { env: { KUBECONFIG: api.kubeconfig }, certsDir: api.certsDir };
    await kubectl('create role open -n team --verb get --resource secrets --resource-name open');
    await kubectl('create rolebinding open -n team --role open --user system:anonymous');
    await expectAccess(await open('kubernetes://team/closed', options));
    await waitFor('the refusal', 60_000, async () => {
      const store = await open('kubernetes://team/open', options);
      return (await store.read(inTime()).catch(({ code }) => code)) === 'VIEW_STORE_INSECURE';
    });
  });

  testNetwork(async () => {
    const [url, relay] = [api.url(randomUUID()), await relayTo(`${api.host}:${api.port}`)];
    const KUBECONFIG = join(temporaryDirectory(), 'config');
    const text = readFileSync(api.kubeconfig, 'utf8');
    writeFileSync(KUBECONFIG, text.replace(api.server, `https://${relay.address}`));
    return { relay, direct: await asAdmin(url), relayed: await open(url, { env: { KUBECONFIG } }) };
  });

  test('the manifest lets a pod use its one Secret, with a token that rotates', async () => {
    const serviceAccount = temporaryDirectory();
    cpSync(certificate('ca.crt'), join(serviceAccount, 'ca.crt'));
    writeFileSync(join(serviceAccount, 'namespace'), 'team');
    writeFileSync(join(serviceAccount, 'token'), 'expired');
    const env = {
      HOME: serviceAccount,
      KUBERNETES_SERVICE_HOST: api.host,
      KUBERNETES_SERVICE_PORT: String(api.port),
    };
    const pod = { env, kubernetes: { serviceAccount } };
    const store = await open('kubernetes:///kvs-view', pod);
    await expectProblem(store.read(inTime()), 'LOGIN');
    writeFileSync(join(serviceAccount, 'token'), token);
    expect(await readWhenBack(store)).toBeNull();
    const version = await store.write(null, bytesOf('view'), inTime());
    await api.control('apply', '-n', 'team', '-f', manifest);
    expect(shown(await store.read(inTime()))).toEqual([version, 'view']);
    await expectProblem((await open('kubernetes:///other', pod)).read(inTime()), 'DENIED');
  });

  test('a view leader with credentials in its options moves to etcd and back', async () => {
    const flags = [`--kubeconfig=${api.kubeconfig}`, '--kube-context=test', '--replicas=1'];
    const [secret, key] = [api.url('cluster'), etcd.url()];
    const cluster = newCluster(undefined, ['--view-store', secret, ...flags]);
    await cluster.start(1);
    expect(await (await asAdmin(secret)).read(inTime())).not.toBeNull();
    const { clusterId } = await cluster.settled(1);
    const { leader } = cluster;
    const { listen } = leader;
    for (const [from, to] of [
      [secret, key],
      [key, secret],
    ] as const) {
      await leader.stop();
      leader.spawn(['--listen', listen, '--view-store', to, '--move-from', from]);
      await leader.ready();
      expect((await cluster.settled(1)).clusterId).toBe(clusterId);
    }
  });

  test('labels and annotations of other programs are kept', async () => {
    const store = await asAdmin(api.url('marked'));
    await expectAccess(store);
    await kubectl(
      'patch secret marked -p {"metadata":{"labels":{"a":"1"},"annotations":{"b":"2"}}}',
    );
    await expectAccess(store);
    const marks = 'jsonpath={.metadata.labels.a}{.metadata.annotations.b}';
    expect(await kubectl(`get secret marked -o ${marks}`)).toBe('12');
  });

  test('no version of a deleted Secret applies to its successor', async () => {
    const store = await asAdmin(api.url('deleted'));
    const version = await store.write(null, bytesOf('a'), inTime());
    await kubectl('delete secret deleted');
    expect(await store.write(version, bytesOf('b'), inTime())).toBeNull();
    const next = await store.write(null, bytesOf('c'), inTime());
    expect(await store.write(version, bytesOf('d'), inTime())).toBeNull();
    expect(shown(await store.read(inTime()))).toEqual([next, 'c']);
  });

  test('a Secret of another program, a missing namespace and a wrong path are refused', async () => {
    await kubectl('create secret generic theirs --from-literal a=b');
    const theirs = await asAdmin(api.url('theirs'));
    await expectProblem(theirs.read(inTime()), 'FOREIGN');
    await expectProblem(theirs.write(null, bytesOf('a'), inTime()), 'FOREIGN');
    const nowhere = await asAdmin('kubernetes://nowhere/view');
    await expectProblem(nowhere.write(null, bytesOf('a'), inTime()), 'SETTINGS');
    const astray = await openAs({ token }, { server: `${api.server}/version/x` });
    await expect(astray.read(inTime())).rejects.toMatchObject({ retryable: false });
  });

  test('a kubeconfig may give a token, a token file or a client certificate', async () => {
    await expectAccess(await openAs({ token }));
    const folder = temporaryDirectory();
    writeFileSync(join(folder, 'token'), `${token}\n`);
    await expectAccess(await openAs({ tokenFile: 'token' }, {}, folder));
    const user = {
      'client-certificate': certificate('client.root.crt'),
      'client-key-data': base64Of('client.root.key'),
    };
    await expectAccess(await openAs(user));
  });

  test('the name and the issuer of the certificate of the API server are checked', async () => {
    const misnamed = { 'tls-server-name': 'other.example' };
    await expectProblem((await openAs({ token }, misnamed)).read(inTime()), 'CERTIFICATE');
    const unknown = { 'certificate-authority-data': '' };
    await expectProblem((await openAs({ token }, unknown)).read(inTime()), 'CERTIFICATE');
    await expectAccess(await openAs({ token }, { ...unknown, 'insecure-skip-tls-verify': true }));
  });

  test('a plugin runs again only when its token is refused or has expired', async () => {
    const file = join(temporaryDirectory(), 'credential');
    const issue = (status: object): void => writeFileSync(file, JSON.stringify({ status }));
    const exec = {
      apiVersion: 'client.authentication.k8s.io/v1',
      command: process.execPath,
      args: ['-p', 'fs.readFileSync(process.env.FILE, "utf8")'],
      env: [{ name: 'FILE', value: file }],
    };
    issue({ token: 'withdrawn' });
    const refused = await openAs({ exec });
    issue({ token, expirationTimestamp: '2001-01-01T00:00:00Z' });
    const expired = await openAs({ exec });
    issue({ token });
    await expectAccess(refused);
    rmSync(file);
    await expectAccess(refused);
    await expectProblem(expired.read(inTime()), 'LOGIN');
  });

  test('the files in KUBECONFIG are merged, and a context can be chosen', async () => {
    const first = join(temporaryDirectory(), 'config');
    const context = '{name: team, context: {cluster: test, user: test, namespace: team}}';
    writeFileSync(first, `contexts:\n  - ${context}\n`);
    const env = { KUBECONFIG: [first, `${first}.absent`, api.kubeconfig].join(delimiter) };
    const chosen = await open('kubernetes:///merged', { env, kubernetes: { context: 'team' } });
    await expectAccess(chosen);
    expect(await (await asAdmin('kubernetes://team/merged')).read(inTime())).not.toBeNull();
    expect(await (await open('kubernetes:///merged', { env })).read(inTime())).toBeNull();
  });
});
