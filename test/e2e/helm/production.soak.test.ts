// All of docs/kubernetes.md. Each test continues with the cluster as the former one has left it.
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import type { View } from '../../../src/core/view/view.js';
import { describeInSandbox } from '../sandbox/sandbox.js';
import {
  isComplete,
  Kubernetes,
  LEADERS,
  memberOf,
  type Pod,
  PROGRAMS,
  SERVERS,
} from './kubernetes.js';

jest.setTimeout(1_200_000);

const holds = (view: View, pod: string): boolean =>
  view.rows.some(({ replicas }) => replicas.includes(memberOf(view, pod).ordinal));

describeInSandbox(...PROGRAMS)('production on Kubernetes', () => {
  const cluster = new Kubernetes();
  const upgrade = (values: object): Promise<string> =>
    cluster.run(`helm upgrade kvs deploy/helm/kvs -n kvs --reset-then-reuse-values \
      --set-json '${JSON.stringify(values)}' --wait --timeout 10m`);

  /** Returns the servers that a step stops, each with the view at the deletion of its pod. */
  async function stopsDuring(step: () => Promise<unknown>): Promise<[string, View][]> {
    const path = '/api/v1/namespaces/kvs/pods?labelSelector=app.kubernetes.io/component=server';
    const read = (query: string): Promise<string> =>
      cluster.run(`kubectl get --raw '${path}${query}'`);
    const from = JSON.parse(await read('')).metadata.resourceVersion;
    await step();
    const events = await read(`&watch=1&timeoutSeconds=5&resourceVersion=${from}`);
    const stops = new Map<string, [string, View]>();
    for (const event of events.trim().split('\n')) {
      const { uid, name, deletionTimestamp, resourceVersion } = JSON.parse(event).object.metadata;
      if (deletionTimestamp && !stops.has(uid))
        stops.set(uid, [name, await cluster.view(resourceVersion)]);
    }
    await cluster.writesContinue();
    await cluster.expectAllWrites();
    return [...stops.values()];
  }

  beforeAll(async () => {
    await cluster.start({ dnsCacheSeconds: 30 });
    await cluster.install();
    await cluster.addNode('node4', 'z1');
    await cluster.untilSuccess('kubectl wait --for=condition=Ready node/node4');
    await cluster.run('kubectl cordon node4');
    await cluster.startWriter('node4');
    await cluster.follow('6. Take the first backup');
  });
  afterAll(() => cluster.stop());

  test.each([...SERVERS, ...LEADERS])('survives the loss of the pod %s', async (name) => {
    // The sandbox has its own process ids. Without a network, no peer receives a reset.
    const lose = `pid=$(pgrep -f '^node .* --advertise=${name}[.]')
      nsenter --target $pid --net ip link set eth0 down
      kill -KILL $pid`;
    await cluster.survives(
      [await cluster.get<Pod>(`pod/${name}`)],
      () => cluster.run(lose),
      () => cluster.run(`kubectl -n kvs delete pod ${name} --now`),
    );
  });

  test.each(['node1', 'node2', 'node3'])('survives a power cut of %s', (node) =>
    cluster.survivesPowerCut(node),
  );

  test('survives the replacement of every disk in turn (M3)', () =>
    cluster.survivesNewDisks(SERVERS));

  test('recovers from a disaster with a backup that the schedule has started', () =>
    cluster.survivesDisaster(async () => {
      await upgrade({ backup: { schedule: '* * * * *' } });
      await cluster.untilSuccess(`kubectl -n kvs get jobs | grep '^kvs-backup-.* Complete'`);
    }));

  test('uses a renewed certificate without a restart', async () => {
    const renewal = cluster.page
      .commands('2. Create the keys')
      .replace(/^.*(create-ca|keygen).*\n/gm, '')
      .replace(/create-(node|client)/g, '$& --force');
    await cluster.run(renewal);
    await cluster.follow('3. Store them as Secrets');
    for (const { spec, status } of await cluster.daemons()) {
      const address = `${status.podIP}:${spec.containers[0].ports[0]!.containerPort}`;
      const served = `openssl s_client -connect ${address} | openssl x509`;
      await cluster.untilSuccess(`cmp <(${served}) <(openssl x509 -in ~/kvs/node.crt)`);
    }
    await cluster.writesContinue();
  });

  test('stops a server in an update only when the others are in sync, and drains none', async () => {
    await cluster.until('three copies', async () => isComplete(await cluster.view()));
    // Without a pause, only the readiness probe holds the update back.
    const servers = { minReadySeconds: 0, env: [{ name: 'TZ', value: 'UTC' }] };
    const stops = await stopsDuring(() => upgrade({ servers }));
    expect(stops.map(([pod]) => pod)).toEqual(SERVERS.toReversed());
    for (const [, view] of stops) {
      expect(isComplete(view)).toBe(true);
      expect([...view.members.values()].filter(({ drained }) => drained)).toEqual([]);
    }
  });

  test('drains a server before an upgrade or a rollback removes it, and takes it back', async () => {
    const pod = 'kvs-server-3';
    const grow = async (): Promise<string> => {
      await cluster.follow('Scale', 0, 'SERVERS=4');
      await cluster.until('the server to hold data', async () => holds(await cluster.view(), pod));
      return memberOf(await cluster.view(), pod).id;
    };
    await cluster.run('kubectl uncordon node4');
    const id = await grow();
    const stops = await stopsDuring(() => cluster.follow('Scale', 0, 'SERVERS=3'));
    expect(await grow()).toBe(id);
    stops.push(...(await stopsDuring(() => cluster.run('helm rollback kvs -n kvs --wait'))));
    const drained = { name: pod, holds: false, isComplete: true };
    expect(
      stops.map(([name, view]) => ({
        name,
        holds: holds(view, name),
        isComplete: isComplete(view),
      })),
    ).toEqual([drained, drained]);
    await cluster.follow('Scale', 1);
  });

  test('replaces a node that is gone for good', async () => {
    const pods = (await cluster.daemons()).filter(({ spec }) => spec.nodeName === 'node1');
    const server = pods.find(({ metadata }) => SERVERS.includes(metadata.name))!.metadata.name;
    await cluster.survives(
      pods,
      () => cluster.power('off', 'node1'),
      async () => {
        await cluster.follow('Replace a node', 0, 'NODE=node1');
        await cluster.follow('Replace a node', 1, `POD=${server}`);
      },
    );
    expect(memberOf(await cluster.view(), server).machine).toBe('node4');
  });

  test('recovers a view whose Secret was deleted', async () => {
    const { clusterId } = await cluster.view();
    await cluster.run('kubectl -n kvs delete secret kvs-view');
    await upgrade({ viewLeaders: { replicas: 1, options: { recover: true } } });
    await upgrade({ viewLeaders: { replicas: 3, options: { recover: false } } });
    expect((await cluster.view()).clusterId).toBe(clusterId);
    await cluster.run('kvs-admin user grant ann --admin');
    await cluster.writesContinue();
  });

  test('keeps its data when it is uninstalled and installed again', async () => {
    await cluster.stopWriter();
    await cluster.run(`helm uninstall kvs -n kvs --cascade foreground --wait
      helm install kvs deploy/helm/kvs -n kvs --values ~/kvs/values.yaml --wait`);
    await cluster.expectAllWrites();
  });

  test.each([
    ['with the certificates that its notes ask for', 'secret'],
    ['without TLS', 'none'],
  ])('runs under another name, from a digest, %s', async (_, source) => {
    const notes = await cluster.run(`podman push --digestfile ~/digest $IMAGE:0.2.0
      helm install shop deploy/helm/kvs -n ${source} --create-namespace --set tls.source=${source} \
        --set image.repository=$IMAGE,image.tag=unknown,image.digest=$(cat ~/digest) \
        --set servers.replicas=1,viewLeaders.replicas=1`);
    const value = await cluster.run(`client=$PWD/bin/kvs-client.js; cd
      kvs-client() { node "$client" "$@"; }
      ${notes.match(/^ .*kvs-certs.*/gm)?.join('\n') ?? ''}
      kubectl -n ${source} rollout status statefulset
      kubectl -n ${source} exec shop-kvs-viewleader-0 -- kvs-client --timeout 1m set a 1`);
    expect(value).toMatch(/^OK/m);
  });

  // It comes last, because this build cannot read the view afterwards.
  test('is upgraded to a later protocol version (C1)', async () => {
    await cluster.startWriter('node4');
    await cluster.run(`node test/e2e/upgrade/test-build.js ~/later 0.3.0 2 3
      printf 'FROM %s\\nCOPY programs dist/programs\\n' $IMAGE:0.2.0 >~/later/dist/Containerfile
      podman build -t $IMAGE:0.3.0 ~/later/dist
      podman push $IMAGE:0.3.0`);
    const stops = await stopsDuring(() => cluster.follow('Upgrade'));
    expect(stops.map(([pod]) => pod)).toEqual(SERVERS.toReversed());
    await cluster.follow('Upgrade', 1);
    const status = JSON.parse(await cluster.run('kvs-admin upgrade status -o json'));
    expect(status).toMatchObject({ state: 'current', protocol: 3, builds: ['0.3.0'] });
    await cluster.writesContinue();
    await cluster.expectAllWrites();
  });

  test('has run every command of the page', () => expect(cluster.page.unused()).toEqual([]));
});
