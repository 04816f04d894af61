// What docs/kubernetes.md installs, and its main procedures. Each test continues with the
// cluster as the former one has left it.
import { X509Certificate } from 'node:crypto';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { parseAllDocuments } from 'yaml';

import { describeInSandbox } from '../sandbox/sandbox.js';
import { isComplete, Kubernetes, memberOf, type Pod, PROGRAMS, SERVERS } from './kubernetes.js';

jest.setTimeout(900_000);

interface SecretKey {
  name: string;
  key: string;
}

interface Endpoint {
  port: string;
  scheme: string;
  tlsConfig: Record<'ca' | 'cert', { secret: SecretKey }> & {
    serverName: string;
    keySecret: SecretKey;
  };
}

const TEMPLATE = 'helm template kvs deploy/helm/kvs -n kvs --values ~/kvs/values.yaml';

describeInSandbox(...PROGRAMS)('production on Kubernetes', () => {
  // production.soak.test.ts has the default timeout.
  const cluster = new Kubernetes('timeoutMs: 60_000,');

  beforeAll(() => cluster.start());
  beforeAll(async () => {
    await cluster.install();
    await cluster.startWriter('node1');
  });
  afterAll(() => cluster.stop());

  test('has three copies in three zones, and no warning', async () => {
    await cluster.until('three copies', async () => isComplete(await cluster.view()));
    const view = await cluster.view();
    for (const pod of SERVERS) {
      const machine = (await cluster.get<Pod>(`pod/${pod}`)).spec.nodeName;
      expect(memberOf(view, pod)).toMatchObject({ machine, zone: machine.replace('node', 'z') });
    }
    expect(new Set(SERVERS.map((pod) => memberOf(view, pod).zone)).size).toBe(3);
    await cluster.untilHealthy();
  });

  test('serves clients of kvs and of etcd at the addresses in its notes', async () => {
    const notes = await cluster.run('helm get notes kvs -n kvs');
    expect(cluster.page.text).toContain(`${/KVS_URL=.*/.exec(notes)![0]}/carts`);
    const url = /ETCDCTL_ENDPOINTS=(.*)/.exec(notes)![1]!;
    const script = `fetch('${url}/version').then((answer) => answer.text()).then(console.log)`;
    const node = `env NODE_EXTRA_CA_CERTS=/etc/kvs/ca.crt node --eval "${script}"`;
    expect(await cluster.run(`kubectl exec writer -- ${node}`)).toContain('etcdserver');
  });

  test('lets view leaders use their Secret, and gives no pod another right', async () => {
    const rightsOf = async (account: string): Promise<string[]> => {
      const command = `kubectl -n kvs auth can-i --list --as system:serviceaccount:kvs:${account}`;
      return (await cluster.run(command)).replace(/ +/g, ' ').split('\n');
    };
    const usual = await rightsOf('default');
    const beyond = async (account: string): Promise<string[]> =>
      (await rightsOf(account)).filter((line) => !usual.includes(line));
    expect(await beyond('kvs-viewleader')).toEqual(['secrets [] [kvs-view] [get update]']);
    expect([await beyond('kvs-server'), await beyond('kvs-backup')]).toEqual([[], []]);
    const { volumes } = (await cluster.get<Pod>('pod/kvs-server-0')).spec;
    expect(volumes.map(({ name }) => name).toSorted()).toEqual(['certs', 'data', 'tmp']);
  });

  test('has a PodMonitor whose settings scrape each daemon', async () => {
    const monitor = await cluster.get<{ spec: { podMetricsEndpoints: [Endpoint] } }>(
      'podmonitor/kvs-metrics',
    );
    const [{ port, scheme, tlsConfig: tls }] = monitor.spec.podMetricsEndpoints;
    const files = { ca: tls.ca.secret, cert: tls.cert.secret, key: tls.keySecret };
    for (const [file, { name, key }] of Object.entries(files)) {
      const { data } = await cluster.get<{ data: Record<string, string> }>(`secret/${name}`);
      await cluster.run(`base64 -d <<<${data[key]} >~/scrape.${file}`);
    }
    for (const { spec, status } of await cluster.daemons()) {
      const { containerPort } = spec.containers[0].ports.find(({ name }) => name === port)!;
      const scrape = `curl -fsS --cacert ~/scrape.ca --cert ~/scrape.cert --key ~/scrape.key \
        --connect-to ::${status.podIP}:${containerPort} ${scheme}://${tls.serverName}/metrics`;
      expect(await cluster.run(scrape)).toMatch(/^kvs_ready /m);
    }
  });

  test('would ask cert-manager for the certificates that the page creates', async () => {
    const manifests = await cluster.run(`${TEMPLATE} --set tls.source=cert-manager`);
    const specs = parseAllDocuments(manifests).map((document) => document.toJS()?.spec);
    for (const file of ['node', 'client.root', 'client.monitor']) {
      const made = new X509Certificate(await cluster.run(`cat ~/kvs/${file}.crt`));
      const { CN, OU } = made.toLegacyObject().subject;
      const spec = specs.find((one) => one?.secretName === `kvs-${file.split('.').at(-1)}-tls`);
      expect(spec).toMatchObject({ commonName: CN, subject: { organizationalUnits: [OU] } });
      const names = spec.dnsNames?.map((name: string) => `DNS:${name}`).join(', ');
      expect(names).toBe(made.subjectAltName);
    }
  });

  test('survives the loss of a node, which is a zone', () => cluster.survivesPowerCut('node2'));

  test('survives the replacement of every disk in turn (M3)', () =>
    cluster.survivesNewDisks(SERVERS));

  test('recovers from a disaster with the first backup, which is encrypted', async () => {
    await cluster.survivesDisaster(() => cluster.follow('6. Take the first backup'));
    const verify = 'env $(cat ~/kvs/s3.env) kvs-client backup verify $BACKUPS';
    const refusal = await cluster.run(`! kubectl exec writer -- ${verify} 2>&1`);
    expect(refusal).toContain('--backup-key-file');
  });

  test('starts no job, and keeps the view, when a tool applies its manifests', async () => {
    const { clusterId } = await cluster.view();
    await cluster.run(`kubectl -n kvs delete jobs --all
      ${TEMPLATE} --set restore.from=$BACKUPS,backup.suspend=true | kubectl apply -f -`);
    const jobs = await cluster.run('kubectl -n kvs get jobs -o name');
    expect(jobs).not.toMatch(/restore|scale/);
    expect((await cluster.view()).clusterId).toBe(clusterId);
    await cluster.writesContinue();
  });
});
