// The adapters with the real packages that they serve, for `node --test`.
import assert from 'node:assert/strict';
import { after, describe, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import fastifyCookie from '@fastify/cookie';
import fastifySession from '@fastify/session';
import { keyvStore } from '@kvsdb/client/keyv';
import { rateLimitStore } from '@kvsdb/client/rate-limit';
import { sessionStore } from '@kvsdb/client/session';
import { unstorageDriver } from '@kvsdb/client/unstorage';
import { testCluster } from '@kvsdb/server/testing';
import session from 'express-session';
import fastify from 'fastify';
import Keyv6 from 'keyv6';
import Keyv5 from 'keyv';

import { browser, HOUR_MS, LIMIT } from './apps.mjs';
import { CASES, numbers, startStage, until } from './cases.mjs';

const cluster = await testCluster({ servers: 3 });
const clients = await Promise.all(numbers(2).map(() => cluster.connect({ timeoutMs: 60_000 })));
const [kvs] = clients;
await kvs.admin.namespaces.create('ordered', { kind: 'ordered' });
const stages = {
  'the client': await startStage(clients),
  'a handle with a prefix in an ordered namespace': await startStage(
    clients.map((client) => client.namespace('ordered').json('app/')),
  ),
};

after(async () => {
  for (const stage of Object.values(stages)) stage.close();
  await cluster.close();
});

for (const [name, stage] of Object.entries(stages)) {
  describe(`on ${name}`, () => {
    for (const [title, run] of Object.entries(CASES)) test(title, () => run(stage));
  });
}

/** Returns the answers to calls of every kind. The batches have more keys than one `getr`. */
async function answersOf(cache) {
  const many = numbers(600).map((at) => `k${at}`);
  const answers = [
    await cache.set('a:b', { list: [null] }),
    await cache.set('short', 1, 1),
    await cache.setMany(many.map((key) => ({ key, value: key }))),
    await cache.getMany([...many, 'none']),
    await cache.has('a:b'),
    await cache.hasMany(['none', 'k1']),
    await cache.getRaw('k1').then(({ value }) => value),
    await cache.delete(['k1', 'none']),
    await cache.deleteMany(many.slice(2)),
    await cache.delete('none'),
  ];
  await until(async () => (await cache.get('short')) === undefined);
  const left = {};
  for await (const [key, value] of cache.iterator()) left[key] = value;
  await cache.clear();
  await cache.disconnect();
  return [...answers, left, await cache.get('k2')];
}

for (const [version, Keyv] of Object.entries({ 5: Keyv5, 6: Keyv6 })) {
  test(`Keyv ${version} answers as with its own store`, async () => {
    for (const options of [{}, { namespace: 'n/1', ttl: 3_600_000, checkExpired: false }]) {
      const expected = await answersOf(new Keyv(options));
      for (const { handles } of Object.values(stages)) {
        const store = keyvStore(handles[0], { prefix: 'compared/' });
        assert.deepEqual(await answersOf(new Keyv({ ...options, store })), expected);
      }
    }
  });
}

test('a key that fits is stored as it is, and a watch names the others', async () => {
  for (const handle of [kvs.text('fits/'), kvs.namespace('ordered').text('fits/')]) {
    const fitting = 'k'.repeat(4096 - 'fits/unstorage/'.length);
    const [before, later] = [`${fitting}k`, '\ud800'];
    const driver = unstorageDriver(handle);
    await handle.set(`unstorage/${fitting}`, 'old');
    assert.equal(await driver.getItem(fitting), 'old');
    await driver.setItem(before, '');
    const events = [];
    await driver.watch((event, key) => events.push([event, key]));
    await driver.setItem(later, '');
    await until(() => events.length === 1);
    await driver.clear(later);
    await until(() => events.length === 2);
    await driver.removeItem(before);
    await until(() => events.length === 3);
    assert.deepEqual(events, [
      ['update', later],
      ['remove', later],
      ['remove', before],
    ]);
    await driver.dispose();
  }
  const bare = rateLimitStore(kvs, { prefix: '' });
  assert.equal((await bare.increment('')).totalHits, 1);
});

test('a time may be text, and one that is no number is not ignored', async () => {
  const keys = kvs.text('times/');
  const [cache, driver, limits] = [keyvStore(keys), unstorageDriver(keys), rateLimitStore(keys)];
  await cache.set('a', '', `${HOUR_MS}`);
  await driver.setItem('a', '', { ttl: '3600' });
  limits.init({ windowMs: `${HOUR_MS}` });
  assert.throws(() => limits.init({ windowMs: NaN }), { code: 'INVALID' });
  await limits.increment(42);
  for (const key of ['keyv//a', 'unstorage/a', 'rate-limit/42']) {
    assert.equal(Math.round((await keys.ttl(key)) / HOUR_MS), 1);
  }
  await cache.set('a', '', Infinity);
  assert.equal(await keys.ttl('keyv//a'), 0);
  await assert.rejects(cache.set('a', '', '1h'), { code: 'INVALID' });
  await assert.rejects(driver.setItem('a', '', { ttl: '1h' }), { code: 'INVALID' });
});

test('after a refused write Keyv has no former value, and unstorage keeps it', async () => {
  const [cache, driver] = [keyvStore(kvs.text('large/')), unstorageDriver(kvs.text('large/'))];
  const large = 'x'.repeat(2 ** 21);
  const batch = (value) => numbers(300).map((at) => ({ key: `${at}`, value }));
  await cache.setMany(batch('old'));
  await assert.rejects(cache.setMany(batch('new').with(0, { key: '1', value: large })), {
    code: 'TOO_LARGE',
  });
  await assert.rejects(cache.set('2', large), { code: 'TOO_LARGE' });
  assert.deepEqual(await cache.getMany(['1', '2', '300']), [undefined, undefined, 'new']);
  await driver.setItem('a', 'old');
  await assert.rejects(driver.setItem('a', large), { code: 'TOO_LARGE' });
  assert.equal(await driver.getItem('a'), 'old');
});

test('at a quota, reads, deletes and clears work, and Keyv has no former value', async () => {
  for (const kind of ['hashed', 'ordered']) {
    await kvs.admin.namespaces.create(`full-${kind}`, { kind, maxBytes: 2 ** 20 });
    const full = kvs.namespace(`full-${kind}`);
    const [cache, driver, limits] = [keyvStore(full), unstorageDriver(full), rateLimitStore(full)];
    const sessions = sessionStore(full);
    const run = (method, ...args) => promisify(sessions[method])(...args);
    for (const key of ['a', 'b', 'c']) {
      await cache.set(key, 'old', HOUR_MS);
      await driver.setItem(key, 'old', { ttl: 3600 });
      await limits.increment(key);
      // The read below renews this session.
      await full.set(`session/${key}`, '{}', { ttlMs: HOUR_MS });
    }
    await until(() =>
      full.set('filler', 'x'.repeat(1_200_000)).then(
        () => false,
        ({ code }) => code === 'QUOTA_EXCEEDED',
      ),
    );
    // A hashed namespace has several primaries, which learn of the quota at different times.
    await until(() =>
      cache.set('a', 'new').then(
        () => false,
        ({ code }) => code === 'QUOTA_EXCEEDED',
      ),
    );
    assert.equal(await cache.get('a'), undefined);
    assert.deepEqual(await run('get', 'a'), {});
    await Promise.all([
      cache.delete('b'),
      driver.removeItem('b'),
      limits.resetKey('b'),
      run('destroy', 'b'),
    ]);
    await Promise.all([cache.clear(), driver.clear(), limits.resetAll(), run('clear')]);
    assert.equal(await full.count(), 1);
  }
});

test('a Fastify session without an expiry or `rolling` ends after its last use', async (t) => {
  const app = fastify();
  t.after(() => app.close());
  const store = sessionStore(kvs, { prefix: 'used/', ttlMs: HOUR_MS });
  await app.register(fastifyCookie);
  const options = { secret: 's'.repeat(32), rolling: false, cookie: { secure: false } };
  await app.register(fastifySession, { ...options, store });
  app.get('/', async (request) => request.session.sessionStoreId);
  const { body: id, cookies } = await app.inject('/');
  await kvs.expire(`used/${id}`, HOUR_MS / 4);
  assert.equal((await app.inject({ url: '/', cookies: { sessionId: cookies[0].value } })).body, id);
  assert.ok((await kvs.ttl(`used/${id}`)) > HOUR_MS / 2);
});

test('wrong arguments are refused at once', () => {
  for (const adapter of [rateLimitStore, sessionStore, keyvStore, unstorageDriver]) {
    assert.throws(() => adapter(Promise.resolve(kvs)), { code: 'INVALID', message: /await/ });
    const name = adapter === unstorageDriver ? 'ttlMs' : 'ttl';
    const message = new RegExp(`${name} is unknown`);
    assert.throws(() => adapter(kvs, { [name]: 5 }), { code: 'INVALID', message });
  }
  for (const ttl of [-1, '1h', NaN, true]) {
    assert.throws(() => unstorageDriver(kvs, { ttl }), { code: 'INVALID' });
  }
  const options = { secret: 's', resave: false, saveUninitialized: false };
  assert.throws(() => session({ ...options, store: sessionStore(kvs) }), /base: session\.Store/);
});

test('a failure is reported, and is not taken for an absent session or a free limit', async () => {
  const closed = await cluster.connect();
  await closed.close();
  const error = await new Promise((resolve) => sessionStore(closed).get('a', resolve));
  assert.equal(error.code, 'CLOSED');
  await assert.rejects(rateLimitStore(closed).increment('a'), { code: 'CLOSED' });
});

test('a watch outlasts a failing listener, and reports the error that ends it', async () => {
  await kvs.admin.namespaces.create('watched');
  const errors = [];
  const onError = (error) => errors.push(error.code ?? error.message);
  const driver = unstorageDriver(kvs.namespace('watched'), { onError });
  await driver.watch((_, key) => assert.fail(new Error(key)));
  for (const key of ['a', 'b']) await driver.setItem(key, '');
  await until(() => errors.length === 2);
  await kvs.admin.namespaces.delete('watched');
  await until(() => errors.length === 3);
  assert.deepEqual(errors.toSorted(), ['WRONG_NAMESPACE', 'a', 'b']);
});

test('all cases pass while each server is killed, and no hit or session is lost', async () => {
  const loops = [];
  const stop = new AbortController();
  /** Repeats `work` until the test ends or any work fails. */
  const repeat = (pauseMs, work) => {
    const loop = { rounds: 0 };
    loop.ended = (async () => {
      for (; !stop.signal.aborted; await sleep(pauseMs)) await work((loop.rounds += 1));
    })().finally(() => stop.abort());
    loops.push(loop);
  };
  const records = Object.values(stages).map((stage) => {
    const [hits, logins] = [[], []];
    for (const run of Object.values(CASES)) repeat(500, () => run(stage));
    // Each instance nearly always has a request under way when a server is killed.
    for (const app of stage.express) {
      repeat(10, async () => hits.push(await browser()(app, '/limited?user=steady')));
    }
    for (const apps of [stage.express, stage.fastify]) {
      repeat(50, async (round) => {
        const get = browser();
        await get(apps[round % 2], `/login?user=${round}`);
        logins.push(async () => {
          assert.equal((await get(apps[1 - (round % 2)], '/user')).body, `${round}`);
        });
      });
    }
    return { hits, logins };
  });
  const killing = (async () => {
    for (const server of [0, 1, 2]) {
      await until(() => stop.signal.aborted || loops.every(({ rounds }) => rounds > 1));
      await cluster.kill(server);
      const before = loops.map(({ rounds }) => rounds);
      await until(() => stop.signal.aborted || loops.every((one, at) => one.rounds > before[at]));
      await cluster.restart(server);
    }
  })().finally(() => stop.abort());
  await Promise.all([killing, ...loops.map(({ ended }) => ended)]);

  for (const { hits, logins } of records) {
    // Each request was counted exactly once, also if it was sent to two primaries.
    const counts = hits.map(({ body }) => body).toSorted((a, b) => a - b);
    assert.deepEqual(counts, numbers(hits.length));
    assert.equal(hits.filter(({ status }) => status === 200).length, Math.min(LIMIT, hits.length));
    for (const check of logins) await check();
    console.log(`${hits.length} hits, ${logins.length} sessions`);
  }
});
