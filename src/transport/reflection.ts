import { createFileRegistry, type FileRegistry, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type FileDescriptorProto,
  FileDescriptorProtoSchema,
  FileDescriptorSetSchema,
} from '@bufbuild/protobuf/wkt';

import { fileDescriptorSetBase64 } from '../wire/gen/descriptors.js';
import {
  type ServerReflectionRequest as Request,
  type ServerReflectionResponse as Response,
  ServerReflectionService,
} from '../wire/gen/grpc/reflection/v1/reflection.js';
import type { ServiceHost } from './methods.js';
import { STATUS } from './grpc/call-error.js';
import type { ServerStream } from './grpc/handlers.js';

type Answer = NonNullable<Response['messageResponse']>;

const V1_ALPHA = '/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo';

/** Decoded at the first call, because that would take a tenth of a start. */
let descriptors: FileRegistry | undefined;

/** Server reflection (v1 and v1alpha) from the descriptors that the code was generated from. */
export function addReflection(server: ServiceHost, services: readonly string[]): void {
  const handler = (call: ServerStream<Request, Response>): void => {
    const registry = (descriptors ??= createFileRegistry(
      fromBinary(FileDescriptorSetSchema, Buffer.from(fileDescriptorSetBase64, 'base64')),
    ));
    call.on('data', (request: Request) => {
      const response = {
        validHost: request.host,
        originalRequest: request,
        messageResponse: answer(request, registry, services),
      };
      // One at a time, because an answer takes much more work and memory than a request.
      call.pause();
      call.write(response, () => call.resume());
    });
    call.on('end', () => call.end());
    call.on('error', () => undefined);
  };
  const { serverReflectionInfo } = ServerReflectionService;
  server.addService(ServerReflectionService, { serverReflectionInfo: handler });
  const alpha = { serverReflectionInfo: { ...serverReflectionInfo, path: V1_ALPHA } };
  server.addService(alpha, { serverReflectionInfo: handler });
}

function answer(request: Request, registry: FileRegistry, services: readonly string[]): Answer {
  const ask = request.messageRequest;
  switch (ask?.$case) {
    case 'listServices':
      return {
        $case: 'listServicesResponse',
        value: { service: services.map((name) => ({ name })) },
      };
    case 'fileByFilename':
      return fileAnswer(registry, ask.value.replace(/\.proto$/, ''), ask.value);
    case 'fileContainingSymbol':
      return fileAnswer(registry, fileOf(registry, ask.value), ask.value);
    default:
      return failure(
        STATUS.UNIMPLEMENTED,
        'reflection supports only requests for files and services',
      );
  }
}

/** Returns the name, without extension, of the file that declares a symbol. */
function fileOf(registry: FileRegistry, symbol: string): string | undefined {
  const found = registry.get(symbol) ?? registry.get(symbol.replace(/[./][^./]+$/, ''));
  return found?.file.name;
}

const encodings = new WeakMap<FileDescriptorProto, Uint8Array>();

function encoded(file: FileDescriptorProto): Uint8Array {
  return encodings.getOrInsertComputed(file, () => toBinary(FileDescriptorProtoSchema, file));
}

/** Returns the file and everything it imports, because some clients send only one request. */
function fileAnswer(registry: FileRegistry, name: string | undefined, asked: string): Answer {
  const files = new Map<string, Uint8Array>();
  const add = (file: string): void => {
    const found = registry.getFile(`${file}.proto`);
    if (found === undefined || files.has(file)) return;
    files.set(file, encoded(found.proto));
    for (const { name: dependency } of found.dependencies) add(dependency);
  };
  if (name !== undefined) add(name);
  if (files.size === 0) return failure(STATUS.NOT_FOUND, `gRPC reflection does not know ${asked}`);
  const fileDescriptorProto = Array.from(files.values(), (bytes) => Buffer.from(bytes));
  return { $case: 'fileDescriptorResponse', value: { fileDescriptorProto } };
}

function failure(errorCode: number, errorMessage: string): Answer {
  return { $case: 'errorResponse', value: { errorCode, errorMessage } };
}
