import { Buffer } from 'node:buffer';
import { randomBytes } from 'node:crypto';
import { finished } from 'node:stream/promises';
import { setTimeout as pause } from 'node:timers/promises';

import { count } from '../../../cli/output.js';
import {
  Compare,
  type DeepPartial,
  DeleteRangeRequest,
  KVService,
  LeaseService,
  MaintenanceService,
  PutRequest,
  RangeRequest,
  RangeRequest_SortOrder as SortOrder,
  RangeRequest_SortTarget as SortTarget,
  type WatchCreateRequest,
} from '../../../wire/gen/etcd/rpc.js';
import type { EtcdConnection } from '../../chaos/etcd/client.js';
import { bytes, deleteOp, inParallel, prefix, putOp } from '../../harness/etcd-requests.js';
import { waitFor } from '../../harness/local-cluster.js';
import { type CountingWatch, fill, list } from './requests.js';
import { CALL_MS, type Member } from './stores.js';

/** What a row works with. */
export interface Scene {
  /** The leader first. */
  readonly members: readonly Member[];
  /** Connected to the second member. */
  readonly client: EtcdConnection;
  /** Opens a stream until the end of the row. Resolves when its watchers are created. */
  watch(...requests: DeepPartial<WatchCreateRequest>[]): Promise<CountingWatch>;
  /** Runs the part of the row that is measured. */
  measure(work: () => Promise<unknown>, options?: MeasureOptions): Promise<void>;
}

export interface MeasureOptions {
  /** Time after the work that counts, too, because the store continues in the background. */
  readonly afterMs?: number;
  /** Members that the work kills. They are not probed, and may be found slow. */
  readonly killed?: readonly Member[];
}

export interface Row {
  readonly name: string;
  /** True if later rows need its data. */
  readonly isNeeded?: boolean;
  run(scene: Scene): Promise<void>;
}

const KiB = 1024;
const PODS = prefix('/registry/pods/');
const SECRETS = prefix('/registry/secrets/');
const TEAMS = 200;
/** Pods of 22 of the teams. */
const TENTH = { key: bytes('/registry/pods/team-2'), rangeEnd: bytes('/registry/pods/team-4') };
const QUIET_WATCHERS = 200;
const FAN = { streams: 50, watchers: 100 } as const;
const LEASED = { batch: 100, width: 2 } as const;
/** A put to a member without a leader is not answered, so it is sent again after this time. */
const WRITABLE_MS = 500;
/** Compresses by a quarter. */
const NOISE = Buffer.from(randomBytes(3 * KiB * KiB).toString('base64'));

/** The data of one cluster. All sizes follow from the number of pods. */
export class Workload {
  /** Revision before the single writes. */
  private old = 0;
  private readonly secrets: number;
  private readonly changes: number;
  /** Number of pods that exist. The single writes create as many as they delete. */
  private readonly pods: number;

  constructor(keys: number) {
    this.pods = keys;
    this.secrets = Math.ceil(keys / 500);
    this.changes = 4 * Math.ceil(keys / 20);
  }

  rows(): Row[] {
    return [...this.reads(), ...this.history(), ...this.leases(), ...this.ends()];
  }

  private reads(): Row[] {
    const { pods, secrets } = this;
    const load = async (client: EtcdConnection): Promise<void> => {
      await fill(client, pods, podAt);
      await fill(client, secrets, secretAt, { batch: 1, width: 2 });
    };
    const counted = async ({ client }: Scene): Promise<void> => {
      const request = RangeRequest.create({ ...PODS, countOnly: true });
      const { count: found } = await client.call(KVService.range, request);
      if (found !== pods) throw new Error(`the count is ${found} instead of ${pods}`);
    };
    const tenth = Array.from({ length: pods }, (_, at) => podKey(at)).filter((key) => {
      return key.compare(TENTH.key) >= 0 && key.compare(TENTH.rangeEnd) < 0;
    }).length;
    const sorted = { ...TENTH, sortTarget: SortTarget.MOD, sortOrder: SortOrder.ASCEND };
    return [
      { ...whole('load', ({ client }) => load(client), { afterMs: 3000 }), isNeeded: true },
      whole('idle', () => pause(4000)),
      whole('count, first', counted),
      whole('count, again', counted),
      listing('all pods without values', { ...PODS, keysOnly: true }, pods),
      listing('list in pages of 500', { ...PODS, limit: 500 }, pods),
      listing('list in pages of 10,000', { ...PODS, limit: 10_000 }, pods),
      listing('unpaged list of secrets', SECRETS, secrets),
      listing('unpaged list of pods', PODS, pods),
      listing('unpaged list of a tenth, sorted by mod revision', sorted, tenth),
    ];
  }

  private history(): Row[] {
    const { pods, changes } = this;
    const quiet = Array.from({ length: QUIET_WATCHERS }, (_, at) => prefix(`/quiet/${at}/`));
    const puts = Math.ceil(pods / 50);
    return [
      {
        name: `${count(changes)} single writes, watched`,
        isNeeded: true,
        run: (scene) => this.change(scene),
      },
      whole('list at an old revision, in pages of 500', ({ client }) => {
        return list(client, { ...PODS, limit: 500, revision: this.old }, pods);
      }),
      whole('one watcher resumes at an old revision', async ({ watch }) => {
        await (await watch({ ...PODS, prevKv: true, startRevision: this.old + 1 })).until(changes);
      }),
      {
        name: `${QUIET_WATCHERS} quiet watchers resume at an old revision`,
        run: async ({ client, watch, measure }) => {
          await fill(client, quiet.length, (at) => ({ key: quiet[at]!.key }));
          const requests = quiet.map((range) => ({ ...range, startRevision: this.old + 1 }));
          await measure(async () => (await watch(...requests)).until(quiet.length));
        },
      },
      whole(
        `${count(FAN.streams * FAN.watchers)} watchers, ${count(FAN.streams * puts)} events`,
        (scene) => fanOut(scene, puts),
      ),
      whole(
        'compaction',
        ({ client }) => {
          return client.call(KVService.compact, { revision: this.old + changes, physical: true });
        },
        { afterMs: 5000 },
      ),
      whole('snapshot', ({ client }) => {
        const stream = client.stream(MaintenanceService.snapshot);
        return finished(stream.end({}).resume(), { writable: false });
      }),
    ];
  }

  /** Deletes, creates and updates pods as Kubernetes does, each in a transaction of its own. */
  private async change({ client, watch, measure }: Scene): Promise<void> {
    const { header } = await client.call(KVService.range, RangeRequest.create({ key: PODS.key }));
    this.old = header!.revision;
    const watcher = await watch({ ...PODS, prevKv: true });
    await measure(async () => {
      await inParallel(this.changes, 32, (at) => {
        const key = podKey(at);
        const compare = [Compare.create({ key, targetUnion: { $case: 'version', value: 1 } })];
        const put = putOp(podAt(at % 4 === 1 ? this.pods + at : at));
        const success = [at % 4 === 0 ? deleteOp({ key }) : put];
        return client.call(KVService.txn, { compare, success, failure: [] });
      });
      await watcher.until(this.changes);
    });
  }

  private leases(): Row[] {
    const [held, leases] = [Math.ceil(this.pods / 4), Math.ceil(this.pods / 5)];
    return [
      whole(`one lease with ${count(held)} keys, then revoked`, async ({ client }) => {
        const { ID } = await client.call(LeaseService.leaseGrant, { ID: '0', TTL: 600 });
        const putOf = (at: number) => ({ ...entry(`/held/${at}`, 100, at), lease: ID });
        await fill(client, held, putOf, LEASED);
        await client.call(LeaseService.leaseRevoke, { ID });
        await list(client, prefix('/held/'), 0);
      }),
      { name: `${count(leases)} leases expire together`, run: (scene) => expire(scene, leases) },
    ];
  }

  private ends(): Row[] {
    const { pods } = this;
    const firstList = async (client: EtcdConnection): Promise<void> => {
      const put = PutRequest.create({ key: bytes('/up') });
      const isWritable = () =>
        client.call(KVService.put, put, WRITABLE_MS).then(Boolean, () => false);
      await waitFor('a write to succeed', CALL_MS, isWritable);
      await client.call(KVService.range, RangeRequest.create({ ...PODS, limit: 500 }));
      await list(client, { ...PODS, limit: 10_000 }, pods);
    };
    return [
      {
        name: 'first list after a failover',
        run: ({ client, members, measure }) => {
          const work = () => members[0]!.kill().then(() => firstList(client));
          return measure(work, { killed: [members[0]!] });
        },
      },
      {
        name: 'first list after a restart of all',
        run: ({ client, members, measure }) => {
          const work = async (): Promise<void> => {
            await Promise.all(members.map((member) => member.kill()));
            await Promise.all(members.map((member) => member.start()));
            await firstList(client);
          };
          return measure(work, { killed: members });
        },
      },
      {
        name: 'delete of all pods, watched',
        run: async ({ client, watch, measure }) => {
          const watcher = await watch(PODS);
          await measure(async () => {
            await client.call(KVService.deleteRange, DeleteRangeRequest.create(PODS));
            await Promise.all([list(client, { ...PODS, limit: 500 }, 0), watcher.until(pods)]);
          });
        },
      },
    ];
  }
}

/** Returns a row of which all is measured. */
function whole(
  name: string,
  work: (scene: Scene) => Promise<unknown>,
  options?: MeasureOptions,
): Row {
  return { name, run: (scene) => scene.measure(() => work(scene), options) };
}

function listing(name: string, request: DeepPartial<RangeRequest>, keys: number): Row {
  return whole(name, ({ client }) => list(client, request, keys));
}

async function fanOut({ client, watch }: Scene, puts: number): Promise<void> {
  const ranges = Array.from({ length: FAN.watchers }, (_, at) => prefix(`/fan/${at}/`));
  const streams = await Promise.all(Array.from({ length: FAN.streams }, () => watch(...ranges)));
  await inParallel(puts, 8, (at) => {
    const request = PutRequest.create(entry(`/fan/${at % FAN.watchers}/a`, KiB, at));
    return client.call(KVService.put, request);
  });
  await Promise.all(streams.map((stream) => stream.until(puts)));
}

/** Grants leases with one key each that end within a second, and measures from then on. */
async function expire({ client, watch, measure }: Scene, leases: number): Promise<void> {
  const endMs = performance.now() + 8000 + 1.5 * leases;
  const leftMs = (): number => endMs - performance.now();
  await inParallel(leases, 64, (at) => {
    return client.call(LeaseService.leaseGrant, { ID: idOf(at), TTL: Math.ceil(leftMs() / 1000) });
  });
  await fill(
    client,
    leases,
    (at) => ({ ...entry(`/alive/${at}`, 200, at), lease: idOf(at) }),
    LEASED,
  );
  const watcher = await watch(prefix('/alive/'));
  if (leftMs() < 0) throw new Error('the leases have ended before they were prepared');
  // The probe needs a moment to connect.
  await pause(Math.max(0, leftMs() - 500));
  await measure(() => watcher.until(leases));
}

function idOf(lease: number): string {
  return String(1_000_000 + lease);
}

/** Scatters numbers over 32 bits, without collisions (Knuth's multiplicative hash). */
function scattered(at: number): number {
  return Math.imul(at, 2_654_435_761) >>> 0;
}

function podKey(at: number): Buffer {
  return bytes(`/registry/pods/team-${(at * 7919) % TEAMS}/app-${scattered(at).toString(36)}`);
}

function podAt(at: number): { key: Buffer; value: Buffer } {
  return { key: podKey(at), value: valueOf(KiB + (scattered(at) % (3 * KiB)), at) };
}

function secretAt(at: number): { key: Buffer; value: Buffer } {
  return entry(`/registry/secrets/s${at}`, (100 + (scattered(at) % 924)) * KiB, at);
}

function entry(key: string, valueBytes: number, at: number): { key: Buffer; value: Buffer } {
  return { key: bytes(key), value: valueOf(valueBytes, at) };
}

function valueOf(length: number, at: number): Buffer {
  const start = scattered(at + 1) % (NOISE.length - length);
  return NOISE.subarray(start, start + length);
}
