// The HTTP side of a call: which requests are accepted, their bodies, and the answers.
import type { IncomingMessage, ServerResponse } from 'node:http';

import { Code } from '../core/common/codes.js';
import { KvsError } from '../runtime/kvs-error.js';
import { isForeignHost } from '../transport/security/host-header.js';
import type { CallRefusal } from './protocol.js';

/** The largest value, also if JSON escapes each of its characters, and its key. */
export const BODY_BYTES = 4 * 1024 * 1024;

/** The page runs only its own script, cannot turn text into HTML, and cannot be framed. */
const POLICY = [
  "default-src 'none'",
  ...['script', 'style', 'img', 'connect'].map((kind) => `${kind}-src 'self'`),
  ...['base-uri', 'form-action', 'frame-ancestors', 'trusted-types'].map((one) => `${one} 'none'`),
  "require-trusted-types-for 'script'",
].join('; ');

const HEADERS = {
  'cache-control': 'no-store',
  'content-security-policy': POLICY,
  'cross-origin-resource-policy': 'same-origin',
  'referrer-policy': 'same-origin',
  'x-content-type-options': 'nosniff',
};

/** HTTP status by code. Other refusals get 409. */
const STATUSES: Readonly<Record<string, number>> = {
  INVALID: 400,
  UNAUTHENTICATED: 401,
  NOT_ALLOWED: 403,
  NOT_FOUND: 404,
  TOO_LARGE: 413,
  OVERLOADED: 429,
  INTERNAL: 500,
  UNAVAILABLE: 503,
  OUTCOME_UNKNOWN: 504,
};

/** Sends the head of an answer. */
export function begin(response: ServerResponse, status: number, type: string): ServerResponse {
  return response.writeHead(status, { ...HEADERS, 'content-type': `${type}; charset=utf-8` });
}

export function sendJson(response: ServerResponse, body: unknown, status = 200): void {
  const text = JSON.stringify(body);
  begin(response, status, 'application/json').end(text);
}

export function sendRefusal(response: ServerResponse, { code, message, hint }: CallRefusal): void {
  if (response.headersSent) {
    response.end(`${JSON.stringify({ type: 'failed', code, message, hint })}\n`);
  } else sendJson(response, { code, message, hint }, STATUSES[code] ?? 409);
}

/** Throws if the request may come from DNS rebinding. `own`: the addresses of this process. */
export function checkHost({ headers }: IncomingMessage, own: readonly string[]): void {
  if (!isForeignHost(headers.host, own)) return;
  throw KvsError.ofCode(
    Code.NotAllowed,
    'without certificates, the console is served only under the names of its own addresses',
    'open it by its IP address or as localhost, or give the name to --http or --advertise',
  );
}

/**
 * Throws unless the request could come from the console's own page. A browser sends JSON to another
 * origin only after a preflight request, which is refused here, too.
 */
export function checkOrigin({ method, headers }: IncomingMessage): void {
  const { origin, host, 'sec-fetch-site': site = 'same-origin' } = headers;
  const isOwn = origin === undefined || origin.replace(/^https?:\/\//, '') === host;
  if (!isOwn || site !== 'same-origin') {
    const hint = 'open the console itself; a proxy must pass the Host header on unchanged';
    throw KvsError.ofCode(Code.NotAllowed, 'the request comes from another site', hint);
  }
  if (method !== 'POST' || headers['content-type'] !== 'application/json') {
    throw KvsError.ofCode(
      Code.Invalid,
      'a call to the console must be a POST with the type application/json',
    );
  }
}

/** Reads the body. Throws `TOO_LARGE` before more than `BODY_BYTES` are read. */
export async function readJson(request: IncomingMessage): Promise<unknown> {
  // Node.js reads no more than the announced length.
  const length = Number(request.headers['content-length']);
  if (Number.isNaN(length))
    throw KvsError.ofCode(Code.Invalid, 'a call to the console needs a Content-Length');
  if (length > BODY_BYTES) {
    const why = `the request has ${length} bytes; the limit is ${BODY_BYTES}`;
    throw KvsError.ofCode(Code.TooLarge, why);
  }
  // One buffer, because a body that arrives byte by byte would take far more as a list of chunks.
  const body = Buffer.allocUnsafe(length);
  let end = 0;
  try {
    for await (const chunk of request) end += (chunk as Buffer).copy(body, end);
    // Parsing millions of brackets would stall the view leader. Requests have few outside texts.
    const text = body.toString('utf8', 0, end);
    if (isPlain(text)) return JSON.parse(text);
  } catch {
    // The connection has closed, or the text is no JSON.
  }
  throw KvsError.ofCode(
    Code.Invalid,
    'the body of the request is not a valid console call in JSON',
  );
}

/** Most characters of a request outside its strings. */
const MOST_SYNTAX = 4096;

function isPlain(json: string): boolean {
  let [isInString, syntax] = [false, 0];
  for (let at = 0; at < json.length && syntax <= MOST_SYNTAX; at += 1) {
    const character = json[at];
    if (character === '"') isInString = !isInString;
    else if (character === '\\') at += 1;
    if (!isInString) syntax += 1;
  }
  return syntax <= MOST_SYNTAX;
}
