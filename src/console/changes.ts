import type { ServerResponse } from 'node:http';
import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';

import type { Watch } from '../client/api/entries.js';
import { fields, NAME } from '../client/arguments.js';
import type { ApiClient } from './api-client.js';
import { begin } from './exchange.js';
import { KEY_TEXT } from './key-calls.js';
import type { ChangeLine, ChangesRequest } from './protocol.js';
import { excerptOf, keyBytes, keyText } from './texts.js';

export const CHANGES_REQUEST = fields<ChangesRequest>({ namespace: NAME, prefix: KEY_TEXT });

/** A stream receives at most this much in a window, and skips the rest. */
const MOST = { changes: 200, bytes: 4 * 1024 * 1024 } as const;
const WINDOW_MS = 1000;
/** A stream whose reader is this far behind is closed. */
const UNREAD_BYTES = 4 * 1024 * 1024;
const EXCERPT_BYTES = 200;
const HEARTBEAT_MS = 2000;

/**
 * Streams the changes of a prefix until `gone`. A busy prefix is sampled: the watch is closed, and
 * begins again a window later, because all its writes would otherwise pass the view leader.
 */
export async function streamChanges(
  { kvs }: ApiClient,
  { namespace, prefix }: ChangesRequest,
  response: ServerResponse,
  gone: AbortSignal,
): Promise<void> {
  const keys = kvs.namespace(namespace);
  const open = () => keys.watch({ prefix: keyBytes(prefix) }, { signal: gone });
  const write = (text: string): void => {
    if (response.writableLength > UNREAD_BYTES) response.destroy();
    else response.write(`${text}\n`);
  };
  const send = (line: ChangeLine): void => write(JSON.stringify(line));
  let watch = await open();
  begin(response, 200, 'application/x-ndjson');
  const heartbeats = setInterval(() => write(''), HEARTBEAT_MS);
  try {
    for (; ; watch = await open()) {
      send({ type: 'begun' });
      if (!(await isTooBusy(watch, send))) break;
      await sleep(WINDOW_MS, null, { ref: false });
    }
    response.end();
  } finally {
    clearInterval(heartbeats);
  }
}

/** Sends changes. Resolves to true when a window is full, and to false when the watch closes. */
async function isTooBusy(watch: Watch, send: (line: ChangeLine) => void): Promise<boolean> {
  let [beganMs, count, bytes] = [-Infinity, 0, 0];
  for await (const { changes } of watch) {
    const now = performance.now();
    if (now - beganMs >= WINDOW_MS) [beganMs, count, bytes] = [now, 0, 0];
    for (const { key, version, value } of changes) {
      if (count >= MOST.changes || bytes >= MOST.bytes) return true;
      count += 1;
      bytes += value?.length ?? 0;
      const excerpt = value === undefined ? null : excerptOf(value, EXCERPT_BYTES);
      send({ type: 'change', key: keyText(key), version, value: excerpt });
    }
  }
  return false;
}
