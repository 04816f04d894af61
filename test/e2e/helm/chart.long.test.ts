// The Helm chart on a real control plane. Its pods run as processes: docs/kubernetes.md.
import { Buffer } from 'node:buffer';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { get } from 'node:https';
import { join } from 'node:path';
import process from 'node:process';
import { text as textOf } from 'node:stream/consumers';

import { afterAll, afterEach, beforeAll, describe, expect, jest, test } from '@jest/globals';
import { parse } from 'yaml';

import type { Member, View } from '../../../src/core/view/view.js';
import { deferred } from '../../../src/runtime/deferred.js';
import { Islands } from '../../../src/tools/chaos/islands.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { S3Server } from '../../../src/tools/harness/s3-server.js';
import { output } from '../../../src/tools/harness/spawned.js';
import { decodeRecord } from '../../../src/viewstore/record-codec.js';
import { afterTest } from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { CHART, Kubernetes, NAMESPACE, PROGRAMS } from './kubernetes.js';
import type { WithData } from './objects.js';
import { ROOT } from './sandbox.js';

const WAIT_MS = 120_000;
jest.setTimeout(5 * WAIT_MS);

const SERVERS = [0, 1, 2].map((index) => `kvs-server-${index}`);
const LEADERS = [0, 1, 2].map((index) => `kvs-viewleader-${index}`);
const BUCKET = 's3://backups/kvs/';
const BACKUPS = {
  envFrom: [{ secretRef: { name: 'kvs-s3' } }],
  volumes: [{ name: 'other', emptyDir: {} }],
  volumeMounts: [{ name: 'other', mountPath: '/other' }],
};
/** Without a pause, so that only the readiness probe holds a rolling update back. */
const DAEMONS = {
  servers: { minReadySeconds: 0 },
  // Pods that start stall the others here, and the tests count the servers that are in sync.
  viewLeaders: { minReadySeconds: 0, options: { 'slow-after': 'off', 'down-after': '3s' } },
};
const VALUES = {
  ...DAEMONS,
  spread: { nodes: 'required', zones: 'required' },
  monitoring: {
    podMonitor: { enabled: true },
    rules: { enabled: true },
    dashboard: { enabled: true },
  },
  backup: { to: BUCKET, keep: 1, ...BACKUPS },
};
/** Writes the keys 1, 2, …, and prints each when it is acknowledged. Any failure ends it. */
const WRITER = `
const { connect } = await import('/opt/kvs/dist/client/index.js');
const kvs = await connect({ tls: { directory: '/certs' }, timeoutMs: 60_000 });
for (let key = 1; ; key += 1) {
  await kvs.set(String(key), 'value');
  console.log(key);
  await new Promise((resolve) => setTimeout(resolve, 50));
}`;

const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8');

test('the chart has the version of the programs', () => {
  const { version } = JSON.parse(read('package.json')) as { version: string };
  expect(parse(read('deploy/helm/kvs/Chart.yaml'))).toMatchObject({ version, appVersion: version });
});

describeWith('helm')('helm lint', () => {
  const lint = (values: object): Promise<string> =>
    output('helm', ['lint', '--strict', CHART, `--set-json=${JSON.stringify(values)}`]);

  test.each([
    {},
    { ...VALUES, tls: { source: 'cert-manager' }, restore: { from: BUCKET } },
    { ...VALUES, tls: { source: 'none' }, listenHost: '[::]' },
  ])('accepts the values of case %#', async (values) => {
    expect(await lint(values)).toContain('0 chart(s) failed');
  });

  test.each([
    { server: { replicas: 5 } },
    { servers: { replicas: 0 } },
    { tls: { source: 'off' } },
    { backup: { to: 's3://bucket/file' } },
  ])('refuses %j', async (values) => {
    await expect(lint(values)).rejects.toThrow('1 chart(s) failed');
  });
});

const obstacle = Islands.obstacle();
if (obstacle !== null) process.stderr.write(`test/e2e/helm/chart.long.test.ts: ${obstacle}\n`);

const describeIfPossible =
  obstacle === null || process.env['CI'] ? describeWith(...PROGRAMS) : describe.skip;

// Each test continues with the release as the former one has left it.
describeIfPossible('a release', () => {
  let cluster: Kubernetes;
  let notes: string;

  const client = (...args: string[]): Promise<string> =>
    cluster.kubelet.exec(LEADERS[0]!, 'kvs-client', '--timeout=1m', ...args);
  const acknowledged = (): number => cluster.kubelet.log('writer').match(/^\d+$/gm)?.length ?? 0;
  const upgrade = (values: object): Promise<string> =>
    cluster.helm('upgrade', 'kvs', CHART, '--reuse-values', cluster.values(values));
  const memberOf = ({ members }: View, pod: string): Member =>
    [...members.values()].find(({ address }) => address.startsWith(`${pod}.`))!;
  const holds = (view: View, pod: string): boolean =>
    view.rows.some(({ replicas }) => replicas.includes(memberOf(view, pod).ordinal));
  const isComplete = ({ rows }: View): boolean =>
    rows.length > 0 && rows.every(({ replicas }) => replicas.length >= 3);

  async function until(what: string, condition: () => boolean | Promise<boolean>): Promise<void> {
    const { kubelet } = cluster;
    const checked = (): boolean | Promise<boolean> => {
      expect(kubelet.problems).toEqual([]);
      return condition();
    };
    await waitFor(what, WAIT_MS, checked, 200).catch(async (error: Error) => {
      const logs = kubelet.names.map((name) => `${name}:\n${kubelet.log(name).slice(-1500)}`);
      throw new Error([error.message, await cluster.kubectl('get', 'all'), ...logs].join('\n'));
    });
  }

  async function storedView(): Promise<View> {
    const secret = await cluster.call<WithData>('GET', 'secrets/kvs-view');
    const bytes = Buffer.from(secret!.data!['view']!, 'base64');
    return decodeRecord({ version: '1', bytes }, 'the Secret').record.view!;
  }

  /** Waits until both StatefulSets have only ready pods of their newest revision. */
  function rolledOut(): Promise<void> {
    interface StatefulSet {
      metadata: { generation: number };
      spec: { replicas: number };
      status: Record<string, number>;
    }
    const path = `/apis/apps/v1/namespaces/${NAMESPACE}/statefulsets`;
    return until('the pods to be ready', async () => {
      const { items } = (await cluster.api.call<{ items: StatefulSet[] }>('GET', path))!;
      return items.every(({ metadata, spec, status }) => {
        const counts = ['replicas', 'readyReplicas', 'updatedReplicas'].map((one) => status[one]);
        const isSeen = status['observedGeneration'] === metadata.generation;
        return isSeen && counts.every((count) => count === spec.replicas);
      });
    });
  }

  /** Runs a step that deletes these pods, and waits until their successors are ready. */
  async function replacing(pods: readonly string[], step: () => Promise<void>): Promise<void> {
    const uids = (): (string | undefined)[] =>
      pods.map((pod) => cluster.kubelet.pod(pod)?.metadata.uid);
    const former = [undefined, ...uids()];
    await step();
    await until(`${pods.join()} to be back`, () => uids().every((uid) => !former.includes(uid)));
    await rolledOut();
  }

  async function writesContinue(): Promise<void> {
    const before = acknowledged();
    await until('writes to continue', () => acknowledged() >= before + 3);
  }

  async function expectWrites(count: number, pod = LEADERS[0]!): Promise<void> {
    const scan = ['kvs-client', '--timeout=1m', 'export', '-o', 'json'];
    const lines = (await cluster.kubelet.exec(pod, ...scan)).trim().split('\n');
    const keys = new Set(lines.map((line) => Number((JSON.parse(line) as { key: string }).key)));
    const all = Array.from({ length: count }, (_, index) => index + 1);
    expect(count).toBeGreaterThan(0);
    expect(all.filter((key) => !keys.has(key))).toEqual([]);
  }

  beforeAll(async () => {
    cluster = new Kubernetes();
    await cluster.start();
  });
  afterEach(() => {
    cluster.kubelet.beforeStop = async () => undefined;
    expect(cluster.kubelet.problems.splice(0)).toEqual([]);
  });
  afterAll(() => cluster.stop());

  test('forms a cluster over three zones, with the certificates that its notes ask for', async () => {
    notes = await cluster.helm('install', 'kvs', CHART, cluster.values(VALUES));
    const script = [
      `cd "${cluster.directory}"`,
      `kvs-client() { "${process.execPath}" "${ROOT}bin/kvs-client.js" "$@"; }`,
      ...notes.match(/^ .*kvs-certs.*/gm)!,
    ];
    await output('bash', ['-ec', script.join('\n')], cluster.env);
    await rolledOut();
    await until('three copies', async () => isComplete(await storedView()));
    const view = await storedView();
    for (const pod of SERVERS) {
      const { nodeName = '' } = cluster.kubelet.pod(pod)!.spec;
      expect(memberOf(view, pod)).toMatchObject({ machine: nodeName, zone: nodeName[0] });
    }
    expect(new Set(SERVERS.map((pod) => memberOf(view, pod).zone)).size).toBe(3);
    const isWell = async (): Promise<boolean> =>
      /"well":true.*"warnings":\[\]/.test(await client('status', '-o', 'json'));
    await until('a status without warnings', isWell);
  });

  test('serves clients of kvs and of etcd at the addresses in its notes', async () => {
    const variable = (name: string): string => new RegExp(`${name}=(.*)`).exec(notes)![1]!;
    const { spec } = cluster.kubelet.pod(LEADERS[0]!)!;
    const { name, image, securityContext, volumeMounts } = spec.containers[0];
    const command = ['node', '--input-type=module', '--eval', WRITER];
    const env = [{ name: 'KVS_URL', value: variable('KVS_URL') }];
    await cluster.call('POST', 'pods', {
      metadata: { name: 'writer' },
      spec: {
        securityContext: spec.securityContext,
        volumes: spec.volumes,
        containers: [{ name, image, securityContext, volumeMounts, command, env }],
      },
    });
    await writesContinue();
    const health = `fetch('${variable('ETCDCTL_ENDPOINTS')}/version').then((r) => r.text()).then(console.log)`;
    const node = ['NODE_EXTRA_CA_CERTS=/certs/ca.crt', 'node', '--eval', health];
    expect(await cluster.kubelet.exec('writer', ...node)).toContain('etcdserver');
  });

  test('lets view leaders use their Secret, and gives no pod another right', async () => {
    const rightsOf = async (account: string): Promise<string[]> => {
      const as = `--as=system:serviceaccount:${NAMESPACE}:${account}`;
      const table = await cluster.kubectl('auth', 'can-i', '--list', as);
      return table.replace(/ +/g, ' ').split('\n');
    };
    const usual = await rightsOf('default');
    const beyond = async (account: string): Promise<string[]> =>
      (await rightsOf(account)).filter((line) => !usual.includes(line));
    expect(await beyond('kvs-viewleader')).toEqual(['secrets [] [kvs-view] [get update]']);
    expect([await beyond('kvs-server'), await beyond('kvs-backup')]).toEqual([[], []]);
    const { volumes } = cluster.kubelet.pod(SERVERS[0]!)!.spec;
    expect(volumes.map(({ name }) => name).toSorted()).toEqual(['certs', 'data', 'tmp']);
  });

  test('has the alerts and the dashboard, and a PodMonitor that can scrape each daemon', async () => {
    const object = async (name: string): Promise<Record<string, never>> =>
      JSON.parse(await cluster.kubectl('get', name, '--output=json'));
    const { spec } = await object('prometheusrule/kvs-alerts');
    expect(spec).toEqual(parse(read('deploy/monitoring/alerts.yml')));
    const { data } = await object('configmap/kvs-dashboard');
    expect(data).toEqual({ 'kvs.json': read('deploy/monitoring/dashboard.json') });
    const [{ port, tlsConfig }] = (await object('podmonitor/kvs-metrics'))['spec']![
      'podMetricsEndpoints'
    ] as [{ port: string; tlsConfig: Record<string, never> }];
    const pem = async ({ name, key }: { name: string; key: string }): Promise<Buffer> =>
      Buffer.from((await cluster.call<WithData>('GET', `secrets/${name}`))!.data![key]!, 'base64');
    const tls = {
      servername: tlsConfig['serverName'],
      ca: await pem(tlsConfig['ca']!['secret']),
      cert: await pem(tlsConfig['cert']!['secret']),
      key: await pem(tlsConfig['keySecret']!),
    };
    for (const pod of [SERVERS[0]!, LEADERS[0]!]) {
      const { ports = [] } = cluster.kubelet.pod(pod)!.spec.containers[0];
      const { containerPort } = ports.find(({ name }) => name === port)!;
      const url = `https://${cluster.kubelet.address(pod)}:${containerPort}/metrics`;
      const [response] = await once(get(url, { ...tls, agent: false }), 'response');
      expect(await textOf(response as IncomingMessage)).toMatch(/^kvs_ready 1$/m);
    }
  });

  test('survives the loss of each pod in turn, and that of a zone', async () => {
    const { kubelet } = cluster;
    const survives = (pods: readonly string[]): Promise<void> =>
      replacing(pods, async () => {
        await Promise.all(pods.map((pod) => kubelet.lose(pod)));
        // A change of the view needs an active view leader.
        const other = LEADERS.find((one) => !pods.includes(one))!;
        const grant = ['kvs-client', '--timeout=1m', 'user', 'grant', pods.join('.'), '--admin'];
        const isGranted = (): Promise<boolean> =>
          kubelet.exec(other, ...grant).then(Boolean, () => false);
        if (LEADERS.some((one) => pods.includes(one))) await until('a new view', isGranted);
        await writesContinue();
        for (const pod of pods) await cluster.call('DELETE', `pods/${pod}`);
      });
    const all = [...SERVERS, ...LEADERS];
    for (const pod of all) await survives([pod]);
    const zone = all.filter((pod) => kubelet.pod(pod)!.spec.nodeName!.startsWith('a'));
    expect(zone).toHaveLength(2);
    await survives(zone);
    await expectWrites(acknowledged());
  });

  test('allows the eviction of one server at a time', async () => {
    const evict = (name: string): Promise<unknown> =>
      cluster.call('POST', `pods/${name}/eviction`, {
        apiVersion: 'policy/v1',
        kind: 'Eviction',
        metadata: { name },
      });
    const { promise: isChecked, resolve } = deferred<void>();
    cluster.kubelet.beforeStop = () => isChecked;
    const isEvicted = (): Promise<boolean> => evict(SERVERS[0]!).then(Boolean, () => false);
    await replacing([SERVERS[0]!], async () => {
      await until('the budget to allow an eviction', isEvicted);
      await expect(evict(SERVERS[1]!).finally(resolve)).rejects.toThrow('disruption budget');
    });
  });

  test('stops a server in an update only when the others are in sync, and drains none', async () => {
    const stops: object[] = [];
    cluster.kubelet.beforeStop = async (pod) => {
      const view = await storedView();
      const isDrained = [...view.members.values()].some(({ drained }) => drained);
      if (SERVERS.includes(pod)) stops.push({ pod, isComplete: isComplete(view), isDrained });
    };
    const change = { podAnnotations: { restarted: 'once' } };
    await upgrade({ servers: change, viewLeaders: change });
    await rolledOut();
    const usual = { isComplete: true, isDrained: false };
    expect(stops).toEqual(SERVERS.toReversed().map((pod) => ({ pod, ...usual })));
    await writesContinue();
  });

  test('drains a server before an upgrade or a rollback removes it, and takes it back', async () => {
    const pod = 'kvs-server-3';
    const stops: object[] = [];
    cluster.kubelet.beforeStop = async (name) => {
      const view = await storedView();
      stops.push({ name, holds: holds(view, name), isComplete: isComplete(view) });
    };
    const grown = async (): Promise<string> => {
      await rolledOut();
      await until('the server to hold data', async () => holds(await storedView(), pod));
      return memberOf(await storedView(), pod).id;
    };
    await upgrade({ servers: { replicas: 4 } });
    const id = await grown();
    await upgrade({ servers: { replicas: 3 } });
    await rolledOut();
    await upgrade({ servers: { replicas: 4 } });
    expect(await grown()).toBe(id);
    await cluster.helm('rollback', 'kvs');
    await rolledOut();
    const drained = { name: pod, holds: false, isComplete: true };
    expect(stops).toEqual([drained, drained]);
    await writesContinue();
    await expectWrites(acknowledged());
  });

  test('keeps its data when it is uninstalled and installed again', async () => {
    await cluster.call('DELETE', 'pods/writer');
    await cluster.helm('uninstall', 'kvs');
    await until('all pods to stop', () => cluster.kubelet.names.length === 0);
    await cluster.helm('install', 'kvs', CHART, cluster.values(VALUES));
    await rolledOut();
    await expectWrites(acknowledged());
  });

  test('recovers a view whose Secret was deleted', async () => {
    const { clusterId } = await storedView();
    await cluster.call('DELETE', 'secrets/kvs-view');
    await upgrade({ viewLeaders: { replicas: 1, options: { recover: true } } });
    await rolledOut();
    await upgrade({ viewLeaders: { replicas: 2, options: { recover: false } } });
    await rolledOut();
    expect((await storedView()).clusterId).toBe(clusterId);
    await client('user', 'grant', 'ann', '--admin');
  });

  test('takes a backup to S3, which a new release without TLS restores', async () => {
    const s3 = await S3Server.start(cluster.directory);
    afterTest(() => s3.stop());
    const variables = s3.environment('direct');
    const port = Number(new URL(variables['AWS_ENDPOINT_URL_S3']!).port);
    const stringData = { ...variables, AWS_ENDPOINT_URL_S3: `http://${cluster.api.host}:${port}` };
    await cluster.kubelet.proxy(port, () => [`127.0.0.1:${port}`]);
    await cluster.call('POST', 'secrets', { metadata: { name: 'kvs-s3' }, stringData });
    await cluster.kubectl('create', 'job', 'now', '--from=cronjob/kvs-backup');
    const succeeded = ['get', 'job/now', '--output=jsonpath={.status.succeeded}'];
    await until('the backup', async () => (await cluster.kubectl(...succeeded)) === '1');
    await cluster.helm('uninstall', 'kvs');
    const values = cluster.values({
      servers: { ...DAEMONS.servers, replicas: 1 },
      viewLeaders: { ...DAEMONS.viewLeaders, replicas: 1 },
      tls: { source: 'none' },
      backup: BACKUPS,
      restore: { from: BUCKET },
    });
    await cluster.helm('install', 'copy', CHART, values, '--wait');
    await expectWrites(acknowledged(), 'copy-kvs-viewleader-0');
  });

  test('asks cert-manager for the same certificates as its notes ask for', async () => {
    const values = cluster.values({ ...VALUES, tls: { source: 'cert-manager' } });
    await cluster.kubelet.stop();
    await cluster.helm('install', 'kvs', CHART, values);
    for (const file of ['node', 'client.root', 'client.prometheus']) {
      const made = new X509Certificate(
        readFileSync(join(cluster.directory, 'kvs-certs', `${file}.crt`)),
      );
      const { CN, OU } = made.toLegacyObject().subject;
      const secretName = `kvs-${file.replace('client.', '')}-tls`;
      const path = `/apis/cert-manager.io/v1/namespaces/${NAMESPACE}/certificates/${secretName}`;
      const { spec } = (await cluster.api.call<{ spec: { dnsNames?: string[] } }>('GET', path))!;
      const subject = { organizationalUnits: [OU] };
      expect(spec).toMatchObject({ secretName, commonName: CN, subject });
      expect(spec.dnsNames?.map((name) => `DNS:${name}`).join(', ')).toBe(made.subjectAltName);
    }
  });
});
