import type { Buffer } from 'node:buffer';

import { Code } from '../core/common/codes.js';
import { WireError } from './binary.js';
import { ENUMS, FIELDS } from './gen/fields.js';
import { ProtobufReader } from './protobuf-reader.js';
import type { Many, FieldRange, Size } from './range-kinds.js';
import { RANGES, type RequestMessage } from './ranges.js';

/**
 * Enforces the ranges of `ranges.ts` on an encoded message before it is decoded, because a few
 * kilobytes can encode millions of elements. A message that passes can be decoded.
 */

/** Most elements of one message and its nested messages, which are decoded all at once. */
const MOST_ELEMENTS = 2 ** 19;
/** 16 numbers count as one element, because a number needs no object of its own. */
const NUMBERS = 16;
/** A single field may be repeated, and later versions may add fields, up to these limits. */
const REPEATED = 4;
const OTHERS = 64;

/** A field of a request is out of its range. Nothing of the request was carried out. */
export class OutOfRange extends WireError {
  constructor(
    /** Message and field, as in `proto/`. */
    readonly field: string,
    /** The violation, such as "is 7" or "has 7 bytes". */
    is: string,
    accepted: string,
    readonly code: Code = Code.Invalid,
  ) {
    super(`${field} ${is}; accepted: ${accepted}`);
  }
}

/** Returns the name of a field as in `proto/` and in refusals. */
export function fieldName(message: string, field: string): string {
  return `${message}.${field.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)}`;
}

/** Describes a range for refusals and for `docs/internals/ranges.md`. */
export function described(range: FieldRange, type: string): string {
  switch (range.kind) {
    case 'whole':
    case 'real':
      return `${numeral(range.least)} to ${numeral(range.most)}`;
    case 'signed':
      return `-(${numeral(range.most)}) to ${numeral(range.most)}`;
    case 'size':
      return describedSize(range);
    case 'choice':
      return `${range.isOptional ? 0 : 1} to ${Math.max(...numbersOf(type))}`;
    case 'many':
      return `at most ${numeral(range.most)}`;
  }
}

function describedSize({ least, most, isOptional }: Size): string {
  const or = isOptional ? ', or none' : '';
  if (least === most) return `${inBytes(most)}${or}`;
  return least === 0 ? `at most ${inBytes(most)}` : `${least} to ${inBytes(most)}${or}`;
}

function inBytes(bytes: number): string {
  const mebibytes = bytes / 2 ** 20;
  return Number.isInteger(2 * mebibytes) ? `${mebibytes} MiB` : `${bytes} bytes`;
}

function numeral(value: number): string {
  return value === Number.MAX_SAFE_INTEGER ? '2^53 - 1' : String(value);
}

/** Wire types of protobuf. */
const Wire = { varint: 0, eight: 1, bytes: 2 } as const;
type Wire = (typeof Wire)[keyof typeof Wire];

interface Field {
  readonly name: string;
  readonly type: string;
  readonly wire: Wire;
  /** Null if any value is accepted. */
  readonly range: FieldRange | null;
  /** Shape of the field if it is a message. */
  readonly shape: Shape | null;
  /** One bit for each required field; 0 if the field is optional. */
  readonly bit: number;
}

/** The fields of a message and their ranges. */
interface Shape {
  readonly name: string;
  /** Fields by number. */
  readonly fields: readonly (Field | undefined)[];
  /** The bits of all required fields. */
  readonly needed: number;
}

const shapes = new Map<string, Shape>();

function shapeOf(name: RequestMessage): Shape {
  let shape = shapes.get(name);
  if (shape === undefined) {
    shape = makeShape(name);
    shapes.set(name, shape);
  }
  return shape;
}

function makeShape(name: RequestMessage): Shape {
  const fields: (Field | undefined)[] = [];
  const ranges: Readonly<Record<string, FieldRange>> = RANGES[name];
  let needed = 0;
  let places = 0;
  for (const [field, [number, type]] of Object.entries(FIELDS[name])) {
    const range = ranges[field] ?? null;
    const shape = type in FIELDS ? shapeOf(type as RequestMessage) : null;
    const bit = range !== null && isNeeded(range) ? 1 << places++ : 0;
    needed |= bit;
    const wire = shape !== null ? Wire.bytes : wireOf(type);
    fields[number] = { name: fieldName(name, field), type, wire, range, shape, bit };
  }
  return { name, fields, needed };
}

/** True if the range excludes 0 or an empty value, which is how an absent field is decoded. */
function isNeeded(range: FieldRange): boolean {
  if (range.kind === 'choice') return !range.isOptional;
  if (range.kind === 'many') return false;
  if (range.kind === 'signed') return false;
  return range.least > 0 && !(range.kind === 'size' && range.isOptional);
}

function wireOf(type: string): Wire {
  if (type === 'double') return Wire.eight;
  return type === 'string' || type === 'bytes' ? Wire.bytes : Wire.varint;
}

function numbersOf(type: string): readonly number[] {
  return ENUMS[type as keyof typeof ENUMS];
}

/** Throws OutOfRange, or WireError if the bytes are not protobuf. */
export function checkRanges(name: RequestMessage, bytes: Buffer): void {
  checkNext(name, new ProtobufReader(bytes));
}

/** Like `checkRanges`, for the message from `input.at` to `input.end`; `input.at` stays. */
export function checkNext(name: RequestMessage, input: ProtobufReader): void {
  const { at, end } = input;
  new Check(input).message(shapeOf(name));
  input.at = at;
  input.end = end;
}

class Check {
  private elements = 0;

  constructor(private readonly input: ProtobufReader) {}

  message(shape: Shape): void {
    const { input } = this;
    const { end } = input;
    let met = 0;
    let single = 0;
    let counts: number[] | null = null;
    while (input.at < end) {
      const tag = numberAt(input);
      const wire = tag & 7;
      const number = Math.floor(tag / 8);
      // The generated code would stop at 0, and take a larger number for that of another field.
      if (number === 0 || number > LAST_FIELD) {
        throw new WireError(`a protobuf field has the invalid number ${number}`);
      }
      const field = shape.fields[number];
      const range = field?.range ?? null;
      if (range?.kind === 'many' && field !== undefined) {
        counts ??= [];
        const count = (counts[number] ?? 0) + this.many(field, range, wire);
        counts[number] = count;
        if (count > range.most) throw tooMany(field, range, count);
        continue;
      }
      single += 1;
      if (single > REPEATED * shape.fields.length + OTHERS) {
        throw new WireError(`the protobuf message ${shape.name} repeats the same fields too often`);
      }
      if (field?.wire === wire) {
        this.value(field, range);
        met |= field.bit;
      } else {
        // A field of a later version, which the generated code ignores, too.
        input.skip(tag);
      }
    }
    if (input.at > end) throw new WireError('the protobuf message is truncated');
    if ((met & shape.needed) !== shape.needed) throw missing(shape, met);
  }

  /** Checks one element, or several in a packed field. Returns their number. */
  private many(field: Field, range: Many, wire: number): number {
    const { input } = this;
    const { end } = input;
    let count = 1;
    if (wire === field.wire) this.value(field, range.each);
    else if (wire === Wire.bytes && field.wire === Wire.varint) {
      input.end = input.lengthEnd();
      for (count = 0; input.at < input.end; count += 1) this.value(field, range.each);
      input.end = end;
    } else input.skip(wire);
    this.elements += field.wire === Wire.varint ? count / NUMBERS : count;
    if (this.elements > MOST_ELEMENTS)
      throw new WireError('the protobuf message has too many elements');
    return count;
  }

  private value(field: Field, range: FieldRange | null): void {
    const { input } = this;
    if (field.wire === Wire.varint) {
      const value = numberAt(input);
      if (range !== null && !accepts(range, field.type, value)) throw outside(field, range, value);
    } else if (field.wire === Wire.eight) {
      const { at } = input;
      input.skip(Wire.eight);
      const value = input.buffer.readDoubleLE(at);
      if (range !== null && !accepts(range, field.type, value)) throw outside(field, range, value);
    } else this.bytes(field, range);
  }

  private bytes({ name, type, shape }: Field, range: FieldRange | null): void {
    const { input } = this;
    const { end } = input;
    const next = input.lengthEnd();
    const length = next - input.at;
    if (range?.kind === 'size') {
      const { least, most, isOptional, code } = range;
      if (length > most || (length < least && !(length === 0 && isOptional))) {
        throw new OutOfRange(name, `has ${length} bytes`, described(range, type), code);
      }
    }
    if (shape !== null) {
      input.end = next;
      this.message(shape);
      input.end = end;
    }
    input.at = next;
  }
}

/** True if the value is in the range. NaN is in none. */
function accepts(range: FieldRange, type: string, value: number): boolean {
  if (range.kind === 'whole' || range.kind === 'real') {
    return value >= range.least && value <= range.most;
  }
  // Encoded as 0, -1, 1, -2, 2, …
  if (range.kind === 'signed') return value <= 2 * range.most;
  if (range.kind !== 'choice') return true;
  return value === 0 ? range.isOptional : numbersOf(type).includes(value);
}

function outside({ name, type }: Field, range: FieldRange, value: number): OutOfRange {
  if (range.kind === 'signed') {
    return new OutOfRange(name, 'is too large', described(range, type));
  }
  return new OutOfRange(name, `is ${value}`, described(range, type));
}

function tooMany({ name, type }: Field, range: Many, count: number): OutOfRange {
  return new OutOfRange(name, `has ${count} elements`, described(range, type), range.code);
}

function missing({ fields, needed }: Shape, met: number): OutOfRange {
  const field = fields.find((one) => one !== undefined && (one.bit & needed & ~met) !== 0);
  if (field?.range === undefined || field.range === null)
    throw new Error(
      'bug: a protobuf message was refused for a missing field, but has all required fields',
    );
  const is = field.wire === Wire.bytes ? 'is empty' : 'is 0';
  return new OutOfRange(field.name, is, described(field.range, field.type));
}

/** Reads a varint of any size; -1 stands for 2⁶⁴ - 1. */
function numberAt(input: ProtobufReader): number {
  const { buffer, end } = input;
  let value = buffer[input.at] ?? 0;
  if (value < 0x80 && input.at < end) {
    input.at += 1;
    return value;
  }
  value = 0;
  for (let factor = 1; factor <= LAST_FACTOR; factor *= 128) {
    if (input.at >= end) throw new WireError('the protobuf message is truncated');
    const byte = buffer[input.at++] ?? 0;
    value += (byte & 0x7f) * factor;
    if (byte < 0x80) return value;
  }
  throw new WireError('a protobuf varint has more than ten bytes');
}

const LAST_FACTOR = 128 ** 9;
/** The largest number of a field in protobuf. */
const LAST_FIELD = 2 ** 29 - 1;
