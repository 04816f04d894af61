// kvs answers as a real etcd does, with sizes on both sides of each internal threshold.
import { Buffer } from 'node:buffer';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';

import { afterAll, beforeAll, beforeEach, expect, jest, test } from '@jest/globals';

import { LIMITS } from '../../../../src/core/common/limits.js';
import { Prng } from '../../../../src/tools/checkers/prng.js';
import { EtcdCluster } from '../../../../src/tools/harness/etcd-cluster.js';
import { deleteOp, putOp, rangeOp } from '../../../../src/tools/harness/etcd-requests.js';
import {
  RangeRequest_SortOrder as SortOrder,
  RangeRequest_SortTarget as SortTarget,
  type RequestOp,
} from '../../../../src/wire/gen/etcd/rpc.js';
import { OwnCluster } from '../../support.js';
import { describeWith } from '../../view-stores/shared.js';
import { bytes, prefix } from '../support.js';
import { Pair } from './pair.js';
import { RandomRequests } from './requests.js';

jest.setTimeout(240_000);

const SEED = Number(process.env['PROPERTY_SEED'] ?? 1);
const MIB = 2 ** 20;
const KEYS = prefix('k/');
const NEWEST_FIRST = { sortTarget: SortTarget.MOD, sortOrder: SortOrder.DESCEND };
const WATCH_OPTIONS = [false, true].flatMap((prevKv) => {
  return [false, true].map((fragment) => ({ prevKv, fragment }));
});

const keyAt = (at: number): Buffer => bytes(`k/${String(at).padStart(5, '0')}`);

function nested(...success: RequestOp[]): RequestOp {
  return { request: { $case: 'requestTxn', value: { compare: [], success, failure: [] } } };
}

describeWith('etcd')(`kvs beside etcd, with PROPERTY_SEED=${SEED}`, () => {
  let directory: string;
  let cluster: OwnCluster;
  let etcd: EtcdCluster | undefined;
  let pair: Pair;
  let random: Prng;

  beforeAll(async () => {
    process.stderr.write(`kvs beside etcd: PROPERTY_SEED=${SEED} make test TEST=differential\n`);
    directory = mkdtempSync(join(tmpdir(), 'kvs-e2e-'));
    cluster = new OwnCluster({ directory });
    etcd = await EtcdCluster.start({ directory, members: 1, flags: ['--unsafe-no-fsync'] });
    await cluster.start(3);
    await cluster.settled(3);
  });

  afterAll(async () => {
    await Promise.all([cluster.killAll(), etcd?.stop()]);
    rmSync(directory, { recursive: true, force: true });
  });

  beforeEach(async () => {
    random = new Prng(SEED);
    const servers = cluster.servers.map(({ listen }) => listen);
    pair = new Pair(servers, etcd!.members[0]!.address, random.fork('servers'));
    await pair.reset();
  });

  test('1,500 random requests to a few keys, with values of all sizes', async () => {
    const [starts, ends] = [
      ['a', 'a', 'b', 'c', '\0', '\xff'],
      ['', '', '/', '\0', '\xff', '/x'],
    ];
    const key = (): Buffer => bytes(random.pick(starts) + random.pick(ends));
    const requests = new RandomRequests(pair, random, key, [1, 2, 5]);
    for (let sent = 0; sent < 1500; sent += 1) await requests.next();
    await pair.range({ ...prefix(''), revision: -1 });
    await pair.compareWatchers();
  });

  test('a transaction that puts and deletes a key has both events, also in the history', async () => {
    const [old, fresh, value] = [keyAt(1), keyAt(2), Buffer.alloc(5000, 1)];
    const start = (await pair.put({ key: old, value }))!.header!.revision;
    await pair.watch({ ...KEYS, prevKv: true });
    await pair.txn([nested(putOp({ key: fresh, value })), nested(deleteOp({ key: fresh }))]);
    await pair.txn([deleteOp({ key: old, rangeEnd: bytes('\0') }), putOp({ key: old, value })]);
    await pair.txn([nested(putOp({ key: old })), nested(deleteOp(KEYS)), rangeOp(KEYS)]);
    await pair.watch({ ...KEYS, prevKv: true, startRevision: start + 1 });
    expect((await pair.compareWatchers()).map(({ length }) => length)).toEqual([6, 6]);
    for (const later of [0, 1, 2, 3]) await pair.range({ ...KEYS, revision: start + later });
  });

  test('the first put that fails decides the error, and puts come before reads', async () => {
    const failing = [
      putOp({ key: keyAt(1), lease: '7' }),
      putOp({ key: keyAt(2), ignoreValue: true }),
      putOp({ key: keyAt(3), ignoreValue: true, lease: '7' }),
      rangeOp({ ...KEYS, revision: pair.revision + 1 }),
      rangeOp({ ...KEYS, revision: pair.compacted - 1 }),
    ];
    for (const one of failing) {
      for (const other of failing) expect(await pair.txn([one, other])).toBeNull();
    }
    expect(await pair.put({ key: keyAt(3), ignoreValue: true, lease: '7' })).toBeNull();
  });

  test('random reads of 3,000 keys, while runs of about 256 and 1,024 keys come and go', async () => {
    const sizes = [1, 255, 256, 257, 1023, 1024, 1025];
    const key = (): Buffer => keyAt(random.whole(0, 3000));
    const requests = new RandomRequests(pair, random, key, sizes);
    const entry = (at: number) => ({ key: keyAt(at), value: bytes(String(random.whole(0, 999))) });
    await pair.fill(3000, entry);
    await pair.watch({ key: keyAt(1000), rangeEnd: keyAt(1500), prevKv: true });
    for (const size of sizes) {
      const first = random.whole(0, 3000 - size);
      const run = { key: keyAt(first), rangeEnd: keyAt(first + size) };
      await pair.txn([rangeOp(requests.read()), deleteOp(run), rangeOp(requests.read())]);
      for (let sent = 0; sent < 5; sent += 1) await pair.range(requests.read());
      await pair.fill(size, (at) => entry(first + at));
      for (let sent = 0; sent < 5; sent += 1) await pair.range(requests.read());
    }
    await pair.compareWatchers();
  });

  test.each([
    ['a delete', 1024],
    ['a delete', 1025],
    ['a delete', 10_001],
    ['a delete with prev_kv', 1024],
    ['a delete with prev_kv', 1025],
    ['a delete with prev_kv', 10_001],
    ['the end of a lease', 1024],
    ['the end of a lease', 1025],
    ['the end of a lease', 10_001],
  ])('%s of %i keys is watched, resumed and compacted', async (kind, count) => {
    const lease = kind === 'the end of a lease' ? (await pair.grant('7'))!.ID : '0';
    // The events with previous values exceed a fragment, and a page.
    const value = Buffer.alloc(Math.ceil((3.1 * MIB) / count), 1);
    await pair.fill(count, (at) => ({ key: keyAt(at), value, lease }));
    const before = pair.revision;
    if (lease !== '0') await pair.put({ key: bytes('k/00500 has no lease') });
    // Two are enough for many keys, because the comparison of their events takes most of the time.
    const live =
      count > 2000 ? [WATCH_OPTIONS[0]!, random.pick(WATCH_OPTIONS.slice(2))] : WATCH_OPTIONS;
    for (const options of live) await pair.watch({ ...KEYS, ...options });
    await pair.timeToLive(lease, true);
    if (lease === '0') await pair.delete({ ...KEYS, prevKv: kind.endsWith('prev_kv') });
    else await pair.revoke(lease);
    const startRevision = pair.revision;
    await pair.range(KEYS);
    await pair.range({ ...KEYS, revision: before, limit: 5 });
    await pair.put({ key: keyAt(7) });
    await pair.watch({ ...KEYS, ...random.pick(WATCH_OPTIONS), startRevision });
    const [events] = await pair.compareWatchers();
    expect(events).toHaveLength(count + 1);

    await pair.compact(startRevision);
    await pair.range({ ...KEYS, revision: startRevision });
    await pair.range({ ...KEYS, revision: startRevision - 1 });
    await pair.expectEvents({ ...KEYS, ...random.pick(WATCH_OPTIONS), startRevision }, events!);
  });

  test('ranges of about 10,000 keys', async () => {
    const count = LIMITS.rangeKeys + 2;
    await pair.fill(count, (at) => ({ key: keyAt(at), value: bytes(String(at % 100)) }));
    const { revision } = pair;
    await pair.put({ key: keyAt(5000) });
    for (const limit of [count - 3, count - 2, count - 1]) await pair.range({ ...KEYS, limit });
    await pair.range({ ...KEYS, revision, sortOrder: SortOrder.DESCEND });
    await pair.range({ ...KEYS, ...NEWEST_FIRST, keysOnly: true });
    await pair.range({ ...KEYS, sortTarget: SortTarget.VALUE, limit: count - 2 });
    await pair.txn([putOp({ key: keyAt(1) }), rangeOp(KEYS), putOp({ key: keyAt(2) })]);
    // The largest delete that returns its keys in one page.
    await pair.delete({ ...KEYS, key: keyAt(2), prevKv: true });
  });

  test('answers of about 3 MiB, and of 30 MiB', async () => {
    const key = (): Buffer => keyAt(random.whole(0, 30));
    for (let at = 0; at < 30; at += 1) {
      // Keys 0 to 2 fill a page exactly, and keys 1 to 3 exceed it by one byte.
      const size = LIMITS.getrBytes / 3 - keyAt(at).length + Number(at === 3);
      await pair.put({ key: keyAt(at), value: Buffer.alloc(size, random.whole(0, 255)) });
    }
    const { revision } = pair;
    for (const first of [0, 1]) await pair.range({ ...KEYS, key: keyAt(first), limit: 3 });
    await pair.range({ ...KEYS, ...NEWEST_FIRST });
    await pair.txn([putOp({ key: key(), prevKv: true }), rangeOp(KEYS), deleteOp({ key: key() })]);
    await pair.watch({ ...KEYS, prevKv: true });
    await pair.watch({ ...KEYS, prevKv: true, fragment: true });
    await pair.delete({ ...KEYS, prevKv: true });
    await pair.range({ ...KEYS, revision });
    await pair.watch({ ...KEYS, startRevision: revision - 29 });
    await pair.compareWatchers();
  });

  test('backlogs of about 1,000 revisions, and of 2,100', async () => {
    const value = Buffer.alloc(100, 1);
    await pair.repeat(2100, [putOp({ key: keyAt(2), value }), putOp({ key: keyAt(1), value })]);
    const behind = [999, 1000, 1001, 2100];
    const next = pair.revision + 1;
    for (const revisions of behind) {
      await pair.watch({ ...KEYS, ...random.pick(WATCH_OPTIONS), startRevision: next - revisions });
    }
    const events = await pair.compareWatchers();
    expect(events.map(({ length }) => length / 2)).toEqual(behind);
  });
});
