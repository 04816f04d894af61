import {
  type DescField,
  type DescMessage,
  fromJson,
  fromJsonString,
  type JsonValue,
  ScalarType,
  toJson,
} from '@bufbuild/protobuf';

import { CommandError } from '../exit-code.js';
import { UNDECODED } from '../options.js';

/** A field of a request. Fields of messages inside it follow it, as `writes[].key`. */
export interface FieldRow {
  readonly field: string;
  /** JSON that is accepted. */
  readonly takes: string;
}

/** Lists the fields of a message. `outer`: the types around it, because types may be recursive. */
export function fieldRows(
  type: DescMessage,
  path = '',
  outer: readonly DescMessage[] = [],
): FieldRow[] {
  const types = [...outer, type];
  return type.fields.flatMap((field) => {
    const name = `${path}${field.name}`;
    const { message } = field;
    const row = { field: name, takes: acceptedBy(field) };
    if (message === undefined || types.includes(message)) return [row];
    const below = { list: '[].', map: '{}.', message: '.' }[field.fieldKind as 'list'];
    return [row, ...fieldRows(message, `${name}${below}`, types)];
  });
}

/**
 * Checks a request in the JSON mapping of protobuf, and returns it in the form of proto-loader,
 * which would drop or convert wrong values silently. Throws a usage error that names the field.
 */
export function requestFrom(type: DescMessage, text: string): object {
  if (text.includes(UNDECODED)) {
    throw CommandError.usage('the request is not UTF-8', 'write bytes as base64 text');
  }
  let json: JsonValue;
  let rounded: string | null = null;
  try {
    json = JSON.parse(text, (key, value: unknown) => {
      if (Number.isInteger(value) && !Number.isSafeInteger(value)) rounded ??= key;
      return value;
    }) as JsonValue;
  } catch (error) {
    // The other parts of the message quote the request, which may hold values.
    const [, position] = /at position (\d+)/.exec((error as Error).message) ?? [];
    const place = position === undefined ? '' : ` at character ${Number(position) + 1}`;
    const hint = `write an object such as '{"key": "YQ=="}'`;
    throw CommandError.usage(`the request is not JSON${place}`, hint);
  }
  if (rounded !== null) {
    throw CommandError.usage(`${rounded} is too large for a JSON number`, 'write it as text');
  }
  try {
    return toJson(type, fromJsonString(type, text), { useProtoFieldName: true }) as object;
  } catch (error) {
    const [what, hint] = problemIn(type, json, '') ?? [
      `the request is not a ${type.name}: ${String(error).replace(/^.* from JSON: /, '')}`,
      'add --describe to see its fields',
    ];
    throw CommandError.usage(what, hint);
  }
}

type Problem = readonly [what: string, hint: string];

/**
 * Returns what the library objects to, with the path of the field. Its own errors quote values and
 * do not say what is accepted. Null: each field by itself is correct.
 */
function problemIn(type: DescMessage, json: JsonValue, path: string): Problem | null {
  const names = type.fields.map(({ name }) => name).join(', ');
  const accepted = names === '' ? 'this message has no fields' : `accepted: ${names}`;
  if (!isObject(json)) return [`${path === '' ? 'the request' : path} is not an object`, accepted];
  for (const [key, value] of Object.entries(json)) {
    const place = path === '' ? key : `${path}.${key}`;
    const field = type.fields.find(({ name, jsonName }) => key === name || key === jsonName);
    if (field === undefined) return [`there is no field ${place}`, accepted];
    if (fits(type, { [key]: value })) continue;
    const { message } = field;
    const inner = message === undefined ? [] : itemsOf(field, value, place);
    for (const [itemPlace, item] of inner) {
      const problem = message === undefined ? null : problemIn(message, item, itemPlace);
      if (problem !== null) return problem;
    }
    return [`${place} has an invalid value`, `accepted: ${acceptedBy(field)}`];
  }
  return null;
}

function fits(type: DescMessage, json: JsonValue): boolean {
  try {
    fromJson(type, json);
    return true;
  } catch {
    return false;
  }
}

/** Returns the messages in the value of a field, with their paths. */
function itemsOf(field: DescField, value: JsonValue, place: string): [string, JsonValue][] {
  if (field.fieldKind === 'list') {
    const items = Array.isArray(value) ? value : [];
    return items.map((item, index) => [`${place}[${index}]`, item]);
  }
  if (field.fieldKind !== 'map') return [[place, value]];
  return Object.entries(isObject(value) ? value : {}).map(([key, item]) => [
    `${place}.${key}`,
    item,
  ]);
}

function isObject(json: JsonValue): json is Record<string, JsonValue> {
  return typeof json === 'object' && json !== null && !Array.isArray(json);
}

function acceptedBy(field: DescField): string {
  const { message, enum: choice, scalar } = field;
  const one =
    message === undefined
      ? (choice?.values.map(({ name }) => name).join(', ') ?? scalarText(scalar))
      : `object (${message.name})`;
  if (field.fieldKind === 'list') return `list of ${one}`;
  return field.fieldKind === 'map' ? `object with values of ${one}` : one;
}

function scalarText(scalar: ScalarType | undefined): string {
  const name = ScalarType[scalar ?? ScalarType.STRING].toLowerCase();
  if (name === 'bytes') return 'bytes as base64 text';
  if (name === 'bool') return 'true or false';
  if (name === 'string') return 'text';
  return name.endsWith('64') ? `${name} as text, such as "7"` : name;
}
