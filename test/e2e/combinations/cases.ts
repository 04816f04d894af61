// How each row of `table.ts` uses the library.
import { once } from 'node:events';

import { expect } from '@jest/globals';

import {
  type Admin,
  type KvsClient,
  KvsError,
  type Lock,
  type Namespace,
  type User,
  type Watch,
  type OrderedNamespace,
} from '../../../src/client/index.js';
import { ClusterSnapshot } from '../../../src/cli/backup/cluster-snapshot.js';
import { internals } from '../../../src/client/internal.js';
import type { EtcdConnection } from '../../../src/tools/chaos/etcd/client.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';

/** Records with this prefix fill several pages of a scan. All cases of a namespace share them. */
export const MANY = { prefix: 'many/', records: 1500 } as const;
/** Longer than every event, so that no lease ends by itself. */
const TTL_MS = 600_000;

/** The handles of one user for one namespace. */
export interface Handles {
  readonly kvs: KvsClient;
  readonly space: Namespace;
  /** The namespace itself if it is ordered, and otherwise `locks`. */
  readonly ordered: OrderedNamespace;
  /** To a secondary. */
  readonly etcd: EtcdConnection;
}

/** What a case may use. Before it begins, its keys `a` and `b` have the values 1 and 2. */
export interface Scene extends Handles {
  /** Name of the namespace. */
  readonly name: string;
  /** Belongs to this case alone: the prefix of its keys, and the name of its lock or user. */
  readonly own: string;
  readonly a: string;
  readonly b: string;
  /** The handles of an administrator, which were opened before the event. */
  readonly root: Handles;
  /** True if the table expects the case to succeed. */
  readonly succeeds: boolean;
  /** Ends what the case has left open. */
  readonly signal: AbortSignal;
  /** Opens the namespace by its name, as a later process of the user would. */
  reopen(): Promise<Handles>;
  /** Resolves when the event happens. */
  event(): Promise<void>;
}

/** Runs up to `event()` before the event, and checks its answers afterwards. */
export type Case = (scene: Scene) => Promise<void>;

function text(found: { readonly value: Buffer } | null | undefined): string | null {
  return found?.value.toString() ?? null;
}

/** Returns a case that has nothing open when the event happens. */
function after(work: Case): Case {
  return async (scene) => {
    await scene.event();
    await work(scene);
  };
}

/** Returns the promise, whose rejection may now wait until it is awaited. */
function pending<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => undefined);
  return promise;
}

async function all<T>(elements: AsyncIterable<T>): Promise<T[]> {
  const list: T[] = [];
  for await (const element of elements) list.push(element);
  return list;
}

/** Returns the first changed key that a watch delivers. */
async function firstChange(watch: Watch): Promise<string | undefined> {
  for await (const { changes } of watch) if (changes.length > 0) return changes[0]?.key.toString();
  return undefined;
}

/** The watch is open during the event. It must end by itself, without a change that wakes it. */
async function watches(scene: Scene, watch: Watch): Promise<void> {
  const change = pending(firstChange(watch));
  await scene.event();
  if (scene.succeeds) await scene.root.space.set(scene.b, '3');
  expect(await change).toBe(scene.b);
}

/** The scan has delivered one record of several pages when the event happens. */
async function scans(
  scene: Scene,
  scan: AsyncIterableIterator<{ readonly key: unknown }>,
): Promise<void> {
  const first = await scan.next();
  await scene.event();
  const keys = [first.value, ...(await all(scan))].map(({ key }) => String(key));
  expect([keys.length, new Set(keys).size]).toEqual([MANY.records, MANY.records]);
}

type Take = (locks: Namespace, name: string, options: { ttlMs: number }) => Promise<Lock>;

/** The user waits behind an administrator during the event. */
function waits(handle: 'space' | 'ordered', take: Take): Case {
  return async (scene) => {
    const { root, own, signal } = scene;
    const holder = await take(root[handle], own, { ttlMs: TTL_MS });
    const options = { ttlMs: TTL_MS, signal };
    const turn = pending(take(scene[handle], own, options));
    let hasEnded = false;
    void turn.catch(() => (hasEnded = true));
    const queued = (): Promise<number> => root.ordered.count({ prefix: `lock/${own}/` });
    await waitFor('the waiter', 60_000, async () => hasEnded || (await queued()) === 2);
    await scene.event();
    if (scene.succeeds) await holder.release();
    const lock = await turn;
    expect([lock.held, lock.token > holder.token]).toEqual([true, true]);
  };
}

function observes(handle: 'space' | 'ordered'): Case {
  return async (scene) => {
    const { root, own, signal } = scene;
    const holders = scene[handle].observe(own, { signal });
    expect((await holders.next()).value).toBeNull();
    const next = pending(holders.next());
    await scene.event();
    if (scene.succeeds) await root[handle].lock(own, { value: 'ann', ttlMs: TTL_MS });
    expect(text((await next).value ?? null)).toBe('ann');
  };
}

function lockCases(owner: string, handle: 'space' | 'ordered'): Record<string, Case> {
  return {
    [`${owner}.lock`]: waits(handle, (locks, name, options) => locks.lock(name, options)),
    [`${owner}.lock/holders`]: waits(handle, (locks, name, options) =>
      locks.lock(name, { ...options, holders: 1 }),
    ),
    [`${owner}.lock/value`]: waits(handle, (locks, name, options) =>
      locks.lock(name, { ...options, value: 'ann' }),
    ),
    [`${owner}.observe`]: observes(handle),
  };
}

/** Returns a case for a command that the view leader refuses on its merits, so nothing changes. */
function refused(command: (admin: Admin) => Promise<unknown>, reason: RegExp): Case {
  return after(async ({ kvs }) => {
    const error: unknown = await command(kvs.admin).catch((failure: unknown) => failure);
    if (error instanceof KvsError && !reason.test(error.message)) throw error;
    expect(error).toBeInstanceOf(KvsError);
  });
}

/** Returns a case in which `write` gives the key `a` the value 3, and keeps its time to live. */
function keepsTtl(write: (space: Namespace, key: string) => Promise<unknown>): Case {
  return async ({ space, root, a, event }) => {
    await root.space.expire(a, TTL_MS);
    await event();
    await write(space, a);
    expect([text(await space.get(a)), (await space.ttl(a))! > 0]).toEqual(['3', true]);
  };
}

async function userOf({ root, own }: Scene): Promise<User[]> {
  return (await root.kvs.admin.users.list()).filter(({ name }) => name === own);
}

const CLIENT: Record<string, Case> = {
  'Namespace.get': after(async ({ space, a }) => expect(text(await space.get(a))).toBe('1')),
  'Namespace.get/confirm': after(async ({ space, a }) => {
    expect(text(await space.get(a, { confirm: true }))).toBe('1');
  }),
  'Namespace.set': after(async ({ space, a, root }) => {
    await space.set(a, '3');
    await waitFor('the value', 30_000, async () => text(await root.space.get(a)) === '3');
  }),
  'Namespace.set/ifVersion': async ({ space, a, root, event }) => {
    const { version = 0 } = (await root.space.get(a)) ?? {};
    await event();
    expect((await internals(space).detailed.set(a, '3', { ifVersion: version })).previous).toBe(
      version,
    );
  },
  'Namespace.set/keepTtl': keepsTtl((space, key) => space.set(key, '3', { keepTtl: true })),
  'Namespace.set/under': async ({ space: former, own, a, event, reopen }) => {
    const lock = await former.lock(own, { ttlMs: TTL_MS });
    await event();
    const { space } = await reopen();
    await space.set(a, '3', { under: lock });
    expect(text(await space.get(a))).toBe('3');
  },
  'Namespace.delete': after(async ({ space, a }) => {
    expect((await space.delete(a)).deleted).toBe(true);
  }),
  'Namespace.add': after(async ({ space, a }) => expect((await space.add(a, 5)).value).toBe(6)),
  'Namespace.setr': after(async ({ space, a, b }) => {
    await space.setr([
      { key: a, value: '3' },
      { key: b, delete: true },
    ]);
    expect([await space.get(a), await space.get(b)].map(text)).toEqual(['3', null]);
  }),
  'Namespace.setr/add': after(async ({ space, a, b }) => {
    const { sums } = await space.setr([
      { key: a, add: -1, ifNotNegative: true },
      { key: b, add: 5 },
    ]);
    expect([sums, (await space.getr([a, b])).map(text)]).toEqual([
      [0, 7],
      ['0', '7'],
    ]);
  }),
  'Namespace.setr/check': async ({ space, root, a, b, event }) => {
    const { version } = (await root.space.get(a))!;
    await event();
    await space.setr([
      { key: a, check: true, ifVersion: version },
      { key: b, value: '3' },
    ]);
    const [checked, written] = await space.getr([a, b]);
    expect([checked?.version, text(written)]).toEqual([version, '3']);
  },
  'Namespace.setr/keepTtl': keepsTtl((space, key) =>
    space.setr([{ key, value: '3', keepTtl: true }]),
  ),
  'Namespace.getr': after(async ({ space, a, b }) => {
    expect((await space.getr([a, b])).map(text)).toEqual(['1', '2']);
  }),
  'Namespace.update': after(async ({ space, a }) => {
    expect(text(await space.update(a, (old) => `${old}0`))).toBe('10');
  }),
  'Namespace.update/several': after(async ({ space, own, a, b }) => {
    const keys = [a, b, `${own}/absent`];
    await space.update(keys, ([one, two]) => [`${one}${two}`, undefined, undefined]);
    expect((await space.getr(keys)).map(text)).toEqual(['12', '2', null]);
  }),
  'Namespace.expire': after(async ({ space, a }) => {
    expect([await space.expire(a, TTL_MS), (await space.ttl(a))! > 0]).toEqual([true, true]);
  }),
  'Namespace.clear': after(async ({ space, own }) => {
    expect(await space.clear({ prefix: `${own}/` })).toEqual({ deleted: 2 });
  }),
  'Namespace.withLock': async ({ space, own, a, event }) => {
    const work = async (under: Lock): Promise<void> => {
      await event();
      await space.set(a, '3', { under });
    };
    await space.withLock(own, work, { ttlMs: TTL_MS });
  },
  'Namespace.ttl': after(async ({ space, a }) => expect(await space.ttl(a)).toBe(0)),
  'Namespace.count': after(async ({ space }) => {
    expect(await space.count({ prefix: MANY.prefix })).toBe(MANY.records);
  }),
  'internal.export': after(async ({ space, own }) => {
    expect((await all(internals(space).export(`${own}/`))).map(text).toSorted()).toEqual([
      '1',
      '2',
    ]);
  }),
  'Namespace.scan/open': (scene) => scans(scene, scene.space.scan({ prefix: MANY.prefix })),
  'Namespace.scan/cursor': async ({ space, own, event, reopen }) => {
    const first = space.scan({ prefix: `${own}/` }, { limit: 1 });
    await first.toArray();
    await event();
    const rest = (await reopen()).space.scan({ prefix: `${own}/` }, { cursor: first.cursor! });
    expect((await rest.toArray()).map(text)).toEqual(['2']);
  },
  'Namespace.watch/open': async (scene) => {
    const watch = await scene.space.watch({ key: scene.b }, { signal: scene.signal });
    await watches(scene, watch);
  },
  'Namespace.watch/token': async ({ space, root, b, signal, event, reopen }) => {
    const watch = await space.watch({ key: b }, { signal });
    const { token } = watch;
    await watch.close();
    await root.space.set(b, '3');
    await event();
    const later = await (await reopen()).space.watch({ key: b }, { from: token, signal });
    expect(await firstChange(later)).toBe(b);
  },
  ...lockCases('Namespace', 'space'),
  'KvsClient.namespace': after(async ({ kvs, name, own }) => {
    expect(await kvs.namespace(name).get(`${own}/absent`)).toBeNull();
  }),
  'KvsClient.namespace/kind': after(async ({ kvs, name, own }) => {
    expect(await kvs.namespace(name, { kind: 'ordered' }).get(`${own}/absent`)).toBeNull();
  }),
  'CausalNamespace.session': async ({ kvs, name, a, event, reopen }) => {
    const session = kvs.namespace(name, { kind: 'causal' }).session();
    await session.set(a, '3');
    await event();
    const later = (await reopen()).kvs.namespace(name, { kind: 'causal' }).session(session.token);
    expect(text(await later.get(a))).toBe('3');
  },
  'internal.snapshot': after(async ({ kvs, a }) => {
    const snapshot = await ClusterSnapshot.take(internals(kvs));
    const part = snapshot.partOf((await kvs.admin.locate(a)).bucket);
    const pages = await all(snapshot.pages(part, { start: a, end: `${a}\0` }));
    await snapshot.release();
    expect(pages.flat()).toMatchObject([{ key: a }]);
  }),
  'internal.wholeView': after(async ({ kvs }) => {
    expect((await internals(kvs).wholeView(0)).members.size).toBeGreaterThanOrEqual(3);
  }),
  'internal.restoreView': after(async ({ kvs }) => {
    const nothing = { versionFloor: 0, users: [], replace: false, mayBeAhead: false };
    expect(await internals(kvs).restoreView(nothing)).toBeGreaterThan(0);
  }),
  'internal.recordBackup': after(async ({ kvs }) => {
    expect(await internals(kvs).recordBackup(0)).toBeGreaterThan(0);
  }),
  'internal.finalizeUpgrade': after(async ({ kvs }) => {
    const { protocol, formerProtocol } = await internals(kvs).finalizeUpgrade();
    expect(protocol).toBe(formerProtocol);
  }),
  'internal.resumeServers': after(async ({ kvs }) => {
    const resumed = internals(kvs).resumeServers({ ids: [], acceptDataLoss: true });
    const refusal = await resumed.catch((error: KvsError) => error);
    if ((refusal as KvsError).code !== 'NOTHING_TO_RESUME') throw refusal;
  }),
  'Admin.status': after(async ({ kvs }) => {
    expect((await kvs.admin.status()).servers.length).toBeGreaterThanOrEqual(3);
  }),
  'internal.view': after(async ({ kvs }) => {
    expect((await internals(kvs).view()).members.size).toBeGreaterThanOrEqual(3);
  }),
  'Admin.locate': after(async ({ kvs, name, a }) => {
    const namespace = name === 'plain' ? undefined : name;
    const { primary, replicas } = await kvs.admin.locate(a, { namespace });
    expect(replicas).toContain(primary);
  }),
};

const CAUSAL: Record<string, Case> = {
  'CausalKeys.get': async ({ kvs, name, a, event }) => {
    const session = kvs.namespace(name, { kind: 'causal' }).session();
    await session.set(a, '3');
    await event();
    expect(text(await session.get(a))).toBe('3');
  },
  'CausalKeys.set': async ({ kvs, name, a, event }) => {
    const session = kvs.namespace(name, { kind: 'causal' }).session();
    await session.get(`${a}/absent`).catch(() => null);
    await event();
    await session.set(a, '3');
    expect(text(await session.get(a))).toBe('3');
  },
  'CausalKeys.delete': async ({ kvs, name, a, event }) => {
    const session = kvs.namespace(name, { kind: 'causal' }).session();
    await session.get(`${a}/absent`).catch(() => null);
    await event();
    await session.delete(a);
    expect(await session.get(a)).toBeNull();
  },
};

const ORDERED: Record<string, Case> = {
  'OrderedNamespace.get': after(async ({ ordered, a }) => {
    expect(text(await ordered.get(a))).toBe('1');
  }),
  'OrderedNamespace.get/at': async ({ ordered, root, a, event }) => {
    const { previous } = await internals(root.ordered).detailed.set(a, '3');
    await event();
    expect(text(await ordered.get(a, { at: previous }))).toBe('1');
  },
  'OrderedNamespace.getr': async ({ ordered, root, a, b, event }) => {
    const at = await root.ordered.revision();
    await root.ordered.set(a, '3');
    await event();
    expect((await ordered.getr([a, b], { at })).map(text)).toEqual(['1', '2']);
  },
  'OrderedNamespace.setr': async ({ ordered, a, event }) => {
    const lease = await ordered.lease(TTL_MS);
    await event();
    await ordered.setr([{ key: a, value: '3', lease }]);
    expect(await ordered.inspectLease(lease.id)).toMatchObject({ keys: 1 });
  },
  'OrderedNamespace.set': after(async ({ ordered, a }) => {
    const { version } = await ordered.set(a, '3');
    expect((await ordered.get(a))?.version).toBe(version);
  }),
  'OrderedNamespace.set/lease': async ({ ordered, a, event }) => {
    const lease = await ordered.lease(TTL_MS);
    await event();
    await ordered.set(a, '3', { lease: lease.id });
    expect((await internals(ordered).detailed.get(a))?.lease).toBe(lease.id);
  },
  'OrderedNamespace.delete': after(async ({ ordered, a }) => {
    expect((await ordered.delete(a)).deleted).toBe(true);
  }),
  'OrderedNamespace.add': after(async ({ ordered, a }) => {
    expect((await ordered.add(a, 5)).value).toBe(6);
  }),
  'OrderedNamespace.transact': after(async ({ ordered, own, a }) => {
    const { results } = await ordered.transact({
      if: [{ key: a, value: '1' }],
      do: [{ deleteAll: { prefix: `${own}/` } }],
    });
    expect(results.flat()).toHaveLength(2);
  }),
  'OrderedNamespace.transact/under': async ({ ordered, own, a, event }) => {
    const under = await ordered.lock(own, { ttlMs: TTL_MS });
    await event();
    expect((await ordered.transact({ do: [{ delete: a }] }, { under })).succeeded).toBe(true);
  },
  'OrderedNamespace.scan': (scene) => scans(scene, scene.ordered.scan({ prefix: MANY.prefix })),
  'OrderedNamespace.count': after(async ({ ordered, own }) => {
    expect(await ordered.count({ prefix: `${own}/` })).toBe(2);
  }),
  'OrderedNamespace.revision': async ({ ordered, root, event }) => {
    const before = await root.ordered.revision();
    await event();
    expect(await ordered.revision()).toBeGreaterThanOrEqual(before);
  },
  'OrderedNamespace.watch': async (scene) => {
    const { ordered, b, signal } = scene;
    await watches(
      scene,
      await ordered.watch({ key: b }, { after: await ordered.revision(), signal }),
    );
  },
  'OrderedNamespace.lease': after(async ({ ordered }) => {
    expect((await ordered.lease(TTL_MS)).held).toBe(true);
  }),
  'OrderedNamespace.resumeLease': async ({ ordered, event }) => {
    const { id } = await ordered.lease(TTL_MS);
    await event();
    expect((await ordered.resumeLease(id)).ttlMs).toBe(TTL_MS);
  },
  'OrderedNamespace.inspectLease': async ({ ordered, a, event }) => {
    const { id } = await ordered.lease(TTL_MS);
    await ordered.set(a, '3', { lease: id });
    await event();
    expect(await ordered.inspectLease(id)).toMatchObject({ ttlMs: TTL_MS, keys: 1 });
  },
  'OrderedNamespace.leases': async ({ ordered, event }) => {
    const lease = await ordered.lease(TTL_MS);
    await event();
    expect((await all(ordered.leases())).map(({ id }) => id)).toContain(lease.id);
  },
  // The first revision, so that the other cases keep their history.
  'OrderedNamespace.compact': after(async ({ ordered }) => {
    expect(await ordered.compact(1)).toBeUndefined();
  }),
  'internal.restore': after(async ({ ordered }) => {
    const part = { backup: 1, oldest: 1, keys: [], changes: [], leases: [], isLast: true };
    expect(await internals(ordered).restore(part)).toBe(false);
  }),
  ...lockCases('OrderedNamespace', 'ordered'),
  'Lease.revoke': async ({ ordered, root, a, succeeds, event }) => {
    const lease = await ordered.lease(TTL_MS);
    await ordered.set(a, '3', { lease: lease.id });
    await event();
    await lease.revoke();
    if (succeeds) expect(await root.ordered.get(a).catch(() => null)).toBeNull();
  },
  'Lease.abandon': async ({ ordered, event }) => {
    const lease = await ordered.lease(TTL_MS);
    lease.abandon();
    await event();
    expect((await ordered.inspectLease(lease.id))?.remainingMs).toBeLessThanOrEqual(TTL_MS);
  },
  'Lock.release': async ({ space, own, event, reopen }) => {
    const lock = await space.lock(own, { ttlMs: TTL_MS });
    await event();
    await lock.release();
    const next = await (await reopen()).space.lock(own, { ttlMs: TTL_MS, waitMs: 0 });
    expect([lock.held, next.held]).toEqual([false, true]);
  },
  'Lock.signal': async ({ space, own, a, succeeds, signal, event }) => {
    const lock = await space.lock(own, { ttlMs: TTL_MS });
    await event();
    if (succeeds) await space.set(a, '3', { under: lock });
    else if (!lock.signal.aborted) await once(lock.signal, 'abort', { signal });
    if (!lock.held) throw Object.assign(new Error('the lock is lost'), { name: 'LOST' });
  },
};

const NO_SERVER = /no server|not a server|unknown server/i;
const NO_SHARDS = /policy/;

const ADMIN: Record<string, Case> = {
  'NamespaceAdmin.create': after(async ({ kvs, own }) => {
    await kvs.admin.namespaces.create(own);
    expect(await kvs.namespace(own).get('a')).toBeNull();
  }),
  'NamespaceAdmin.change': after(async ({ kvs }) => {
    await kvs.admin.namespaces.change('hashed', { maxBytes: 0 });
  }),
  'NamespaceAdmin.delete': async ({ kvs, root, own, event }) => {
    await root.kvs.admin.namespaces.create(own);
    const space = root.kvs.namespace(own);
    await space.get('a');
    await event();
    await kvs.admin.namespaces.delete(own);
    await waitFor('a refusal', 30_000, () => space.get('a').then(Boolean, () => true));
  },
  'UserAdmin.grant': after(async (scene) => {
    await scene.kvs.admin.users.grant(scene.own, { read: true });
    expect(await userOf(scene)).toHaveLength(1);
  }),
  'UserAdmin.bind': after(async (scene) => {
    await scene.kvs.admin.users.bind(scene.own, scene.name);
    expect(await userOf(scene)).toMatchObject([{ bound: scene.name }]);
  }),
  'UserAdmin.unbind': after(async (scene) => {
    await scene.kvs.admin.users.unbind(scene.own);
    expect(await userOf(scene)).toEqual([]);
  }),
  'UserAdmin.remove': async (scene) => {
    await scene.root.kvs.admin.users.grant(scene.own, { read: true });
    await scene.event();
    await scene.kvs.admin.users.remove(scene.own);
    expect(await userOf(scene)).toEqual([]);
  },
  'UserAdmin.revoke': async (scene) => {
    await scene.root.kvs.admin.users.grant(scene.own, { read: true });
    await scene.event();
    await scene.kvs.admin.users.revoke(scene.own, { read: true });
    expect((await userOf(scene)).flatMap(({ grants }) => grants)).toEqual([]);
  },
  'NamespaceAdmin.list': after(async ({ kvs }) => {
    expect((await kvs.admin.namespaces.list())[0]).toMatchObject({ name: 'default' });
  }),
  'SettingsAdmin.get': after(async ({ kvs }) => {
    expect(await kvs.admin.settings.get()).toMatchObject({ replicas: 3 });
  }),
  'TokenAdmin.create': after(async (scene) => {
    await scene.kvs.admin.tokens.create(scene.own);
    expect(await userOf(scene)).toHaveLength(1);
  }),
  'TokenAdmin.revoke': async (scene) => {
    await scene.root.kvs.admin.tokens.create(scene.own);
    await scene.event();
    await scene.kvs.admin.tokens.revoke(scene.own);
    expect(await userOf(scene)).toEqual([]);
  },
  'UserAdmin.list': after(async ({ kvs }) => expect(await kvs.admin.users.list()).not.toEqual([])),
  'SettingsAdmin.change': after(async ({ kvs }) => {
    expect(await kvs.admin.settings.change({ minInSync: 1 }, { dryRun: true })).toBeDefined();
  }),
  'RebalanceAdmin.steer': after(async ({ kvs }) => {
    expect(await kvs.admin.rebalance.steer({ paused: false })).toBeDefined();
  }),
  'RebalanceAdmin.preview': after(async ({ kvs }) => {
    expect(await kvs.admin.rebalance.preview({ added: 1 })).toBeDefined();
  }),
  'ServerAdmin.choose': refused((admin) => admin.servers.choose(['absent']), NO_SERVER),
  'ServerAdmin.drain': refused((admin) => admin.servers.drain('absent'), NO_SERVER),
  'ServerAdmin.remove': refused((admin) => admin.servers.remove('absent'), NO_SERVER),
  'ShardAdmin.list': refused((admin) => admin.shards.list(), NO_SHARDS),
  'ShardAdmin.addServer': refused((admin) => admin.shards.addServer(1, 'absent'), NO_SHARDS),
  'ShardAdmin.resize': refused((admin) => admin.shards.resize(2), NO_SHARDS),
  'ShardAdmin.remove': refused((admin) => admin.shards.remove(1), NO_SHARDS),
};

export const CASES: Readonly<Record<string, Case>> = { ...CLIENT, ...CAUSAL, ...ORDERED, ...ADMIN };

/** True for a case that only an administrator can run. Others run with permissions on keys. */
export function needsAdministrator(name: string): boolean {
  return /^\w+Admin\.|\.(snapshot|wholeView|restoreView|recordBackup|restore|finalizeUpgrade|resumeServers)$/.test(
    name,
  );
}
