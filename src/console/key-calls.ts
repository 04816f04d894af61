import { DELETE, type Namespace } from '../client/api/namespace.js';
import { type ArgumentCheck, fields, NAME, oneOf, TEXT, whole } from '../client/arguments.js';
import { internals } from '../client/internal.js';
import { Code } from '../core/common/codes.js';
import { LIMITS } from '../core/common/limits.js';
import { justAfter } from '../core/records/scan-pages.js';
import { Mode } from '../core/view/namespace.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { ApiClient } from './api-client.js';
import type { CallHandlers } from './call-handler.js';
import type {
  CallRequest,
  KeyChange,
  KeyDetails,
  KeyHistory,
  KeyListing,
  ValueText,
} from './protocol.js';
import { excerptOf, keyBytes, keyText, valueBytes, valueText } from './texts.js';

const ROWS = 100;
/** Most scans for one page. Each folder with more than `ROWS` keys takes one. */
const SCANS = 20;
const VERSIONS = 10;
const EXCERPT_BYTES = 2000;
/** Each byte may be an escape. A position after a key has one byte more. */
const KEY_CHARACTERS = 4 * (LIMITS.keyBytes + 1);

export const KEY_TEXT: ArgumentCheck = (value) => {
  if (typeof value !== 'string' || value.length <= KEY_CHARACTERS) return TEXT(value);
  return { path: '', is: 'is too long', accepted: `at most ${LIMITS.keyBytes} bytes` };
};
const VERSION = whole(0, Number.MAX_SAFE_INTEGER);
const OF_KEY = { namespace: NAME, key: KEY_TEXT };
const CHANGE = { ...OF_KEY, scope: TEXT, version: VERSION };
const VALUE = fields<ValueText>({ format: oneOf('text', 'base64'), data: TEXT });

export const KEY_CALLS: CallHandlers<'keys' | 'key' | 'history' | 'set' | 'delete'> = {
  keys: {
    accepted: fields<CallRequest<'keys'>>({ namespace: NAME, prefix: KEY_TEXT, start: KEY_TEXT }),
    run: listKeys,
  },
  key: { accepted: fields<CallRequest<'key'>>(OF_KEY), run: readKey },
  history: {
    accepted: fields<CallRequest<'history'>>({ ...OF_KEY, before: VERSION }),
    run: readHistory,
  },
  set: {
    accepted: fields<CallRequest<'set'>>({ ...CHANGE, value: VALUE }),
    isChange: true,
    run: (client, request) => changeKey(client, request, valueBytes(request.value)),
  },
  delete: {
    accepted: fields<KeyChange>(CHANGE),
    isChange: true,
    run: (client, request) => changeKey(client, request, null),
  },
};

/** Lists keys as the files of a directory, and skips the content of its folders. */
async function listKeys({ kvs }: ApiClient, request: CallRequest<'keys'>): Promise<KeyListing> {
  const keys = kvs.namespace(request.namespace);
  const prefix = keyBytes(request.prefix).toString('latin1');
  const end = keyBuffer(justAfter(prefix));
  const rows: { key: string; isFolder: boolean }[] = [];
  let start = keyBytes(request.start).toString('latin1');
  if (start < prefix) start = prefix;
  for (let scans = 0; scans < SCANS && rows.length < ROWS; scans += 1) {
    const options = { keysOnly: true, limit: ROWS + 1 };
    const page = await keys.scan({ start: keyBuffer(start), end }, options).toArray();
    for (const entry of page) {
      const key = Buffer.from(entry.key).toString('latin1');
      if (key < start) continue;
      if (rows.length === ROWS) return { rows, next: keyText(keyBuffer(start)) };
      const folder = key.slice(0, key.indexOf('/', prefix.length) + 1);
      rows.push({ key: keyText(keyBuffer(folder || key)), isFolder: folder !== '' });
      start = folder === '' ? `${key}\0` : justAfter(folder);
    }
    if (page.length <= ROWS) return { rows, next: null };
  }
  return { rows, next: keyText(keyBuffer(start)) };
}

function keyBuffer(key: string): Buffer {
  return Buffer.from(key, 'latin1');
}

async function scopeOf({ views }: ApiClient, keys: Namespace): Promise<string> {
  const { number } = await internals(keys).space();
  return `${views.clusterId}:${number}`;
}

async function readKey(client: ApiClient, request: CallRequest<'key'>): Promise<KeyDetails> {
  const { namespace } = request;
  const [keys, key] = [client.kvs.namespace(namespace), keyBytes(request.key)];
  const found = await internals(keys).detailed.get(key);
  const { bucket, replicas } = await client.kvs.admin.locate(key, { namespace });
  const scope = await scopeOf(client, keys);
  if (found === null) return { scope, bucket, replicas, entry: null };
  const { value, version } = found;
  const lease = found.lease === 0 ? '' : String(found.lease);
  // A user that may not inspect the lease can still read the key.
  const ttlMs = found.ttlMs || (lease === '' ? 0 : ((await keys.ttl(key).catch(() => 0)) ?? 0));
  const entry = { value: valueText(value), bytes: value.length, version, ttlMs, lease };
  return { scope, bucket, replicas, entry };
}

/** Follows a key back from `before`, one read for each version, until it was created. */
async function readHistory(
  { kvs }: ApiClient,
  { namespace, key, before }: CallRequest<'history'>,
): Promise<KeyHistory> {
  const keys = kvs.namespace(namespace, { kind: 'ordered' });
  const versions: KeyHistory['versions'][number][] = [];
  try {
    for (let at = before - 1; at > 0;) {
      if (versions.length === VERSIONS) return { versions, end: 'more' };
      const found = await keys.get(keyBytes(key), { at });
      if (found === null) break;
      versions.push({ version: found.version, value: excerptOf(found.value, EXCERPT_BYTES) });
      at = found.version - 1;
    }
  } catch (error) {
    if (!(error instanceof KvsError) || error.code !== 'COMPACTED') throw error;
    return { versions, end: 'compacted' };
  }
  return { versions, end: 'created' };
}

/** Writes a value, or deletes the key for null, if the key has the version that the user saw. */
async function changeKey(client: ApiClient, change: KeyChange, value: Buffer | null) {
  const [keys, key] = [client.kvs.namespace(change.namespace), keyBytes(change.key)];
  if ((await scopeOf(client, keys)) !== change.scope) {
    const why = `the namespace ${change.namespace} was replaced after the key was read`;
    throw KvsError.ofCode(Code.WrongNamespace, why, 'reload the page; nothing was written');
  }
  const readUnchanged = async () => {
    const found = await internals(keys).detailed.get(key);
    if ((found?.version ?? 0) === change.version) return found;
    const why = 'the key has changed since it was read; nothing was written';
    throw KvsError.ofCode(Code.ConditionNotMet, why);
  };
  if ((await internals(keys).space()).mode === Mode.Causal) {
    // A causal namespace has no conditions, so a write may come between the check and the change.
    const ttlMs = (await readUnchanged())?.ttlMs || undefined;
    await (value === null ? keys.delete(key) : keys.set(key, value, { ttlMs }));
    return null;
  }
  // `update` keeps the time to live or the lease. Its condition is the version that it read before
  // this function runs, which is the user's if the key still has that.
  await keys.update(key, async () => {
    await readUnchanged();
    return value ?? DELETE;
  });
  return null;
}
