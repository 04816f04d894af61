import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { type ClientRequest, type IncomingMessage, request as plainRequest } from 'node:http';
import { request as secureRequest, type RequestOptions } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';

import { connect, type KvsClient } from '../../../src/client/index.js';
import type { CallAnswer, CallName, CallRequest } from '../../../src/console/protocol.js';
import { makeCertificates } from '../../../src/tools/harness/certificates.js';
import { type Daemon, LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';

export const WAIT_MS = 60_000;

/** A cluster with certificates, audit logs, and the tokens of `root` and of a reader. */
export class SecureCluster {
  readonly directory = mkdtempSync(join(tmpdir(), 'kvs-console-'));
  readonly certsDir = makeCertificates(join(this.directory, 'certs'));
  readonly cluster: LocalCluster;
  readonly tokens = { root: '', reader: '' };
  kvs!: KvsClient;

  constructor(leaderOptions: readonly string[], leaders = 1) {
    const { directory, certsDir } = this;
    // A browser that starts must not make a server count as down, and a killed one must stay listed.
    const patient = ['--down-after', '5s', '--degrade-after', '1h', '--replace-after', '1h'];
    const audit = leaders === 1 ? ['--audit-log', join(directory, 'leader.audit')] : [];
    const options = [...patient, ...audit, ...leaderOptions];
    this.cluster = new LocalCluster({ directory, certsDir, leaders, leaderOptions: options });
  }

  /** Starts one server in each zone. `reader` may read the keys of `default` below `public/`. */
  async start(...zones: string[]): Promise<void> {
    const { cluster, directory, tokens } = this;
    await cluster.start(0);
    const audit = (at: number) => ['--audit-log', join(directory, `server-${at + 1}.audit`)];
    await Promise.all(zones.map((zone, at) => cluster.addServer(['--zone', zone, ...audit(at)])));
    await cluster.settled(zones.length);
    this.kvs = await connect({ ...cluster.clientOptions, timeoutMs: WAIT_MS });
    await this.kvs.admin.users.grant('reader', { prefix: 'public/', read: true });
    tokens.reader = await this.newToken('reader');
    tokens.root = await this.newToken('root');
  }

  /** Resolves when all servers accept the token. */
  async newToken(user: string): Promise<string> {
    const token = await this.kvs.admin.tokens.create(user);
    for (const server of this.cluster.servers) {
      const visitor = this.visitor(token, server);
      const accepts = async () => (await visitor.send('/metrics')).status !== 401;
      await waitFor('the token to arrive', WAIT_MS, accepts);
    }
    return token;
  }

  visitor(token: string, daemon: Daemon = this.cluster.leader): Visitor {
    const ca = readFileSync(join(this.certsDir, 'ca.crt'));
    return new Visitor(daemon.ports!.http, token, { ca });
  }

  /** `name`: `leader`, or `server-1`. */
  audit(name: string): Record<string, unknown>[] {
    const lines = readFileSync(join(this.directory, `${name}.audit`), 'utf8').split('\n');
    return lines.slice(0, -1).map((line) => JSON.parse(line));
  }

  async stop(): Promise<void> {
    await this.kvs?.close({ timeoutMs: 0 });
    await this.cluster.killAll();
    rmSync(this.directory, { recursive: true, force: true });
  }
}

/** Sends the requests of a browser, and those that no browser would send. */
export class Visitor {
  constructor(
    readonly address: string,
    readonly token = '',
    /** Null: no TLS. */
    readonly tls: RequestOptions | null = null,
  ) {}

  /** Begins a request. The caller writes its body. */
  open(path: string, method: string, headers: Record<string, string> = {}): ClientRequest {
    const { address, token, tls } = this;
    const all = {
      'content-type': 'application/json',
      ...(token !== '' && { authorization: `Bearer ${token}` }),
      ...headers,
    };
    const options = { method, headers: all, agent: false, ...tls };
    return tls === null
      ? plainRequest(`http://${address}${path}`, options)
      : secureRequest(`https://${address}${path}`, options);
  }

  /** Resolves when the head of the answer has arrived. */
  begin(path: string, body?: string, headers?: Record<string, string>): Promise<IncomingMessage> {
    return responseTo(this.open(path, body === undefined ? 'GET' : 'POST', headers).end(body));
  }

  async send(path: string, body?: string, headers?: Record<string, string>) {
    const response = await this.begin(path, body, headers);
    return { status: response.statusCode, headers: response.headers, body: await text(response) };
  }

  /** Rejects with the refusal and its status. */
  async call<Name extends CallName>(name: Name, request: CallRequest<Name>) {
    const { status, body } = await this.send(`/console/api/${name}`, JSON.stringify(request));
    if (status === 200) return JSON.parse(body) as CallAnswer<Name>;
    throw Object.assign(new Error(body), JSON.parse(body), { status });
  }
}

export function responseTo(request: ClientRequest): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => request.once('response', resolve).on('error', reject));
}
