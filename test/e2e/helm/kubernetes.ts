// Kubernetes with real nodes in a sandbox, and an operator who follows docs/kubernetes.md.
import { Buffer } from 'node:buffer';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import { expect } from '@jest/globals';

import { BUILD } from '../../../src/core/common/build.js';
import type { Member, View } from '../../../src/core/view/view.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { decodeRecord } from '../../../src/viewstore/record-codec.js';
import { Page } from '../sandbox/page.js';
import { Sandbox } from '../sandbox/sandbox.js';

export const SERVERS = [0, 1, 2].map((index) => `kvs-server-${index}`);
export const LEADERS = [0, 1, 2].map((index) => `kvs-viewleader-${index}`);
export const PROGRAMS = ['containerd', 'coredns', 'docker-registry', 'helm', 'kubelet', 'minio'];

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));
const HERE = join(ROOT, 'test/e2e/helm');
const WAIT_MS = 300_000;
const SETTINGS = 'Run on Kubernetes';

export interface Pod {
  metadata: { name: string; deletionTimestamp?: string };
  spec: {
    nodeName: string;
    volumes: { name: string }[];
    containers: [{ ports: { name: string; containerPort: number }[] }];
  };
  status: { podIP: string; containerStatuses?: [{ containerID?: string; ready: boolean }] };
}

export const memberOf = ({ members }: View, pod: string): Member =>
  [...members.values()].findLast(({ address }) => address.startsWith(`${pod}.`))!;
export const isComplete = ({ rows }: View): boolean =>
  rows.length > 0 && rows.every(({ replicas }) => replicas.length >= 3);

export class Kubernetes {
  readonly page = new Page('docs/kubernetes.md');
  /** The highest key that the writer was seen to have written. */
  acknowledged = 0;
  private sandbox!: Sandbox;

  /** `writerOptions`: source text that is added to the options of the page's program. */
  constructor(private readonly writerOptions = '') {}

  /** Starts node1 in the zone z1, and so on up to node3, and follows step 1. */
  async start({ dnsCacheSeconds = 0 } = {}): Promise<void> {
    this.sandbox = await Sandbox.start();
    await this.sandbox.preparePodman();
    await this.run(`cd; "${HERE}/control-plane.sh" ${dnsCacheSeconds || ''}`);
    await this.follow('1. Build the image');
    for (const number of [1, 2, 3]) await this.addNode(`node${number}`, `z${number}`);
  }

  async stop(): Promise<void> {
    await this.sandbox?.stop();
  }

  /** Runs Bash in the checkout, with the settings of the page. Rejects if any command fails. */
  run(script: string): Promise<string> {
    return this.sandbox.run(`
export KUBECONFIG=~/kubeconfig SSL_CERT_FILE=~/host.crt
cd "${ROOT}"
${this.page.commands(SETTINGS)}
${script}`);
  }

  /** Runs a block of commands of the page, after the assignments that its text asks for. */
  follow(heading: string, block = 0, variables = ''): Promise<string> {
    return this.explained(this.run(`${variables}\n${this.page.commands(heading, block)}`));
  }

  until(what: string, condition: () => Promise<boolean>): Promise<void> {
    // Each attempt starts kubectl, which costs CPU time.
    const paced = async (): Promise<boolean> => (await condition()) || sleep(1000, false);
    return this.explained(waitFor(what, WAIT_MS, paced));
  }

  untilSuccess(script: string): Promise<void> {
    const probe = `(${script}) >/dev/null 2>&1 && echo yes || true`;
    return this.until(script, async () => (await this.run(probe)) !== '');
  }

  untilHealthy(): Promise<void> {
    return this.untilSuccess(`kvs-admin status -o json | grep '"ok":true.*"warnings":\\[]'`);
  }

  async get<Result>(object: string): Promise<Result> {
    return JSON.parse(await this.run(`kubectl -n kvs get ${object} -o json`));
  }

  async daemons(): Promise<Pod[]> {
    return (await this.get<{ items: Pod[] }>('pods -l statefulset.kubernetes.io/pod-name')).items;
  }

  /** Returns the stored view: the present one, or that at a resource version of any object. */
  async view(version?: string): Promise<View> {
    const at = version ? `&resourceVersion=${version}&resourceVersionMatch=Exact` : '';
    const path = `/api/v1/namespaces/kvs/secrets?fieldSelector=metadata.name=kvs-view${at}`;
    const { items } = JSON.parse(await this.run(`kubectl get --raw '${path}'`));
    const bytes = Buffer.from(items[0].data.view, 'base64');
    return decodeRecord({ version: '1', bytes }, 'the Secret').record.view!;
  }

  async addNode(name: string, zone: string): Promise<void> {
    await this.run(`cd; "${HERE}/node.sh" create ${name} ${zone}`);
  }

  async power(state: 'on' | 'off', node: string): Promise<void> {
    await this.run(`cd; "${HERE}/node.sh" ${state} ${node}`);
  }

  /** Steps 2 to 5. */
  async install(): Promise<void> {
    await this.follow('2. Create the keys');
    await this.follow('3. Store them as Secrets');
    await this.untilSuccess('kubectl wait --for=condition=Ready node/node{1,2,3}');
    await this.follow('4. Install');
    await this.follow('5. Connect a program');
  }

  /** Starts the program of step 5. It writes the keys 1, 2, …, and exits at its first failure. */
  async startWriter(nodeName: string): Promise<void> {
    const program = `
import { readFile } from 'node:fs/promises';
import { setTimeout } from 'node:timers/promises';
import { connect } from '/opt/kvs/dist/client/index.js';
${this.page.commands('5. Connect a program', 1).replace('connect({', `connect({ ${this.writerOptions}`)}
for (let key = ${this.acknowledged + 1}; ; key += 1) {
  await kvs.set(String(key), 'value');
  console.log(key);
  await setTimeout(50);
}`;
    const container = {
      name: 'writer',
      image: `registry.example.com/kvs:${BUILD.name}`,
      command: ['node', '--input-type=module', '--eval', program],
      env: [{ name: 'KVS_URL', value: /KVS_URL=([^`]+)/.exec(this.page.text)![1] }],
      resources: { requests: { cpu: '500m' } },
      volumeMounts: [{ name: 'kvs', mountPath: '/etc/kvs' }],
    };
    const volumes = [{ name: 'kvs', secret: { secretName: 'kvs' } }];
    const spec = { nodeName, restartPolicy: 'Never', containers: [container], volumes };
    const pod = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'writer' }, spec };
    await this.run(`kubectl create -f - <<'END'\n${JSON.stringify(pod)}\nEND`);
    await this.untilSuccess('kubectl logs writer | grep .');
    await this.writesContinue();
  }

  async stopWriter(): Promise<void> {
    await this.writesContinue();
    await this.run('kubectl delete pod writer --now');
  }

  async writesContinue(): Promise<void> {
    const newest = async (): Promise<number> => {
      const log = await this.run('kubectl logs writer --tail 30');
      expect(log).toMatch(/^[\d\n]+$/);
      this.acknowledged = Number(log.trim().split('\n').at(-1));
      return this.acknowledged;
    };
    const before = await newest();
    await this.until('writes to continue', async () => (await newest()) >= before + 3);
  }

  async expectAllWrites(client = 'kvs-admin'): Promise<void> {
    const lines = (await this.run(`${client} -n carts export -o json`)).trim().split('\n');
    const keys = new Set(lines.map((line) => Number(JSON.parse(line).key)));
    const all = Array.from({ length: this.acknowledged }, (_, index) => index + 1);
    expect(all).not.toEqual([]);
    expect(all.filter((key) => !keys.has(key))).toEqual([]);
  }

  /** Checks that writes and view changes succeed without these pods, and that the pods return. */
  async survives(pods: Pod[], lose: () => unknown, bringBack: () => unknown): Promise<void> {
    const former = pods.map(({ status }) => status.containerStatuses![0].containerID);
    await lose();
    const other = LEADERS.find((name) => pods.every(({ metadata }) => metadata.name !== name));
    const grant = `kvs-client user grant user-${this.acknowledged} --read carts`;
    await this.untilSuccess(`kubectl -n kvs exec ${other} -- ${grant}`);
    await this.writesContinue();
    await bringBack();
    await this.until('all pods to be ready again', async () => {
      const all = (await this.daemons()).flatMap(({ status }) => status.containerStatuses ?? []);
      return all.filter((one) => one.ready && !former.includes(one.containerID)).length === 6;
    });
    await this.writesContinue();
    await this.expectAllWrites();
  }

  async survivesPowerCut(node: string): Promise<void> {
    const pods = (await this.daemons()).filter(({ spec }) => spec.nodeName === node);
    expect(pods).toHaveLength(2);
    await this.survives(
      pods,
      () => this.power('off', node),
      () => this.power('on', node),
    );
  }

  /** Only the disruption budget separates one replacement from the next. */
  async survivesNewDisks(pods: readonly string[]): Promise<void> {
    const before = await this.view();
    for (const pod of pods) await this.follow('Replace a disk', 0, `POD=${pod}`);
    await this.follow('Replace a disk', 1);
    const after = await this.view();
    for (const pod of pods) expect(memberOf(after, pod).id).not.toBe(memberOf(before, pod).id);
    await this.untilHealthy();
    await this.writesContinue();
    await this.expectAllWrites();
  }

  /** Takes a backup while the writer runs, destroys all but the bucket and ~/kvs, and recovers. */
  async survivesDisaster(backUp: () => Promise<unknown>): Promise<void> {
    const { clusterId } = await this.view();
    const { spec } = await this.get<Pod>('-n default pod/writer');
    await this.writesContinue();
    const saved = this.acknowledged;
    await backUp();
    await this.stopWriter();
    await this.run(`kubectl -n kvs delete statefulset,cronjob,job,pod,pvc --all --now
      kubectl delete namespace kvs
      rm -r /run/volumes/*/kvs`);
    await this.follow('3. Store them as Secrets');
    await this.follow('Recover from a disaster');
    expect((await this.view()).clusterId).not.toBe(clusterId);
    expect(await this.get('cronjob/kvs-backup')).toMatchObject({ spec: { suspend: false } });
    this.acknowledged = saved;
    await this.expectAllWrites();
    await this.startWriter(spec.nodeName);
  }

  /** Adds the state of the cluster to a failure. */
  private async explained<Result>(step: Promise<Result>): Promise<Result> {
    try {
      return await step;
    } catch (error) {
      const state = await this.run(`exec 2>&1; set +e
        kubectl get nodes,pods,pvc,pdb -A -o wide
        kubectl events -A --types Warning | tail -n 20
        timeout 30 kubectl -n kvs logs -l app.kubernetes.io/name --prefix --tail 15 --ignore-errors
        tail -n 3 ~/node*/{boot,kubelet}.log; true`);
      throw new Error(`${(error as Error).message}\n${state}`, { cause: error });
    }
  }
}
