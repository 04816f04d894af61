// Which pods `helm upgrade` stops, with the real controller of StatefulSets. The pods do not run:
// the test reports their readiness, as a kubelet would.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, beforeEach, expect, jest, test } from '@jest/globals';

import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { KubeApiServer } from '../../../src/tools/harness/kube-api-server.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { output, type Spawned, spawnLogged } from '../../../src/tools/harness/spawned.js';
import { Page } from '../sandbox/page.js';
import { describeWith } from '../view-stores/shared.js';

jest.setTimeout(240_000);

interface Pod {
  spec: { containers: [{ image: string }] };
}

const CHART = fileURLToPath(new URL('../../../deploy/helm/kvs', import.meta.url));
const SERVERS = ['server-0', 'server-1', 'server-2'];
const LEADERS = ['viewleader-0', 'viewleader-1', 'viewleader-2'];
const REFUSED = 'ROLLOUT_UNSAFE';

describeWith(
  'etcd',
  'kube-apiserver',
  'kube-controller-manager',
  'kubectl',
  'helm',
)('an upgrade', () => {
  let directory: string;
  let etcd: EtcdCluster;
  let api: KubeApiServer;
  let controller: Spawned;
  /** Each test has its own namespace. */
  let tests = 0;

  const pathOf = (pod: string): string => `/api/v1/namespaces/test-${tests}/pods/kvs-${pod}`;
  const tagOf = async (pod: string): Promise<string | undefined> =>
    (await api.call<Pod>('GET', pathOf(pod)))?.spec.containers[0].image.split(':')[1];
  const untilTag = (pod: string, tag: string): Promise<void> =>
    waitFor(`${pod} to have ${tag}`, 60_000, async () => (await tagOf(pod)) === tag);
  const helm = (verb: string, ...flags: string[]): Promise<string> =>
    output('helm', [verb, 'kvs', CHART, `--namespace=test-${tests}`, ...flags], {
      KUBECONFIG: api.kubeconfig,
      KUBECACHEDIR: join(directory, 'cache'),
      NO_PROXY: api.host,
    });
  const upgrade = (values: string): Promise<string> =>
    helm('upgrade', '--reset-then-reuse-values', `--set=${values}`);

  async function report(status: 'True' | 'False', ...pods: string[]): Promise<void> {
    const ready = { type: 'Ready', status, lastTransitionTime: '2020-01-01T00:00:00Z' };
    const patch = { status: { phase: 'Running', conditions: [ready] } };
    for (const pod of pods) await api.call('PATCH', `${pathOf(pod)}/status`, patch);
  }

  /** Lets each pod become ready when it has the tag, from the highest number down. */
  async function rollTo(tag: string, pods: readonly string[]): Promise<void> {
    for (const pod of pods.toReversed()) {
      await untilTag(pod, tag);
      await report('True', pod);
    }
  }

  beforeAll(async () => {
    directory = mkdtempSync(join(tmpdir(), 'kvs-rollout-'));
    etcd = await EtcdCluster.start({ directory, members: 1 });
    api = await KubeApiServer.start({ directory, etcd });
    const flags = ['--controllers=statefulset', '--leader-elect=false', '--secure-port=0'];
    controller = spawnLogged(
      ['kube-controller-manager', `--kubeconfig=${api.kubeconfig}`, ...flags],
      join(directory, 'controller.log'),
    );
  });
  afterAll(async () => {
    await controller?.stop('SIGKILL');
    await api?.kill();
    await etcd?.stop();
    rmSync(directory, { recursive: true, force: true });
  });

  beforeEach(async () => {
    tests += 1;
    await helm('install', '--create-namespace', '--set=image.tag=old');
    // A cold start: all pods exist before any is ready.
    for (const pod of [...SERVERS, ...LEADERS]) await untilTag(pod, 'old');
    await report('True', ...SERVERS, ...LEADERS);
  });

  test.each(['server-0', 'server-1', 'viewleader-0'])(
    'is refused while %s is down, and rolls when it is ready (M3)',
    async (pod) => {
      await report('False', pod);
      await expect(upgrade('image.tag=new')).rejects.toThrow(REFUSED);
      for (const other of [...SERVERS, ...LEADERS]) expect(await tagOf(other)).toBe('old');
      await report('True', pod);
      await upgrade('image.tag=new');
      await rollTo('new', [...SERVERS, ...LEADERS]);
    },
  );

  test('stops no server while every view leader is down, but may repair these', async () => {
    await report('False', ...LEADERS);
    await expect(upgrade('image.tag=new')).rejects.toThrow(REFUSED);
    await upgrade('viewLeaders.replicas=1,viewLeaders.options.recover=true');
  });

  test('checks a StatefulSet without a checksum, as the chart 0.1.0 made it', async () => {
    const removal = ['statefulset/kvs-server', 'kvs/pod-checksum-'];
    await api.control('annotate', `--namespace=test-${tests}`, ...removal);
    await report('False', 'server-0');
    await expect(upgrade('image.tag=new')).rejects.toThrow(REFUSED);
  });

  test('that changes no pod is allowed while a server is down', async () => {
    await report('False', 'server-0');
    await upgrade('backup.to=s3://backups/kvs/');
  });

  test('repairs a failed update, and a cluster that is down', async () => {
    await upgrade('image.tag=broken');
    await untilTag('server-2', 'broken');
    await upgrade('image.tag=new');
    await rollTo('new', [...SERVERS, ...LEADERS]);
    await report('False', ...SERVERS, ...LEADERS);
    await upgrade('image.tag=newer');
    await rollTo('newer', [...SERVERS, ...LEADERS]);
  });

  test('repairs the server that is down first, with the patches of the manual', async () => {
    const patches = new Page('docs/kubernetes.md').text.match(/(?<=-p ')\{.*?\}(?=')/g)!;
    const patch = (index: number): Promise<string> =>
      api.control('patch', `--namespace=test-${tests}`, 'sts/kvs-server', '-p', patches[index]!);
    await report('False', 'server-0');
    await patch(0);
    expect(await upgrade('image.tag=new')).toContain('OnDelete');
    await rollTo('new', LEADERS);
    await api.call('DELETE', pathOf('server-0'));
    await rollTo('new', ['server-0']);
    expect(await Promise.all(SERVERS.map(tagOf))).toEqual(['new', 'old', 'old']);
    await patch(1);
    await rollTo('new', SERVERS);
  });
});
