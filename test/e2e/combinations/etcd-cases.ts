// How the rows `etcd.…` of `table.ts` use etcd's API. The user is bound to the namespace `ordered`.
import { type ClientDuplexStream, type ServiceError, status } from '@grpc/grpc-js';
import { expect } from '@jest/globals';

import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { ElectionService as Election } from '../../../src/wire/gen/etcd/election.js';
import { LockService as Lock } from '../../../src/wire/gen/etcd/lock.js';
import {
  AlarmRequest,
  ClusterService,
  DeleteRangeRequest,
  KVService as KV,
  LeaseService as Lease,
  MaintenanceService as Maintenance,
  PutRequest,
  RangeRequest,
  TxnRequest,
  WatchCreateRequest,
  WatchService,
} from '../../../src/wire/gen/etcd/rpc.js';
import type { Case, Scene } from './cases.js';

/** Longer than every event. */
const TTL = 600;
const WAIT_MS = 230_000;
/** The statuses that the table names by a code of the library. */
const NAMES: Partial<Record<status, string>> = {
  [status.PERMISSION_DENIED]: 'NOT_ALLOWED',
  [status.FAILED_PRECONDITION]: 'WRONG_NAMESPACE',
};

const bytes = (text: string): Buffer => Buffer.from(text);
/** Not among the keys of the case, because a waiting call removes its key when it fails. */
const nameOf = ({ own }: Scene): Buffer => bytes(`queue-${own}`);

function after(work: (scene: Scene) => Promise<unknown>): Case {
  return async (scene) => {
    await scene.event();
    await work(scene);
  };
}

async function grant({ etcd }: Scene): Promise<string> {
  return (await etcd.call(Lease.leaseGrant, { ID: '0', TTL })).ID;
}

async function campaign(scene: Scene) {
  const request = { name: nameOf(scene), lease: await grant(scene), value: bytes('ann') };
  return (await scene.etcd.call(Election.campaign, request, WAIT_MS)).leader!;
}

async function lock(scene: Scene): Promise<{ key: Buffer }> {
  return scene.etcd.call(Lock.lock, { name: nameOf(scene), lease: await grant(scene) }, WAIT_MS);
}

async function leaderOf(scene: Scene): Promise<string> {
  return String((await scene.etcd.call(Election.leader, { name: nameOf(scene) })).kv!.value);
}

/** Returns the function that takes the next response, or rejects with the stream's failure. */
function readerOf<Response>(stream: ClientDuplexStream<never, Response>, { signal }: Scene) {
  signal.addEventListener('abort', () => stream.cancel());
  const responses = stream.on('error', () => undefined)[Symbol.asyncIterator]();
  return (): Promise<Response> => {
    const next = responses.next().then(({ value }) => value as Response);
    next.catch(() => undefined);
    return next;
  };
}

/** A second contender waits during the event. */
function waits(contend: (scene: Scene) => Promise<{ key: Buffer }>): Case {
  return async (scene) => {
    const { key } = await contend(scene);
    const turn = contend(scene);
    let hasEnded = false;
    turn.catch(() => (hasEnded = true));
    const queued = () => scene.root.ordered.count({ prefix: `${nameOf(scene)}/` });
    await waitFor('the waiter', 60_000, async () => hasEnded || (await queued()) === 2);
    await scene.event();
    if (scene.succeeds) await scene.root.ordered.delete(key);
    expect((await turn).key).not.toEqual(key);
  };
}

const METHODS: Record<string, Case> = {
  Range: after(async ({ etcd, a }) => {
    const { kvs } = await etcd.call(KV.range, RangeRequest.create({ key: bytes(a) }));
    expect(kvs.map(({ value }) => String(value))).toEqual(['1']);
  }),
  Put: after(async ({ etcd, a }) => {
    const { prevKv } = await etcd.call(KV.put, PutRequest.create({ key: bytes(a), prevKv: true }));
    expect(String(prevKv!.value)).toBe('1');
  }),
  DeleteRange: after(async ({ etcd, own }) => {
    const range = DeleteRangeRequest.create({ key: bytes(`${own}/`), rangeEnd: bytes(`${own}0`) });
    expect((await etcd.call(KV.deleteRange, range)).deleted).toBe(2);
  }),
  Txn: after(async ({ etcd, a, b }) => {
    const request = TxnRequest.create({
      compare: [{ key: bytes(a), targetUnion: { $case: 'version', value: 1 } }],
      success: [{ request: { $case: 'requestPut', value: { key: bytes(b) } } }],
    });
    expect((await etcd.call(KV.txn, request)).succeeded).toBe(true);
  }),
  // The first revision, so that the other cases keep their history. One of them may be earlier.
  Compact: after(({ etcd }) =>
    etcd.call(KV.compact, { revision: 1, physical: false }).catch((error: ServiceError) => {
      if (error.code !== status.OUT_OF_RANGE) throw error;
    }),
  ),
  Watch: async (scene) => {
    const stream = scene.etcd.stream(WatchService.watch);
    const read = readerOf(stream, scene);
    const unlessDenied = async (next: ReturnType<typeof read>) => {
      const { cancelReason, events } = await next;
      if (!cancelReason.endsWith('permission denied')) return events;
      throw Object.assign(new Error(cancelReason), { code: status.PERMISSION_DENIED });
    };
    const value = WatchCreateRequest.create({ key: bytes(scene.b) });
    stream.write({ requestUnion: { $case: 'createRequest', value } });
    await unlessDenied(read());
    const next = read();
    await scene.event();
    if (scene.succeeds) await scene.root.ordered.set(scene.b, '3');
    expect((await unlessDenied(next)).map(({ kv }) => String(kv!.value))).toEqual(['3']);
  },
  LeaseGrant: after(grant),
  LeaseRevoke: async (scene) => {
    const ID = await grant(scene);
    await scene.event();
    await scene.etcd.call(Lease.leaseRevoke, { ID });
  },
  LeaseKeepAlive: async (scene) => {
    const ID = await grant(scene);
    const stream = scene.etcd.stream(Lease.leaseKeepAlive);
    const read = readerOf(stream, scene);
    stream.write({ ID });
    await read();
    const next = read();
    await scene.event();
    if (stream.writable) stream.write({ ID });
    expect((await next).TTL).toBe(TTL);
  },
  LeaseTimeToLive: after(async (scene) => {
    const request = { ID: await grant(scene), keys: true };
    expect((await scene.etcd.call(Lease.leaseTimeToLive, request)).grantedTTL).toBe(TTL);
  }),
  LeaseLeases: after(({ etcd }) => etcd.call(Lease.leaseLeases, {})),
  Lock: waits(lock),
  Unlock: after(({ etcd, a }) => etcd.call(Lock.unlock, { key: bytes(a) })),
  Campaign: waits(campaign),
  Proclaim: async (scene) => {
    const leader = await campaign(scene);
    await scene.event();
    await scene.etcd.call(Election.proclaim, { leader, value: bytes('bob') });
    expect(await leaderOf(scene)).toBe('bob');
  },
  Resign: async (scene) => {
    const leader = await campaign(scene);
    await scene.event();
    await scene.etcd.call(Election.resign, { leader });
  },
  Leader: async (scene) => {
    await campaign(scene);
    await scene.event();
    expect(await leaderOf(scene)).toBe('ann');
  },
  Observe: async (scene) => {
    const { key } = await campaign(scene);
    const read = readerOf(scene.etcd.stream(Election.observe).end({ name: nameOf(scene) }), scene);
    await read();
    const next = read();
    await scene.event();
    if (scene.succeeds) await scene.root.ordered.set(key, 'bob');
    expect(String((await next).kv!.value)).toBe('bob');
  },
  MemberList: after(({ etcd }) => etcd.call(ClusterService.memberList, { linearizable: true })),
  Status: after(({ etcd }) => etcd.call(Maintenance.status, {})),
  Alarm: after(({ etcd }) => etcd.call(Maintenance.alarm, AlarmRequest.create())),
  Defragment: after(({ etcd }) => etcd.call(Maintenance.defragment, {})),
  Hash: after(({ etcd }) => etcd.call(Maintenance.hash, {})),
  HashKV: after(({ etcd }) => etcd.call(Maintenance.hashKv, { revision: 0 })),
  Snapshot: after(({ etcd }) => etcd.call(Maintenance.snapshot, {})),
  MoveLeader: after(({ etcd }) => etcd.call(Maintenance.moveLeader, { targetID: '1' })),
};

/** A failed call has the name of its status. */
export const ETCD_CASES: Readonly<Record<string, Case>> = Object.fromEntries(
  Object.entries(METHODS).map(([method, run]) => [
    `etcd.${method}`,
    (scene: Scene) =>
      run(scene).catch((error: ServiceError) => {
        if (typeof error.code !== 'number') throw error;
        throw Object.assign(error, { name: NAMES[error.code] ?? status[error.code] });
      }),
  ]),
);
