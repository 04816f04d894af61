import { spansOf } from '../../core/view/bucket-spans.js';
import { untilAborted } from '../../client/signals.js';
import type { ChangeBatch } from '../../client/store/store.js';
import { Code } from '../../core/common/codes.js';
import { accessObjection } from '../../core/view/access.js';
import type { Namespace } from '../../core/view/namespace.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { serviceError } from '../../transport/grpc-errors.js';
import type { StreamCall } from '../../transport/grpc/stream-call.js';
import { NO_MEMORY, OBJECT_BYTES } from '../../transport/limits.js';
import { asBuffer, fromBinary } from '../../wire/binary.js';
import { recordToWire } from '../../wire/convert-operation.js';
import type { KeyChange, WatchRequest, WatchResponse } from '../../wire/gen/kvs/v1/kv.js';
import { GatewayCall } from './gateway-call.js';
import type { Gateway } from './gateway.js';
import { FULL_BYTES, invalid, keyRangeOf, serviceErrorOf } from './requests.js';

/** Memory of a watch without its changes: a fixed part, and a position for each run of buckets. */
const WATCH_BYTES = 16 * 1024;
const POSITION_BYTES = 64;
/** After this number of bytes, a watch waits until its client has made room for them. */
const UNSENT_BYTES = 64 * 1024;
const LEAST_PROGRESS_MS = 100;

export type WatchCall = StreamCall & { readonly request: WatchRequest };

/** Serves a `Watch` until its call closes. Does not reject. */
export async function serveWatch(gateway: Gateway, call: WatchCall): Promise<void> {
  const { memory, quota } = call;
  const logs = Array.from(gateway.view?.logs.values() ?? []);
  const runs = logs.reduce((sum, { buckets }) => sum + spansOf(buckets).length / 2, 0);
  const ownBytes = WATCH_BYTES + POSITION_BYTES * runs;
  const excess = quota?.admit() ?? (memory.take(ownBytes) ? null : NO_MEMORY);
  if (excess !== null) {
    call.emit('error', serviceError(Code.Overloaded, excess));
    return;
  }
  quota?.take(1, 0);
  const connection = new GatewayCall(gateway, call, Infinity);
  try {
    await stream(connection, call);
  } catch (error) {
    if (connection.last === null) gateway.countRefusal(error);
    call.emit('error', serviceErrorOf(error));
  } finally {
    connection.close();
    memory.add(-ownBytes);
  }
}

/** Changes wait in the logs while the client does not read, as for the library. */
async function stream(connection: GatewayCall, call: WatchCall): Promise<void> {
  const { namespace, range, token, snapshot, previous, progressMs } = call.request;
  const end = new AbortController();
  const { signal } = end;
  for (const event of ['cancelled', 'error']) call.on(event, () => end.abort());
  if (snapshot && token !== '')
    throw invalid(
      'the watch request sets both `snapshot` and `token`',
      'set `snapshot` to begin with the current keys, or `token` to resume a watch',
    );
  const space = await connection.views.awaited(namespace, call.sender, connection.timeoutMs);
  const store = connection.storeOf(space);
  if (store.kind === 'causal') {
    const why = `namespace ${space.name} is causal, so it cannot be watched`;
    throw invalid(why, 'watch a hashed or an ordered namespace');
  }
  const batches = store.watch(keyRangeOf(range), {
    signal,
    from: token || undefined,
    snapshot,
    previous,
    inParts: true,
    progressMs: progressMs && Math.max(LEAST_PROGRESS_MS, progressMs),
  });
  const check = (): void => {
    const error = objectionTo(connection, space);
    if (error !== null) call.emit('error', serviceErrorOf(error));
  };
  const stop = connection.views.watch(check);
  try {
    let unsentBytes = 0;
    for await (const batch of batches) {
      for (const [message, bytes] of messagesOf(batch)) {
        check();
        if (signal.aborted) return;
        const sent = new Promise((resolve) => call.write(message, resolve));
        call.quota?.take(0, bytes);
        unsentBytes += bytes + OBJECT_BYTES;
        if (unsentBytes < UNSENT_BYTES) continue;
        await untilAborted(sent, signal);
        unsentBytes = 0;
      }
    }
  } finally {
    stop();
  }
}

/**
 * Returns why a watch must close in the present view. The core refuses its open operations, too,
 * but a watch whose client is slow has none, and still has changes to deliver (S2).
 */
function objectionTo({ views, last }: GatewayCall, { number, name }: Namespace): KvsError | null {
  const view = views.view!;
  if (number > 0 && view.namespaces.get(number)?.deleted !== false) {
    return KvsError.ofCode(Code.WrongNamespace, `namespace ${name} was deleted`);
  }
  const why = last === null || last.identity === '' ? null : accessObjection(last, view);
  return why === null ? null : KvsError.ofCode(Code.NotAllowed, why);
}

/** Yields the messages of a batch, each with the bytes of its keys and values. */
function* messagesOf(batch: ChangeBatch): Generator<[WatchResponse, number]> {
  const replaced = new Map(batch.previous?.map((one) => [one.key, one]));
  let changes: KeyChange[] = [];
  let bytes = 0;
  for (const { key, value, modified: version } of batch.versions) {
    if (bytes >= FULL_BYTES) {
      yield [{ changes, token: '', more: true }, bytes];
      changes = [];
      bytes = 0;
    }
    const before = replaced.get(key);
    const previous =
      before && recordToWire({ key: '', value: asBuffer(before.value), version: before.modified });
    const content = { value: asBuffer(value), version, deleted: value === null };
    changes.push({ key: fromBinary(key), ...content, previous });
    bytes += key.length + content.value.length + (previous?.value.length ?? 0);
  }
  yield [{ changes, token: batch.token, more: batch.hasMore === true }, bytes];
}
