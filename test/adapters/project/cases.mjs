// What two instances of an application must show with each adapter. No case depends on the speed of
// the cluster, and all can run at once and repeatedly, so they also run while servers are killed.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import { keyvStore } from '@kvsdb/client/keyv';
import { rateLimitStore } from '@kvsdb/client/rate-limit';
import { sessionStore } from '@kvsdb/client/session';
import { unstorageDriver } from '@kvsdb/client/unstorage';
import Keyv from 'keyv6';
import Keyv5 from 'keyv';
import { createStorage } from 'unstorage';

import { browser, expressApp, fastifyApp, HOUR_MS, LIMIT } from './apps.mjs';

/** Starts the applications on two handles of the same keys, which belong to different clients. */
export async function startStage(handles) {
  const apps = {
    express: await Promise.all(handles.map(expressApp)),
    fastify: await Promise.all(handles.map(fastifyApp)),
  };
  const close = () => [...apps.express, ...apps.fastify].forEach((app) => app.close());
  return { handles, keys: handles[0].text(), ...apps, close };
}

export async function until(isTrue) {
  const signal = AbortSignal.timeout(120_000);
  while (!(await isTrue())) await sleep(20, undefined, { signal });
}

export const numbers = (count) => Array.from({ length: count }, (_, at) => at + 1);
const call = (store, method, ...args) => promisify(store[method]).apply(store, args);
const lasting = (ms) => ({ cookie: { expires: new Date(Date.now() + ms) } });

/** Accepts a time left that began as `ms`, within the last ten minutes. */
function assertLeft(leftMs, ms) {
  assert.ok(leftMs > ms - 600_000 && leftMs <= ms + 60_000, `${leftMs} ms are left of ${ms}`);
}

async function sharesSessions([one, other], keys) {
  const [get, user] = [browser(), randomUUID()];
  assert.equal((await get(one, '/user')).body, null);
  const { body: id } = await get(one, `/login?user=${user}`);
  await keys.expire(`session/${id}`, HOUR_MS / 2);
  assert.equal((await get(other, '/user')).body, user);
  assertLeft(await keys.ttl(`session/${id}`), HOUR_MS);
  await get(other, '/logout');
  assert.equal((await get(one, '/user')).body, null);
  assert.equal(await keys.get(`session/${id}`), null);
}

export const CASES = {
  async 'the limiter lets exactly its limit through'({ express, keys }) {
    const [get, user] = [browser(), randomUUID()];
    const answers = await Promise.all(
      numbers(2 * LIMIT).map((at) => get(express[at % 2], `/limited?user=${user}`)),
    );
    const passed = answers.filter(({ status }) => status === 200).map(({ body }) => body);
    assert.deepEqual(new Set(passed), new Set(numbers(LIMIT)));
    assert.equal(passed.length, LIMIT);
    assertLeft(await keys.ttl(`rate-limit/${user}`), HOUR_MS);
  },

  async 'the limiter takes back requests, and keeps the end of the window'({ express, keys }) {
    const [get, user] = [browser(), randomUUID()];
    for (const path of ['refunded', 'failing']) {
      await Promise.all(numbers(LIMIT).map((at) => get(express[at % 2], `/${path}?user=${user}`)));
      await until(async () => (await keys.get(`${path}/${user}`)).value === '0');
      assertLeft(await keys.ttl(`${path}/${user}`), HOUR_MS);
    }
  },

  async 'refunds of several instances are single calls, and stop at 0'({ handles, keys }) {
    const prefix = `${randomUUID()}/`;
    // A refund that reads and writes back would collide with those of other instances.
    const stores = handles.map((handle) => {
      const counters = handle.json(prefix);
      const [add, get] = [counters.add, counters.get].map((method) => method.bind(counters));
      return rateLimitStore({ json: () => ({ add, get }) });
    });
    for (const store of stores) store.init({ windowMs: HOUR_MS });
    await Promise.all(numbers(20).map((at) => stores[at % 2].increment('a')));
    await Promise.all(numbers(30).map((at) => stores[at % 2].decrement('a')));
    assert.equal((await keys.get(`${prefix}a`)).value, '0');
  },

  async 'a window ends, and a late decrement creates no counter'({ handles, keys }) {
    const prefix = `${randomUUID()}/`;
    const [short, long] = handles.map((handle) => rateLimitStore(handle, { prefix }));
    short.init({ windowMs: 20.5 });
    long.init({ windowMs: HOUR_MS });
    await short.increment('a');
    await until(async () => (await short.get('a')) === undefined);
    await short.decrement('a');
    assert.equal(await keys.count({ prefix }), 0);
    const first = await long.increment('a');
    assertLeft(first.resetTime - Date.now(), HOUR_MS);
    for (const _ of numbers(2)) await short.decrement('a');
    assert.equal((await short.increment('a')).totalHits, 1);
    assertLeft((await short.get('a')).resetTime - Date.now(), HOUR_MS);
    await long.resetKey('a');
    assert.equal(await short.get('a'), undefined);
  },

  'express-session shares, prolongs and destroys a session': ({ express, keys }) =>
    sharesSessions(express, keys),

  '@fastify/session shares, prolongs and destroys a session': ({ fastify, keys }) =>
    sharesSessions(fastify, keys),

  async 'touch neither brings back a session nor replaces its data'({ express }) {
    const [id, [one, other]] = [randomUUID(), express.map(({ store }) => store)];
    await call(one, 'set', id, { ...lasting(HOUR_MS), user: 'new' });
    await call(other, 'touch', id, { ...lasting(HOUR_MS), user: 'old' });
    assert.equal((await call(one, 'load', id)).user, 'new');
    await call(one, 'destroy', id);
    await call(other, 'touch', id, lasting(HOUR_MS));
    assert.equal(await call(one, 'get', id), null);
  },

  async 'a request that is in flight undoes no logout'({ express }) {
    const [one, other] = express.map(({ store }) => store);
    const [id, save] = [randomUUID(), (session) => call(session, 'save')];
    await call(one, 'set', id, { ...lasting(HOUR_MS), user: 'ann' });
    const [unchanged, changed] = await Promise.all(numbers(2).map(() => call(one, 'load', id)));
    changed.cart = ['tea'];
    const request = { sessionStore: one, headers: {} };
    one.generate(request);
    await save(request.session);
    for (const session of [unchanged, changed, request.session]) {
      await call(other, 'destroy', session.id);
      await save(session);
      assert.equal(await call(other, 'get', session.id), null);
    }
    // A session that the program writes itself belongs to no request.
    const own = lasting(HOUR_MS);
    for (const _ of numbers(2)) {
      await call(one, 'set', id, own);
      assert.notEqual(await call(other, 'get', id), null);
      await call(other, 'destroy', id);
    }
  },

  async 'resave writes the cookie, and the data only if they changed'({ express, keys }) {
    const [id, [one, other]] = [randomUUID(), express.map(({ store }) => store)];
    await call(one, 'set', id, { ...lasting(HOUR_MS), user: 'ann' });
    const session = await call(one, 'load', id);
    await call(other, 'set', id, { ...lasting(HOUR_MS), user: null });
    session.cookie.maxAge = 2 * HOUR_MS;
    await call(session, 'save');
    const { user, cookie } = await call(other, 'get', id);
    assert.equal(user, null);
    assertLeft(cookie.originalMaxAge, 2 * HOUR_MS);
    assertLeft(await keys.ttl(`session/${id}`), 2 * HOUR_MS);
    for (session.user of ['bob', 'ann']) {
      await call(session, 'save');
      assert.equal((await call(other, 'get', id)).user, session.user);
    }
  },

  async 'a rolling session that is saved outlasts its first expiry'({ express, keys }) {
    const [get, [one, other]] = [browser(), express];
    const { body: id } = await get(one, '/login?user=ann');
    // The state after an hour of requests that only touched the session.
    const stored = JSON.parse((await keys.get(`session/${id}`)).value);
    stored.cookie.expires = new Date(Date.now() - 1);
    await keys.set(`session/${id}`, JSON.stringify(stored), { ttlMs: HOUR_MS });
    await get(other, '/save');
    assert.equal((await get(one, '/user')).body, 'ann');
  },

  async 'compareAndSet saves at once, but no destroyed or regenerated session'({ fastify }) {
    const [id, stores] = [randomUUID(), fastify.map(({ store }) => store)];
    const data = (generation) => ({
      ...lasting(HOUR_MS),
      __fastifySessionMetadata: { generation },
    });
    const save = (at, from, to) => call(stores[at % 2], 'compareAndSet', id, from, data(to));
    await call(stores[0], 'set', id, lasting(HOUR_MS));
    await Promise.all(numbers(6).map((at) => save(at, id, id)));
    const ends = await Promise.allSettled([save(0, id, 'a'), save(1, id, 'b')]);
    assert.deepEqual(ends.map(({ reason }) => reason?.code).toSorted(), ['ENOENT', undefined]);
    await call(stores[0], 'destroy', id);
    for (const from of 'ab') await assert.rejects(save(1, from, from), { code: 'ENOENT' });
    assert.equal(await call(stores[1], 'get', id), null);
  },

  async 'the expiry of a cookie may be past, absent or far away'({ handles, keys }) {
    const prefix = `${randomUUID()}/`;
    const store = sessionStore(handles[0], { prefix, ttlMs: HOUR_MS });
    for (const method of ['set', 'touch']) {
      await call(store, 'set', 'a', { cookie: { expires: null } });
      assertLeft(await keys.ttl(`${prefix}a`), HOUR_MS);
      await call(store, method, 'a', { cookie: { expires: '9999-12-31' } });
      assertLeft(await keys.ttl(`${prefix}a`), 3650 * 24 * HOUR_MS);
      assert.deepEqual(Object.keys(await call(store, 'all')), ['a']);
      await call(store, method, 'a', lasting(-1));
      assert.equal(await call(store, 'length'), 0);
    }
  },

  async 'Keyv 5 shares values, and takes fractional and past expiry'({ handles, keys }) {
    const namespace = randomUUID();
    const [one, other] = handles.map(
      (handle) => new Keyv5(keyvStore(handle), { namespace, throwOnErrors: true }),
    );
    await one.set('a', { bytes: Buffer.of(255) }, HOUR_MS + 0.5);
    assert.deepEqual(await other.get('a'), { bytes: Buffer.of(255) });
    assertLeft(await keys.ttl(`keyv/${namespace}/${namespace}:a`), HOUR_MS);
    await other.set('a', 1, -1);
    assert.equal(await keys.count({ prefix: `keyv/${namespace}/` }), 0);
  },

  async 'Keyv 6 shares values, lets them expire, and separates namespaces'({ handles, keys }) {
    const prefix = `${randomUUID()}/`;
    const cache = (at, namespace) => new Keyv(keyvStore(handles[at], { prefix }), { namespace });
    await cache(0, 'n').set('a', Buffer.of(255), HOUR_MS + 0.5);
    await cache(0, 'n').setMany([{ key: 'b', value: 1, ttl: 2 * HOUR_MS }]);
    await cache(0).set('a', 1);
    await cache(1).clear();
    assert.deepEqual(await cache(1, 'n').get(['a', 'b']), [Buffer.of(255), 1]);
    assertLeft(await keys.ttl(`${prefix}n/a`), HOUR_MS);
    assertLeft(await keys.ttl(`${prefix}n/b`), 2 * HOUR_MS);
  },

  async 'unstorage has batches, mounts, metadata and a default ttl'({ handles }) {
    const storage = createStorage();
    storage.mount('data', unstorageDriver(handles[0], { prefix: `${randomUUID()}/`, ttl: 36_000 }));
    const items = ['data:a', 'data:b:c'].map((key) => ({ key, value: { key } }));
    await storage.setItems(items, { ttl: 3600 });
    assert.deepEqual(await storage.getItems(['data:a', 'data:b:c']), items);
    await storage.setMeta('data:a', { owner: 'ann' });
    const { owner, ttl } = await storage.getMeta('data:a');
    assertLeft(ttl * 1000, HOUR_MS);
    assert.equal(owner, 'ann');
    assert.deepEqual(await storage.getKeys('data', { maxDepth: 1 }), ['data:a']);
    await storage.setItem('data:usual', 1);
    assertLeft((await storage.getMeta('data:usual')).ttl * 1000, 10 * HOUR_MS);
    await storage.setItem('data:endless', 1, { ttl: 0 });
    assert.equal(await storage.getItem('data:endless'), 1);
    assert.equal((await storage.getMeta('data:endless')).ttl, undefined);
    await storage.clear('data');
    assert.deepEqual(await storage.getKeys(), []);
  },

  async 'unstorage shares items, counts seconds, and watches'({ handles }) {
    const prefix = `${randomUUID()}/`;
    const [one, other] = handles.map((handle) =>
      createStorage({ driver: unstorageDriver(handle, { prefix }) }),
    );
    const events = { 'a:b': [], raw: [], short: [] };
    await other.watch((event, key) => events[key].push(event));
    await one.setItem('a/b', { n: 1 }, { ttl: 3600.0005 });
    await one.setItemRaw('raw', Buffer.of(255, 0));
    assert.deepEqual(await other.getItem('a:b'), { n: 1 });
    assert.deepEqual([...(await other.getItemRaw('raw'))], [255, 0]);
    assertLeft((await other.getMeta('a:b')).ttl * 1000, HOUR_MS);
    assert.deepEqual([await other.getKeys(), await other.getKeys('a')], [['a:b', 'raw'], ['a:b']]);
    await one.removeItem('a:b');
    assert.deepEqual([await other.hasItem('a:b'), await other.hasItem('raw')], [false, true]);
    await one.setItem('short', 1, { ttl: 0.02 });
    await until(() => Object.values(events).flat().length >= 5);
    const both = ['update', 'remove'];
    assert.deepEqual(events, { 'a:b': both, raw: ['update'], short: both });
    await other.dispose();
  },

  async 'touch saves a cookie whose settings have changed'({ express }) {
    const [id, [one, other]] = [randomUUID(), express.map(({ store }) => store)];
    await call(one, 'set', id, { ...lasting(HOUR_MS), user: 'ann' });
    const session = await call(one, 'load', id);
    session.cookie.maxAge = 5 * HOUR_MS;
    await call(one, 'touch', id, session);
    assertLeft((await call(other, 'get', id)).cookie.originalMaxAge, 5 * HOUR_MS);
  },

  async 'each adapter clears only its own keys'({ handles }) {
    const own = handles[0].text(`${randomUUID()}/`);
    const [limits, sessions] = [rateLimitStore(own), sessionStore(own)];
    const storage = createStorage({ driver: unstorageDriver(own) });
    const caches = ['a', 'a/b'].map(
      (namespace) => new Keyv5(keyvStore(own), { namespace, useKeyPrefix: false }),
    );
    await Promise.all([
      own.set('other', ''),
      limits.increment('k'),
      call(sessions, 'set', 'k', {}),
      storage.setItem('k', 1),
      ...caches.map((cache) => cache.set('k', 1)),
    ]);
    const clears = [
      () => limits.resetAll(),
      () => call(sessions, 'clear'),
      () => storage.clear(),
      ...caches.map((cache) => () => cache.clear()),
    ];
    for (const [at, clear] of clears.entries()) {
      await clear();
      assert.equal(await own.count(), clears.length - at);
    }
  },
};
