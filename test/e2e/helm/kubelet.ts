// Takes the place of the kubelets, of cluster DNS and of kube-proxy, for one namespace.
import { randomInt } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { join } from 'node:path';
import { performance } from 'node:perf_hooks';
import { setTimeout as pause } from 'node:timers/promises';

import type { Islands } from '../../../src/tools/chaos/islands.js';
import type { KubeApiServer } from '../../../src/tools/harness/kube-api-server.js';
import { Relay } from '../../../src/tools/harness/relay.js';
import { output, type Spawned, spawnLogged } from '../../../src/tools/harness/spawned.js';
import type { EndpointSlice, Pod, Probe, Service } from './objects.js';
import { sandboxOf } from './sandbox.js';

/** Pods take the islands in turn, so a pod that is created again has another address. */
export const ISLANDS = 16;
const SYNC_MS = 250;
/** The hosts file is overwritten in place at this size, so that no reader finds it empty. */
const HOSTS_BYTES = 4096;

interface RunningPod {
  readonly pod: Pod;
  readonly island: number;
  readonly inside: (command?: readonly string[]) => string[];
  readonly process: Spawned;
  /** By probe: whether it passes, its failures in a row, and when it is due. */
  readonly probes: Map<Probe, { passes: boolean; failures: number; dueMs: number }>;
  /** The status that the API server has. */
  reported: string;
  isLost: boolean;
}

export class Kubelet {
  /** What a kubelet would have restarted a container for, and failures of this class. */
  readonly problems: string[] = [];
  /** Called before the process of a deleted pod gets SIGTERM. */
  beforeStop = async (_name: string): Promise<void> => undefined;
  private readonly pods = new Map<string, RunningPod>();
  /** By uid: pods for which a step is running. */
  private readonly busy = new Map<string, Promise<unknown>>();
  private readonly free = Array.from({ length: ISLANDS }, (_, index) => index + 1);
  private readonly proxies = new Map<number, Relay>();
  /** The ready endpoints of each port of a Service with a cluster IP. */
  private backends = new Map<number, string[]>();
  private isStopped = false;
  private readonly note = (error: unknown): void => void this.problems.push(String(error));
  private readonly loop: Promise<void>;

  constructor(
    private readonly api: KubeApiServer,
    private readonly islands: Islands,
    private readonly directory: string,
    private readonly namespace: string,
  ) {
    writeFileSync(join(directory, 'hosts'), '', { mode: 0o644 });
    this.loop = this.run().catch(this.note);
  }

  get names(): string[] {
    return [...this.pods.keys()].toSorted();
  }

  /** Returns the pod if it is running. */
  pod(name: string): Pod | undefined {
    return this.pods.get(name)?.pod;
  }

  address(name: string): string {
    return this.islands.address(this.pods.get(name)!.island);
  }

  /** Returns the output of all pods that have had this name. */
  log(name: string): string {
    const file = join(this.directory, `${name}.log`);
    return existsSync(file) ? readFileSync(file, 'utf8') : '';
  }

  /** Like `kubectl exec`. */
  exec(name: string, ...command: string[]): Promise<string> {
    const [program = '', ...args] = this.pods.get(name)!.inside(command);
    return output(program, args);
  }

  /** Cuts a pod off and kills it, as when its node fails. It stays so until it is deleted. */
  async lose(name: string): Promise<void> {
    const running = this.pods.get(name)!;
    running.isLost = true;
    this.islands.cut(running.island);
    await running.process.stop('SIGKILL');
  }

  /** Forwards each connection to a port of the address that all cluster IPs have. */
  async proxy(port: number, backends: () => readonly string[]): Promise<void> {
    if (this.proxies.has(port)) return;
    const choose = (): string => backends()[randomInt(backends().length || 1)] ?? 'cut';
    this.proxies.set(port, await Relay.to(choose, { host: this.islands.here, port }));
  }

  async stop(): Promise<void> {
    this.isStopped = true;
    await this.loop;
    await Promise.all(this.busy.values());
    for (const { process } of this.pods.values()) await process.stop('SIGKILL');
    for (const proxy of this.proxies.values()) proxy.close();
  }

  private async run(): Promise<void> {
    while (!this.isStopped) {
      const [pods] = await Promise.all([this.list<Pod>('/api/v1', 'pods'), this.route()]);
      // The API server deletes a pod that has ended without waiting for its kubelet.
      const listed = new Set(pods.map(({ metadata }) => metadata.uid));
      const known = Array.from(this.pods.values(), ({ pod }) => pod);
      for (const pod of [...known.filter(({ metadata }) => !listed.has(metadata.uid)), ...pods]) {
        const { uid } = pod.metadata;
        if (pod.spec.nodeName === undefined || this.busy.has(uid)) continue;
        const step = this.sync(pod, listed.has(uid)).catch(this.note);
        this.busy.set(
          uid,
          step.then(() => this.busy.delete(uid)),
        );
      }
      await pause(SYNC_MS);
    }
  }

  private async list<Item>(group: string, kind: string): Promise<Item[]> {
    const path = `${group}/namespaces/${this.namespace}/${kind}`;
    return (await this.api.call<{ items: Item[] }>('GET', path))!.items;
  }

  private async sync(pod: Pod, exists: boolean): Promise<void> {
    const { name, uid, deletionTimestamp } = pod.metadata;
    const known = this.pods.get(name);
    const running = known?.pod.metadata.uid === uid ? known : undefined;
    if (!exists || deletionTimestamp !== undefined) await this.remove(pod, running);
    else if (running !== undefined) await this.report(running);
    else if (known === undefined) await this.start(pod);
  }

  private async start(pod: Pod): Promise<void> {
    const { api, directory, islands } = this;
    const island = this.free.shift()!;
    const inside = await sandboxOf(pod, { api, directory, prefix: islands.prefix(island) });
    if (inside === null) {
      this.free.unshift(island);
      return;
    }
    islands.heal(island);
    const { name } = pod.metadata;
    const process = spawnLogged(inside(), join(directory, `${name}.log`));
    const state = { probes: new Map(), reported: '', isLost: false };
    const running = { pod, island, inside, process, ...state };
    this.pods.set(name, running);
    await this.report(running);
  }

  private async remove({ metadata }: Pod, running: RunningPod | undefined): Promise<void> {
    const { name, uid } = metadata;
    if (running !== undefined) {
      if (running.process.alive) await this.beforeStop(name);
      await running.process.stop();
      this.islands.cut(running.island);
      this.free.push(running.island);
      this.pods.delete(name);
    }
    const path = `/api/v1/namespaces/${this.namespace}/pods/${name}`;
    const options = { gracePeriodSeconds: 0, preconditions: { uid } };
    // It fails if the list was old, and the next pod has the name already.
    await this.api.call('DELETE', path, options).catch(() => null);
  }

  private async report(running: RunningPod): Promise<void> {
    const { pod, process, island, isLost } = running;
    const { name } = pod.metadata;
    const isReady = process.alive && (await this.isReady(running));
    const hasEnded = !process.alive && !isLost && !running.isLost;
    const end = process.exitCode === 0 ? 'Succeeded' : 'Failed';
    const phase = hasEnded && pod.spec.restartPolicy === 'Never' ? end : 'Running';
    const now = `${phase} ${isReady} ${hasEnded}`;
    if (now === running.reported) return;
    running.reported = now;
    if (hasEnded && phase !== 'Succeeded') {
      this.problems.push(`${name} has exited: ${this.log(name).slice(-2000)}`);
    }
    const ip = this.islands.address(island);
    const lastTransitionTime = new Date().toISOString();
    const conditions = [{ type: 'Ready', status: isReady ? 'True' : 'False', lastTransitionTime }];
    const status = { phase, podIP: ip, podIPs: [{ ip }], conditions };
    const path = `/api/v1/namespaces/${this.namespace}/pods/${name}/status`;
    await this.api.call('PATCH', path, { status });
  }

  private async isReady(running: RunningPod): Promise<boolean> {
    const [{ startupProbe, livenessProbe, readinessProbe }] = running.pod.spec.containers;
    if (!startupProbe || !livenessProbe || !readinessProbe) return true;
    const hasStarted = running.probes.get(startupProbe)?.passes === true;
    if (!hasStarted && !(await this.passes(running, startupProbe, false))) return false;
    if (!(await this.passes(running, livenessProbe, true)) && !running.isLost) {
      this.problems.push(`the liveness probe of ${running.pod.metadata.name} has failed`);
    }
    return this.passes(running, readinessProbe, false);
  }

  /** A probe that does not pass is tried at each step, so that pods are ready at the earliest. */
  private async passes(running: RunningPod, probe: Probe, atFirst: boolean): Promise<boolean> {
    const state = running.probes.get(probe) ?? { passes: atFirst, failures: 0, dueMs: 0 };
    running.probes.set(probe, state);
    if (state.passes && performance.now() < state.dueMs) return true;
    state.dueMs = performance.now() + probe.periodSeconds * 1000;
    const { scheme, port: name, path } = probe.httpGet;
    const port = running.pod.spec.containers[0].ports!.find((one) => one.name === name);
    const options = {
      host: this.islands.address(running.island),
      port: port!.containerPort,
      path,
      agent: false,
      rejectUnauthorized: false,
      signal: AbortSignal.timeout(probe.timeoutSeconds * 1000),
    };
    const isGood = await new Promise<boolean>((resolve) => {
      (scheme === 'HTTPS' ? https : http)
        .get(options, (response) => resolve(response.resume().statusCode === 200))
        .on('error', () => resolve(false));
    });
    state.failures = isGood ? 0 : state.failures + 1;
    state.passes = isGood || (state.passes && state.failures < probe.failureThreshold);
    return state.passes;
  }

  /** Derives names and proxies from the EndpointSlices. All cluster IPs are this process. */
  private async route(): Promise<void> {
    const [services, slices] = await Promise.all([
      this.list<Service>('/api/v1', 'services'),
      this.list<EndpointSlice>('/apis/discovery.k8s.io/v1', 'endpointslices'),
    ]);
    const lines = ['127.0.0.1 localhost'];
    this.backends = new Map();
    for (const { metadata, spec } of services) {
      const short = `${metadata.name}.${this.namespace}.svc`;
      const own = slices.filter((one) => {
        return one.metadata.labels?.['kubernetes.io/service-name'] === metadata.name;
      });
      const ready = own.flatMap((one) => one.endpoints ?? []).filter((one) => one.conditions.ready);
      if (spec.clusterIP === 'None') {
        for (const { addresses, hostname } of ready) {
          lines.push(`${addresses[0]} ${short}.cluster.local`);
          if (hostname) lines.push(`${addresses[0]} ${hostname}.${short}.cluster.local`);
        }
        continue;
      }
      lines.push(`${this.islands.here} ${short} ${short}.cluster.local`);
      for (const { name, port } of spec.ports) {
        const target = own.flatMap((one) => one.ports ?? []).find((one) => one.name === name);
        const backends = ready.map(({ addresses: [host] }) => `${host}:${target!.port}`);
        this.backends.set(port, backends);
      }
    }
    for (const port of this.backends.keys()) {
      await this.proxy(port, () => this.backends.get(port) ?? []);
    }
    const text = `${lines.toSorted().join('\n')}\n`.padEnd(HOSTS_BYTES, '\n');
    writeFileSync(join(this.directory, 'hosts'), text, { flag: 'r+' });
  }
}
