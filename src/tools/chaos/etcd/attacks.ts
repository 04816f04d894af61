// Requests for every method of etcd's API, drawn field by field from its descriptors.
import { Buffer } from 'node:buffer';

import {
  createFileRegistry,
  type DescField,
  type DescMessage,
  type DescMethod,
  fromBinary,
  ScalarType,
  toJsonString,
} from '@bufbuild/protobuf';
import { BinaryWriter, WireType } from '@bufbuild/protobuf/wire';
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt';

import { LIMITS } from '../../../core/common/limits.js';
import { ROUTES } from '../../../server/etcd/json/routes.js';
import { fileDescriptorSetBase64 } from '../../../wire/gen/etcd/descriptors.js';
import type { Prng } from '../../checkers/prng.js';

export interface AttackedMethod {
  readonly path: string;
  /** Its path in the JSON gateway; '' if it has none. */
  readonly route: string;
  readonly input: DescMessage;
  readonly takesStream: boolean;
}

const routes = new Map(Array.from(ROUTES, ([route, path]) => [path, `/v3/${route}`]));
export const METHODS = methodsOf(fileDescriptorSetBase64);
/** The methods that do most of the work are drawn more often. */
const BUSY = METHODS.filter(({ path }) => !/Auth|Cluster|Maintenance/.test(path));

/** Small numbers name leases and revisions that exist. */
const NUMBERS = [0n, 1n, 1n, 2n, 3n, 5n, 100n, 9_000_000_000n];
const EXTREMES = [31n, 32n, 53n, 63n].flatMap((bits) => [
  2n ** bits - 1n,
  2n ** bits,
  -(2n ** bits),
]);
const KEYS = ['', '\0', 'a', 'a', 'a/1', 'a0', 'b', 'z', '\xff', '\xff\xff'];
const LENGTHS = [-1, 0, 1, 5, 60_000].map((more) => LIMITS.keyBytes + more);
const DEPTH = 4;

/** Returns the methods of all services in a generated set of descriptors. */
export function methodsOf(base64: string): AttackedMethod[] {
  const set = fromBinary(FileDescriptorSetSchema, Buffer.from(base64, 'base64'));
  return Array.from(createFileRegistry(set))
    .flatMap((type) => (type.kind === 'service' ? type.methods : []))
    .map(attacked);
}

function attacked({ parent, name, input, methodKind }: DescMethod): AttackedMethod {
  const path = `/${parent.typeName}/${name}`;
  return {
    path,
    route: routes.get(path) ?? '',
    input,
    takesStream: methodKind === 'bidi_streaming',
  };
}

export function randomMethod(random: Prng): AttackedMethod {
  return random.pick(random.chance(0.7) ? BUSY : METHODS);
}

/** Returns a valid message in which each field is absent, usual or extreme. */
export function randomRequest(random: Prng, { fields }: DescMessage, depth = 0): Buffer {
  const writer = new BinaryWriter();
  for (const field of fields) {
    const isList = field.fieldKind === 'list';
    const chance = field.name === 'key' ? 0.95 : field.oneof ? 0.5 : 0.35;
    const times = isList ? random.pick([0, 1, 1, 2, 3]) : Number(random.chance(chance));
    for (let left = times; left > 0; left -= 1) write(random, writer, field, depth);
  }
  return Buffer.from(writer.finish());
}

/** Returns such a message as JSON. */
export function randomRequestText(random: Prng, schema: DescMessage): string {
  return toJsonString(schema, fromBinary(schema, randomRequest(random, schema)));
}

function write(random: Prng, writer: BinaryWriter, field: DescField, depth: number): void {
  const { message, scalar, number } = field;
  if (message !== undefined) {
    if (depth >= DEPTH) return;
    writer.tag(number, WireType.LengthDelimited).bytes(randomRequest(random, message, depth + 1));
  } else if (scalar === ScalarType.BYTES || scalar === ScalarType.STRING) {
    const key = random.pick(KEYS);
    const text = random.chance(0.05)
      ? key.padEnd(random.pick(LENGTHS), random.pick(['\0', 'x']))
      : key;
    const bytes = Buffer.from(text, scalar === ScalarType.BYTES ? 'latin1' : 'utf8');
    writer.tag(number, WireType.LengthDelimited).bytes(bytes);
  } else {
    const value = random.chance(0.15) ? random.pick([-1n, ...EXTREMES]) : random.pick(NUMBERS);
    writer.tag(number, WireType.Varint).uint64(BigInt.asUintN(64, value));
  }
}
