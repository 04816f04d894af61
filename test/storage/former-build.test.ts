// The data directory of an earlier build, which stored views and the state of logs in formats of
// its own. What it logged can only be read as far as other servers may request it.
import { join } from 'node:path';

import { describe, expect, test } from '@jest/globals';
import { ClassicLevel } from 'classic-level';

import { Entry, EntryKind } from '../../src/core/protocol/entry.js';
import type { ReplicaMeta } from '../../src/core/protocol/messages.js';
import { LogReplay } from '../../src/core/server/log-replay.js';
import { Mode, type Namespace } from '../../src/core/view/namespace.js';
import {
  ChangePhase,
  type LogRow,
  type Member,
  MemberState,
  NO_CHANGE,
  tableOf,
  type View,
} from '../../src/core/view/view.js';
import { ByteWriter } from '../../src/storage/codec/bytes.js';
import { checkFormerView, readHead, readRecord } from '../../src/storage/codec/record-codec.js';
import { DEFAULT_ENGINE_SETTINGS } from '../../src/storage/engine/engine.js';
import { encodeBytes, metaKey, VIEW_KEY } from '../../src/storage/engine/rows.js';
import { openStorage, type Storage } from '../../src/storage/storage.js';
import { bytes, meta, noFatal, temporaryDirectory, view as viewOf } from './support.js';

/** Format of the records of that build. */
const FORMAT = 5;
/** Number of the log that the buckets of the first pool shared. */
const SHARED = 32_767;
/** Flags in the last byte of the parameters. */
const PAUSED = 1;
const SHARES = 2;
const DIVIDED = 8;

const SETTINGS = {
  log: { segmentBytes: 4096, retainBytes: 0 },
  engine: DEFAULT_ENGINE_SETTINGS,
};

/** Two pools of two buckets on two servers. */
const MEMBERS = [1, 2].map((ordinal): Member => {
  const place = {
    id: `id ${ordinal}`,
    address: `host:${ordinal}`,
    zone: 'z',
    machine: '',
    weight: 1.5,
  };
  const state = {
    state: MemberState.Up,
    incarnation: 3,
    drained: false,
    shard: 0,
    pinned: false,
    givenUp: 0,
    certificate: '',
  };
  return { ordinal, ...place, ...state };
});
const SPACE: Namespace = {
  number: 1,
  name: 'carts',
  mode: Mode.Strong,
  ttlMs: 60_000,
  replicas: 1,
  pool: 1,
  deleted: false,
};
const CHANGE = { ...NO_CHANGE, number: 4, phase: ChangePhase.Done, recordsSent: 70, endedAtMs: 9 };
const FIRST = { epoch: 3, replicas: [1, 2], target: [1, 2], floor: 2, founded: 0, before: [] };
const SECOND = { ...FIRST, epoch: 5, replicas: [1], target: [1], floor: 1, before: [2] };
const PARAMETERS = { ...viewOf(6).parameters, bucketCount: 2 };

/** The view as that build stored it with a checkpoint. `flags`: see above. */
function formerView(flags: number): Buffer {
  const out = new ByteWriter();
  // The head of a record: format, type, bucket, epoch.
  out.u8(FORMAT);
  out.u8(5);
  out.u32(0);
  out.number(6);
  out.text('cluster');
  out.number(6);
  for (const count of [2, 2, 2]) out.u32(count);
  out.text('ring');
  out.u32(0);
  out.text('even');
  for (const time of [1, 2, 0]) out.number(time);
  out.u8(0);
  out.u8(flags);
  if ((flags & DIVIDED) !== 0) out.number(4);
  out.list(MEMBERS, (member) => {
    out.u32(member.ordinal);
    out.text(member.id);
    out.text(member.address);
    out.text(member.zone);
    out.number(member.weight);
    out.u8(member.state);
    out.u32(member.incarnation);
    out.boolean(member.drained);
    out.u32(member.shard);
    out.number(member.givenUp);
  });
  out.list([FIRST, FIRST, SECOND, SECOND], (row) => {
    out.number(row.epoch);
    for (const servers of [row.replicas, row.target]) out.list(servers, (one) => out.u32(one));
    out.u32(row.floor);
    out.number(row.founded);
    out.list(row.before, (one) => out.u32(one));
  });
  out.number(CHANGE.number);
  out.number(CHANGE.planned);
  out.u8(CHANGE.phase);
  out.boolean(CHANGE.cancelled);
  out.u32(CHANGE.replicasPlanned);
  out.u32(CHANGE.replicasMoved);
  out.u32(CHANGE.replicasLeast);
  out.number(CHANGE.recordsExpected);
  out.number(CHANGE.bytesExpected);
  out.number(CHANGE.recordsSent);
  out.number(CHANGE.recordsTaken);
  out.number(CHANGE.bytesSent);
  out.number(CHANGE.beganAtMs);
  out.number(CHANGE.endedAtMs);
  out.list([SPACE], (space) => {
    out.u32(space.number);
    out.text(space.name);
    out.u8(space.mode);
    out.number(space.ttlMs);
    out.u32(space.replicas);
    out.u32(space.pool);
    out.boolean(space.deleted);
  });
  out.text('test');
  out.number(5);
  return out.written();
}

/** The state of a log, with one result of a client: the meta without its buckets. */
function formerMeta({ sequence, ballot, version, clockMs, dedup, intents }: ReplicaMeta): Buffer {
  const out = new ByteWriter();
  out.u8(FORMAT);
  for (const number of [sequence, ballot, version, clockMs, 0]) out.number(number);
  out.list(dedup, ({ client, floor, atMs, results }) => {
    out.binary(client);
    out.number(floor);
    out.number(atMs);
    out.list(results, ([number, result]) => {
      for (const one of [number, result.version, result.previous]) out.number(one);
      out.boolean(result.found);
      out.boolean(result.committed);
      out.u32(result.participants + result.bucket * 2 ** 16);
    });
  });
  out.list(intents, (entry) => {
    out.u8(entry.kind);
    for (const number of [entry.sequence, entry.ballot, entry.version, 0, 0]) out.number(number);
    out.binary(entry.client);
    for (const number of [entry.clientSequence, 0]) out.number(number);
    out.binary('');
    out.optionalBytes(null);
    out.boolean(true);
    const { coordinatorBucket, participants } = entry.transaction!;
    out.u32(coordinatorBucket);
    out.list(participants, (log) => out.u32(log));
    out.list([], () => undefined);
    out.boolean(false);
    out.text('');
  });
  for (let list = 0; list < 2; list += 1) out.list([], () => undefined);
  return out.written();
}

function withResult(sequence: number, bucket: number): ReplicaMeta {
  const rest = { previous: 0, found: false, committed: true, participants: 0 };
  const results = [[4, { version: 7, bucket, ...rest }] as const];
  return { ...meta(sequence), dedup: [{ client: 'client', floor: 2, atMs: 0, results }] };
}

/** A directory whose checkpoint is replaced by that of the earlier build. */
async function formerDirectory(
  flags: number,
  metas: ReadonlyMap<number, ReplicaMeta>,
  prepare: (storage: Storage) => Promise<void> = async () => undefined,
): Promise<string> {
  const path = await temporaryDirectory();
  const storage = await openStorage(path, SETTINGS, { onFatal: noFatal });
  await storage.join('cluster', 1);
  for (const bucket of [0, 1, 2, 3]) {
    storage.store.put(bucket, { key: 'key', value: bytes(`value ${bucket}`), version: 7 });
  }
  await prepare(storage);
  await storage.checkpoint(new Map(), viewOf(6));
  await storage.close();
  const rows = new ClassicLevel<Buffer, Buffer>(join(path, 'engine'), {
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
  });
  await rows.put(VIEW_KEY, encodeBytes(VIEW_KEY, formerView(flags)));
  for (const [log, one] of metas) {
    await rows.put(metaKey(log), encodeBytes(metaKey(log), formerMeta(one)));
  }
  await rows.close();
  return path;
}

/** What the server that starts there has. */
async function start(path: string): Promise<{ storage: Storage; replay: LogReplay }> {
  const storage = await openStorage(path, SETTINGS, { onFatal: noFatal });
  const replay = new LogReplay(storage.metas, storage.view, storage.store, 1);
  for (const one of await storage.replacements()) replay.replaced(one);
  await storage.replay((position, record) => replay.replay(position, record));
  return { storage, replay };
}

describe('the data directory of an earlier build', () => {
  test('with a log that buckets shared keeps it, with all of them', async () => {
    const metas = new Map([
      [SHARED, withResult(9, 1)],
      [2, withResult(5, 2)],
      [3, withResult(6, 3)],
    ]);
    const path = await formerDirectory(SHARES | PAUSED, metas);
    const { storage, replay } = await start(path);
    const { view, logs } = replay.finish();
    const own = { ...SECOND, ending: null };
    const rows: LogRow[] = [
      { ...FIRST, log: SHARED, buckets: [0, 1], ending: null },
      { ...own, log: 2, buckets: [2] },
      { ...own, log: 3, buckets: [3] },
    ];
    expect(view).toEqual({
      ...viewOf(6),
      parameters: { ...PARAMETERS, rebalancePaused: true },
      members: new Map(MEMBERS.map((member) => [member.ordinal, member])),
      ...tableOf(rows)!,
      change: CHANGE,
      namespaces: new Map([[SPACE.number, SPACE]]),
    } satisfies View);
    expect(Array.from(logs, ([log, { buckets, last }]) => [log, buckets, last])).toEqual([
      [2, [2], 5],
      [3, [3], 6],
      [SHARED, [0, 1], 9],
    ]);
    // A retry from before the upgrade is recognised (D4).
    expect(logs.get(SHARED)?.dedup.lookup('client', 4)).toMatchObject({ version: 7, bucket: 1 });
    for (const bucket of [0, 1, 2, 3]) {
      const record = storage.store.get(bucket, 'key');
      expect(Buffer.from(record!.value).toString()).toBe(`value ${bucket}`);
    }
    await storage.close();
  });

  test('with a commit in doubt finds the log that has decided it (D3)', async () => {
    const body = { coordinatorBucket: SHARED, participants: [SHARED, 2] };
    const transaction = { ...body, writes: [], commit: false, detail: '' };
    const { Intent } = EntryKind;
    const intent = Entry.of({
      kind: Intent,
      sequence: 5,
      ballot: 7,
      version: 5,
      client: 'client',
      clientSequence: 9,
      transaction,
    });
    const metas = new Map([[2, { ...meta(5), intents: [intent] }]]);
    const { storage, replay } = await start(await formerDirectory(SHARES, metas));
    const [held] = replay.finish().logs.get(2)!.intents.values();
    expect(held?.transaction).toMatchObject({ coordinatorBucket: 0, participants: [0, 2] });
    await storage.close();
  });

  test('with a log for each bucket keeps these', async () => {
    const metas = new Map([0, 1, 2, 3].map((log) => [log, withResult(5 + log, log)]));
    const { storage, replay } = await start(await formerDirectory(DIVIDED, metas));
    const { view, logs } = replay.finish();
    expect(Array.from(view!.logs.values(), ({ log, buckets }) => [log, buckets])).toEqual(
      [0, 1, 2, 3].map((log) => [log, [log]]),
    );
    expect(Array.from(logs, ([log, { buckets }]) => [log, buckets])).toEqual(
      [0, 1, 2, 3].map((log) => [log, [log]]),
    );
    await storage.close();
  });

  test('is refused if its log has a later view than the checkpoint, because it was killed', () => {
    const logged = readRecord(formerView(0))!;
    expect(() => checkFormerView(logged, viewOf(6))).not.toThrow();
    const refusal = /was not stopped in order.*stop it with SIGTERM/;
    expect(() => checkFormerView(logged, viewOf(5))).toThrow(refusal);
  });

  test('may have a log with a division, which began other logs', () => {
    const out = new ByteWriter();
    out.u8(FORMAT);
    out.u8(8);
    out.u32(SHARED);
    out.number(0);
    expect(readHead(out.written())).toMatchObject({ type: 'regrouped', former: [SHARED] });
  });
});
