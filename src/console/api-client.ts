import type { KvsClient } from '../client/api/client.js';
import { Client } from '../client/client.js';
import { Connection } from '../client/connection.js';
import { Router } from '../client/router.js';
import { ViewSource } from '../client/view-source.js';
import { DEFAULT_NAMESPACE } from '../core/view/namespace.js';
import { NO_VIEW, type View } from '../core/view/view.js';
import { KvsError } from '../runtime/kvs-error.js';
import { formatAddress, isWildcard, parseAddress } from '../transport/address.js';
import { CallError } from '../transport/grpc/call-error.js';
import type { Callable, Channel } from '../transport/grpc/channel.js';
import { GrpcJsChannel } from '../transport/grpc/grpc-js-channel.js';
import { type Credentials, credentialsOf, PLAIN } from '../transport/security/credentials.js';
import { viewFromWire } from '../wire/convert-view.js';
import type { GetActivityRequest, GetActivityResponse } from '../wire/gen/kvs/v1/activity.js';
import { KeyValueServiceService } from '../wire/gen/kvs/v1/kv.js';
import {
  LeaderServiceService,
  ListLeadersRequest,
  type ListLeadersResponse,
} from '../wire/gen/kvs/v1/leader.js';

const TIMEOUT_MS = 5000;
/** A silent server delays the charts by this time. */
const ACTIVITY_MS = 1500;

/** What the view leader in this process knows without the others. */
export interface LastKnown extends Pick<ListLeadersResponse, 'leaders' | 'store'> {
  /** Time since the view store confirmed its view. */
  readonly ageMs: number;
}

/**
 * A client of the public API that has only the token of one user. The console has no other way to
 * the cluster, so the cluster checks, limits and records its requests as those of any client.
 */
export class ApiClient {
  readonly kvs: KvsClient;
  readonly views: ViewSource;
  private readonly address: string;
  private readonly credentials: Credentials;
  private readonly channels = new Map<string, Channel>();

  /** `bound`: the actual address of the gRPC port of the view leader in this process. */
  constructor(bound: string, certsDir: string | undefined, token: string) {
    const [host, port] = parseAddress(bound, null);
    const own = isWildcard(host) ? (host === '0.0.0.0' ? '127.0.0.1' : '::1') : host;
    this.credentials =
      certsDir === undefined ? PLAIN : trusting(own, port, credentialsOf({ certsDir, token }));
    this.address = formatAddress(own, port);
    this.views = new ViewSource(this.address, '', TIMEOUT_MS, this.credentials);
    const router = new Router(this.views, [], this.credentials);
    // Without the order of calls, because the function of an update reads its own key.
    const connection = new Connection(this.views, router, TIMEOUT_MS, false);
    this.kvs = new Client(connection, DEFAULT_NAMESPACE.name) as unknown as KvsClient;
  }

  /** Returns the newest view without waiting for one; `NO_VIEW` if the cluster is not founded. */
  async view(): Promise<View> {
    try {
      return await this.views.current(0);
    } catch (error) {
      if (error instanceof KvsError && error.code === 'UNAVAILABLE') return NO_VIEW;
      throw error;
    }
  }

  /** Adopts the view of the view leader in this process, if it is newer. Null if that has none. */
  async lastKnown(): Promise<LastKnown | null> {
    const { getView, listLeaders } = LeaderServiceService;
    const [known, list] = await Promise.all([
      this.call(this.address, getView, { lastKnown: true }),
      this.call(this.address, listLeaders, ListLeadersRequest.create()),
    ]);
    if (known instanceof CallError || list instanceof CallError) return null;
    const view = viewFromWire(known.view!);
    if (view.rows.length === 0) return null;
    this.views.take(view);
    return { ageMs: known.ageMs ?? 0, leaders: list.leaders, store: list.store };
  }

  activity(address: string, request: GetActivityRequest): Promise<GetActivityResponse | CallError> {
    return this.call(address, KeyValueServiceService.getActivity, request, ACTIVITY_MS);
  }

  private call<Request, Answer>(
    address: string,
    method: Callable<Request, Answer>,
    request: Request,
    timeoutMs = TIMEOUT_MS,
  ): Promise<Answer | CallError> {
    const { channels, credentials } = this;
    for (const [name, { isUsable }] of channels) if (!isUsable) channels.delete(name);
    if (!channels.has(address)) channels.set(address, new GrpcJsChannel(address, { credentials }));
    const options = { clusterId: this.views.clusterId, timeoutMs };
    return new Promise((resolve) => {
      channels.get(address)!.unary(method, request, options, resolve);
    });
  }

  close(): void {
    for (const channel of this.channels.values()) channel.close();
    void this.kvs.close({ timeoutMs: 0 });
  }
}

/** Does not check the name of the process's own port, because certificates rarely name loopback. */
function trusting(ownHost: string, ownPort: number, credentials: Credentials): Credentials {
  return {
    name: credentials.name,
    authorization: credentials.authorization,
    get version() {
      return credentials.version;
    },
    connect: (host, port, name, over) =>
      credentials.connect(host, port, host === ownHost && port === ownPort ? '' : name, over),
  };
}
