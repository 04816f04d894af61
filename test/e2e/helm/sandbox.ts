// What a container engine does for one pod. The checkout takes the place of the image.
import { Buffer } from 'node:buffer';
import { chmodSync, chownSync, existsSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import type { KubeApiServer } from '../../../src/tools/harness/kube-api-server.js';
import type { FieldRef, Pod, Projection, WithData } from './objects.js';

export const ROOT = fileURLToPath(new URL('../../../', import.meta.url));
const SYSTEM = ['/usr', '/bin', '/lib', '/lib64', '/etc', '/dev', '/proc'];
/** Takes the host name, the root, pairs of a source and a target, `--`, and a command. */
const ENTER = `hostname "$1"; root=$2; shift 2
while [ "$1" != -- ]; do mount --rbind "$1" "$root$2"; shift 2; done
shift; exec "$@"`;

export interface SandboxOptions {
  readonly api: KubeApiServer;
  /** Has the file `hosts`, and receives the files of pods and of volume claims. */
  readonly directory: string;
  /** The command that enters the network namespace. */
  readonly prefix: readonly string[];
}

/** Returns a function that runs a command as the pod's container; null if a Secret is missing. */
export async function sandboxOf(
  pod: Pod,
  { api, directory, prefix }: SandboxOptions,
): Promise<((command?: readonly string[]) => string[]) | null> {
  const { metadata, spec } = pod;
  const [container] = spec.containers;
  const { runAsUser, runAsGroup, fsGroup } = spec.securityContext;
  const own = join(directory, 'pods', metadata.uid);
  const root = join(own, 'root');
  const node = dirname(dirname(process.execPath));
  const mounts = [...new Set([...SYSTEM.filter(existsSync), node])].map((path) => [path, path]);
  mounts.push([ROOT, '/opt/kvs']);
  for (const { name, mountPath } of container.volumeMounts ?? []) {
    const { persistentVolumeClaim, projected } = spec.volumes.find((one) => one.name === name)!;
    const claim = persistentVolumeClaim?.claimName;
    const place = claim === undefined ? join(own, name) : join(directory, 'claims', claim);
    mkdirSync(place, { recursive: true });
    chownSync(place, 0, fsGroup);
    chmodSync(place, projected === undefined ? 0o2770 : 0o2750);
    for (const source of projected?.sources ?? []) {
      const files = await filesOf(source, pod, api);
      if (files === null) return null;
      for (const [path, content] of files) {
        writeFileSync(join(place, path), content, { mode: projected!.defaultMode });
      }
    }
    mounts.push([place, mountPath]);
  }
  // The root directory belongs to root, so the pod can write only to its volumes.
  for (const [, target] of mounts) mkdirSync(join(root, target!), { recursive: true });
  for (const program of ['kvs-server', 'kvs-viewleader', 'kvs-client']) {
    symlinkSync(`/opt/kvs/bin/${program}.js`, join(root, 'opt', program));
  }
  mounts.push([join(directory, 'hosts'), '/etc/hosts']);
  const env = new Map([
    ['PATH', `/opt:${node}/bin:/usr/bin:/bin`],
    ['HOME', '/home/node'],
    ['KUBERNETES_SERVICE_HOST', api.host],
    ['KUBERNETES_SERVICE_PORT', String(api.port)],
  ]);
  for (const { secretRef } of container.envFrom ?? []) {
    const path = `/api/v1/namespaces/${metadata.namespace}/secrets/${secretRef.name}`;
    const { data = {} } = (await api.call<WithData>('GET', path))!;
    for (const [name, value] of Object.entries(data)) env.set(name, atob(value));
  }
  for (const { name, value = '', valueFrom } of container.env ?? []) {
    env.set(name, valueFrom === undefined ? value : fieldOf(pod, valueFrom));
  }
  const usual = [...container.command, ...(container.args ?? [])].map((word) =>
    word.replace(/\$\((\w+)\)/g, (whole, name: string) => env.get(name) ?? whole),
  );
  const user = [`--userspec=${runAsUser}:${runAsGroup}`, `--groups=${fsGroup}`];
  return (command = usual) =>
    [
      prefix,
      ['unshare', '--mount', '--uts', 'sh', '-ec', ENTER, 'sh', metadata.name, root],
      mounts.flat(),
      ['--', 'chroot', ...user, root, '/usr/bin/env', '-i'],
      Array.from(env, ([name, value]) => `${name}=${value}`),
      command,
    ].flat();
}

function fieldOf({ metadata, spec }: Pod, { fieldRef: { fieldPath } }: FieldRef): string {
  const [, label] = /^metadata\.labels\['(.*)'\]$/.exec(fieldPath) ?? [];
  if (label !== undefined) return metadata.labels?.[label] ?? '';
  const [part, name = ''] = fieldPath.split('.');
  return Reflect.get(part === 'spec' ? spec : metadata, name) as string;
}

/** Returns the paths and contents of a source; null if its object does not exist. */
async function filesOf(
  { secret, configMap, serviceAccountToken, downwardAPI }: Projection,
  pod: Pod,
  api: KubeApiServer,
): Promise<[string, string | Buffer][] | null> {
  const { name, namespace, uid } = pod.metadata;
  const base = `/api/v1/namespaces/${namespace}`;
  if (downwardAPI) return downwardAPI.items.map((item) => [item.path, fieldOf(pod, item)]);
  if (serviceAccountToken) {
    const path = `${base}/serviceaccounts/${pod.spec.serviceAccountName}/token`;
    const spec = { boundObjectRef: { apiVersion: 'v1', kind: 'Pod', name, uid } };
    const answer = await api.call<{ status: { token: string } }>('POST', path, { spec });
    return answer && [[serviceAccountToken.path, answer.status.token]];
  }
  const keys = (secret ?? configMap)!;
  const kind = secret ? 'secrets' : 'configmaps';
  const object = await api.call<WithData>('GET', `${base}/${kind}/${keys.name}`);
  if (object === null) return null;
  const encoding = secret ? 'base64' : 'utf8';
  return keys.items.map(({ key, path }) => [path, Buffer.from(object.data![key]!, encoding)]);
}
