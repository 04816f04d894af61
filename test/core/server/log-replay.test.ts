// What a server finds when it starts: its last checkpoint, and the log since.
import { describe, expect, test } from '@jest/globals';

import { Entry, EntryKind } from '../../../src/core/protocol/entry.js';
import { EntryRun } from '../../../src/core/protocol/entry-run.js';
import type { Ordinal } from '../../../src/core/common/ids.js';
import type { ReplicaMeta } from '../../../src/core/protocol/messages.js';
import type { LogRecord } from '../../../src/core/protocol/outbox.js';
import type { ReplicaState } from '../../../src/core/replication/replica-state.js';
import type { Recovered } from '../../../src/core/server/log-replay.js';
import { Mode } from '../../../src/core/view/namespace.js';
import { MapStore, recover } from '../cluster.js';
import { LOG, rowOf, viewOf } from '../views.js';

const VIEW = viewOf(1, rowOf(1, [1]), [1]);
const DROPPED: LogRecord = { type: 'dropped', log: LOG, buckets: [0] };

const META: ReplicaMeta = {
  buckets: [0],
  sequence: 9,
  ballot: 3,
  version: 9,
  clockMs: 0,
  life: 0,
  dedup: [],
  intents: [],
  decisions: [],
  origins: [],
  causal: null,
};

function entry(sequence: number, value: string, ballot = 1): LogRecord {
  const bytes = new TextEncoder().encode(value);
  const { Set: kind } = EntryKind;
  const made = Entry.of({ kind, sequence, ballot, version: sequence, key: 'k', value: bytes });
  return { type: 'entries', log: LOG, run: EntryRun.of([made]), commitPoint: sequence - 1 };
}

/** Starts server 1 with a log of these records, and a checkpoint with `meta`. */
function start(
  records: readonly LogRecord[],
  store = new MapStore(),
  meta: ReplicaMeta | null = null,
): Recovered {
  const metas = new Map(meta === null ? [] : [[LOG, meta]]);
  return recover(records, store, { self: 1, view: VIEW, metas });
}

function stateOf(recovered: Recovered): ReplicaState | undefined {
  return recovered.logs.get(LOG);
}

function textOf(store: MapStore): string {
  return new TextDecoder().decode(store.get(0, 'k')?.value ?? new Uint8Array(0));
}

describe('the replay of a log', () => {
  test('applies what was known to be committed and keeps the rest as prepared', () => {
    const store = new MapStore();
    const state = stateOf(start([entry(1, 'a'), entry(2, 'b')], store));
    expect(state?.commitPoint).toBe(1);
    expect(state?.last).toBe(2);
    expect(textOf(store)).toBe('a');
  });

  test('a later entry with the same sequence replaces the tail', () => {
    const store = new MapStore();
    const records = [entry(1, 'a'), entry(2, 'b'), entry(2, 'c', 2), entry(3, 'd', 2)];
    const state = stateOf(start(records, store));
    expect(textOf(store)).toBe('c');
    expect(state?.promised).toBe(2);
  });

  test('entries from before the log was given up are void, and its records are deleted', () => {
    const store = new MapStore();
    const recovered = start([entry(1, 'a'), entry(2, 'b'), DROPPED], store);
    expect(recovered.logs.size).toBe(0);
    expect(textOf(store)).toBe('');
  });

  test('names logs that are gone since the checkpoint, so that the next one lacks them', () => {
    const recovered = start([DROPPED], new MapStore(), META);
    expect(recovered).toMatchObject({ logs: new Map(), gone: [LOG] });
  });

  test('entries before an installed snapshot do not touch its records', () => {
    const store = new MapStore();
    const snapshot = new TextEncoder().encode('snapshot');
    store.put(0, { key: 'k', value: snapshot, version: 9 });
    const installed = { type: 'installed', log: LOG, meta: { ...META, life: 7 } } as const;
    const state = stateOf(start([entry(1, 'a'), entry(2, 'b'), installed], store));
    expect(state?.commitPoint).toBe(9);
    expect(textOf(store)).toBe('snapshot');
  });

  test('a snapshot counts against the checkpoint of a replica that was here before it', () => {
    const meta = { ...META, sequence: 4, life: 7 };
    const records = [DROPPED, { type: 'installed', log: LOG, meta } as const];
    const startWith = (checkpoint: ReplicaMeta): number | undefined =>
      stateOf(start(records, new MapStore(), checkpoint))?.commitPoint;
    expect(startWith(META)).toBe(4);
    // A checkpoint that was made since the snapshot counts.
    expect(startWith({ ...meta, sequence: 6 })).toBe(6);
  });

  test('entries that were cut off stay so, however far the checkpoint is by then', () => {
    const meta = { ...META, sequence: 2, ballot: 5, version: 2 };
    const lastAfter = (...later: LogRecord[]): number | undefined => {
      const records = [entry(2, 'stale'), entry(3, 'stale'), ...later];
      return stateOf(start(records, new MapStore(), meta))?.last;
    };
    expect(lastAfter({ type: 'cut', log: LOG, sequence: 1 }, entry(2, 'new', 5))).toBe(2);
    expect(lastAfter(entry(2, 'new', 5))).toBe(2);
    expect(lastAfter(entry(2, 'new', 5), entry(3, 'next', 5))).toBe(3);
  });

  test('twice is the same as once', () => {
    const store = new MapStore();
    const records = [entry(1, 'a'), entry(2, 'b'), entry(3, 'c')];
    start(records, store);
    expect(stateOf(start(records, store))?.commitPoint).toBe(2);
    expect(textOf(store)).toBe('b');
  });
});

describe('the replay of views', () => {
  test('takes deltas in their order, and notices a missing one', () => {
    const delta = (toEpoch: number): LogRecord => {
      const fields = { fromEpoch: toEpoch - 1, toEpoch, rows: [], members: [] };
      const same = { parameters: null, change: null, namespaces: null, users: null };
      const next = { clusterId: 'test', ...same, reason: '', atMs: 0 };
      return { type: 'viewDelta', delta: { ...next, ...fields } };
    };
    const view: LogRecord = { type: 'view', view: viewOf(3, rowOf(3, [1, 2]), [1, 2]) };
    expect(start([view, delta(4), delta(5)]).view).toMatchObject({ epoch: 5 });
    expect(start([view, delta(3), delta(4)]).view).toMatchObject({ epoch: 4 });
    expect(() => start([view, delta(5)])).toThrow(/between epochs 3 and 5/);
  });

  test('servers that left a causal bucket are waited for, though only the view was durable', () => {
    const carts = { number: 1, name: 'carts', mode: Mode.Causal, ttlMs: 0, replicas: 0, pool: 0 };
    const namespaces = new Map([[1, { ...carts, deleted: false }]]);
    const viewRecord = (epoch: number, replicas: number[], causal = true): LogRecord => {
      const view = viewOf(epoch, rowOf(epoch, replicas), [1, 2, 3]);
      return { type: 'view', view: causal ? { ...view, namespaces } : view };
    };
    const left = (...records: LogRecord[]): Ordinal[] => {
      const { buckets } = start(records).causal;
      return Array.from(buckets.get(0)?.former ?? []);
    };
    const first = viewRecord(3, [1, 2]);
    expect(left(first, viewRecord(4, [1, 3]))).toEqual([2]);
    // Here again, or nothing is here that it could lack.
    expect(left(first, viewRecord(4, [1, 3]), viewRecord(5, [1, 2]))).toEqual([3]);
    expect(left(first, viewRecord(4, [2, 3]))).toEqual([]);
    expect(left(viewRecord(3, [1, 2], false), viewRecord(4, [1, 3], false))).toEqual([]);
  });
});
