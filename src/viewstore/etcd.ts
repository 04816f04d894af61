import { Buffer } from 'node:buffer';
import type { SecureContextOptions } from 'node:tls';

import { status } from '@grpc/grpc-js';

import {
  AuthService,
  Compare_CompareResult,
  Compare_CompareTarget,
  KVService,
  PutRequest,
  RangeRequest,
  type RangeResponse,
  type TxnRequest,
} from '../wire/gen/etcd/rpc.js';
import { EtcdMember, type EtcdMethod, Refusal } from './etcd-member.js';
import type { StoredValue, ViewStore } from './port.js';
import { readSetting, Routes, storeError } from './remote.js';

const LOGIN_MS = 5000;
/** Statuses of a token that has expired, is older than a change of users, or is missing. */
const STALE_TOKEN: readonly status[] = [status.UNAUTHENTICATED, status.INVALID_ARGUMENT];

/** Each has the meaning of the flag of `etcdctl`, and defaults to its `ETCDCTL_…` variable. */
export interface EtcdOptions {
  readonly cacert?: string | undefined;
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  readonly user?: string | undefined;
  /** Default: the password is in `ETCDCTL_PASSWORD`, or after a colon in `ETCDCTL_USER`. */
  readonly passwordFile?: string | undefined;
}

interface Credentials {
  tls(): Promise<SecureContextOptions | null>;
  /** Null without a user. */
  login(): Promise<{ name: string; password: string } | null>;
}

/** The value of the key `/kvs/NAME`. Its version is the key's `mod_revision`. */
export class EtcdViewStore implements ViewStore {
  private readonly members: Routes<EtcdMember>;
  /** Shared by all calls, because a login costs etcd a password hash and a write. */
  private token: Promise<string> | null = null;
  private clusterId: string | null = null;
  /** The cluster id in the last answer of each member. */
  private readonly reported = new Map<EtcdMember, string>();

  private constructor(
    readonly name: string,
    addresses: readonly string[],
    private readonly key: Buffer,
    private readonly credentials: Credentials,
  ) {
    const members = addresses.map((address) => new EtcdMember(name, address, credentials.tls));
    this.members = new Routes(name, members);
  }

  /** Rejects if a file cannot be read. Does not wait for etcd. */
  static async open(
    url: string,
    place: { readonly addresses: readonly string[]; readonly name: string },
    options: EtcdOptions,
    env: NodeJS.ProcessEnv,
  ): Promise<EtcdViewStore> {
    const credentials = credentialsOf(url, options, env);
    await Promise.all([credentials.tls(), credentials.login()]);
    return new EtcdViewStore(url, place.addresses, Buffer.from(`/kvs/${place.name}`), credentials);
  }

  async read(signal: AbortSignal): Promise<StoredValue | null> {
    const [{ kvs }] = await this.range(false, signal);
    const [found] = kvs;
    return found === undefined ? null : { version: String(found.modRevision), bytes: found.value };
  }

  async write(
    expected: string | null,
    bytes: Uint8Array,
    signal: AbortSignal,
  ): Promise<string | null> {
    const { key } = this;
    const [{ kvs }, member] = await this.range(true, signal);
    const revision = kvs[0]?.modRevision ?? 0;
    if (String(revision) !== (expected ?? '0')) return null;
    const put = PutRequest.create({ key, value: Buffer.from(bytes) });
    const request: TxnRequest = {
      compare: [
        {
          key,
          rangeEnd: Buffer.alloc(0),
          target: Compare_CompareTarget.MOD,
          result: Compare_CompareResult.EQUAL,
          targetUnion: { $case: 'modRevision', value: revision },
        },
      ],
      success: [{ request: { $case: 'requestPut', value: put } }],
      failure: [],
    };
    const { succeeded, header } = await this.members.once(member, signal, () =>
      this.call(member, KVService.txn, request, signal),
    );
    return succeeded ? String(header?.revision) : null;
  }

  async close(): Promise<void> {
    for (const member of this.members.all) member.close();
  }

  private range(keysOnly: boolean, signal: AbortSignal): Promise<[RangeResponse, EtcdMember]> {
    for (const member of this.members.all) member.warm();
    return this.members.first(signal, async (member, attempt) => {
      const request = RangeRequest.create({ key: this.key, keysOnly });
      const answer = await this.call(member, KVService.range, request, attempt);
      this.checkCluster(member, answer.header?.clusterId ?? '');
      return answer;
    });
  }

  /**
   * Throws if a failover would lead to another etcd cluster, which holds another value. A new
   * cluster is accepted once all members report it, as after a restore.
   */
  private checkCluster(member: EtcdMember, clusterId: string): void {
    this.reported.set(member, clusterId);
    const isCommon = this.members.all.every((other) => this.reported.get(other) === clusterId);
    if (this.clusterId === null || isCommon) this.clusterId = clusterId;
    if (clusterId === this.clusterId) return;
    const what = `${member.address} belongs to another etcd cluster than the one in use`;
    throw storeError(this.name, 'FOREIGN', what, 'list only members of one cluster');
  }

  /** Repeats the call once if etcd refuses the token, which proves that it had no effect. */
  private async call<Request, Response>(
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
        if (answer.code === status.FAILED_PRECONDITION) return '';
        throw answer.error;
      },
    );
    return token;
  }
}

function credentialsOf(store: string, options: EtcdOptions, env: NodeJS.ProcessEnv): Credentials {
  const variable = (name: string): string | undefined => env[`ETCDCTL_${name}`] || undefined;
  const [, envUser, envPassword] = /^([^:]+)(?::(.*))?$/s.exec(variable('USER') ?? '') ?? [];
  const { cacert = variable('CACERT'), cert = variable('CERT'), key = variable('KEY') } = options;
  const { user = envUser, passwordFile } = options;
  const given = variable('PASSWORD') ?? envPassword;
  const refuse = (what: string, hint: string): never => {
    throw storeError(store, 'SETTINGS', what, hint);
  };
  if ((cert === undefined) !== (key === undefined)) {
    refuse('--etcd-cert and --etcd-key belong together', 'give both, or neither');
  }
  if (user === undefined && passwordFile !== undefined) {
    refuse('there is a password but no user', 'give --etcd-user');
  }
  if (user !== undefined && (passwordFile ?? given) === undefined) {
    refuse('the user has no password', 'give --etcd-password-file, or set ETCDCTL_PASSWORD');
  }
  const read = (path: string): Promise<string> => readSetting(store, path);
  return {
    tls: async () => {
      if ((cacert ?? cert) === undefined) return null;
      return {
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
