import type { Ordinal } from '../common/ids.js';
import { isWrite, type Operation } from '../common/operation.js';
import { isOfBucket, OperationKind } from '../common/operation-kinds.js';
import type { ServedPrimary } from '../operations/serving.js';
import { bucketOf } from '../view/key-location.js';
import { logOf } from '../view/log-layout.js';
import { Mode, namespaceOf } from '../view/namespace.js';
import type { StorageServer } from './storage-server.js';

/** Reads what a server waits for and how far its replicas are behind. Changes nothing. */

type Diagnosed = Pick<StorageServer, 'view' | 'running' | 'self' | 'primaries' | 'primaryOf'>;

/** The acknowledgement of a replica (the own one: a flush), other logs, or a read of the store. */
export type Awaited = Ordinal | 'otherLogs' | 'store';

/** How far one server is behind in all logs that this one leads. */
export interface ReplicaLag {
  /** Entries that it has not acknowledged, as a secondary or as a learner. */
  entries: number;
  /** Age of the oldest entry that waits for it, ms. */
  ms: number;
}

/** Returns the primary of the operation's log, if that is this server. */
export function primaryFor(server: Diagnosed, operation: Operation): ServedPrimary | null {
  const bucket = isOfBucket(operation.kind)
    ? operation.bucket
    : bucketOf(operation.key, server.view);
  return server.primaryOf(logOf(bucket, server.running)) ?? null;
}

/** Returns what an open operation waits for that is neither parked nor forwarded. */
export function awaitedBy(server: Diagnosed, operation: Operation): Awaited {
  const { kind, key } = operation;
  if (!isWrite(operation)) return kind === OperationKind.GetR ? 'otherLogs' : 'store';
  if (server.view.namespaces.get(namespaceOf(key))?.mode === Mode.Causal) return server.self;
  const replica = primaryFor(server, operation)?.awaitedReplicas[0];
  return replica ?? (kind === OperationKind.SetR ? 'otherLogs' : 'store');
}

export function replicaLags(server: Diagnosed, now: number): Map<Ordinal, ReplicaLag> {
  const lags = new Map<Ordinal, ReplicaLag>();
  for (const { state, followers } of server.primaries) {
    for (const { ordinal, counted, match } of followers.values()) {
      const lag = lags.getOrInsertComputed(ordinal, () => ({ entries: 0, ms: 0 }));
      // `match` begins at 0 with each ballot, but a secondary has all committed entries.
      const held = counted ? Math.max(match, state.commitPoint) : match;
      lag.entries += state.last - held;
      const oldest = counted ? state.prepared.get(held + 1) : undefined;
      if (oldest !== undefined) lag.ms = Math.max(lag.ms, state.clock.at(now) - oldest.atMs);
    }
  }
  return lags;
}
