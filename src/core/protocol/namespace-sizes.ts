import type { BucketId, LogId, Ordinal } from '../common/ids.js';
import { bucketOf, firstOf } from '../view/key-location.js';
import { logsInPool } from '../view/log-layout.js';
import { isDeleted, keyIn, liveNamespaces, Mode, type Namespace } from '../view/namespace.js';
import type { LogRow, View } from '../view/view.js';
import { causalStore } from './causal-record.js';
import type { LogSize } from './messages.js';
import type { RecordCounts, StateStore } from './outbox.js';

/** Most sizes in one message. */
export const MOST_SIZES = 4096;

/** The size of a namespace, for people. See `StateStore.countsIn` for what counts. */
export interface NamespaceSize extends RecordCounts {
  readonly name: string;
  /** Its quota; 0: none. */
  readonly maxBytes: number;
}

/** Returns the size of each namespace that is not deleted, `default` first. */
export function namespaceSizes(
  view: View,
  countsOf: (namespace: Namespace) => RecordCounts,
): NamespaceSize[] {
  return liveNamespaces(view).map((namespace) => {
    const { records, bytes } = countsOf(namespace);
    return { name: namespace.name, records, bytes, maxBytes: namespace.maxBytes ?? 0 };
  });
}

/** Returns the logs that can have records of the namespace. */
export function logsOf({ number, pool, history }: Namespace, view: View): LogRow[] {
  if (history !== undefined) {
    const row = view.rows[bucketOf(keyIn(number, ''), view)];
    return row === undefined ? [] : [row];
  }
  return logsInPool(firstOf(pool, view.parameters.bucketCount), view);
}

/** Returns what the store has of a namespace in the buckets of one of its logs. */
export function sizeIn(
  { store, view }: { readonly store: StateStore; readonly view: View },
  { number, mode, history }: Namespace,
  buckets: Iterable<BucketId>,
): RecordCounts {
  let [records, bytes] = [0, 0];
  for (const bucket of history === undefined ? buckets : [bucketOf(keyIn(number, ''), view)]) {
    const counts = store.countsIn(mode === Mode.Causal ? causalStore(bucket) : bucket, number);
    records += counts.records;
    bytes += counts.bytes;
  }
  return { records, bytes };
}

/**
 * Returns the number of rows that are no keys, for each bucket with an ordered namespace: those of
 * deleted keys, the history and the leases.
 */
export function otherRows({ store, view }: Parameters<typeof sizeIn>[0]): Map<BucketId, number> {
  const spaces = liveNamespaces(view);
  const spread = spaces.filter(({ history }) => history === undefined);
  const rows = new Map<BucketId, number>();
  for (const { number } of spaces.filter(({ history }) => history !== undefined)) {
    const bucket = bucketOf(keyIn(number, ''), view);
    const keysOf = (namespace: number): number => store.countsIn(bucket, namespace).records;
    const left =
      rows.get(bucket) ??
      spread.reduce((rest, one) => rest - keysOf(one.number), store.counts(bucket).records);
    rows.set(bucket, left - keysOf(number));
  }
  return rows;
}

interface Part extends RecordCounts {
  readonly buckets: readonly BucketId[];
}

/**
 * The sizes of namespaces in the whole cluster: sums of the last sizes that the primaries reported
 * for their logs. No bucket counts twice, also while logs move, split and merge, and the size of a
 * log stays while it has no primary.
 */
export class ReportedSizes {
  /** Parts by namespace and log. Those of one namespace share no bucket. */
  private readonly parts = new Map<number, Map<LogId, Part>>();

  /** Takes the sizes of the logs whose primary `from` is in the view. */
  onReport(from: Ordinal, sizes: readonly LogSize[], { logs }: View): void {
    for (const size of sizes) {
      const row = logs.get(size.log);
      if (row?.replicas[0] === from) this.set(size.namespace, row, size);
    }
  }

  set(namespace: number, { log, buckets }: LogRow, { records, bytes }: RecordCounts): void {
    const parts = this.parts.getOrInsertComputed(namespace, () => new Map());
    if (!parts.has(log)) {
      const taken = new Set(buckets);
      for (const [former, part] of parts) {
        if (part.buckets.some((bucket) => taken.has(bucket))) parts.delete(former);
      }
    }
    parts.set(log, { buckets, records, bytes });
  }

  has(namespace: number, log: LogId): boolean {
    return this.parts.get(namespace)?.has(log) ?? false;
  }

  of(namespace: number): RecordCounts {
    let [records, bytes] = [0, 0];
    for (const part of this.parts.get(namespace)?.values() ?? []) {
      records += part.records;
      bytes += part.bytes;
    }
    return { records, bytes };
  }

  forget(namespace: number): void {
    this.parts.delete(namespace);
  }

  forgetDeleted(view: View): void {
    for (const number of this.parts.keys()) if (isDeleted(view, number)) this.forget(number);
  }
}
