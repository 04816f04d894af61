import {
  createFileRegistry,
  type DescMethod,
  type DescService,
  fromBinary,
  type Message,
  toBinary,
} from '@bufbuild/protobuf';
import { FileDescriptorProtoSchema } from '@bufbuild/protobuf/wkt';
import { type ChannelInterface, Metadata, type ServiceError } from '@grpc/grpc-js';

import { leaderChannelOptions } from '../../transport/channel.js';
import { Delivery } from '../../transport/grpc/delivery.js';
import type { Credentials } from '../../transport/security/credentials.js';
import {
  type ServerReflectionRequest,
  type ServerReflectionResponse,
  ServerReflectionClient,
} from '../../wire/gen/grpc/reflection/v1/reflection.js';
import { failureOfCall } from './call-failure.js';

type Question = NonNullable<ServerReflectionRequest['messageRequest']>;
type Answer = NonNullable<ServerReflectionResponse['messageResponse']>;

/** A process whose services are read from it by gRPC server reflection, not from generated code. */
export class ReflectedProcess {
  private readonly client: ServerReflectionClient;

  constructor(
    readonly address: string,
    credentials: Credentials,
    private readonly timeoutMs: number,
    /** An open connection to use, because a new one may lead to another process. */
    channelOverride?: ChannelInterface,
  ) {
    const channel = credentials.channel(address);
    this.client = new ServerReflectionClient(address, channel, {
      ...leaderChannelOptions(),
      ...(channelOverride !== undefined && { channelOverride }),
    });
  }

  /** Returns the full names of the services. */
  async serviceNames(): Promise<string[]> {
    const answer = await this.ask({ $case: 'listServices', value: '' });
    if (answer?.$case !== 'listServicesResponse') return [];
    return answer.value.service.map(({ name }) => name);
  }

  /** Returns null if the process does not describe the service. */
  async service(name: string): Promise<DescService | null> {
    const answer = await this.ask({ $case: 'fileContainingSymbol', value: name });
    if (answer?.$case !== 'fileDescriptorResponse') return null;
    // The answer has all imported files, too. The first file declares the service.
    const files = answer.value.fileDescriptorProto.map((bytes) => {
      return fromBinary(FileDescriptorProtoSchema, bytes);
    });
    const [first] = files;
    if (first === undefined) return null;
    const registry = createFileRegistry(first, (path) => files.find((file) => file.name === path));
    return registry.getService(name) ?? null;
  }

  /**
   * Calls any method. All four kinds of methods look alike on the wire, so this one form serves
   * them. Only a unary call has a deadline.
   */
  async *call(
    { parent, name, input, output, methodKind }: DescMethod,
    requests: AsyncIterable<Message> | Iterable<Message>,
    interrupted: AbortSignal,
  ): AsyncGenerator<Message> {
    const delivery = new Delivery(methodKind === 'unary' ? Date.now() + this.timeoutMs : Infinity);
    const stream = this.client.makeBidiStreamRequest(
      `/${parent.typeName}/${name}`,
      (message: Message) => Buffer.from(toBinary(input, message)),
      (bytes: Buffer): Message => fromBinary(output, bytes),
      new Metadata(),
      delivery.options,
    );
    const cancel = (): void => stream.cancel();
    interrupted.addEventListener('abort', cancel);
    let fault: Error | null = null;
    const send = async (): Promise<void> => {
      for await (const request of requests) {
        if (stream.write(request)) continue;
        await new Promise((resolve) => stream.once('drain', resolve));
      }
      stream.end();
    };
    send().catch((error: Error) => {
      fault = error;
      cancel();
    });
    try {
      for await (const message of stream) yield message as Message;
    } catch (error) {
      const failure = error as ServiceError;
      throw fault ?? failureOfCall(failure, this.address, delivery.mayHaveEffect(failure));
    } finally {
      interrupted.removeEventListener('abort', cancel);
      cancel();
    }
  }

  close(): void {
    this.client.close();
  }

  /** Returns null if the process does not know what is asked for. */
  private ask(question: Question): Promise<Answer | null> {
    return new Promise((resolve, reject) => {
      const deadline = Date.now() + this.timeoutMs;
      const stream = this.client.serverReflectionInfo(new Metadata(), { deadline });
      stream.on('data', ({ messageResponse }: ServerReflectionResponse) => {
        stream.end();
        resolve(messageResponse ?? null);
      });
      stream.on('error', (error: ServiceError) => {
        // No reflection changes anything, so a late answer is no unknown outcome.
        reject(failureOfCall(error, this.address, false));
      });
      stream.write({ host: '', messageRequest: question });
    });
  }
}
