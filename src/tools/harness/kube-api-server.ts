import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { Agent, get, request } from 'node:https';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';

import { makeCertificates } from './certificates.js';
import { freePort } from './free-port.js';
import { waitFor } from './local-cluster.js';
import { output, type Spawned, spawnLogged } from './spawned.js';

const START_MS = 180_000;
const ASK_MS = 5000;

export interface KubeOptions {
  /** Receives the credentials and the log. */
  readonly directory: string;
  /** Several API servers may share it. */
  readonly etcd: { readonly members: readonly { readonly address: string }[] };
  /** With this, etcd is reached with TLS, as this user of a directory of certificates. */
  readonly etcdUser?: { readonly certsDir: string; readonly name: string };
  /** Default: 127.0.0.1. */
  readonly host?: string;
  /** Words before the command, such as `ip netns exec NAME`. */
  readonly prefix?: readonly string[];
  /** Directory from `makeCertificates` for the host. Default: a new one. */
  readonly certsDir?: string;
  /** Further flags of the API server. */
  readonly flags?: readonly string[];
}

/**
 * A process of the `kube-apiserver` on PATH, with RBAC, service accounts and client certificates,
 * and without nodes. A start costs about 10 s of CPU time.
 */
export class KubeApiServer {
  /** File with the credentials of an administrator, for `KUBECONFIG`. */
  readonly kubeconfig: string;
  private readonly token = randomUUID();
  private readonly agent = new Agent({ keepAlive: true });
  private process: Spawned | null = null;

  private constructor(
    private readonly options: KubeOptions,
    readonly host: string,
    readonly port: number,
    readonly certsDir: string,
  ) {
    this.kubeconfig = this.file('kubeconfig');
    const cluster = { server: this.server, 'certificate-authority': join(certsDir, 'ca.crt') };
    writeFileSync(this.kubeconfig, kubeconfigOf(cluster, { token: this.token }));
    writeFileSync(this.file('tokens.csv'), `${this.token},admin,admin,system:masters\n`);
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    writeFileSync(this.file('accounts.key'), privateKey.export({ type: 'sec1', format: 'pem' }));
  }

  /** Resolves when the API server is ready and has the namespace `default`. */
  static async start(options: KubeOptions): Promise<KubeApiServer> {
    const { directory, host = '127.0.0.1' } = options;
    mkdirSync(directory, { recursive: true });
    const certsDir = options.certsDir ?? makeCertificates(join(directory, 'certs'), [host]);
    const server = new KubeApiServer(options, host, await freePort(), certsDir);
    await server.restart();
    return server;
  }

  get server(): string {
    return `https://${this.host}:${this.port}`;
  }

  /** Null while the process does not run. */
  get pid(): number | null {
    return this.process?.alive === true ? this.process.pid : null;
  }

  /** Returns the value of `--view-store`. */
  url(name = 'kvs-view'): string {
    return `kubernetes://default/${name}`;
  }

  /** Kills the process if it runs, and starts it on the same port. */
  async restart(): Promise<void> {
    await this.kill();
    const logFile = this.file('kube-apiserver.log');
    const started = spawnLogged(this.command(), logFile);
    this.process = started;
    try {
      await waitFor('kube-apiserver to be ready', START_MS, async () => {
        if (started.alive)
          return (await this.has('/readyz')) && this.has('/api/v1/namespaces/default');
        throw new Error(`kube-apiserver has exited: ${readFileSync(logFile, 'utf8').slice(-2000)}`);
      });
    } catch (error) {
      await this.kill();
      throw error;
    }
  }

  signal(signal: NodeJS.Signals): void {
    this.process?.signal(signal);
  }

  async kill(): Promise<void> {
    await this.process?.stop('SIGKILL');
    this.agent.destroy();
  }

  /** Runs `kubectl` as the administrator. Returns its output. */
  control(...args: string[]): Promise<string> {
    const env = { KUBECONFIG: this.kubeconfig, KUBECACHEDIR: this.file('cache') };
    return output('kubectl', args, { ...env, NO_PROXY: this.host });
  }

  /** Calls the API as the administrator. Resolves to null for 404, and rejects for other errors. */
  async call<Answer>(method: string, path: string, body?: object): Promise<Answer | null> {
    const text = body === undefined ? '' : JSON.stringify(body);
    const headers = {
      authorization: `Bearer ${this.token}`,
      // Node.js sets none for DELETE.
      'content-length': Buffer.byteLength(text),
      'content-type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json',
    };
    const ca = readFileSync(join(this.certsDir, 'ca.crt'));
    const sent = request(this.server + path, { method, headers, ca, agent: this.agent });
    sent.end(text);
    const [response] = (await once(sent, 'response')) as [IncomingMessage];
    const [answer, status = 0] = [await json(response), response.statusCode];
    if (status === 404) return null;
    if (status >= 300) throw new Error(`${method} ${path}: ${JSON.stringify(answer)}`);
    return answer as Answer;
  }

  private file(name: string): string {
    return join(this.options.directory, name);
  }

  private command(): string[] {
    const { host, certsDir, options } = this;
    return [
      ...(options.prefix ?? []),
      'kube-apiserver',
      ...etcdFlags(options),
      `--bind-address=${host}`,
      `--advertise-address=${host}`,
      `--secure-port=${this.port}`,
      `--tls-cert-file=${join(certsDir, 'node.crt')}`,
      `--tls-private-key-file=${join(certsDir, 'node.key')}`,
      `--client-ca-file=${join(certsDir, 'ca.crt')}`,
      `--token-auth-file=${this.file('tokens.csv')}`,
      '--authorization-mode=RBAC',
      '--service-account-issuer=https://kubernetes.default.svc',
      `--service-account-key-file=${this.file('accounts.key')}`,
      `--service-account-signing-key-file=${this.file('accounts.key')}`,
      '--service-cluster-ip-range=10.0.0.0/24',
      // The reconciler refuses a loopback address.
      '--endpoint-reconciler-type=none',
      ...(options.flags ?? []),
    ];
  }

  private has(path: string): Promise<boolean> {
    const options = {
      agent: false,
      ca: readFileSync(join(this.certsDir, 'ca.crt')),
      headers: { authorization: `Bearer ${this.token}` },
      signal: AbortSignal.timeout(ASK_MS),
    };
    return new Promise((resolve) => {
      get(this.server + path, options)
        .on('response', (response) => resolve(response.resume().statusCode === 200))
        .on('error', () => resolve(false));
    });
  }
}

function etcdFlags({ etcd, etcdUser: user }: KubeOptions): string[] {
  const urls = etcd.members.map(({ address }) => `${user ? 'https' : 'http'}://${address}`);
  const servers = `--etcd-servers=${urls.join(',')}`;
  if (user === undefined) return [servers];
  return [
    servers,
    `--etcd-cafile=${join(user.certsDir, 'ca.crt')}`,
    `--etcd-certfile=${join(user.certsDir, `client.${user.name}.crt`)}`,
    `--etcd-keyfile=${join(user.certsDir, `client.${user.name}.key`)}`,
  ];
}

/** Returns the text of a kubeconfig with one context. */
export function kubeconfigOf(cluster: object, user: object): string {
  return JSON.stringify({
    apiVersion: 'v1',
    kind: 'Config',
    'current-context': 'test',
    clusters: [{ name: 'test', cluster }],
    users: [{ name: 'test', user }],
    contexts: [{ name: 'test', context: { cluster: 'test', user: 'test' } }],
  });
}
