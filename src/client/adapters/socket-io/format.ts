// The stored form of messages and sessions: one line of JSON, `[value, ...attachments]`. Binary
// data and dates are attached with their paths, so no payload can be mistaken for one of them.
import { types } from 'node:util';

type Path = (string | number)[];

/** Binary data in base64, or a date in ms since 1970. */
type Attachment = readonly [path: Path, content: string | number];

/** Calls `toJSON` as JSON does. Throws if the value has a cycle or a bigint. */
export function encode(value: object): string {
  const attachments: Attachment[] = [];
  const rest = detach(value, [], attachments);
  return JSON.stringify([rest, ...attachments]);
}

/** Binary data of any type comes back as a Buffer. */
export function decode<T>(line: string): T {
  const [value, ...attachments] = JSON.parse(line) as [T, ...Attachment[]];
  for (const [path, content] of attachments) {
    const last = path.pop()!;
    let holder = value as Record<string, unknown>;
    for (const key of path) holder = holder[key] as typeof holder;
    holder[last] = typeof content === 'string' ? Buffer.from(content, 'base64') : new Date(content);
  }
  return value;
}

/** Returns the value with null in place of each attachment. Copies only the parts that change. */
function detach(given: unknown, path: Path, attachments: Attachment[], isJson = false): unknown {
  if (typeof given !== 'object' || given === null) return given;
  const content = contentOf(given);
  if (content !== null) {
    attachments.push([[...path], content]);
    return null;
  }
  const value = given as Record<string, unknown>;
  if (!isJson && typeof value['toJSON'] === 'function') {
    return detach(value['toJSON'](), path, attachments, true);
  }
  let copy = value;
  for (const key of Array.isArray(given) ? given.keys() : Object.keys(given)) {
    const field = value[key];
    if (typeof field !== 'object') continue;
    path.push(key);
    const rest = detach(field, path, attachments);
    path.pop();
    if (rest === field) continue;
    if (copy === value) copy = (Array.isArray(given) ? [...given] : { ...given }) as typeof value;
    copy[key] = rest;
  }
  return copy;
}

function contentOf(value: object): Attachment[1] | null {
  if (ArrayBuffer.isView(value)) {
    return Buffer.from(value.buffer, value.byteOffset, value.byteLength).toString('base64');
  }
  if (types.isArrayBuffer(value)) return Buffer.from(value).toString('base64');
  return types.isDate(value) && !Number.isNaN(value.getTime()) ? value.getTime() : null;
}
