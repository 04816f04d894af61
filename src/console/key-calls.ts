import { DELETE, type Namespace } from '../client/api/namespace.js';
import type { OrderedNamespace } from '../client/api/ordered.js';
import { type ArgumentCheck, fields, NAME, TEXT, whole } from '../client/arguments.js';
import { internals } from '../client/internal.js';
import { Code } from '../core/common/codes.js';
import { LIMITS } from '../core/common/limits.js';
import { justAfter } from '../core/records/scan-pages.js';
import { Mode } from '../core/view/namespace.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { ApiClient } from './api-client.js';
import type { CallHandlers } from './call-handler.js';
import type { CallRequest, KeyChange, KeyDetails, KeyHistory, KeyListing } from './protocol.js';
import { excerptOf, keyBytes, keyText } from './texts.js';
import { valueBytes } from './values.js';

const ROWS = 100;
/** Most scans for one page. Each folder with more than `ROWS` keys takes one. */
const SCANS = 20;
const VERSIONS = 10;
/** The search for a deletion reads a growing span of revisions, for at most `ms` in one call. */
const SEARCH = { firstSpan: 64, growth: 8, ms: 2000 } as const;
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
    accepted: fields<CallRequest<'set'>>({
      ...CHANGE,
      base64: TEXT,
      ttlMs: whole(0, LIMITS.ttlMs),
    }),
    isChange: true,
    run: (client, request) => {
      const value = valueBytes({ format: 'base64', text: request.base64 });
      if (value === null) throw KvsError.ofCode(Code.Invalid, 'the value is not valid base64');
      return changeKey(client, request, value, request.ttlMs || undefined);
    },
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
  const entry = { base64: value.toString('base64'), bytes: value.length, version, ttlMs, lease };
  return { scope, bucket, replicas, entry };
}

/** Follows a key back from `before`, with one read for each version. */
async function readHistory(
  { kvs }: ApiClient,
  request: CallRequest<'history'>,
): Promise<KeyHistory> {
  const keys = kvs.namespace(request.namespace, { kind: 'ordered' });
  const key = keyBytes(request.key);
  const versions: KeyHistory['versions'][number][] = [];
  let next = request.before;
  if (next === 0) {
    // Unlike `revision`, this needs only the permission to read the key.
    const scan = keys.scan({ key }, { keysOnly: true });
    next = await scan.toArray().then(() => scan.revision + 1);
  }
  const signal = AbortSignal.timeout(SEARCH.ms);
  for (let [span, oldest]: [number, number] = [SEARCH.firstSpan, 1]; next > 2;) {
    if (versions.length === VERSIONS || signal.aborted) return { versions, next, end: 'more' };
    try {
      const at = next - 1;
      const found = await keys.get(key, { at });
      const after = Math.min(at - 1, Math.max(oldest, at - span));
      const version = found?.version ?? (await lastChange(keys, key, { after, at, signal }));
      if (version > 0) {
        versions.push({ version, value: found && excerptOf(found.value, EXCERPT_BYTES) });
      }
      [next, span] = version > 0 ? [version, SEARCH.firstSpan] : [after + 1, span * SEARCH.growth];
    } catch (error) {
      if (error instanceof KvsError && error.code === 'COMPACTED') {
        const { oldestRevision = next } = error;
        // The span may only have begun too early.
        if (oldestRevision <= oldest || oldestRevision >= next - 1) {
          return { versions, next, end: 'compacted' };
        }
        oldest = oldestRevision;
      } else if (!signal.aborted) throw error;
    }
  }
  return { versions, next, end: 'created' };
}

/** Returns the last revision after `after` and up to `at` that has changed the key, or 0. */
async function lastChange(
  keys: OrderedNamespace,
  key: Buffer,
  { after, at, signal }: { after: number; at: number; signal: AbortSignal },
): Promise<number> {
  // Reads do not show when a key was deleted, and a watch only runs forwards.
  const watch = await internals(keys).detailed.watch({ key }, { after, signal, progressMs: 1 });
  let last = 0;
  for await (const { changes, revision } of watch) {
    if (changes.length > 0 && revision <= at) last = revision;
    if (revision >= at) return last;
  }
  throw KvsError.ofCode(Code.Unavailable, 'the search in the history was interrupted');
}

/**
 * Writes a value, or deletes the key for null, if the key has the version that the user saw.
 * Returns its new version; 0 if it is deleted.
 */
async function changeKey(
  client: ApiClient,
  change: KeyChange,
  value: Uint8Array | null,
  ttlMs?: number,
): Promise<number> {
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
    const found = await readUnchanged();
    if (value === null) return keys.delete(key).then(() => 0);
    return (await keys.set(key, value, { ttlMs: ttlMs ?? (found?.ttlMs || undefined) })).version;
  }
  // `update` keeps the time to live or the lease. Its condition is the version that it read before
  // this function runs, which is the user's if the key still has that.
  const wanted = () => readUnchanged().then(() => value ?? DELETE);
  return (await keys.update(key, wanted, { ttlMs }))?.version ?? 0;
}
