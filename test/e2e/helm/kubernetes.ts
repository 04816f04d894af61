// A real control plane: etcd, API server, controllers and scheduler. Its nodes are only objects.
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { Islands } from '../../../src/tools/chaos/islands.js';
import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { KubeApiServer } from '../../../src/tools/harness/kube-api-server.js';
import { output, spawnLogged } from '../../../src/tools/harness/spawned.js';
import { ISLANDS, Kubelet } from './kubelet.js';
import { ROOT } from './sandbox.js';

export const CHART = join(ROOT, 'deploy/helm/kvs');
export const NAMESPACE = 'team';
export const PROGRAMS = [
  'etcd',
  'helm',
  'kubectl',
  'minio',
  'kube-apiserver',
  'kube-controller-manager',
  'kube-scheduler',
];
/** The first letter of a node is its zone. */
const NODES = ['a1', 'a2', 'b1', 'b2', 'c1', 'c2'];
const VOLUMES = 8;
const CONTROLLERS = [
  'disruption',
  'endpointslice',
  'garbagecollector',
  'job',
  'persistentvolume-binder',
  'root-ca-cert-publisher',
  'serviceaccount',
  'statefulset',
];
/** These definitions accept any content, so they check only kinds, versions and metadata. */
const CUSTOM = {
  'cert-manager.io': ['Issuer', 'Certificate'],
  'monitoring.coreos.com': ['PodMonitor', 'PrometheusRule'],
};

export class Kubernetes {
  readonly directory = mkdtempSync(join(tmpdir(), 'kvs-helm-'));
  api!: KubeApiServer;
  kubelet!: Kubelet;
  private readonly undo: (() => unknown)[] = [
    () => rmSync(this.directory, { recursive: true, force: true }),
  ];

  /** The variables with which `kubectl` and `helm` reach it. */
  get env(): Record<string, string> {
    const { directory, api } = this;
    const files = { KUBECACHEDIR: join(directory, 'cache'), HELM_CACHE_HOME: directory };
    return { ...files, KUBECONFIG: api.kubeconfig, NO_PROXY: api.host };
  }

  async start(): Promise<void> {
    const { directory, undo } = this;
    // In memory, because other tests can stall the disk for many seconds.
    await output('mount', ['-t', 'tmpfs', '-o', 'size=4g', 'tmpfs', directory]);
    undo.push(() => output('umount', ['--lazy', directory]));
    const islands = new Islands(ISLANDS);
    undo.push(islands.remove);
    const etcd = await EtcdCluster.start({ directory, members: 1 });
    undo.push(() => etcd.stop());
    const flags = [
      // On by default from Kubernetes 1.35.
      '--feature-gates=PodTopologyLabelsAdmission=true',
      '--disable-admission-plugins=TaintNodesByCondition',
    ];
    const api = await KubeApiServer.start({ directory, etcd, host: islands.here, flags });
    this.api = api;
    undo.push(() => api.kill());
    const controllers = [
      `--controllers=${CONTROLLERS.join(',')}`,
      `--root-ca-file=${join(api.certsDir, 'ca.crt')}`,
    ];
    for (const command of [['kube-controller-manager', ...controllers], ['kube-scheduler']]) {
      const common = [`--kubeconfig=${api.kubeconfig}`, '--leader-elect=false', '--secure-port=0'];
      const words = ['env', `NO_PROXY=${api.host}`, ...command, ...common];
      const started = spawnLogged(words, join(directory, `${command[0]}.log`));
      undo.push(() => started.stop('SIGKILL'));
    }
    await this.populate();
    this.kubelet = new Kubelet(api, islands, directory, NAMESPACE);
    undo.push(() => this.kubelet.stop());
  }

  async stop(): Promise<void> {
    for (const step of this.undo.splice(0).toReversed()) await step();
  }

  kubectl(...args: string[]): Promise<string> {
    return output('kubectl', ['--namespace', NAMESPACE, ...args], this.env);
  }

  helm(...args: string[]): Promise<string> {
    return output('helm', ['--namespace', NAMESPACE, ...args], this.env);
  }

  /** Returns the option of Helm that gives it these values. */
  values(values: object): string {
    const file = join(mkdtempSync(join(this.directory, 'values-')), 'values.json');
    writeFileSync(file, JSON.stringify(values));
    return `--values=${file}`;
  }

  /** Calls a path of the namespace, such as `pods/NAME`. */
  call<Answer>(method: string, path: string, body?: object): Promise<Answer | null> {
    return this.api.call(method, `/api/v1/namespaces/${NAMESPACE}/${path}`, body);
  }

  private async populate(): Promise<void> {
    const { api } = this;
    await api.call('POST', '/api/v1/namespaces', {
      metadata: { name: NAMESPACE, labels: { 'pod-security.kubernetes.io/enforce': 'restricted' } },
    });
    for (const name of NODES) {
      const labels = { 'kubernetes.io/hostname': name, 'topology.kubernetes.io/zone': name[0] };
      const status = { capacity: { cpu: '8', memory: '32Gi', pods: '100' } };
      await api.call('POST', '/api/v1/nodes', { metadata: { name, labels }, status });
    }
    for (let volume = 0; volume < VOLUMES; volume += 1) {
      await api.call('POST', '/api/v1/persistentvolumes', {
        metadata: { name: `volume-${volume}` },
        spec: {
          capacity: { storage: '10Gi' },
          accessModes: ['ReadWriteOnce'],
          hostPath: { path: '/unused' },
        },
      });
    }
    const schema = {
      openAPIV3Schema: { type: 'object', 'x-kubernetes-preserve-unknown-fields': true },
    };
    const versions = [{ name: 'v1', served: true, storage: true, schema }];
    for (const [group, kinds] of Object.entries(CUSTOM)) {
      for (const kind of kinds) {
        const plural = `${kind.toLowerCase()}s`;
        await api.call('POST', '/apis/apiextensions.k8s.io/v1/customresourcedefinitions', {
          metadata: { name: `${plural}.${group}` },
          spec: { group, scope: 'Namespaced', names: { kind, plural }, versions },
        });
      }
    }
  }
}
