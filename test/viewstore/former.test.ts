// The view as an earlier build of the view leader stored it: JSON, one row for each bucket and
// member, and a head.
import { crc32 } from 'node:zlib';

import { describe, expect, test } from '@jest/globals';
import { ClassicLevel } from 'classic-level';

import { Mode } from '../../src/core/view/namespace.js';
import { MemberState, NO_CHANGE, type View } from '../../src/core/view/view.js';
import { LocalViewStore } from '../../src/viewstore/local.js';
import { LeaderHarness } from '../core/leader-harness.js';
import { temporaryDirectory } from '../storage/support.js';

const BUCKETS = 4;
const MEMBERS = [1, 2, 3].map((ordinal) => {
  const place = {
    id: `id ${ordinal}`,
    address: `host:${ordinal}`,
    zone: '',
    machine: '',
    weight: 1,
  };
  const state = {
    state: MemberState.Up,
    incarnation: 1,
    drained: false,
    shard: 0,
    pinned: false,
    givenUp: 0,
    certificate: '',
  };
  return { ordinal, ...place, ...state };
});
const ROW = { epoch: 3, floor: 2, founded: 0, before: [] };
/** Primaries are spread. */
const ROWS = [
  [1, 2, 3],
  [2, 3, 1],
  [3, 1, 2],
  [1, 3, 2],
].map((replicas) => ({ ...ROW, replicas, target: replicas }));
const SPACE = { number: 1, name: 'n', mode: Mode.Causal, ttlMs: 0, replicas: 0, pool: 0 };
const HEAD = {
  format: 6,
  clusterId: 'cluster',
  epoch: 9,
  parameters: {
    bucketCount: BUCKETS,
    replicaCount: 3,
    minInSync: 2,
    policy: 'ring',
    shardCount: 0,
    shardSpread: 'even',
    leaseMs: 700,
    graceMs: 800,
    rebalanceRateBytes: 0,
    gathersPrimaries: true,
    rebalancePaused: false,
    slowAfterMs: 0,
    logSharing: 0,
    dividedIn: 0,
  },
  buckets: BUCKETS,
  change: NO_CHANGE,
  namespaces: [{ ...SPACE, deleted: false }],
  reason: 'test',
  atMs: 5,
};

/** Opens a store that has these rows. */
async function stored(head: object, rows: readonly object[] = ROWS): Promise<LocalViewStore> {
  const path = await temporaryDirectory();
  const database = new ClassicLevel<string, Buffer>(path, { valueEncoding: 'buffer' });
  const put = (key: string, row: object): Promise<void> => {
    const body = Buffer.from(JSON.stringify(row));
    const sum = Buffer.alloc(4);
    sum.writeUInt32LE(crc32(body));
    return database.put(key, Buffer.concat([sum, body]));
  };
  await put('head', head);
  for (const member of MEMBERS) await put(`m${member.ordinal.toString(36)}`, member);
  for (const [bucket, row] of rows.entries()) await put(`r${bucket.toString(36)}`, row);
  await database.close();
  return LocalViewStore.open(path);
}

async function loaded(head: object): Promise<View> {
  const store = await stored(head);
  const view = await store.load();
  await store.close();
  return view!;
}

function logsIn({ logs }: View): [number, readonly number[], readonly number[]][] {
  return Array.from(logs.values(), ({ log, buckets, replicas }) => [log, buckets, replicas]);
}

describe('the view of an earlier build', () => {
  test('has a log for each bucket, and all that it had', async () => {
    const view = await loaded(HEAD);
    expect(logsIn(view)).toEqual(ROWS.map(({ replicas }, bucket) => [bucket, [bucket], replicas]));
    const { clusterId, epoch, reason, atMs, change } = HEAD;
    expect(view).toMatchObject({ clusterId, epoch, reason, atMs, change });
    const { gathersPrimaries: _, logSharing: __, dividedIn: ___, ...parameters } = HEAD.parameters;
    expect(view.parameters).toEqual(parameters);
    expect(Array.from(view.members.values())).toEqual(MEMBERS);
    expect(Array.from(view.namespaces.values())).toEqual(HEAD.namespaces);
  });

  test('has one log where buckets shared it', async () => {
    const parameters = { ...HEAD.parameters, logSharing: 1 };
    expect(logsIn(await loaded({ ...HEAD, parameters }))).toEqual([
      [32_767, [0, 1, 2, 3], [1, 2, 3]],
    ]);
  });

  test('is replaced by the next one, in the new format', async () => {
    const store = await stored(HEAD);
    const view = await store.load();
    await store.append({ ...view!, epoch: 10 });
    expect(await store.load()).toEqual({ ...view, epoch: 10 });
    await store.close();
  });

  test('is refused if a part of it is missing, or its format is unknown (D7)', async () => {
    for (const store of [await stored(HEAD, ROWS.slice(1)), await stored({ ...HEAD, format: 4 })]) {
      await expect(store.load()).rejects.toMatchObject({ code: 'DAMAGED' });
      await store.close();
    }
  });

  test('gets one log from the view leader, because all servers hold everything', async () => {
    const harness = new LeaderHarness(await loaded(HEAD));
    for (const server of [1, 2, 3]) harness.register(server, { clusterId: 'cluster' });
    harness.pass(3000);
    expect(harness.logs().map(({ buckets }) => buckets)).toEqual([[0, 1, 2, 3]]);
    expect(harness.view.change.replicasMoved).toBe(0);
  });
});
