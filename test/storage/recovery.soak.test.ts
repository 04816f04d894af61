// The real log and engine under the real recovery: what a crash leaves, at any moment, is what was
// applied. The simulator has a storage of its own, which cannot tell.
import { cp } from 'node:fs/promises';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { Prng } from '../../src/tools/checkers/prng.js';
import { ReplicaState } from '../../src/core/replication/replica-state.js';
import {
  causalStore,
  type CausalRecord,
  fromStored,
  toStored,
} from '../../src/core/protocol/causal-record.js';
import { Entry, EntryKind } from '../../src/core/protocol/entry.js';
import { EntryRun } from '../../src/core/protocol/entry-run.js';
import type { ReplicaMeta } from '../../src/core/protocol/messages.js';
import { LogReplay } from '../../src/core/server/log-replay.js';
import { bucketInPool } from '../../src/core/view/key-location.js';
import type { LogId } from '../../src/core/common/ids.js';
import { successorOf } from '../../src/core/replication/successors.js';
import { FIRST_LOG } from '../../src/core/view/log-layout.js';
import { MemberState, tableOf, type View } from '../../src/core/view/view.js';
import { DEFAULT_ENGINE_SETTINGS } from '../../src/storage/engine/engine.js';
import { openStorage, type Storage } from '../../src/storage/storage.js';
import {
  pageAfter,
  bytes,
  meta,
  noFatal,
  refill,
  temporaryDirectory,
  view,
  WHOLE,
} from './support.js';
import { sweep } from '../support/suite.js';

const SETTINGS = {
  log: { segmentBytes: 64 * 1024, retainBytes: 0 },
  engine: DEFAULT_ENGINE_SETTINGS,
};
const KEY_SPACE = { bucketCount: 4, policy: 'ring' };
const BUCKETS = [0, 1, 2, 3];
const KEYS = Array.from({ length: 16 }, (_, at) => `key${at}`);

type Records = ReadonlyMap<string, string>;

/** One server's logs, as its storage sees them, and what they held at every sequence. */
class Held {
  readonly logs = new Map<LogId, ReplicaState>();
  /** By log and how often it began anew, then by sequence. */
  readonly history = new Map<string, Records[]>();
  private readonly lives = new Map<LogId, number>();
  private readonly gone = new Set<LogId>();
  private next = FIRST_LOG;

  constructor(
    private readonly storage: Storage,
    private readonly random: Prng,
  ) {
    for (const buckets of [[0, 1, 2], [3]])
      this.add(new ReplicaState(this.next++, buckets, KEY_SPACE));
  }

  write(): void {
    const { random } = this;
    const state = random.pick(Array.from(this.logs.values()));
    const run = Array.from({ length: random.whole(1, 3) }, () =>
      this.append(state, this.entry(state)),
    );
    this.log(state, run);
    // Some stay prepared for a while.
    const end = random.whole(state.commitPoint, state.last);
    while (state.commitPoint < end) state.commitNext(this.storage.store);
  }

  /** The log goes elsewhere, and comes back empty. */
  drop(): void {
    const state = this.random.pick(Array.from(this.logs.values()));
    const { id: log, buckets } = state;
    this.lives.set(log, (this.lives.get(log) ?? 0) + 1);
    this.storage.append({ type: 'dropped', log, buckets });
    for (const bucket of buckets) this.storage.store.clear(bucket);
    this.add(new ReplicaState(log, buckets, KEY_SPACE));
  }

  /** All logs end, and new ones get their buckets. */
  regroup(): void {
    const { random, storage } = this;
    const former = Array.from(this.logs.values());
    for (const state of former) {
      this.log(state, [this.append(state, entryOf(EntryKind.End, state.last + 1, '', null))]);
      state.commitAll(storage.store);
    }
    const groups = new Map<number, number[]>();
    for (const bucket of BUCKETS) {
      const group = random.whole(0, 2);
      groups.set(group, [...(groups.get(group) ?? []), bucket]);
    }
    const successors = Array.from(groups.values(), (buckets) => ({ log: this.next++, buckets }));
    storage.append({ type: 'regrouped', former: former.map(({ id }) => id), successors });
    for (const { id } of former) {
      this.logs.delete(id);
      this.gone.add(id);
    }
    for (const { log, buckets } of successors) {
      const parts = former.filter((state) => state.buckets.some((one) => buckets.includes(one)));
      const state = successorOf(log, buckets, parts, KEY_SPACE, 0);
      const inherited = parts.flatMap((part) => Array.from(this.at(part, part.last)));
      const own = inherited.filter(([key]) => buckets.includes(bucketInPool(key, KEY_SPACE)));
      this.history.set(this.nameOf(state), []);
      this.history.get(this.nameOf(state))![state.last] = new Map(own);
      this.add(state);
    }
  }

  checkpoint(): Promise<void> {
    const metas = new Map<number, ReplicaMeta | null>();
    for (const id of this.gone) metas.set(id, null);
    for (const [id, state] of this.logs) metas.set(id, state.empty ? null : state.meta());
    this.gone.clear();
    return this.storage.checkpoint(metas, this.view());
  }

  /** The view that the server would have adopted. */
  view(): View {
    const rows = Array.from(this.logs.values(), ({ id: log, buckets }) => {
      const sets = { replicas: [1], target: [1], before: [] };
      return { log, buckets, epoch: 1, floor: 1, founded: 0, ending: null, ...sets };
    });
    const parameters = { ...view(1).parameters, ...KEY_SPACE };
    const self = {
      ordinal: 1,
      id: '1',
      address: '',
      zone: '',
      machine: '',
      weight: 1,
      state: MemberState.Up,
    };
    const member = {
      ...self,
      incarnation: 1,
      drained: false,
      shard: 0,
      pinned: false,
      givenUp: 0,
      certificate: '',
    };
    return { ...view(1), parameters, members: new Map([[1, member]]), ...tableOf(rows)! };
  }

  /** What a log held after that entry, in its present life. */
  at(state: Pick<ReplicaState, 'id'>, sequence: number): Records {
    return this.history.get(this.nameOf(state))?.[sequence] ?? new Map();
  }

  private add(state: ReplicaState): void {
    this.logs.set(state.id, state);
  }

  private append(state: ReplicaState, made: Entry): Entry {
    const { key, value, sequence, kind } = made;
    state.append(made);
    const after = new Map(this.at(state, sequence - 1));
    if (kind === EntryKind.Delete) after.delete(key);
    else if (value !== null) after.set(key, Buffer.from(value).toString());
    const states = this.history.get(this.nameOf(state)) ?? [];
    states[sequence] = after;
    this.history.set(this.nameOf(state), states);
    return made;
  }

  private log({ id: log, commitPoint }: ReplicaState, run: readonly Entry[]): void {
    this.storage.append({ type: 'entries', log, run: EntryRun.of(run), commitPoint });
  }

  private nameOf({ id }: Pick<ReplicaState, 'id'>): string {
    return `${id}/${this.lives.get(id) ?? 0}`;
  }

  private entry({ last, buckets }: ReplicaState): Entry {
    const { random } = this;
    const own = KEYS.filter((key) => buckets.includes(bucketInPool(key, KEY_SPACE)));
    const value = random.chance(0.2) ? null : bytes('v'.repeat(random.whole(0, 9)) + (last + 1));
    const kind = value === null ? EntryKind.Delete : EntryKind.Set;
    return entryOf(kind, last + 1, random.pick(own), value);
  }
}

function entryOf(kind: EntryKind, sequence: number, key: string, value: Uint8Array | null): Entry {
  return Entry.of({ kind, sequence, ballot: 7, version: sequence, atMs: 1, key, value });
}

async function recordsOf(storage: Storage, buckets: readonly number[]): Promise<Records> {
  const pages = await Promise.all(
    buckets.map((bucket) => storage.store.scan(pageAfter(bucket, '', 1000, 1e9))),
  );
  const records = pages.flatMap((page) => page.records);
  return new Map(records.map(({ key, value }) => [key, Buffer.from(value).toString()]));
}

/** Copies an open data directory in an order that gives a state which a crash can leave. */
async function copyOf(path: string): Promise<string> {
  const copy = join(await temporaryDirectory(), 'copy');
  // These come before the engine, because a checkpoint that ends meanwhile deletes log files and
  // raises the mark. A disk never has these changes before it has the checkpoint.
  const first = ['log', 'engine.mark'];
  for (const name of first) await cp(join(path, name), join(copy, name), { recursive: true });
  const isRest = (file: string): boolean => first.every((name) => file !== join(path, name));
  await cp(path, copy, { recursive: true, filter: isRest });
  return copy;
}

/**
 * Starts from a copy of the directory when all records are durable: a crash, as the copy sees it.
 */
async function checkCrash(path: string, source: Storage, held: Held): Promise<void> {
  await new Promise<void>((resolve) => source.whenDurable(resolve));
  const copy = await copyOf(path);
  const storage = await openStorage(copy, SETTINGS, { onFatal: noFatal });
  const recovery = new LogReplay(storage.metas, storage.view, storage.store, 1);
  for (const one of await storage.replacements()) recovery.replaced(one);
  await storage.replay((position, record) => recovery.replay(position, record));
  const { logs } = recovery.finish();
  for (const [id, state] of logs) {
    // The store may be ahead of what the log knows to be committed; the rest makes it even.
    while (state.commitPoint < state.last) state.commitNext(storage.store);
    const records = await recordsOf(storage, state.buckets);
    expect(records).toEqual(held.at(state, state.commitPoint));
    expect(state.counts(storage.store).records).toBe(records.size);
    expect(state.buckets).toEqual(held.logs.get(id)?.buckets);
    // Reads every row, and counts them.
    for (const bucket of state.buckets)
      expect((await storage.store.digest([bucket], WHOLE)).damage).toEqual([]);
  }
  for (const [id, { last, empty }] of held.logs) if (!empty) expect(logs.get(id)?.last).toBe(last);
  await storage.close();
}

test.each([1, 2, 3, 4, 5, 6, 7, 8].slice(0, sweep(8)))(
  'a crash loses nothing and adds nothing, seed %i',
  async (seed) => {
    const random = new Prng(seed);
    const path = await temporaryDirectory();
    const storage = await openStorage(path, SETTINGS, { onFatal: noFatal });
    const held = new Held(storage, random);
    storage.append({ type: 'view', view: held.view() });
    let checkpoint = Promise.resolve();
    for (let step = 0; step < 300; step += 1) {
      if (random.chance(0.02)) held.drop();
      else if (random.chance(0.03)) {
        held.regroup();
        storage.append({ type: 'view', view: { ...held.view(), epoch: step + 2 } });
      } else held.write();
      if (random.chance(0.05)) {
        await checkpoint;
        checkpoint = held.checkpoint();
      }
      // Now and then everything goes into the engine.
      if (random.chance(0.02)) await storage.store.settled();
      if (random.chance(0.3)) await new Promise(setImmediate);
      if (random.chance(0.03)) await checkCrash(path, storage, held);
    }
    await checkpoint;
    await checkCrash(path, storage, held);
    await storage.close();
  },
);

test('what a snapshot replaced does not come back', async () => {
  const path = await temporaryDirectory();
  const storage = await openStorage(path, SETTINGS, { onFatal: noFatal });
  const [log, buckets] = [FIRST_LOG, [1, 2]];
  storage.store.put(2, { key: 'key', value: bytes('old'), version: 1 });
  await storage.checkpoint(new Map([[log, { ...meta(1), buckets }]]), view(1));
  storage.append({ type: 'dropped', log, buckets });
  await refill(storage.store, 2, [{ key: 'key', value: bytes('new'), version: 2 }]);
  storage.append({ type: 'installed', log, meta: { ...meta(2), buckets, life: 5 } });
  await new Promise<void>((resolve) => storage.whenDurable(resolve));
  const copy = await copyOf(path);
  await storage.close();
  const again = await openStorage(copy, SETTINGS, { onFatal: noFatal });
  await again.replay(() => undefined);
  expect(again.store.get(2, 'key')?.version).toBe(2);
  await again.close();
});

test('a causal write that was under way replaces the row of the checkpoint', async () => {
  const path = await temporaryDirectory();
  const storage = await openStorage(path, SETTINGS, { onFatal: noFatal });
  const write = (number: number): CausalRecord => {
    const value = bytes(`value ${number}`);
    const stamp = { clock: number, origin: 1, writer: 1, number };
    return { key: 'key', value, ...stamp, past: new Map(), epoch: 1, expires: 0, ended: 0 };
  };
  storage.store.put(causalStore(1), toStored(write(1)));
  const known = [[1, 2]] as const;
  const rest = { marked: [], number: 2, clock: 2, horizon: 0, whole: true };
  const causal = { known, former: [], unsafe: [write(2)], ...rest };
  await storage.checkpoint(new Map([[causalStore(1), { ...meta(0), causal }]]), view(1));
  const copy = await copyOf(path);
  await storage.close();
  const again = await openStorage(copy, SETTINGS, { onFatal: noFatal });
  const recovery = new LogReplay(again.metas, again.view, again.store, 1);
  await again.replay((position, record) => recovery.replay(position, record));
  recovery.finish();
  const stored = again.store.get(causalStore(1), 'key');
  expect(stored === undefined ? null : fromStored(stored).number).toBe(2);
  await again.close();
});
