// How each row of `table.ts` uses the library.
import { once } from 'node:events';

import { expect } from '@jest/globals';

import {
  type Admin,
  type KvsClient,
  KvsError,
  type Lock,
  Mode,
  type OrderedNamespace,
} from '../../../src/client/index.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';

/** Records with this prefix fill several pages of a scan. All cases of a namespace share them. */
export const MANY = { prefix: 'many/', records: 1500 } as const;
/** Longer than every event, so that no lease ends by itself. */
const TTL_MS = 600_000;

/** The handles of one user for one namespace. */
export interface Handles {
  readonly kvs: KvsClient;
  readonly space: KvsClient;
  /** The namespace itself if it is ordered, and otherwise `locks`. */
  readonly ordered: OrderedNamespace;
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
async function firstChange(
  watch: AsyncIterable<{ readonly changes: readonly { readonly key: Buffer }[] }>,
): Promise<string | undefined> {
  for await (const { changes } of watch) if (changes.length > 0) return changes[0]?.key.toString();
  return undefined;
}

/** The watch is open during the event. It must end by itself, without a change that wakes it. */
async function watches(scene: Scene, watch: Parameters<typeof firstChange>[0]): Promise<void> {
  const change = pending(firstChange(watch));
  await scene.event();
  if (scene.succeeds) await scene.root.space.set(scene.b, '3');
  expect(await change).toBe(scene.b);
}

/** The scan has delivered one record of several pages when the event happens. */
async function scans(scene: Scene, scan: AsyncGenerator<{ readonly key: Buffer }>): Promise<void> {
  const first = await scan.next();
  await scene.event();
  const keys = [first.value, ...(await all(scan))].map(({ key }) => String(key));
  expect([keys.length, new Set(keys).size]).toEqual([MANY.records, MANY.records]);
}

type Locks = KvsClient | OrderedNamespace;
type Take = (locks: Locks, name: string, options: { ttlMs: number }) => Promise<Lock>;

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
    if (scene.succeeds) await root[handle].campaign(own, 'ann', { ttlMs: TTL_MS });
    expect(text((await next).value)).toBe('ann');
  };
}

function lockCases(owner: string, handle: 'space' | 'ordered'): Record<string, Case> {
  return {
    [`${owner}.lock`]: waits(handle, (locks, name, options) => locks.lock(name, options)),
    [`${owner}.semaphore`]: waits(handle, (locks, name, options) =>
      locks.semaphore(name, 1, options),
    ),
    [`${owner}.campaign`]: waits(handle, (locks, name, options) =>
      locks.campaign(name, 'ann', options),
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

async function userOf({ root, own }: Scene): ReturnType<Admin['listUsers']> {
  return (await root.kvs.admin.listUsers()).filter(({ name }) => name === own);
}

const CLIENT: Record<string, Case> = {
  'KvsClient.get': after(async ({ space, a }) => expect(text(await space.get(a))).toBe('1')),
  'KvsClient.get/confirm': after(async ({ space, a }) => {
    expect(text(await space.get(a, { confirm: true }))).toBe('1');
  }),
  'KvsClient.set': after(async ({ space, a, root }) => {
    await space.set(a, '3');
    await waitFor('the value', 30_000, async () => text(await root.space.get(a)) === '3');
  }),
  'KvsClient.set/ifVersion': async ({ space, a, root, event }) => {
    const { version = 0 } = (await root.space.get(a)) ?? {};
    await event();
    expect((await space.set(a, '3', { ifVersion: version })).previous).toBe(version);
  },
  'KvsClient.set/under': async ({ space: former, own, a, event, reopen }) => {
    const lock = await former.lock(own, { ttlMs: TTL_MS });
    await event();
    const { space } = await reopen();
    await space.set(a, '3', { under: lock });
    expect(text(await space.get(a))).toBe('3');
  },
  'KvsClient.delete': after(async ({ space, a }) => {
    expect((await space.delete(a)).deleted).toBe(true);
  }),
  'KvsClient.add': after(async ({ space, a }) => expect((await space.add(a, 5)).value).toBe(6)),
  'KvsClient.setr': after(async ({ space, a, b }) => {
    await space.setr([
      { key: a, value: '3' },
      { key: b, delete: true },
    ]);
    expect([await space.get(a), await space.get(b)].map(text)).toEqual(['3', null]);
  }),
  'KvsClient.getr': after(async ({ space, a, b }) => {
    expect((await space.getr([a, b])).map(text)).toEqual(['1', '2']);
  }),
  'KvsClient.ttl': after(async ({ space, a }) => expect(await space.ttl(a)).toBe(0)),
  'KvsClient.count': after(async ({ space }) => {
    expect(await space.count({ prefix: MANY.prefix })).toBe(MANY.records);
  }),
  'KvsClient.export': after(async ({ space, own }) => {
    expect((await all(space.export(`${own}/`))).map(text).toSorted()).toEqual(['1', '2']);
  }),
  'KvsClient.scan/open': (scene) => scans(scene, scene.space.scan(MANY.prefix)),
  'KvsClient.scan/cursor': async ({ space, own, event, reopen }) => {
    const first = space.scan({ prefix: `${own}/`, limit: 1 });
    await first.toArray();
    await event();
    const rest = (await reopen()).space.scan({ prefix: `${own}/`, cursor: first.cursor! });
    expect((await rest.toArray()).map(text)).toEqual(['2']);
  },
  'KvsClient.watch/open': async (scene) => {
    const watch = scene.space.watch({ key: scene.b }, { signal: scene.signal });
    await watch.next();
    await watches(scene, watch);
  },
  'KvsClient.watch/token': async ({ space, root, b, signal, event, reopen }) => {
    const watch = space.watch({ key: b }, { signal });
    const { token } = (await watch.next()).value;
    await watch.return(undefined);
    await root.space.set(b, '3');
    await event();
    const later = (await reopen()).space.watch({ key: b }, { from: token, signal });
    expect(await firstChange(later)).toBe(b);
  },
  ...lockCases('KvsClient', 'space'),
  'KvsClient.namespace': after(async ({ kvs, name, own }) => {
    expect(await (await kvs.namespace(name)).get(`${own}/absent`)).toBeNull();
  }),
  'KvsClient.ordered': after(async ({ kvs, name, own }) => {
    expect(await (await kvs.ordered(name)).get(`${own}/absent`)).toBeNull();
  }),
  'KvsClient.session/token': async ({ kvs, name, a, event, reopen }) => {
    const session = await kvs.session(name);
    await session.set(a, '3');
    await event();
    const later = await (await reopen()).kvs.session(name, session.token);
    expect(text(await later.get(a))).toBe('3');
  },
  'KvsClient.keepLog': after(async ({ kvs, a }) => {
    const snapshot = await kvs.keepLog([(await kvs.locate(a)).bucket]);
    const pages = await all(snapshot.pages());
    expect(pages.flatMap(({ records }) => records).map(({ key }) => String(key))).toContain(a);
  }),
  'KvsClient.keptLog': async ({ kvs, a, event }) => {
    const { buckets, number } = await kvs.keepLog([(await kvs.locate(a)).bucket]);
    await event();
    const pages = await all((await kvs.keptLog(buckets, number)).pages());
    expect(pages.flatMap(({ records }) => records).map(({ key }) => String(key))).toContain(a);
  },
  'KvsClient.status': after(async ({ kvs }) => {
    expect((await kvs.status()).members.length).toBeGreaterThanOrEqual(3);
  }),
  'KvsClient.view': after(async ({ kvs }) => {
    expect((await kvs.view()).members.size).toBeGreaterThanOrEqual(3);
  }),
  'KvsClient.locate': after(async ({ space, a }) => {
    const { primary, replicas } = await space.locate(a);
    expect(replicas).toContain(primary);
  }),
};

const CAUSAL: Record<string, Case> = {
  'CausalSession.get': async ({ kvs, name, a, event }) => {
    const session = await kvs.session(name);
    await session.set(a, '3');
    await event();
    expect(text(await session.get(a))).toBe('3');
  },
  'CausalSession.set': async ({ kvs, name, a, event }) => {
    const session = await kvs.session(name);
    await event();
    await session.set(a, '3');
    expect(text(await session.get(a))).toBe('3');
  },
  'CausalSession.delete': async ({ kvs, name, a, event }) => {
    const session = await kvs.session(name);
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
    const { previous } = await root.ordered.set(a, '3');
    await event();
    expect(text(await ordered.get(a, { at: previous }))).toBe('1');
  },
  'OrderedNamespace.set': after(async ({ ordered, a }) => {
    const { revision } = await ordered.set(a, '3');
    expect((await ordered.get(a))?.modified).toBe(revision);
  }),
  'OrderedNamespace.set/lease': async ({ ordered, a, event }) => {
    const lease = await ordered.lease(TTL_MS);
    await event();
    await ordered.set(a, '3', { lease: lease.id });
    expect((await ordered.get(a))?.lease).toBe(lease.id);
  },
  'OrderedNamespace.delete': after(async ({ ordered, a }) => {
    expect((await ordered.delete(a)).previous).toBeGreaterThan(0);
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
    await watches(scene, ordered.watch({ key: b }, { after: await ordered.revision(), signal }));
  },
  'OrderedNamespace.lease': after(async ({ ordered }) => {
    expect((await ordered.lease(TTL_MS)).held).toBe(true);
  }),
  'OrderedNamespace.resumeLease': async ({ ordered, event }) => {
    const { id } = await ordered.lease(TTL_MS);
    await event();
    expect((await ordered.resumeLease(id)).ttlMs).toBe(TTL_MS);
  },
  'OrderedNamespace.timeToLive': async ({ ordered, a, event }) => {
    const { id } = await ordered.lease(TTL_MS);
    await ordered.set(a, '3', { lease: id });
    await event();
    expect(await ordered.timeToLive(id)).toMatchObject({ ttlMs: TTL_MS, keys: 1 });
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
  'OrderedNamespace.restore': after(async ({ ordered }) => {
    const part = { backup: 1, oldest: 1, keys: [], changes: [], leases: [], isLast: true };
    expect(await ordered.restore(part)).toBe(false);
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
    expect((await ordered.timeToLive(lease.id))?.remainingMs).toBeLessThan(TTL_MS);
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
  'Admin.createNamespace': after(async ({ kvs, own }) => {
    await kvs.admin.createNamespace(own, Mode.Strong);
    expect(await (await kvs.namespace(own)).get('a')).toBeNull();
  }),
  'Admin.deleteNamespace': async ({ kvs, root, own, event }) => {
    await root.kvs.admin.createNamespace(own, Mode.Strong);
    const space = await root.kvs.namespace(own);
    await event();
    await kvs.admin.deleteNamespace(own);
    await waitFor('a refusal', 30_000, () => space.get('a').then(Boolean, () => true));
  },
  'Admin.grantAccess': after(async (scene) => {
    await scene.kvs.admin.grantAccess(scene.own, { read: true });
    expect(await userOf(scene)).toHaveLength(1);
  }),
  'Admin.revokeAccess': async (scene) => {
    await scene.root.kvs.admin.grantAccess(scene.own, { read: true });
    await scene.event();
    await scene.kvs.admin.revokeAccess(scene.own, { all: true });
    expect(await userOf(scene)).toEqual([]);
  },
  'Admin.createToken': after(async (scene) => {
    await scene.kvs.admin.createToken(scene.own);
    expect(await userOf(scene)).toHaveLength(1);
  }),
  'Admin.revokeToken': async (scene) => {
    await scene.root.kvs.admin.createToken(scene.own);
    await scene.event();
    await scene.kvs.admin.revokeToken(scene.own);
    expect(await userOf(scene)).toEqual([]);
  },
  'Admin.listUsers': after(async ({ kvs }) => expect(await kvs.admin.listUsers()).not.toEqual([])),
  'Admin.changeSettings': after(async ({ kvs }) => {
    expect(await kvs.admin.changeSettings({ minInSync: 1 }, { dryRun: true })).toBeDefined();
  }),
  'Admin.steerRebalance': after(async ({ kvs }) => {
    expect(await kvs.admin.steerRebalance({ paused: false })).toBeDefined();
  }),
  'Admin.previewPlacement': after(async ({ kvs }) => {
    expect(await kvs.admin.previewPlacement(1)).toBeDefined();
  }),
  'Admin.changeView': refused((admin) => admin.changeView(['absent']), NO_SERVER),
  'Admin.drainServer': refused((admin) => admin.drainServer('absent'), NO_SERVER),
  'Admin.removeServer': refused((admin) => admin.removeServer('absent'), NO_SERVER),
  'Admin.shards': refused((admin) => admin.shards(), NO_SHARDS),
  'Admin.addShardMember': refused((admin) => admin.addShardMember(1, 'absent'), NO_SHARDS),
  'Admin.reshard': refused((admin) => admin.reshard(2), NO_SHARDS),
  'Admin.removeShard': refused((admin) => admin.removeShard(1), NO_SHARDS),
};

export const CASES: Readonly<Record<string, Case>> = { ...CLIENT, ...CAUSAL, ...ORDERED, ...ADMIN };

/** True for a case that only an administrator can run. Others run with permissions on keys. */
export function needsAdministrator(name: string): boolean {
  return /^Admin\.|\.(keepLog|keptLog|restore)$/.test(name);
}
