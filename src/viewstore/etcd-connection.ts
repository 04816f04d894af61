import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { SecureContextOptions } from 'node:tls';

import { STATUS } from '../transport/grpc/call-error.js';
import { AuthService } from '../wire/gen/etcd/rpc.js';
import { EtcdMember, type EtcdMethod, Refusal } from './etcd-member.js';
import { readSetting, Routes, storeError } from './remote.js';

const LOGIN_MS = 5000;
/** Statuses of a token that has expired, is older than a change of users, or is missing. */
const STALE_TOKEN: readonly number[] = [STATUS.UNAUTHENTICATED, STATUS.INVALID_ARGUMENT];

/** Each has the meaning of the flag of `etcdctl`, and defaults to its `ETCDCTL_…` variable. */
export interface EtcdOptions {
  readonly cacert?: string | undefined;
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  readonly user?: string | undefined;
  /** Default: the password is in `ETCDCTL_PASSWORD`, or after a colon in `ETCDCTL_USER`. */
  readonly passwordFile?: string | undefined;
  /** Its `etcd-ca.crt`, `etcd-client.crt` and `etcd-client.key` come before the variables. */
  readonly certsDir?: string | undefined;
  /** True for TLS. Default: TLS if there is a certificate or a CA. */
  readonly isSecure?: boolean | undefined;
}

interface Credentials {
  tls(): Promise<SecureContextOptions | null>;
  /** Null without a user. */
  login(): Promise<{ name: string; password: string } | null>;
}

/** Calls to the members of an etcd cluster, with the credentials of one user. */
export class EtcdConnection {
  /** Shared by all calls, because a login costs etcd a password hash and a write. */
  private token: Promise<string> | null = null;

  private constructor(
    readonly members: Routes<EtcdMember>,
    private readonly credentials: Credentials,
  ) {}

  /** Rejects if a file cannot be read. Does not wait for etcd. Errors have `name` in their text. */
  static async open(
    name: string,
    addresses: readonly string[],
    options: EtcdOptions,
    env: NodeJS.ProcessEnv,
  ): Promise<EtcdConnection> {
    const credentials = credentialsOf(name, options, env);
    await Promise.all([credentials.tls(), credentials.login()]);
    const members = addresses.map((address) => new EtcdMember(name, address, credentials.tls));
    return new EtcdConnection(new Routes(name, members), credentials);
  }

  async hasTls(): Promise<boolean> {
    return (await this.credentials.tls()) !== null;
  }

  close(): void {
    for (const member of this.members.all) member.close();
  }

  /** Repeats the call once if etcd refuses the token, which proves that it had no effect. */
  async call<Request, Response>(
    member: EtcdMember,
    method: EtcdMethod<Request, Response>,
    request: Request,
    signal: AbortSignal,
  ): Promise<Response> {
    for (let isFirst = true; ; isFirst = false) {
      const token = (this.token ??= this.logIn());
      const forget = (): void => {
        if (this.token === token) this.token = null;
      };
      token.catch(forget);
      const answer = await member.call(method, request, await token, signal);
      if (!(answer instanceof Refusal)) return answer;
      if (!isFirst || !STALE_TOKEN.includes(answer.code)) throw answer.error;
      forget();
    }
  }

  /** Resolves to a token, which is empty if none is needed. */
  private async logIn(): Promise<string> {
    const login = await this.credentials.login();
    if (login === null) return '';
    const [token] = await this.members.first(
      AbortSignal.timeout(LOGIN_MS),
      async (member, signal) => {
        const answer = await member.call(AuthService.authenticate, login, '', signal);
        if (!(answer instanceof Refusal)) return answer.token;
        // Authentication is not enabled.
        if (answer.code === STATUS.FAILED_PRECONDITION) return '';
        throw answer.error;
      },
    );
    return token;
  }
}

function credentialsOf(store: string, options: EtcdOptions, env: NodeJS.ProcessEnv): Credentials {
  const variable = (name: string): string | undefined => env[`ETCDCTL_${name}`] || undefined;
  const [, envUser, envPassword] = /^([^:]+)(?::(.*))?$/s.exec(variable('USER') ?? '') ?? [];
  const file = (name: string): string | undefined => {
    const path = options.certsDir && join(options.certsDir, name);
    return path && existsSync(path) ? path : undefined;
  };
  const {
    cacert = file('etcd-ca.crt') ?? variable('CACERT'),
    cert = file('etcd-client.crt') ?? variable('CERT'),
    key = file('etcd-client.key') ?? variable('KEY'),
  } = options;
  const { user = envUser, passwordFile } = options;
  const given = variable('PASSWORD') ?? envPassword;
  const refuse = (what: string, hint: string): never => {
    throw storeError(store, 'SETTINGS', what, hint);
  };
  if ((cert === undefined) !== (key === undefined)) {
    refuse('only one of --etcd-cert and --etcd-key is given', 'give both, or neither');
  }
  if (user === undefined && passwordFile !== undefined) {
    refuse('--etcd-password-file is given without a user', 'give --etcd-user');
  }
  if (user !== undefined && (passwordFile ?? given) === undefined) {
    refuse('the etcd user has no password', 'give --etcd-password-file, or set ETCDCTL_PASSWORD');
  }
  const read = (path: string): Promise<string> => readSetting(store, path);
  return {
    tls: async () => {
      if (!(options.isSecure ?? (cacert ?? cert) !== undefined)) return null;
      return {
        // Overrides NODE_TLS_REJECT_UNAUTHORIZED.
        rejectUnauthorized: true,
        ...(cacert !== undefined && { ca: await read(cacert) }),
        ...(cert !== undefined && { cert: await read(cert), key: await read(key!) }),
      };
    },
    login: async () => {
      if (user === undefined) return null;
      if (passwordFile === undefined) return { name: user, password: given! };
      return { name: user, password: (await read(passwordFile)).replace(/\r?\n$/, '') };
    },
  };
}
