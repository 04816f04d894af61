import type { HeaderFields } from './hpack.js';

/** Fields of an HTTP/1.1 connection, which HTTP/2 forbids (RFC 9113, §8.2.2). */
const OF_CONNECTIONS: ReadonlySet<string> = new Set([
  'connection',
  'proxy-connection',
  'keep-alive',
  'transfer-encoding',
  'upgrade',
]);
const COLON = 0x3a;

/** What a server needs of the header section of a request. */
export interface RequestHead {
  readonly method: string;
  readonly path: string;
  readonly fields: HeaderFields;
  /** The value of `content-length` in bytes; -1 if it is absent. */
  readonly contentLength: number;
}

/** Returns the head of a request, or why it is malformed (RFC 9113, §8.2.2 and §8.3). */
export function requestHead(fields: HeaderFields): RequestHead | string {
  let method: string | null = null;
  let scheme: string | null = null;
  let path: string | null = null;
  let authority: string | null = null;
  let contentLength = -1;
  let regular = 0;
  for (const [name, value] of fields) {
    if (name.charCodeAt(0) === COLON) {
      if (regular > 0)
        return `invalid HTTP/2 request: the pseudo-header ${name} follows regular header fields`;
      if (name === ':method' && method === null) method = value;
      else if (name === ':scheme' && scheme === null) scheme = value;
      else if (name === ':path' && path === null) path = value;
      else if (name === ':authority' && authority === null) authority = value;
      else return `invalid HTTP/2 request: the pseudo-header ${name} is repeated or unknown`;
      continue;
    }
    regular += 1;
    if (OF_CONNECTIONS.has(name))
      return `invalid HTTP/2 request: it has the header ${name}, which only HTTP/1 allows`;
    if (name === 'te' && value !== 'trailers')
      return `invalid HTTP/2 request: the header "te" is ${value}, not "trailers"`;
    if (name === 'content-length') {
      if (!/^\d{1,15}$/.test(value))
        return `the header content-length is ${value}, which is not a valid length`;
      contentLength = Number(value);
    }
  }
  if (method === 'CONNECT') return 'this server does not support the HTTP method CONNECT';
  if (!method || !scheme || !path)
    return 'invalid HTTP/2 request: the pseudo-header :method, :scheme or :path is missing';
  return { method, path, fields, contentLength };
}
