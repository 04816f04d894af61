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
import { BinaryWriter, WireType } from '@bufbuild/protobuf/wire';
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt';

import { PREFIX_BYTES } from '../../../transport/grpc/message-reader.js';
import { asBuffer } from '../../../wire/binary.js';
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

/** Bytes of gRPC messages, which may still be arriving. */
export interface ByteSource {
  /** Number of bytes that were taken. */
  readonly taken: number;
  /** Takes at most `most` bytes; none if the next ones have not arrived. */
  take(most: number): Uint8Array;
}

/** Yields pieces of text, each of which takes little time, and null while it waits for bytes. */
export type Pieces<Result = void> = Generator<string | null, Result>;

/** Converts the messages of one call between JSON and protobuf. */
export interface JsonCodec {
  /** True if the answer is a stream. */
  readonly isStreamed: boolean;
  newReader(): JsonReader;
  /** Converts the next message, which begins with its gRPC prefix. */
  textOf(source: ByteSource): Pieces;
}

/** `path`: that of a gRPC method of etcd. */
export function codecOf(path: string): JsonCodec {
  const [, service = '', name] = path.split('/');
  const method = registry.getService(service)!.methods.find((one) => one.name === name)!;
  const isStreamed = method.methodKind !== 'unary';
  return {
    isStreamed,
    newReader: () => new JsonReader(method.input, method.methodKind === 'bidi_streaming', INTEGERS),
    *textOf(source) {
      const length = asBuffer(yield* nextBytes(source, PREFIX_BYTES)).readUInt32BE(1);
      if (isStreamed) yield '{"result":';
      yield* piecesOf(method.output, source, length);
      if (isStreamed) yield '}\n';
    },
  };
}

function* nextBytes(source: ByteSource, length: number): Pieces<Uint8Array> {
  const parts: Uint8Array[] = [];
  for (let left = length; left > 0;) {
    const part = source.take(left);
    if (part.length === length) return part;
    left -= part.length;
    if (part.length === 0) yield null;
    else parts.push(part);
  }
  return Buffer.concat(parts);
}

/** Returns the bytes of a varint. */
function* varintOf(source: ByteSource): Pieces<number[]> {
  const bytes: number[] = [];
  do bytes.push((yield* nextBytes(source, 1))[0]!);
  while (bytes.at(-1)! >= 0x80);
  return bytes;
}

function* numberOf(source: ByteSource): Pieces<number> {
  return (yield* varintOf(source)).reduceRight((sum, byte) => sum * 0x80 + (byte & 0x7f), 0);
}

function wholeText(schema: DescMessage, bytes: Uint8Array): string {
  return toJsonString(schema, fromBinary(schema, bytes), { useProtoFieldName: true });
}

/**
 * Converts the messages and byte strings in a large message one at a time, and then its other
 * fields. Relies on our encoder, which writes the elements of a list next to each other.
 */
function* piecesOf(schema: DescMessage, source: ByteSource, length: number): Pieces {
  if (length <= PIECE_BYTES) {
    yield wholeText(schema, yield* nextBytes(source, length));
    return;
  }
  const others = new BinaryWriter();
  let last: DescField | undefined;
  const close = (): string => (last?.fieldKind === 'list' ? ']' : '');
  const open = (): string => (last === undefined ? '{' : `${close()},`);
  for (const end = source.taken + length; source.taken < end;) {
    const tag = yield* numberOf(source);
    const [number, type] = [tag >>> 3, tag & 7];
    // etcd's messages have no numbers of a fixed size.
    if (type === WireType.Varint) {
      others.uint32(tag).raw(Uint8Array.from(yield* varintOf(source)));
      continue;
    }
    const size = yield* numberOf(source);
    const field = schema.fields.find((one) => one.number === number);
    if (field === undefined) {
      // Padding of a list that has shrunk.
      yield* nextBytes(source, size);
      yield '';
      continue;
    }
    if (field.message === undefined && field.scalar !== ScalarType.BYTES) {
      others.uint32(tag).bytes(yield* nextBytes(source, size));
      continue;
    }
    const bracket = field.fieldKind === 'list' ? '[' : '';
    yield field === last ? ',' : `${open()}"${field.name}":${bracket}`;
    last = field;
    if (field.message !== undefined) yield* piecesOf(field.message, source, size);
    else yield `"${asBuffer(yield* nextBytes(source, size)).toString('base64')}"`;
  }
  const rest = wholeText(schema, others.finish()).slice(1);
  yield rest === '}' && last !== undefined ? `${close()}}` : open() + rest;
}
