import { Buffer } from 'node:buffer';
import { once } from 'node:events';
import http, { type IncomingMessage } from 'node:http';
import https from 'node:https';

import type { StoreProblem } from '../runtime/error-code.js';
import type { KvsError } from '../runtime/kvs-error.js';
import { lookup } from '../transport/names.js';
import { type Access, findAccess, type KubernetesOptions } from './kubernetes-access.js';
import { KubernetesBackoff } from './kubernetes-backoff.js';
import type { StoredValue, ViewStore } from './port.js';
import { connectionError, insecure, Routes, storeError, unavailable } from './remote.js';

/** Marks a Secret as a view store. The API server lets no update change a type. */
const TYPE = 'kvs/view';
/** Changes with each write, because an update that changes nothing keeps its `resourceVersion`. */
const REPLACES = 'kvs/replaces';
/** One address often stands for three API servers, and each new connection may reach another. */
const ROUTES = 3;
const MOST_SECRET_BYTES = 2 ** 20;
const MOST_ANSWER_BYTES = 8 * 2 ** 20;
/** Interval at which the Secret is requested without credentials. */
const PROBE_MS = 60_000;
const TLS_HINT = 'check the certificates and tls-server-name in the kubeconfig';

/** A Secret, or the Status of a refusal. */
interface Body {
  readonly kind?: string;
  readonly type?: string;
  readonly metadata?: { readonly resourceVersion?: string; readonly annotations?: object };
  readonly data?: { readonly view?: string };
  readonly message?: string;
  readonly details?: { readonly kind?: string };
}

interface Answer {
  readonly status: number;
  readonly body: Body;
  readonly retryAfter?: string | undefined;
}

type RouteOptions = https.RequestOptions & { readonly agent: http.Agent };

/**
 * The key `view` of a Secret. Its version is the Secret's `resourceVersion`, which also changes
 * when another program adds a label. A Secret without that key counts as no value, so that it can
 * be created in advance, and the view leader needs no permission to create Secrets.
 */
export class KubernetesViewStore implements ViewStore {
  /** Each keeps at most one idle connection. */
  private readonly agents: Routes<http.Agent>;
  private readonly backoff = new KubernetesBackoff<http.Agent>(ROUTES);
  private access: Promise<Access> | null;
  private isClosed = false;
  private probedMs = -Infinity;

  private constructor(
    readonly name: string,
    private readonly place: { readonly namespace: string; readonly name: string },
    access: Access,
    private readonly findAgain: () => Promise<Access>,
    private readonly mustAuthenticate: boolean,
  ) {
    const { Agent } = access.server.startsWith('https:') ? https : http;
    const create = (): http.Agent => new Agent({ keepAlive: true, maxFreeSockets: 1, lookup });
    this.agents = new Routes(name, Array.from({ length: ROUTES }, create));
    this.access = Promise.resolve(access);
  }

  /** Rejects if the credentials cannot be read. Does not wait for the API server. */
  static async open(
    url: string,
    place: { readonly namespace: string; readonly name: string },
    { mustAuthenticate, ...options }: KubernetesOptions & { readonly mustAuthenticate: boolean },
    env: NodeJS.ProcessEnv,
  ): Promise<KubernetesViewStore> {
    const access = await findAccess(url, options, env);
    await access.credentials();
    const namespace = place.namespace || access.namespace;
    // A change of the current context must not lead a running process to another cluster.
    const again = { ...options, context: access.context };
    const findAgain = (): Promise<Access> => findAccess(url, again, env);
    return new KubernetesViewStore(
      url,
      { ...place, namespace },
      access,
      findAgain,
      mustAuthenticate,
    );
  }

  async read(signal: AbortSignal): Promise<StoredValue | null> {
    const [secret] = await this.get(signal);
    const [version, view] = [versionOf(secret), secret?.data?.view];
    return version === null ? null : { version, bytes: Buffer.from(view ?? '', 'base64') };
  }

  async write(
    expected: string | null,
    bytes: Uint8Array,
    signal: AbortSignal,
  ): Promise<string | null> {
    if (bytes.length > MOST_SECRET_BYTES) {
      const what =
        `the cluster's configuration has ${bytes.length} bytes, and a Kubernetes Secret holds ` +
        'at most 1 MiB';
      throw storeError(
        this.name,
        'TOO_LARGE',
        what,
        'move it to etcd or to a directory, with --view-store and --move-from',
      );
    }
    const [secret, agent] = await this.get(signal);
    if (versionOf(secret) !== expected) return null;
    // The metadata carries the `resourceVersion`, which makes the update conditional.
    const { metadata, data } = secret ?? {};
    const annotations = { ...metadata?.annotations, [REPLACES]: metadata?.resourceVersion ?? '' };
    const next = {
      ...(secret ?? { apiVersion: 'v1', kind: 'Secret', type: TYPE }),
      metadata: { ...metadata, name: this.place.name, annotations },
      data: { ...data, view: Buffer.from(bytes).toString('base64') },
    };
    const answer = await this.agents.once(agent, signal, () =>
      this.call(agent, secret === null ? 'POST' : 'PUT', next, signal),
    );
    const { status, body } = answer;
    if ((status === 409 && body.kind === 'Status') || isAbsent(answer)) return null;
    return versionOf(this.secretOf(answer));
  }

  async close(): Promise<void> {
    this.isClosed = true;
    for (const agent of this.agents.all) agent.destroy();
  }

  /** A GET without a `resourceVersion` is a linearizable read. */
  private async get(signal: AbortSignal): Promise<[Body | null, http.Agent]> {
    const [answer, agent] = await this.agents.first(signal, (route, attempt) =>
      this.call(route, 'GET', null, attempt),
    );
    // The other routes start from new connections, because idle ones may go silent with this one.
    for (const other of this.agents.all.filter((route) => route !== agent)) {
      for (const socket of Object.values(other.freeSockets).flat()) socket?.destroy();
    }
    return [isAbsent(answer) ? null : this.secretOf(answer), agent];
  }

  /** Returns the Secret in an answer. Throws for a refusal or for a foreign Secret. */
  private secretOf(answer: Answer): Body {
    const { status, body } = answer;
    if (status >= 300 || body.kind !== 'Secret' || !body.metadata?.resourceVersion) {
      throw this.refusal(answer);
    }
    if (body.type === TYPE) return body;
    const what = `the Secret has the type ${body.type}, not ${TYPE}; it was not changed`;
    throw storeError(this.name, 'FOREIGN', what, 'name another Secret in --view-store');
  }

  private refusal(answer: Answer): KvsError {
    const { status } = answer;
    const error = (problem: StoreProblem, hint: string): KvsError =>
      storeError(this.name, problem, describe(answer), hint);
    if (status === 401) return error('LOGIN', 'renew the token or the client certificate');
    if (status === 403)
      return error(
        'DENIED',
        'grant this Kubernetes account the permissions get and update on the Secret',
      );
    return error('SETTINGS', 'check the address of the API server, the namespace and the name');
  }

  /** Rejects if another route may do better. Repeats only after a 401, which had no effect. */
  private async call(
    agent: http.Agent,
    method: 'GET' | 'POST' | 'PUT',
    body: object | null,
    signal: AbortSignal,
  ): Promise<Answer> {
    for (let isFirst = true; ; isFirst = false) {
      const found = (this.access ??= this.findAgain());
      const forget = (): void => {
        if (this.access === found) this.access = null;
      };
      let answer: Answer;
      let server = 'the API server';
      try {
        const access = await found;
        const { token, ...tls } = await access.credentials();
        if (this.isClosed) throw new Error('the view store is closed');
        ({ server } = access);
        const { namespace, name } = this.place;
        const secrets = `${server}/api/v1/namespaces/${namespace}/secrets`;
        const headers = {
          accept: 'application/json',
          'content-type': 'application/json',
          'user-agent': 'kvs-viewleader',
          ...(token !== undefined && { authorization: `Bearer ${token}` }),
        };
        const url = method === 'POST' ? secrets : `${secrets}/${name}`;
        const options = { ...tls, agent, method, headers, signal };
        if (this.mustAuthenticate) await this.refuseIfOpen(url, options);
        answer = await this.send(url, options, body);
      } catch (cause) {
        const error = connectionError(this.name, server, cause, TLS_HINT);
        if (!error.retryable) forget();
        throw error;
      }
      if (answer.status !== 401 || !isFirst) return answer;
      forget();
    }
  }

  /** Rejects if the API server is overloaded or unavailable, and during the pause after that. */
  private async send(url: string, options: RouteOptions, body: object | null): Promise<Answer> {
    this.backoff.throwIfPaused(options.agent);
    const answer = await exchange(url, options, body);
    const { status, retryAfter } = answer;
    if (status === 408 || status === 429 || status >= 500) {
      const error = unavailable(this.name, describe(answer));
      this.backoff.onRefused(options.agent, error, retryAfter);
      throw error;
    }
    this.backoff.onServed();
    return answer;
  }

  /** Rejects if a stranger could pose as the API server, or is given the Secret (S3). */
  private async refuseIfOpen(url: string, options: RouteOptions): Promise<void> {
    if (!url.startsWith('https:') || options.rejectUnauthorized !== true) {
      const hint =
        'use an https address with a certificate-authority, without insecure-skip-tls-verify';
      throw insecure(this.name, 'the identity of the Kubernetes API server is not verified', hint);
    }
    if (options.method !== 'GET' || performance.now() - this.probedMs < PROBE_MS) return;
    const anonymous = { ...options, cert: undefined, key: undefined, headers: {} };
    const answer: Answer = await this.send(url, anonymous, null).catch(
      (error: NodeJS.ErrnoException) => {
        // A proxy may refuse the handshake of a client without a certificate.
        if (options.cert === undefined || !/^ERR_SSL_.*ALERT/.test(error.code ?? '')) throw error;
        return { status: 401, body: {} };
      },
    );
    if (answer.body.kind === 'Secret' || isAbsent(answer)) {
      const what = 'the API server gives the Secret to callers without credentials';
      throw insecure(this.name, what, 'take that permission from system:anonymous');
    }
    this.probedMs = performance.now();
  }
}

function describe({ status, body }: Answer): string {
  return `the API server answers ${status} ${body.message ?? ''}`.trim();
}

function versionOf(secret: Body | null): string | null {
  return secret?.data?.view === undefined ? null : secret.metadata!.resourceVersion!;
}

/** The 404 of a proxy or of a wrong path does not show that the store is empty. */
function isAbsent({ status, body }: Answer): boolean {
  return status === 404 && body.details?.kind === 'secrets';
}

/** Sends one request. An abort closes its connection. */
async function exchange(
  url: string,
  options: https.RequestOptions,
  body: object | null,
): Promise<Answer> {
  const request = (url.startsWith('https:') ? https : http).request(url, options);
  // After the head of the answer, reading its body reports an error.
  request.on('error', () => undefined);
  request.end(body === null ? undefined : JSON.stringify(body));
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  let text = '';
  for await (const part of response.setEncoding('utf8')) {
    text += part;
    if (text.length > MOST_ANSWER_BYTES)
      throw new Error('the answer of the Kubernetes API server is too large');
  }
  const head = { status: response.statusCode ?? 0, retryAfter: response.headers['retry-after'] };
  try {
    return { ...head, body: (JSON.parse(text) ?? {}) as Body };
  } catch {
    return { ...head, body: {} };
  }
}
