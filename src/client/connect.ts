import process from 'node:process';

import { Code } from '../core/common/codes.js';
import { LIMITS } from '../core/common/limits.js';
import { DEFAULT_NAMESPACE } from '../core/view/namespace.js';
import { KvsError } from '../runtime/kvs-error.js';
import { parseUrl } from '../transport/address.js';
import { type Credentials, credentialsOf } from '../transport/security/credentials.js';
import type { ConnectOptions, KvsClient, TlsOptions } from './api/client.js';
import {
  type ArgumentCheck,
  BYTES,
  CALL,
  check,
  checkCount,
  either,
  fields,
  IS_SET,
  listOf,
  NAME,
  NONE,
  optional,
  taken,
} from './arguments.js';
import { Client } from './client.js';
import { Connection, withCaller } from './connection.js';
import { Router } from './router.js';
import { assertNotAborted, untilAborted } from './signals.js';
import { DEFAULT_TIMEOUT_MS } from './timeout.js';
import { ViewSource } from './view-source.js';

const DEFAULT_ADDRESS = '127.0.0.1:7400';

const ADDRESSES: ArgumentCheck = optional((value) => {
  if (!Array.isArray(value)) return NAME(value);
  return value.length > 0
    ? listOf(NAME)(value)
    : { path: '', is: 'is empty', accepted: 'addresses' };
});
const pem = optional(BYTES);
const TLS = either(
  fields<TlsOptions>({
    ca: pem,
    cert: pem,
    key: pem,
    directory: optional(NAME),
    user: optional(NAME),
  }),
  'directory',
  ['ca', 'cert', 'key'],
);
const OPTIONS = fields<ConnectOptions>({
  ...CALL,
  addresses: ADDRESSES,
  gateways: ADDRESSES,
  namespace: optional(NAME),
  tls: optional((value) => (typeof value === 'boolean' ? null : TLS(value))),
  token: optional(NAME),
  lazy: IS_SET,
  failFast: IS_SET,
  callOrder: IS_SET,
});

/**
 * Connects to a cluster. Without `addresses` and `gateways` it uses the URL in the environment
 * variable `KVS_URL`, else the addresses in `KVS_LEADER`, else `127.0.0.1:7400`. Fails with
 * `UNAVAILABLE` if the cluster does not answer within `timeoutMs`, unless it is `lazy`.
 *
 * @example
 * await using kvs = await connect();
 * await kvs.set('greeting', 'hello', { ttlMs: 60_000 });
 */
export function connect(options?: ConnectOptions): Promise<KvsClient>;
/**
 * Connects to `kvs://HOST[:PORT][,HOST[:PORT]…][/NAMESPACE][?failFast=true]`, or with TLS to
 * `kvss://…`. Addresses alone are accepted, too. A URL that is `undefined` is taken from the
 * environment.
 */
export function connect(url: string | undefined, options?: ConnectOptions): Promise<KvsClient>;
export async function connect(
  first?: string | ConnectOptions,
  second?: ConnectOptions,
): Promise<KvsClient> {
  const hasUrl = typeof first === 'string' || second !== undefined;
  checkCount(arguments.length, 2);
  if (hasUrl) check('url', first, optional(NAME));
  const [url, given = NONE] = hasUrl ? [first as string | undefined, second] : [undefined, first];
  check('options', given, OPTIONS);
  const options = withUrl(url, taken(given as ConnectOptions));
  const { namespace = DEFAULT_NAMESPACE.name, lazy, signal } = options;
  const { timeoutMs = DEFAULT_TIMEOUT_MS } = options;
  assertNotAborted(signal);
  const credentials = credentialsIn(options);
  const [leaders, gateways] = [options.addresses, options.gateways].map((some) =>
    String(some ?? ''),
  );
  const views = new ViewSource(leaders!, gateways!, timeoutMs, credentials);
  try {
    if (lazy !== true) await untilAborted(views.current(), signal);
  } catch (error) {
    views.close();
    throw withCaller(error);
  }
  const router = new Router(views, views.gateways, credentials);
  const { timeoutMs: mostMs = LIMITS.timeoutMs } = options;
  const connection = new Connection(views, router, timeoutMs, options.callOrder, mostMs);
  connection.events.failsFast = options.failFast === true;
  if (lazy === true) void connection.events.connect();
  return new Client(connection, namespace) as unknown as KvsClient;
}

/** Adds what the URL or the environment names. An error does not repeat the URL. */
function withUrl(given: string | undefined, options: ConnectOptions): ConnectOptions {
  const { addresses, gateways, tls } = options;
  if (given === undefined && (addresses ?? gateways) !== undefined) return options;
  if (addresses !== undefined)
    throw invalid(
      'options.addresses is given together with a URL',
      'give either the URL or options.addresses',
    );
  const url = (
    given ??
    (process.env['KVS_URL'] || process.env['KVS_LEADER'] || DEFAULT_ADDRESS)
  ).trim();
  if (!url.includes('://')) return { ...options, addresses: url };
  const { isSecure, ...named } = parseUrl(url, given === undefined ? 'KVS_URL' : 'the URL');
  if (isSecure && tls === false)
    throw invalid(
      'options.tls is false, but kvss:// requires TLS',
      'use kvs://, or leave out `tls: false`',
    );
  const namespace = options.namespace ?? named.namespace;
  const failFast = options.failFast ?? named.failFast;
  return { ...options, addresses: named.addresses, namespace, failFast, tls: tls ?? isSecure };
}

function credentialsIn({ tls = false, token }: ConnectOptions): Credentials {
  const { directory, user, ...pems }: TlsOptions = typeof tls === 'boolean' ? {} : tls;
  if (user !== undefined && token !== undefined) {
    const why = 'options.tls.user is given together with token; accepted: one of the two';
    throw invalid(why, 'leave out `user`, because the token already identifies the user');
  }
  return credentialsOf({
    ...(directory === undefined ? tls !== false && { tls: pems } : { certsDir: directory }),
    ...(user !== undefined && { user }),
    ...(token !== undefined && { token }),
  });
}

function invalid(why: string, hint: string): KvsError {
  return KvsError.ofCode(Code.Invalid, why, hint);
}
