// Finds the Kubernetes API server and the credentials for it, in the order in which kubectl does.
import { Buffer } from 'node:buffer';
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { homedir } from 'node:os';
import { delimiter, dirname, join, resolve } from 'node:path';
import { promisify } from 'node:util';

import { parse } from 'yaml';

import { formatAddress } from '../transport/address.js';
import { KvsError } from '../runtime/kvs-error.js';
import { readSetting, storeError } from './remote.js';

const SERVICE_ACCOUNT = '/var/run/secrets/kubernetes.io/serviceaccount';
const PLUGIN_MS = 30_000;
/** Ignoring one of these would connect on another path or as another user than kubectl does. */
const UNSUPPORTED = ['proxy-url', 'auth-provider', 'username', 'as'];

export interface KubernetesOptions {
  /** Default: the files in `KUBECONFIG`, or `~/.kube/config`, or the pod's service account. */
  readonly kubeconfig?: string | undefined;
  /** Default: the current context. */
  readonly context?: string | undefined;
  /** Directory with the files `token`, `ca.crt` and `namespace`. Default: that of a pod. */
  readonly serviceAccount?: string;
}

/** Has the names of the options of `https.request`, apart from the token. */
export interface KubernetesCredentials {
  readonly token: string | undefined;
  readonly ca: string | undefined;
  readonly cert: string | undefined;
  readonly key: string | undefined;
  readonly servername?: string;
  readonly rejectUnauthorized: boolean;
}

export interface Access {
  /** URL without a final slash. */
  readonly server: string;
  /** Name of the context; absent in a pod. */
  readonly context?: string | undefined;
  /** Applies if the store's URL names none. */
  readonly namespace: string;
  /** Reads the files again on each call, because tokens and certificates are rotated. */
  credentials(): Promise<KubernetesCredentials>;
}

interface Plugin {
  readonly apiVersion: string;
  readonly command: string;
  readonly args?: readonly string[] | null;
  readonly env?: readonly { readonly name: string; readonly value: string }[] | null;
  readonly provideClusterInfo?: boolean;
}

interface PluginStatus {
  readonly token?: string;
  readonly clientCertificateData?: string;
  readonly clientKeyData?: string;
  readonly expirationTimestamp?: string;
}

/** A cluster, user or context. Its paths are relative to `directory`. */
interface Entry {
  readonly fields: Readonly<Record<string, unknown>>;
  readonly directory: string;
}

type Kind = 'cluster' | 'user' | 'context';
type Kubeconfig = { readonly 'current-context'?: string } & {
  readonly [K in Kind as `${K}s`]?: readonly Record<string, unknown>[] | null;
};

export async function findAccess(
  store: string,
  options: KubernetesOptions,
  env: NodeJS.ProcessEnv,
): Promise<Access> {
  const usual = env['KUBECONFIG'] || join(env['HOME'] ?? homedir(), '.kube', 'config');
  const { kubeconfig, serviceAccount: directory = SERVICE_ACCOUNT } = options;
  const paths = kubeconfig === undefined ? usual.split(delimiter).filter(existsSync) : [kubeconfig];
  if (paths.length > 0) {
    return fromFiles(store, paths, options.context, env).catch((error: unknown) => {
      if (error instanceof KvsError) throw error;
      // The parser's message quotes the file, which holds credentials.
      throw badConfig(store, `${paths.join(', ')} is not a valid kubeconfig`);
    });
  }
  const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port = '443' } = env;
  if (!host) {
    const what =
      `found no credentials for Kubernetes: there is no ${usual}, and this process is not in a ` +
      'pod';
    throw storeError(store, 'SETTINGS', what, 'give --kubeconfig, or set KUBECONFIG');
  }
  const server = `https://${formatAddress(host, Number(port))}`;
  const cluster = { fields: { server, 'certificate-authority': 'ca.crt' }, directory };
  const namespace = (await readSetting(store, join(directory, 'namespace'))).trim();
  return accessOf(
    store,
    { cluster, user: { fields: { tokenFile: 'token' }, directory }, namespace },
    env,
  );
}

/** The first file that defines a name wins. */
async function fromFiles(
  store: string,
  paths: readonly string[],
  chosen: string | undefined,
  env: NodeJS.ProcessEnv,
): Promise<Access> {
  const texts = await Promise.all(paths.map((path) => readSetting(store, path)));
  const files = texts.map((text) => (parse(text, { logLevel: 'error' }) ?? {}) as Kubeconfig);
  const find = (kind: Kind, name: string | undefined): Entry => {
    for (const [index, file] of files.entries()) {
      const found = file[`${kind}s`]?.find((entry) => String(entry['name']) === name);
      if (found === undefined) continue;
      return { fields: (found[kind] ?? {}) as Entry['fields'], directory: dirname(paths[index]!) };
    }
    throw badConfig(store, `${paths.join(', ')} has no ${kind} "${name ?? ''}"`);
  };
  const current = chosen ?? files.map((file) => file['current-context']).find(Boolean);
  const context = find('context', current);
  const cluster = find('cluster', textOf(context, 'cluster'));
  const userName = textOf(context, 'user');
  const user = userName === undefined ? { fields: {}, directory: '' } : find('user', userName);
  const unsupported = UNSUPPORTED.find((name) => cluster.fields[name] ?? user.fields[name]);
  if (unsupported !== undefined) {
    const hint = 'use a context with a token, a client certificate or an exec plugin';
    throw storeError(store, 'SETTINGS', `"${unsupported}" in a kubeconfig is not supported`, hint);
  }
  const namespace = textOf(context, 'namespace') ?? 'default';
  return { ...accessOf(store, { cluster, user, namespace }, env), context: current };
}

function accessOf(
  store: string,
  { cluster, user, namespace }: { cluster: Entry; user: Entry; namespace: string },
  env: NodeJS.ProcessEnv,
): Access {
  const address = textOf(cluster, 'server') ?? '';
  const { origin, pathname } = new URL(address.includes('://') ? address : `https://${address}`);
  const server = origin + pathname.replace(/\/$/, '');
  const servername = textOf(cluster, 'tls-server-name');
  const fileOf = async (entry: Entry, name: string): Promise<string | undefined> => {
    const [data, path] = [textOf(entry, `${name}-data`), textOf(entry, name)];
    if (data !== undefined) return Buffer.from(data, 'base64').toString();
    return path === undefined ? undefined : readSetting(store, resolve(entry.directory, path));
  };
  let issued: Promise<PluginStatus> | null = null;
  const fromPlugin = async (ca: string | undefined): Promise<PluginStatus> => {
    if (!user.fields['exec']) return {};
    const former = issued;
    const expires = Date.parse((await former)?.expirationTimestamp ?? '');
    if (issued === former && (former === null || expires <= Date.now())) {
      const data = ca === undefined ? undefined : Buffer.from(ca).toString('base64');
      const about = { server, 'tls-server-name': servername, 'certificate-authority-data': data };
      issued = runPlugin(store, user, about, env);
    }
    return issued!;
  };
  const credentials = async (): Promise<KubernetesCredentials> => {
    const ca = await fileOf(cluster, 'certificate-authority');
    const plugin = await fromPlugin(ca);
    return {
      token: (await fileOf(user, 'tokenFile'))?.trim() ?? textOf(user, 'token') ?? plugin.token,
      ca,
      cert: (await fileOf(user, 'client-certificate')) ?? plugin.clientCertificateData,
      key: (await fileOf(user, 'client-key')) ?? plugin.clientKeyData,
      rejectUnauthorized: cluster.fields['insecure-skip-tls-verify'] !== true,
      ...(servername !== undefined && { servername }),
    };
  };
  return { server, namespace, credentials };
}

/** Runs the user's exec credential plugin. Its output appears in no error. */
async function runPlugin(
  store: string,
  user: Entry,
  cluster: object,
  env: NodeJS.ProcessEnv,
): Promise<PluginStatus> {
  const plugin = user.fields['exec'] as Plugin;
  const { apiVersion, command } = plugin;
  const spec = { interactive: false, ...(plugin.provideClusterInfo === true && { cluster }) };
  try {
    const program = command.includes('/') ? resolve(user.directory, command) : command;
    const running = promisify(execFile)(program, plugin.args ?? [], {
      timeout: PLUGIN_MS,
      killSignal: 'SIGKILL',
      env: {
        ...env,
        ...Object.fromEntries((plugin.env ?? []).map(({ name, value }) => [name, value])),
        KUBERNETES_EXEC_INFO: JSON.stringify({ apiVersion, kind: 'ExecCredential', spec }),
      },
    });
    running.child.stdin?.end();
    const { status } = JSON.parse((await running).stdout) as { status: PluginStatus };
    if (status.token || status.clientKeyData) return status;
    throw new Error('the credential plugin returned no token and no client key');
  } catch (error) {
    const { code } = error as { code?: string | number | null };
    const what =
      `the kubeconfig's credential plugin ${command} returned no ` +
      `credentials${code ? ` (code ${code})` : ''}`;
    throw storeError(store, 'LOGIN', what, 'run kubectl as the same user to see its messages');
  }
}

function textOf({ fields }: Entry, name: string): string | undefined {
  return fields[name] ? String(fields[name]) : undefined;
}

function badConfig(store: string, what: string): KvsError {
  return storeError(store, 'SETTINGS', what, 'check it with kubectl config view --minify');
}
