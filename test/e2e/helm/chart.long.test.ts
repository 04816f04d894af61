// What the Helm chart renders. The other tests of this folder run it.
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { expect, test } from '@jest/globals';
import { parse, parseAllDocuments } from 'yaml';

import { output } from '../../../src/tools/harness/spawned.js';
import { temporaryDirectory } from '../support.js';
import { describeWith } from '../view-stores/shared.js';

interface PodTemplate {
  metadata: object;
  spec: { containers: [Record<string, unknown>] } & Record<string, unknown>;
}

interface Manifest {
  kind: string;
  metadata: { name: string; labels: object };
  data?: object;
  spec?: {
    selector?: object;
    template?: PodTemplate;
    jobTemplate?: { spec: { template: PodTemplate } };
  };
}

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));
const CHART = join(ROOT, 'deploy/helm/kvs');
const enabled = { enabled: true };
const ALL = {
  monitoring: { podMonitor: enabled, rules: enabled, dashboard: enabled },
  backup: { to: 's3://backups/kvs/', keySecret: 'key', timeZone: 'Etc/UTC' },
  restore: { from: 's3://backups/former/' },
};

const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8');
const set = (values: object): string => `--set-json=${JSON.stringify(values)}`;
const podsOf = (all: Manifest[]): PodTemplate[] =>
  all.flatMap(({ spec }) => spec?.template ?? spec?.jobTemplate?.spec.template ?? []);
const named = (all: Manifest[], name: string): Manifest =>
  all.find(({ metadata }) => metadata.name === name)!;

async function render(values: object, chart = CHART): Promise<Manifest[]> {
  const documents = parseAllDocuments(
    await output('helm', ['template', 'kvs', chart, set(values)]),
  );
  expect(documents.flatMap(({ errors }) => errors)).toEqual([]);
  return documents.flatMap((document) => document.toJS() ?? []);
}

test('the chart has the version of the programs', () => {
  const { version } = JSON.parse(read('package.json')) as { version: string };
  expect(parse(read('deploy/helm/kvs/Chart.yaml'))).toMatchObject({ version, appVersion: version });
});

test('the image has one version of Node.js, which CI tests', () => {
  const tested = read('.github/workflows/ci.yml').match(/(?<=node-version: )\d+/g)!;
  const bases = new Set(read('deploy/Containerfile').match(/(?<=^FROM )\S+/gm));
  expect([...bases]).toEqual(tested.map((major) => `docker.io/library/node:${major}-slim`));
});

describeWith('helm')('the chart', () => {
  const lint = (values: object): Promise<string> =>
    output('helm', ['lint', '--strict', CHART, set(values)]);

  test.each([
    {},
    { ...ALL, tls: { source: 'cert-manager' } },
    { ...ALL, tls: { source: 'none' }, listenHost: '[::]' },
  ])('accepts the values of case %#', async (values) => {
    expect(await lint(values)).toContain('0 chart(s) failed');
  });

  test.each([
    { server: { replicas: 5 } },
    { servers: { replicas: 0 } },
    { tls: { source: 'off' } },
    { image: { digest: 'latest' } },
    { backup: { to: 's3://bucket/file' } },
  ])('refuses %j', async (values) => {
    await expect(lint(values)).rejects.toThrow('1 chart(s) failed');
  });

  test('gives the servers a CPU limit beside that of their memory', async () => {
    const pods = podsOf(await render({ servers: { resources: { limits: { cpu: '500m' } } } }));
    expect(pods.map(({ spec }) => spec.containers[0]['resources'])).toContainEqual(
      expect.objectContaining({ limits: { cpu: '500m', memory: '2Gi' } }),
    );
  });

  test('can be a dependency, also twice', async () => {
    const parent = temporaryDirectory();
    const kvs = { name: 'kvs', version: '*', repository: `file://${CHART}` };
    const dependencies = [
      { ...kvs, condition: 'kvs.enabled' },
      { ...kvs, alias: 'sessionStore', condition: 'sessionStore.enabled' },
    ];
    const chart = { apiVersion: 'v2', name: 'shop', version: '1.0.0', dependencies };
    writeFileSync(join(parent, 'Chart.yaml'), JSON.stringify(chart));
    await output('helm', ['dependency', 'update', '--skip-refresh', parent]);
    const off = { enabled: false };
    expect(await render({ kvs: off, sessionStore: off }, parent)).toEqual([]);

    const global = { imageRegistry: 'mirror.example.com', imagePullSecrets: ['pull'], other: 1 };
    const image = { repository: 'registry.example.com/kvs', tag: 'new' };
    const own = { ...enabled, ...ALL, image };
    const all = await render({ global, kvs: own, sessionStore: own }, parent);
    expect(new Set(all.map(({ kind, metadata }) => kind + metadata.name)).size).toBe(all.length);
    // That name is left to the objects of the parent.
    expect(named(all, 'kvs')).toBeUndefined();
    const sets = all.filter(({ kind }) => kind === 'StatefulSet');
    expect(new Set(sets.map(({ spec }) => JSON.stringify(spec!.selector))).size).toBe(4);
    for (const { spec } of podsOf(all)) {
      expect(spec).toMatchObject({
        imagePullSecrets: [{ name: 'pull' }],
        containers: [{ image: 'mirror.example.com/kvs:new' }],
      });
    }
  });

  test('gives every pod the digest, labels, variables and volumes of the values', async () => {
    const digest = `sha256:${'0'.repeat(64)}`;
    const own = {
      env: [{ name: 'TZ', value: 'UTC' }],
      envFrom: [{ configMapRef: { name: 'more' } }],
      volumes: [{ name: 'more', emptyDir: {} }],
      volumeMounts: [{ name: 'more', mountPath: '/more' }],
    };
    const labels = { team: 'shop' };
    const all = await render({
      ...ALL,
      image: { digest },
      commonLabels: labels,
      servers: own,
      viewLeaders: own,
      backup: { ...ALL.backup, ...own },
    });
    expect(podsOf(all)).toHaveLength(4);
    for (const { metadata } of [...all, ...podsOf(all)]) expect(metadata).toMatchObject({ labels });
    for (const { spec } of podsOf(all)) {
      const fields = { ...spec, ...spec.containers[0] } as Record<string, unknown>;
      expect(fields['image']).toContain(`@${digest}`);
      for (const [name, [item]] of Object.entries(own)) expect(fields[name]).toContainEqual(item);
    }
  });

  test('renders nothing that runs each time a tool applies it', async () => {
    const all = await render(ALL);
    expect(all.filter(({ kind }) => ['Job', 'Pod'].includes(kind))).toEqual([]);
    expect(JSON.stringify(all)).not.toContain('helm.sh/hook');
    expect(named(all, 'kvs-restore').spec).toMatchObject({ suspend: true });
  });

  test('has the dashboard', async () => {
    const all = await render(ALL);
    const dashboard = read('deploy/monitoring/dashboard.json');
    expect(named(all, 'kvs-dashboard').data).toEqual({ 'kvs.json': dashboard });
  });
});
