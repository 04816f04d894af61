import { Client, type ClientDuplexStream, Metadata, type MethodDefinition } from '@grpc/grpc-js';

import { type Credentials, PLAIN } from '../../../transport/security/credentials.js';
import { channelCredentials, channelOptions } from '../../harness/grpc-js.js';

type Callable<Request, Response> = Pick<
  MethodDefinition<Request, Response>,
  'path' | 'requestSerialize' | 'responseDeserialize'
>;

/** Longer than the time after which a server reports a timeout. */
const DEADLINE_MS = 10_000;
const RECONNECT_MS = 200;
/** The size to which the Go client grows its windows. */
const WINDOW_BYTES = 16 * 1024 * 1024;

/** A connection to etcd's API on one server. It repeats no call. */
export class EtcdConnection {
  private readonly client: Client;

  constructor(
    address: string,
    credentials: Credentials = PLAIN,
    private readonly timeoutMs = DEADLINE_MS,
  ) {
    this.client = new Client(address, channelCredentials(credentials, address), {
      ...channelOptions(),
      'grpc.max_receive_message_length': -1,
      'grpc-node.flow_control_window': WINDOW_BYTES,
      'grpc.initial_reconnect_backoff_ms': RECONNECT_MS,
      'grpc.max_reconnect_backoff_ms': RECONNECT_MS,
    });
  }

  /** Sends one request, also to a streaming method. Rejects with a ServiceError. */
  call<Request, Response>(
    { path, requestSerialize: encode, responseDeserialize: decode }: Callable<Request, Response>,
    request: Request,
    timeoutMs = this.timeoutMs,
  ): Promise<Response> {
    const options = { deadline: Date.now() + timeoutMs };
    return new Promise((resolve, reject) => {
      this.client.makeUnaryRequest(path, encode, decode, request, options, (error, response) =>
        error === null ? resolve(response!) : reject(error),
      );
    });
  }

  /** Sends one request to a method that streams its answers, and resolves to the first of them. */
  first<Request, Response>(
    method: Callable<Request, Response>,
    request: Request,
  ): Promise<Response> {
    const stream = this.stream(method);
    const timer = setTimeout(() => stream.cancel(), this.timeoutMs);
    stream.end(request);
    return new Promise<Response>((resolve, reject) => {
      stream.once('data', resolve).on('error', reject);
    }).finally(() => {
      clearTimeout(timer);
      stream.cancel();
    });
  }

  stream<Request, Response>(
    method: Callable<Request, Response>,
    metadata = new Metadata(),
  ): ClientDuplexStream<Request, Response> {
    const { path, requestSerialize: encode, responseDeserialize: decode } = method;
    return this.client.makeBidiStreamRequest(path, encode, decode, metadata);
  }

  close(): void {
    this.client.close();
  }
}
