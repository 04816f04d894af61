// A client of etcd's API on grpc-js, which shares no transport code with the server.
import type { Buffer } from 'node:buffer';
import { once } from 'node:events';

import {
  Client,
  type ClientDuplexStream,
  Metadata,
  type MethodDefinition,
  type ServiceError,
} from '@grpc/grpc-js';

import { bytes, prefix } from '../../../src/tools/harness/etcd-requests.js';
import { channelCredentials, channelOptions } from '../../../src/tools/harness/grpc-js.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { type Credentials, PLAIN } from '../../../src/transport/security/credentials.js';
import {
  type DeepPartial,
  DeleteRangeRequest,
  KVService,
  MaintenanceService,
  PutRequest,
  RangeRequest,
  TxnRequest,
  WatchCreateRequest,
  WatchService,
} from '../../../src/wire/gen/etcd/rpc.js';
import { afterTest } from '../support.js';

const DEADLINE_MS = 30_000;

export { bytes, prefix };

type Callable<Request, Response> = Pick<
  MethodDefinition<Request, Response>,
  'path' | 'requestSerialize' | 'responseDeserialize'
>;

/** One connection to one server. It is closed after the test. */
export class EtcdClient {
  /** Sent with every call: `token`, `hasleader`. */
  readonly metadata = new Metadata();
  private readonly client: Client;

  constructor(address: string, credentials: Credentials = PLAIN) {
    const options = { ...channelOptions(), 'grpc.max_receive_message_length': -1 };
    this.client = new Client(address, channelCredentials(credentials, address), options);
    afterTest(() => this.client.close());
  }

  /** Calls a unary method, such as `LeaseService.leaseGrant`. Rejects with a ServiceError. */
  call<Request, Response>(
    method: Callable<Request, Response>,
    request: Request,
  ): Promise<Response> {
    const { path, requestSerialize: encode, responseDeserialize: decode } = method;
    const options = { deadline: Date.now() + DEADLINE_MS };
    return new Promise((resolve, reject) => {
      this.client.makeUnaryRequest(
        path,
        encode,
        decode,
        request,
        this.metadata,
        options,
        (e, one) => (e === null ? resolve(one!) : reject(e)),
      );
    });
  }

  /** Opens any streaming method. Call `end()` after the only request of a server stream. */
  stream<Request, Response>(
    method: Callable<Request, Response>,
  ): ClientDuplexStream<Request, Response> {
    const { path, requestSerialize: encode, responseDeserialize: decode } = method;
    const stream = this.client.makeBidiStreamRequest(path, encode, decode, this.metadata);
    afterTest(() => stream.on('error', () => undefined).cancel());
    return stream;
  }

  /** Opens a watch. `ended` resolves to its failure, as `failureOf` does. */
  async watching(key: string): Promise<{ ended: Promise<string> }> {
    const stream = this.stream(WatchService.watch);
    const value = WatchCreateRequest.create({ key: bytes(key) });
    stream.write({ requestUnion: { $case: 'createRequest', value } });
    await once(stream, 'data');
    return { ended: failureOf(once(stream.resume(), 'close')) };
  }

  put(key: string, value: string | Buffer, more: DeepPartial<PutRequest> = {}) {
    const content = typeof value === 'string' ? bytes(value) : value;
    return this.call(
      KVService.put,
      PutRequest.create({ key: bytes(key), value: content, ...more }),
    );
  }

  range(request: DeepPartial<RangeRequest>) {
    return this.call(KVService.range, RangeRequest.create(request));
  }

  /** Resolves to the value, or undefined. */
  async get(key: string): Promise<string | undefined> {
    return (await this.range({ key: bytes(key) })).kvs[0]?.value.toString('latin1');
  }

  delete(request: DeepPartial<DeleteRangeRequest>) {
    return this.call(KVService.deleteRange, DeleteRangeRequest.create(request));
  }

  txn(request: DeepPartial<TxnRequest>) {
    return this.call(KVService.txn, TxnRequest.create(request));
  }
}

/** Resolves to the status number and text of a call that fails, such as `3 etcdserver: …`. */
export function failureOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => 'no failure',
    ({ code, details }: ServiceError) => `${code} ${details}`,
  );
}

interface Server {
  readonly listen: string;
  readonly alive?: boolean;
}

/** Returns the server that names itself as the leader. */
export async function primaryOf<One extends Server>(
  cluster: { servers: readonly One[] },
  credentials = PLAIN,
): Promise<One> {
  let primary: One | undefined;
  await waitFor('a primary', DEADLINE_MS, async () => {
    for (const server of cluster.servers.filter(({ alive }) => alive !== false)) {
      const status = await new EtcdClient(server.listen, credentials).call(
        MaintenanceService.status,
        {},
      );
      if (status.leader === status.header!.memberId) primary = server;
    }
    return primary !== undefined;
  });
  return primary!;
}

/** Returns a client whose requests are forwarded. */
export async function throughSecondary(cluster: {
  servers: readonly Server[];
}): Promise<EtcdClient> {
  const primary = await primaryOf(cluster);
  return new EtcdClient(
    cluster.servers.find((one) => one.alive !== false && one !== primary)!.listen,
  );
}
