// Each figure of `status`, `members`, `shards` and `rebalance` is compared with the truth, which
// follows from the keys that the test wrote, the processes that it runs, and the table of buckets.
import { hostname } from 'node:os';

import { expect, jest, test } from '@jest/globals';

import { internals } from '../../src/client/internal.js';
import { bucketOf } from '../../src/core/view/key-location.js';
import type { View } from '../../src/core/view/view.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { clientOf, newCluster, type OwnCluster, THROUGH_FAULTS_MS } from './support.js';

jest.setTimeout(400_000);

const BUCKETS = 120;
const KEYS = Array.from({ length: 900 }, (_, at) => `key${String(at).padStart(3, '0')}`);
const VALUE = 'x'.repeat(1000);
const RECORD_BYTES = 'key000'.length + VALUE.length;

const sum = (numbers: readonly number[]): number => numbers.reduce((all, one) => all + one, 0);

async function text(cluster: OwnCluster, line: string): Promise<string> {
  return String((await cluster.client(line.split(' '))).stdout);
}

async function rows<Row = object>(cluster: OwnCluster, line: string): Promise<Row[]> {
  const lines = (await text(cluster, `${line} -o json`)).trimEnd().split('\n');
  return lines.map((one) => JSON.parse(one) as Row);
}

class Truth {
  /** Number of keys in each bucket. */
  private readonly keys = Array.from({ length: BUCKETS }, () => 0);
  private readonly running: number[];
  private readonly copies: number[];

  constructor(
    private readonly view: View,
    cluster: OwnCluster,
  ) {
    for (const key of KEYS) this.keys[bucketOf(key, view)]! += 1;
    const ids = cluster.servers.flatMap(({ alive, lastPorts }) => (alive ? lastPorts!.id : []));
    this.running = this.members.flatMap(({ id, ordinal }) => (ids.includes(id) ? ordinal : []));
    this.copies = view.rows.map(({ replicas }) => replicas.filter(this.runs).length);
  }

  private get members() {
    return Array.from(this.view.members.values());
  }

  private readonly runs = (server: number): boolean => this.running.includes(server);

  private bucketsOf(server: number): number[] {
    return this.view.rows.flatMap(({ replicas }, at) => (replicas.includes(server) ? at : []));
  }

  private keysIn(buckets: readonly number[]): number {
    return sum(buckets.map((bucket) => this.keys[bucket]!));
  }

  status(): Record<string, unknown> {
    const { view, copies, running, members } = this;
    const wanted = view.rows.map(({ target }) => (view.parameters.shardCount ? target.length : 3));
    const open = view.rows.filter(({ replicas, floor }) => replicas.length >= floor);
    return {
      epoch: view.epoch,
      servers: members.length,
      servers_up: running.length,
      servers_down: members.length - running.length,
      buckets: BUCKETS,
      replicas: Math.min(...wanted),
      copies: [{ least: Math.min(...copies), most: Math.max(...copies) }],
      risk: open.some(({ replicas }) => replicas.length <= 2) ? expect.any(String) : null,
      records: KEYS.length,
      under_replicated: copies.filter((count, at) => count < wanted[at]!).length,
      unavailable: 0,
      stalled: 0,
      readable: BUCKETS,
      writable: open.length,
    };
  }

  servers(): Record<string, unknown>[] {
    return this.members.map(({ ordinal }) => {
      const records = this.runs(ordinal) ? this.keysIn(this.bucketsOf(ordinal)) : null;
      return {
        server: ordinal,
        state: this.runs(ordinal) ? 'up' : 'down',
        machine: hostname(),
        buckets: this.bucketsOf(ordinal).length,
        primaries: this.view.rows.filter(({ replicas }) => replicas[0] === ordinal).length,
        records,
        bytes: records === null ? null : records * RECORD_BYTES,
      };
    });
  }

  shards(): Record<string, unknown>[] {
    const { shardCount } = this.view.parameters;
    return Array.from({ length: shardCount }, (_, at) => {
      const size = BUCKETS / shardCount;
      const buckets = Array.from({ length: size }, (__, place) => at * size + place);
      const members = this.members
        .filter(({ shard }) => shard === at + 1)
        .map(({ ordinal }) => {
          const held = this.bucketsOf(ordinal);
          if (!this.runs(ordinal)) return { server: ordinal, state: 'down', keys: null };
          const state = held.join() === buckets.join() ? 'in sync' : 'moving';
          return { server: ordinal, state, keys: this.keysIn(held) };
        });
      const isAtRest = members.every(({ state }) => state === 'in sync');
      return { shard: at + 1, keys: this.keysIn(buckets), members, at_rest: isAtRest };
    });
  }

  /** The buckets that each server lacks. */
  lacking(): Map<number, number[]> {
    return new Map(
      this.running.map((server) => [
        server,
        this.view.rows.flatMap(({ replicas, target }, at) => {
          return target.includes(server) && !replicas.includes(server) ? at : [];
        }),
      ]),
    );
  }

  /** The figures of a move of which nothing is done yet. */
  plan(): { replicas: number; records: number; servers: object[] } {
    const lacking = this.lacking();
    const all = Array.from(lacking.values()).flat();
    const servers = Array.from(lacking, ([server, buckets]) => {
      const led = all.filter((bucket) => this.view.rows[bucket]!.replicas[0] === server);
      return { server, expected: this.keysIn(led), sent: 0, to_get: this.keysIn(buckets), got: 0 };
    });
    return { replicas: all.length, records: this.keysIn(all), servers };
  }
}

/** Repeats a comparison until it holds, because figures arrive with heartbeats. */
async function eventually(compare: () => Promise<void>): Promise<void> {
  let failure: unknown;
  const holds = () =>
    compare().then(
      () => true,
      (error: unknown) => ((failure = error), false),
    );
  await waitFor('true figures', 25_000, holds, 250).catch(() => {
    throw failure;
  });
}

test.each([
  ['ring', 3, []],
  ['modulo', 3, []],
  ['shards', 6, ['--shards', '2']],
])('the figures are true with the policy %s', async (policy, servers, more) => {
  // Few buckets keep the table short. No write floor falls while the test compares.
  const options = ['--buckets', String(BUCKETS), '--policy', policy, ...more];
  const cluster = newCluster(undefined, [...options, '--degrade-after', '10m']);
  await cluster.start(servers);
  await cluster.settled(servers);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  await Promise.all(KEYS.map((key) => client.set(key, VALUE)));
  const truth = async (): Promise<Truth> => {
    const { epoch } = await cluster.status();
    return new Truth(await internals(client).wholeView(epoch), cluster);
  };
  const compare = (phase: string, also: (now: Truth) => Promise<void> = async () => undefined) =>
    eventually(async () => {
      const now = await truth();
      expect(await rows(cluster, 'members')).toMatchObject(now.servers());
      if (policy === 'shards')
        expect(await rows(cluster, 'shards list')).toMatchObject(now.shards());
      expect(await rows(cluster, 'rebalance status')).toMatchObject([{ phase }]);
      expect(await rows(cluster, 'status')).toMatchObject([now.status()]);
      await also(now);
    });
  await compare('idle');

  await text(cluster, 'rebalance pause');
  if (policy === 'shards') await text(cluster, 'shards reshard 3');
  else await cluster.addServer();
  let plan = { replicas: 0, records: 0, servers: [] as object[] };
  await compare('moving', async (now) => {
    plan = now.plan();
    expect(plan.replicas).toBeGreaterThan(0);
    expect(await rows(cluster, 'rebalance status')).toMatchObject([
      { planned: plan.replicas, moved: 0, records: 0, paused: true, servers: plan.servers },
    ]);
    expect(await text(cluster, 'status')).toContain(
      `0 of ${plan.records.toLocaleString('en')} records sent (0 %)`,
    );
  });
  // These figures hold at every moment of the move. The limit makes it last for several looks.
  const counts = (await truth()).shards().map(({ keys }) => ({ keys }));
  expect((await cluster.client(['settings', 'set', 'rebalance-rate=128KiB'])).code).toBe(0);
  await text(cluster, 'rebalance resume');
  await cluster.waitForStatus('the end of the move', 120_000, async ({ records, viewChange }) => {
    expect(records).toBe(KEYS.length);
    expect(viewChange!.replicasMoved).toBeLessThanOrEqual(viewChange!.replicasPlanned);
    expect(viewChange!.recordsMoved).toBeLessThanOrEqual(viewChange!.recordsPlanned);
    if (policy === 'shards') expect(await rows(cluster, 'shards list')).toMatchObject(counts);
    return viewChange!.phase === 'idle';
  });
  await compare('idle');
  expect(await rows(cluster, 'rebalance wait')).toMatchObject([{ moved: plan.replicas }]);

  const victim = cluster.servers[1]!;
  await victim.kill();
  await compare('blocked');
  await cluster.leader.kill();
  await cluster.restartLeader(cluster.leader);
  await compare('blocked');
  victim.spawn();
  await victim.ready();
  await compare('idle');

  // A view leader that has heard no server does not know the number of records.
  await cluster.killAll();
  await cluster.restartLeader(cluster.leader);
  expect(await rows(cluster, 'status')).toMatchObject([
    { servers_up: 0, records: null, copies: [{ least: 0, most: 0 }], unavailable: BUCKETS },
  ]);
  for (const member of await rows(cluster, 'members'))
    expect(member).toMatchObject({ records: null });
});
