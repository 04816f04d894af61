// One process of `storageAgainstModel`. It recovers the storage, compares it with the model, and
// then writes and reads until it is killed or told to close.
import { Buffer } from 'node:buffer';
import { once } from 'node:events';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';

import type { Key, Sequence } from '../../../core/common/ids.js';
import { Entry, EntryKind } from '../../../core/protocol/entry.js';
import { EntryRun } from '../../../core/protocol/entry-run.js';
import type { ReplicaMeta } from '../../../core/protocol/messages.js';
import type { CopiedRecord } from '../../../core/protocol/outbox.js';
import { packed } from '../../../storage/engine/packed-rows.js';
import { encodeRecord, recordKey } from '../../../storage/engine/rows.js';
import { LARGE_BYTES } from '../../../storage/engine/value-entries.js';
import { DEFAULT_STORAGE_SETTINGS, openStorage } from '../../../storage/storage.js';
import { type Counted, Coverage } from '../../checkers/coverage.js';
import { Prng } from '../../checkers/prng.js';
import { BUCKETS, Model, type Write } from './model.js';
import { compare, expect, Readers } from './readers.js';
import { ChainedLevel } from '../../../storage/engine/chained-level.js';

/** Sent after each durable group of writes. */
export interface Progress extends Counted {
  readonly durable: Sequence;
}

const LOG = 1;

const [path = '', seed, store, acknowledged] = process.argv.slice(2);
const model = new Model(Number(seed), Number(store));
const random = new Prng(Number(seed)).fork(`${store} from ${acknowledged}`);
const coverage = new Coverage();
const fail = (error: Error): never => {
  throw error;
};
const storage = await openStorage(path, DEFAULT_STORAGE_SETTINGS, {
  onFatal: fail,
  onDamage: fail,
});
const engine = storage.store;
const readers = new Readers(engine, model, random, coverage);
let isClosing = false;
/** Keys that were loaded since the last `readLoaded`. */
const unread = new Set<Key>();

/**
 * Leaves it to the readers whether the disk counts as slow, and delays reads in the thread pool.
 * Some then finish after their row was written, stored and evicted.
 */
function simulateSlowDisk(): void {
  const { reads } = engine.values;
  reads.onBlocked = () => undefined;
  Object.defineProperty(reads, 'mayBlock', { get: () => !reads.isSlow });
  const { get } = ChainedLevel.prototype;
  Object.defineProperty(ChainedLevel.prototype, 'get', {
    async value(this: ChainedLevel, ...args: Parameters<typeof get>) {
      const row = await get.apply(this, args);
      if (random.chance(0.03)) await pause(random.whole(0, 300));
      return row;
    },
  });
}

/** Buckets that were emptied by deletes have tombstones, which must not hide loaded rows. */
function empty({ key }: Write): void {
  const [, buckets] = model.copyOf(key);
  if (random.chance(0.3)) for (const bucket of buckets) engine.clear(bucket);
  for (const one of model.keys) {
    if (buckets.includes(model.bucketOf(one))) engine.remove(model.bucketOf(one), one);
  }
}

/** Follows `empty`, perhaps when its deletes are stored. */
async function beginCopy({ key }: Write): Promise<void> {
  if (random.chance(0.7)) await engine.settled();
  // Otherwise the filter of `NewKeys` keeps the keys of earlier copies, and soon has all.
  if (random.chance(0.5)) engine.endCopy(BUCKETS);
  engine.beginCopy(model.copyOf(key)[1]);
  if (random.chance(0.5)) await engine.settled();
}

/** Returns the records as they arrive from a donor that sends rows, of any edition. */
function sentAsRows(records: readonly CopiedRecord[]): CopiedRecord[] {
  const large = records.filter(({ value }) => value.length >= LARGE_BYTES);
  const rows = records
    .filter((record) => !large.includes(record))
    .map(({ bucket, key, value, version }) => {
      const rowKey = recordKey(bucket, random.whole(0, 3), key);
      return [rowKey, Buffer.from(encodeRecord(rowKey, value, version))] as const;
    });
  return [...engine.recordsIn(packed(rows))!, ...large];
}

function load(write: Write): void {
  const { records } = model.pageOf(write);
  const [copy] = model.copyOf(write.key);
  const loaded = engine.load(copy, random.chance(0.5) ? records : sentAsRows(records));
  if (loaded === 0) return;
  coverage.count('page that bypassed the cache');
  for (const { key } of records) unread.add(key);
}

/** An older row above a loaded table hides its row only from gets, and only until a compaction. */
async function readLoaded(): Promise<void> {
  await engine.settled();
  for (const key of unread) readers.get(key);
  unread.clear();
}

/** Returns the version that a put has replaced. */
function applyToEngine(write: Write): number | void {
  if (write.kind === 'begin') return empty(write);
  if (write.kind === 'load') return load(write);
  const bucket = model.bucketOf(write.key);
  if (write.kind === 'remove') return engine.remove(bucket, write.key);
  return write.kind === 'clear' ? engine.clear(bucket) : engine[write.kind](bucket, write);
}

function compareLogged({ sequence, key, value, version }: Entry): Write {
  const write = model.writeAt(sequence);
  compare('the log', { key, value: value ?? new Uint8Array(), version }, write);
  return write;
}

async function recover(): Promise<void> {
  const checkpointed = storage.metas.get(LOG)?.sequence ?? 0;
  while (model.sequence < checkpointed) model.apply(model.writeAt(model.sequence + 1));
  await storage.replay((_position, record) => {
    for (const entry of record.type === 'entries' ? record.run.entries : []) {
      if (entry.sequence <= checkpointed) continue;
      expect('the replay', entry.sequence, model.sequence + 1);
      const write = compareLogged(entry);
      applyToEngine(write);
      model.apply(write);
    }
  });
  if (model.sequence < Number(acknowledged)) {
    throw new Error(`D2: the log ends with write ${model.sequence} instead of ${acknowledged}`);
  }
  await readers.all();
}

/** Like a server, applies writes when they are durable in the log. */
async function writeGroup(): Promise<void> {
  const { sequence } = model;
  const length = random.pick([1, 10, 50, 100]);
  const writes = Array.from({ length }, (_, at) => model.writeAt(sequence + 1 + at));
  const entries = writes.map(({ key, value, version }) =>
    Entry.of({ kind: EntryKind.Set, sequence: version, ballot: 1, version, atMs: 1, key, value }),
  );
  storage.append({ type: 'entries', log: LOG, run: EntryRun.of(entries), commitPoint: sequence });
  await new Promise<void>((resolve) => storage.whenDurable(resolve));
  for (const write of writes) {
    const replaced = applyToEngine(write);
    const before = model.records.get(write.key)?.version ?? 0;
    if (write.kind === 'put') expect('the version that a put replaced', replaced!, before);
    model.apply(write);
    if (write.kind === 'begin') await beginCopy(write);
    if (write.kind === 'load' && random.chance(0.3)) await readLoaded();
    coverage.count(write.kind);
    readers.get();
  }
  if (random.chance(0.5)) await readLoaded();
  coverage.counts.set('compaction', engine.compactions).set('cache miss', engine.cacheMisses);
  coverage.counts.set('loaded table', engine.loadedTables);
  const { counts, invalid } = coverage;
  process.send!({ counts, invalid, durable: model.sequence } satisfies Progress);
}

async function checkpoint(): Promise<void> {
  const { sequence } = model;
  const lists = { dedup: [], intents: [], decisions: [], origins: [], causal: null };
  const numbers = { sequence, version: sequence, ballot: 1, clockMs: 0, life: 0 };
  const meta: ReplicaMeta = { buckets: BUCKETS, ...numbers, ...lists };
  await storage.checkpoint(new Map([[LOG, meta]]), null);
  coverage.count('checkpoint');
}

/** Reads the log as the catch-up of another server does. */
async function readLog(): Promise<void> {
  const from = Math.max(1, model.sequence - random.whole(0, 2000));
  const entries = (await storage.readEntries(LOG, from, 100_000)) ?? [];
  for (const [at, entry] of entries.entries()) {
    expect('the log', entry.sequence, from + at);
    compareLogged(entry);
    coverage.count('entry of the log');
  }
}

async function reclaim(): Promise<void> {
  storage.isShort = random.chance(0.3);
  await engine.compact(() => isClosing, random.chance(0.5));
  coverage.count('reclaiming');
}

/** Repeats the step, with pauses of up to `mostMs`. */
async function repeat(mostMs: number, step: () => unknown): Promise<void> {
  for (;;) {
    if (mostMs > 0) await pause(random.whole(0, mostMs));
    if (isClosing) return;
    await step();
  }
}

await recover();
simulateSlowDisk();
void once(process, 'message').then(() => (isClosing = true));
process.once('disconnect', () => process.exit());
await Promise.all([
  repeat(0, writeGroup),
  repeat(20, () => storage.checkpointDue && checkpoint()),
  ...[20, 50, 50].map((mostMs) => repeat(mostMs, () => readers.fetch())),
  repeat(40, () => readers.scan()),
  repeat(100, () => readers.rawScan()),
  repeat(300, () => readers.counts()),
  repeat(300, () => readers.snapshot()),
  repeat(500, () => readers.digest()),
  repeat(300, readLog),
  repeat(2000, reclaim),
]);
await readers.all();
if (random.chance(0.5)) await checkpoint();
await storage.close();
process.disconnect!();
