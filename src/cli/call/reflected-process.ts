import { Readable } from 'node:stream';

import {
  create,
  createFileRegistry,
  type DescMessage,
  type DescMethod,
  type DescService,
  fromBinary,
  toBinary,
} from '@bufbuild/protobuf';
import { FileDescriptorProtoSchema, FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt';
import { loadFileDescriptorSetFromBuffer, type ServiceDefinition } from '@grpc/proto-loader';

import { keepingAlive } from '../../runtime/clock.js';
import { LeaderFinder } from '../../transport/discovery/leader-finder.js';
import { CallError } from '../../transport/grpc/call-error.js';
import { GrpcJsChannel } from '../../transport/grpc/grpc-js-channel.js';
import type { Credentials } from '../../transport/security/credentials.js';
import {
  type ServerReflectionRequest,
  type ServerReflectionResponse,
  ServerReflectionService,
} from '../../wire/gen/grpc/reflection/v1/reflection.js';
import { failureOfCall } from './call-failure.js';

type Question = NonNullable<ServerReflectionRequest['messageRequest']>;
type Answer = NonNullable<ServerReflectionResponse['messageResponse']>;

/** proto-loader then returns scalars as in the JSON mapping of protobuf. */
const AS_JSON = {
  keepCase: true,
  longs: String,
  enums: String,
  bytes: String,
  defaults: true,
  json: true,
};

type Fields = Record<string, unknown>;

/** A process whose services are read from it by gRPC server reflection, not from generated code. */
export class ReflectedProcess {
  /** The descriptors that the process has sent, by service. */
  private readonly descriptors = new Map<string, Buffer>();

  constructor(
    readonly address: string,
    credentials: Credentials,
    private readonly timeoutMs: number,
    /** An open connection to use, because a new one may lead to another process. */
    private readonly channel = new GrpcJsChannel(address, { credentials }),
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
    const set = create(FileDescriptorSetSchema, { file: files });
    this.descriptors.set(name, Buffer.from(toBinary(FileDescriptorSetSchema, set)));
    const registry = createFileRegistry(first, (path) => files.find((file) => file.name === path));
    return registry.getService(name) ?? null;
  }

  /**
   * Calls a method of a service that `service` has returned. Requests and answers are JSON objects.
   * Only a unary call has a deadline.
   */
  async *call(
    { parent: { typeName }, name, output, methodKind }: DescMethod,
    requests: AsyncIterable<object> | Iterable<object>,
    interrupted: AbortSignal,
  ): AsyncGenerator<Fields> {
    const definitions = loadFileDescriptorSetFromBuffer(this.descriptors.get(typeName)!, AS_JSON);
    const method = (definitions[typeName] as ServiceDefinition)[name]!;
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
        await new Promise<void>((resolve) => call.write(request, resolve));
      }
      call.end();
    };
    send().catch((error: Error) => {
      failure = error;
      cancel();
    });
    try {
      for await (const message of answers) yield jsonOf(output, message as Fields);
      if (failure !== null) throw failure;
    } finally {
      interrupted.removeEventListener('abort', cancel);
      cancel();
    }
  }

  close(): void {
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

/** proto-loader returns null for a message that is not set, and a map as a list of entries. */
function jsonOf(type: DescMessage, message: Fields): Fields {
  const json: Fields = {};
  for (const { name, fieldKind, message: inner } of type.fields) {
    const found = message[name] ?? null;
    if (found === null) continue;
    const one = (value: unknown): unknown =>
      inner ? jsonOf(inner, (value ?? {}) as Fields) : value;
    if (fieldKind === 'map') {
      json[name] = Object.fromEntries(
        (found as Fields[]).map(({ key, value }) => [key, one(value)]),
      );
    } else json[name] = fieldKind === 'list' ? (found as unknown[]).map(one) : one(found);
  }
  return json;
}

/** The connection to the active view leader, and its address as the user gave it. */
export interface ActiveLeader {
  readonly address: string;
  readonly channel: GrpcJsChannel;
}

/** Finds the active one of several view leaders. Close it after the last call. */
export class LeaderSearch {
  private readonly finder: LeaderFinder;

  constructor(addresses: readonly string[], credentials: Credentials) {
    this.finder = new LeaderFinder({
      addresses,
      credentials,
      Channel: GrpcJsChannel,
      pingMs: 1000,
      clusterId: () => '',
      followsHints: true,
      checkMs: 1000,
    });
  }

  /** Returns null if there are no standbys, or if none is active within `timeoutMs`. */
  async find(timeoutMs: number): Promise<ActiveLeader | null> {
    const { finder } = this;
    await keepingAlive(finder.find('any', timeoutMs / 2));
    const address = finder.isShared ? await keepingAlive(finder.find('active', timeoutMs)) : null;
    if (address === null) return null;
    return { address: finder.nameOf(address), channel: finder.channelTo(address) as GrpcJsChannel };
  }

  close(): void {
    this.finder.close();
  }
}
