import { Readable } from 'node:stream';

import {
  createFileRegistry,
  type DescMethod,
  type DescService,
  fromBinary,
  type Message,
  toBinary,
} from '@bufbuild/protobuf';
import { FileDescriptorProtoSchema } from '@bufbuild/protobuf/wkt';

import { clock, keepAlive } from '../../runtime/clock.js';
import { CallError } from '../../transport/grpc/call-error.js';
import { Channel } from '../../transport/grpc/channel.js';
import type { Credentials } from '../../transport/security/credentials.js';
import {
  type ServerReflectionRequest,
  type ServerReflectionResponse,
  ServerReflectionService,
} from '../../wire/gen/grpc/reflection/v1/reflection.js';
import { failureOfCall } from './call-failure.js';

type Question = NonNullable<ServerReflectionRequest['messageRequest']>;
type Answer = NonNullable<ServerReflectionResponse['messageResponse']>;

/** A process whose services are read from it by gRPC server reflection, not from generated code. */
export class ReflectedProcess {
  private readonly keepAlive = keepAlive();

  constructor(
    readonly address: string,
    credentials: Credentials,
    private readonly timeoutMs: number,
    /** An open connection to use, because a new one may lead to another process. */
    private readonly channel = new Channel(address, { credentials }),
  ) {}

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
    const method = {
      path: `/${parent.typeName}/${name}`,
      requestSerialize: (message: Message) => Buffer.from(toBinary(input, message)),
      responseDeserialize: (bytes: Buffer): Message => fromBinary(output, bytes),
    };
    const answers = new Readable({ objectMode: true, read: () => call.setPaused(false) });
    let failure: Error | null = null;
    const call = this.channel.stream(
      method,
      methodKind === 'unary' ? { timeoutMs: this.timeoutMs } : {},
      {
        onMessage: (message): void => call.setPaused(!answers.push(message)),
        onEnd: (error) => {
          if (error !== null) failure ??= failureOfCall(error, this.address, error.mayHaveEffect);
          answers.push(null);
        },
      },
    );
    const cancel = (): void => call.cancel();
    interrupted.addEventListener('abort', cancel);
    const send = async (): Promise<void> => {
      for await (const request of requests) {
        await new Promise((resolve) => call.write(request, resolve));
      }
      call.end();
    };
    send().catch((error: Error) => {
      failure = error;
      cancel();
    });
    try {
      for await (const message of answers) yield message as Message;
      if (failure !== null) throw failure;
    } finally {
      interrupted.removeEventListener('abort', cancel);
      cancel();
    }
  }

  close(): void {
    clock.clear(this.keepAlive);
    this.channel.close();
  }

  /** Returns null if the process does not know what is asked for. */
  private ask(question: Question): Promise<Answer | null> {
    return new Promise((resolve, reject) => {
      const { serverReflectionInfo: method } = ServerReflectionService;
      const request = { host: '', messageRequest: question };
      this.channel.unary(method, request, { timeoutMs: this.timeoutMs }, (outcome) => {
        // No reflection changes anything, so a late answer is no unknown outcome.
        if (outcome instanceof CallError) reject(failureOfCall(outcome, this.address, false));
        else resolve(outcome.messageResponse ?? null);
      });
    });
  }
}
