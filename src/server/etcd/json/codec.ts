// Loaded with the first request to the JSON gateway.
import { Buffer } from 'node:buffer';

import {
  createFileRegistry,
  type DescField,
  type DescMessage,
  fromBinary,
  ScalarType,
  toJsonString,
} from '@bufbuild/protobuf';
import { BinaryReader, BinaryWriter } from '@bufbuild/protobuf/wire';
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt';

import { fileDescriptorSetBase64 } from '../../../wire/gen/etcd/descriptors.js';
import { JsonReader } from './reader.js';

/** A larger message is converted field by field. */
const PIECE_BYTES = 16 * 1024;

const registry = createFileRegistry(
  fromBinary(FileDescriptorSetSchema, Buffer.from(fileDescriptorSetBase64, 'base64')),
);
const INTEGERS: ReadonlySet<string> = new Set(
  Array.from(registry)
    .flatMap((type) => (type.kind === 'message' ? type.fields : []))
    .filter(({ scalar }) => scalar === ScalarType.INT64 || scalar === ScalarType.UINT64)
    .flatMap(({ name, jsonName }) => [name, jsonName]),
);

/** Converts the messages of one call between JSON and protobuf. */
export interface JsonCodec {
  /** True if the answer is a stream. */
  readonly isStreamed: boolean;
  newReader(): JsonReader;
  /** Yields the text of an answer in pieces, each of which takes little time. */
  textOf(message: Uint8Array): Generator<string, void>;
}

/** `path`: that of a gRPC method of etcd. */
export function codecOf(path: string): JsonCodec {
  const [, service = '', name] = path.split('/');
  const method = registry.getService(service)!.methods.find((one) => one.name === name)!;
  const isStreamed = method.methodKind !== 'unary';
  return {
    isStreamed,
    newReader: () => new JsonReader(method.input, method.methodKind === 'bidi_streaming', INTEGERS),
    *textOf(message) {
      if (isStreamed) yield '{"result":';
      yield* piecesOf(method.output, message);
      if (isStreamed) yield '}\n';
    },
  };
}

function wholeText(schema: DescMessage, bytes: Uint8Array): string {
  return toJsonString(schema, fromBinary(schema, bytes), { useProtoFieldName: true });
}

/**
 * Converts the messages and byte strings in a large message one at a time, and then its other
 * fields. Relies on our encoder, which writes the elements of a list next to each other.
 */
function* piecesOf(schema: DescMessage, bytes: Uint8Array): Generator<string, void> {
  if (bytes.length <= PIECE_BYTES) {
    yield wholeText(schema, bytes);
    return;
  }
  const others = new BinaryWriter();
  let last: DescField | undefined;
  const close = (): string => (last?.fieldKind === 'list' ? ']' : '');
  const open = (): string => (last === undefined ? '{' : `${close()},`);
  for (const reader = new BinaryReader(bytes); reader.pos < reader.len;) {
    const [number, type] = reader.tag();
    const field = schema.fields.find((one) => one.number === number)!;
    if (field.message === undefined && field.scalar !== ScalarType.BYTES) {
      others.tag(number, type).raw(reader.skip(type));
      continue;
    }
    const bracket = field.fieldKind === 'list' ? '[' : '';
    yield field === last ? ',' : `${open()}"${field.name}":${bracket}`;
    last = field;
    const inner = reader.bytes();
    if (field.message !== undefined) yield* piecesOf(field.message, inner);
    else yield `"${Buffer.from(inner.buffer, inner.byteOffset, inner.length).toString('base64')}"`;
  }
  const rest = wholeText(schema, others.finish()).slice(1);
  yield rest === '}' && last !== undefined ? `${close()}}` : open() + rest;
}
