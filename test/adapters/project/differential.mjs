// Seeded sequences of calls on each adapter and on its package's own store, for `node --test`. They
// must agree, except for the differences that docs/frameworks.md lists. A failure is shrunk.
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { after, test } from 'node:test';
import { promisify } from 'node:util';

import fastifySession from '@fastify/session';
import { keyvStore } from '@kvsdb/client/keyv';
import { rateLimitStore } from '@kvsdb/client/rate-limit';
import { sessionStore } from '@kvsdb/client/session';
import { socketIoAdapter } from '@kvsdb/client/socket-io';
import { unstorageDriver } from '@kvsdb/client/unstorage';
import { testCluster } from '@kvsdb/server/testing';
import { MemoryStore } from 'express-rate-limit';
import session from 'express-session';
import * as fc from 'fast-check';
import Keyv5 from 'keyv';
import Keyv6 from 'keyv6';
import { Server } from 'socket.io';
import { io as connectTo } from 'socket.io-client';
import { createStorage } from 'unstorage';

import { HOUR_MS } from './apps.mjs';

fc.configureGlobal({ seed: Number(process.env.PROPERTY_SEED ?? 1), numRuns: 60 });

const cluster = await testCluster({ servers: 1 });
after(() => cluster.close());
const kvs = await cluster.connect({ timeoutMs: 60_000 });
await kvs.admin.namespaces.create('ordered', { kind: 'ordered' });
const ordered = kvs.namespace('ordered');

const one = fc.constantFrom;
const LONG = 'k'.repeat(5000);
// With the prefixes, some of these are just within the limit of 4 KiB, and others just beyond it.
const NEAR = [4030, 4045, 4060, 4096].map((length) => 'n'.repeat(length));
const KEYS = ['a', 'a:b', 'a/b', '', 42, 0, '\ud800', '\udc00', '\ufffd', '\0', '__proto__', '{t}'];
KEYS.push(LONG, `${LONG}2`, `a:${LONG}`, 'é'.repeat(2100), ...NEAR);
const VALUE = one(1, '', 'text', '\ud800', '\xfe', '{"a":1}', null, NaN, { a: [null, '\ud800'] });
const TTLS = [undefined, null, 0, '0', NaN, Infinity, 1e15, HOUR_MS + 0.5, `${HOUR_MS}`];

const call = (name, ...args) => fc.tuple(fc.constant(name), ...args);
const some = (item) => fc.array(item, { maxLength: 3 });
const sorted = (list) => list.map((item) => JSON.stringify(item)).toSorted();
/** Whole hours from now, up to the longest time to live. */
const hoursTo = (date) => Math.min(Math.round((new Date(date) - Date.now()) / HOUR_MS), 87_600) + 0;

/**
 * Runs sequences of `calls(key)` on both results of `start(handle)`, which are objects with these
 * methods. Each sequence has a few keys, so that its calls meet.
 */
function compare(title, { keys = KEYS, options = fc.constant(), calls, start }) {
  const steps = fc
    .subarray(keys, { minLength: 1, maxLength: 3 })
    .chain((own) => fc.array(fc.oneof(...calls(one(...own))), { maxLength: 25, size: 'max' }));
  const agree = async (isOrdered, option, sequence) => {
    const handle = (isOrdered ? ordered : kvs).text(`${randomUUID()}/`);
    const stores = await start(handle, option);
    for (const [name, ...args] of sequence) {
      const outcomes = stores.map(async (store) => store[name](...structuredClone(args)));
      const [expected, actual] = await Promise.allSettled(outcomes);
      assert.deepEqual(actual, expected);
    }
  };
  test(title, () => fc.assert(fc.asyncProperty(fc.boolean(), options, steps, agree)));
}

compare('express-rate-limit', {
  keys: [...KEYS, undefined, null],
  options: one(HOUR_MS, HOUR_MS + 0.5, 2 ** 31 - 1),
  calls: (key) =>
    ['increment', 'increment', 'decrement', 'get', 'resetKey', 'resetAll'].map((name) =>
      call(name, key),
    ),
  start: (handle, windowMs) =>
    [new MemoryStore(), rateLimitStore(handle)].map((store) => {
      store.init({ windowMs });
      // A counter at 0 and an absent one mean the same.
      const shown = (hits) => (hits?.totalHits ? [hits.totalHits, hoursTo(hits.resetTime)] : null);
      const increment = async (key) => shown(await store.increment(key));
      return {
        ...bound(store, 'decrement', 'resetKey', 'resetAll'),
        increment,
        get: async (key) => shown(await store.get(key)),
      };
    }),
});

function bound(store, ...names) {
  return Object.fromEntries(names.map((name) => [name, store[name].bind(store)]));
}

/** Gives a store of sessions promises. Its methods take the `maxAge` of a cookie and a value. */
function sessionsOf(store) {
  const run = (name, ...args) => promisify(store[name]).apply(store, args);
  const made = (maxAge, value, generation = 'a') => {
    const cookie = {
      originalMaxAge: maxAge,
      expires: maxAge === null ? null : new Date(Date.now() + maxAge),
    };
    return { cookie, value, __fastifySessionMetadata: { generation } };
  };
  // The store of Fastify keeps objects, and the others JSON.
  const shown = (found) => {
    const { cookie, ...rest } = JSON.parse(JSON.stringify(found ?? {}));
    return {
      ...rest,
      cookie: cookie && [cookie.originalMaxAge, cookie.expires && hoursTo(cookie.expires)],
    };
  };
  return {
    get: async (id) => shown(await run('get', id)),
    set: (id, ...rest) => run('set', id, made(...rest)),
    touch: (id, ...rest) => run('touch', id, made(...rest)),
    compareAndSet: (id, from, ...rest) =>
      run('compareAndSet', id, from, made(...rest)).catch(({ code }) => code),
    destroy: (id) => run('destroy', id),
    all: async () =>
      sorted(Object.entries(await run('all')).map(([id, found]) => [id, shown(found)])),
    length: () => run('length'),
    clear: () => run('clear'),
  };
}

const MAX_AGES = [null, HOUR_MS, 5 * HOUR_MS, 1e14, Infinity, NaN];

compare('express-session', {
  calls: (id) => [
    ...['set', 'set', 'touch'].map((name) => call(name, id, one(...MAX_AGES, -1), VALUE)),
    ...['get', 'get', 'destroy', 'all', 'length', 'clear'].map((name) => call(name, id)),
  ],
  start: (handle) =>
    [new session.MemoryStore(), sessionStore(handle, { base: session.Store })].map(sessionsOf),
});

compare('@fastify/session', {
  calls: (id) => [
    call('set', id, one(...MAX_AGES), VALUE),
    call('compareAndSet', id, one('a', 'b'), one(...MAX_AGES), VALUE, one('a', 'b')),
    ...['get', 'get', 'destroy'].map((name) => call(name, id)),
  ],
  start: (handle) => [new fastifySession.MemoryStore(), sessionStore(handle)].map(sessionsOf),
});

for (const [version, Keyv] of Object.entries({ 5: Keyv5, 6: Keyv6 })) {
  const ttl = one(...TTLS, -1);
  compare(`Keyv ${version}`, {
    options: one({}, { namespace: 'n/1', ttl: HOUR_MS }, { useKeyPrefix: false }),
    calls: (key) => {
      // Keyv 5 itself refuses most keys that are not text.
      const own = version === '5' ? key.map(String) : key;
      const entries = fc.uniqueArray(fc.record({ key: own, value: VALUE, ttl }), {
        selector: (entry) => entry.key,
      });
      return [
        call('set', own, VALUE, ttl),
        call('set', own, VALUE, ttl),
        call('setMany', entries),
        ...['get', 'has', 'delete'].map((name) => call(name, own)),
        ...['getMany', 'hasMany', 'deleteMany'].map((name) => call(name, some(own))),
        call('list'),
        call('clear'),
      ];
    },
    start: (handle, options) =>
      [{}, { store: keyvStore(handle) }].map((store) => {
        const cache = new Keyv({ ...options, ...store, throwOnErrors: true });
        const list = async () =>
          sorted(
            (await Array.fromAsync(cache.iterator())).map(([key, value]) => [String(key), value]),
          );
        // A Map keeps an expired entry until it is read, so its `delete` would report that entry.
        const reading = (name) => (keys) => cache.get(keys).then(() => cache[name](keys));
        const plain = bound(cache, 'set', 'setMany', 'get', 'getMany', 'has', 'hasMany', 'clear');
        return { ...plain, list, delete: reading('delete'), deleteMany: reading('deleteMany') };
      }),
  });
}

compare('unstorage', {
  options: one('', 'a'),
  calls: (key) => [
    call('setItem', key, VALUE, fc.record({ ttl: one(...TTLS) })),
    call('setItem', key, VALUE),
    call('setItems', some(fc.record({ key: key.map(String), value: VALUE }))),
    call('setMeta', key, one({ owner: '\ud800' })),
    ...['getItem', 'getItemRaw', 'hasItem', 'removeItem', 'meta'].map((name) => call(name, key)),
    ...['list', 'list', 'clear'].map((name) => call(name, one(undefined, 'a', LONG, '\ud800'))),
  ],
  start: (handle, base) =>
    [createStorage().getMount().driver, unstorageDriver(handle)].map((driver) => {
      const storage = createStorage().mount(base, driver);
      const list = async (prefix) => sorted(await storage.getKeys(prefix));
      return { ...storage, list, meta: async (key) => (await storage.getMeta(key)).owner };
    }),
});

const CLIENTS = [0, 1, 2];
const next = (emitter, name) => new Promise((resolve) => emitter.once(name, resolve));

/** Makes the calls in a new namespace. Returns the events and the rooms of each client. */
async function play({ io, url }, steps, isRecovering) {
  const nsp = io.of(`/${randomUUID()}`);
  const clients = [];
  for (const _ of CLIENTS) {
    const options = { transports: ['websocket'], forceNew: true, reconnection: false };
    const client = Object.assign(connectTo(url + nsp.name, options), { got: [] });
    client.on('m', (at) => client.got.push(at));
    clients.push(client);
    await next(client, 'connect');
  }
  const sockets = clients.map(({ id }) => nsp.sockets.get(id));
  const ended = clients.map((client) =>
    Promise.race([next(client, 'end'), next(client, 'disconnect')]),
  );
  const to = (rooms, except) => nsp.to(rooms).except(except);
  const calls = {
    emit: (at, rooms, except) => to(rooms, except).emit('m', at),
    ask: (at, rooms, except, ms) =>
      to(rooms, except)
        .timeout(ms)
        .emit('m', at, () => {}),
    socketsJoin: (_, rooms, room) => nsp.in(rooms).socketsJoin(room),
    socketsLeave: (_, rooms, room) => nsp.in(rooms).socketsLeave(room),
    disconnectSockets: (_, rooms, close) => nsp.in(rooms).disconnectSockets(close),
    direct: (at, client) => sockets[client].emit('m', -at),
    others: (at, client) => sockets[client].broadcast.emit('m', at),
    join: (_, client, room) => sockets[client].join(room),
    leave: (_, client, room) => sockets[client].leave(room),
    disconnect: (_, client, close) => sockets[client].disconnect(close),
  };
  for (const client of clients)
    client.on('m', (_, answer) => typeof answer === 'function' && answer());
  for (const [at, [name, ...args]] of steps.entries()) {
    if (name === 'wait') await new Promise(setImmediate);
    else calls[name](at + 1, ...args);
  }
  nsp.emit('end');
  await Promise.all(ended);
  const outcome = clients.map(({ got }, at) => ({
    // Without recovery, `socket.emit` does not pass the adapter, and so overtakes broadcasts.
    got: isRecovering ? got : got.toSorted((a, b) => Math.sign(a) - Math.sign(b)),
    rooms: [...sockets[at].rooms].filter((room) => room !== sockets[at].id),
  }));
  for (const client of clients) client.close();
  return outcome;
}

for (const isRecovering of [false, true]) {
  test(`Socket.IO, connection state recovery: ${isRecovering}`, async (t) => {
    const servers = [];
    for (const own of [{}, { adapter: await socketIoAdapter(ordered, { prefix: randomUUID() }) }]) {
      const http = createServer().listen(0, '127.0.0.1');
      await once(http, 'listening');
      const io = new Server(http, { ...own, ...(isRecovering && { connectionStateRecovery: {} }) });
      t.after(() => io.close());
      servers.push({ io, url: `http://127.0.0.1:${http.address().port}` });
    }
    const [client, room] = [one(...CLIENTS), one('a', 7, `${LONG}\ud800`, undefined)];
    const rooms = fc.array(room, { maxLength: 2 });
    const step = fc.oneof(
      ...['emit', 'emit', 'emit'].map((name) =>
        call(name, rooms, fc.array(room, { maxLength: 1 })),
      ),
      ...['socketsJoin', 'socketsLeave'].map((name) => call(name, rooms, room)),
      ...['join', 'join', 'leave', 'leave'].map((name) => call(name, client, room)),
      ...['direct', 'others'].map((name) => call(name, client)),
      fc.oneof(
        call('disconnect', client, fc.boolean()),
        call('disconnectSockets', rooms, fc.boolean()),
      ),
      call('ask', rooms, rooms, one(1, 2000)),
      call('wait'),
    );
    const agree = async (steps) => {
      const [expected, actual] = await Promise.all(
        servers.map((own) => play(own, steps, isRecovering)),
      );
      assert.deepEqual(actual, expected);
    };
    await fc.assert(fc.asyncProperty(fc.array(step, { maxLength: 30, size: 'max' }), agree));
  });
}
