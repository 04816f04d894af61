// Two instances of the service, as processes, on a cluster of three servers.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { testCluster } from '@kvsdb/server/testing';
import { io } from 'socket.io-client';

import { writeReport } from './report.js';

const cluster = await testCluster({ servers: 3 });
const kvs = await cluster.connect({ timeoutMs: 30_000 });
const config = kvs.json('config/');
await config.set('reportEveryMs', 100);
const stock = kvs.json('stock/');
await Promise.all([stock.set('tea', 1), stock.set('cake', 3), stock.set('milk', 42)]);
const instances = await Promise.all([startInstance(), startInstance()]);
const [one, other] = instances;

after(async () => {
  for (const { child } of instances) child.kill('SIGKILL');
  await cluster.close();
});

async function startInstance() {
  const env = { ...process.env, KVS_URL: cluster.url, PORT: '0' };
  const options = { cwd: import.meta.dirname, env, stdio: ['ignore', 'pipe', 'inherit'] };
  const child = spawn(process.execPath, ['server.js'], options);
  for await (const url of createInterface(child.stdout)) return { child, url };
  throw new Error('the service did not start');
}

async function request({ url }, method, path, cookie = '') {
  const response = await fetch(url + path, { method, headers: { cookie, connection: 'close' } });
  const { status, headers } = response;
  const text = await response.text();
  return { status, headers, body: response.ok ? JSON.parse(text) : text };
}

async function login(instance, user) {
  const { headers } = await request(instance, 'POST', `/login/${user}`);
  return headers.get('set-cookie').split(';')[0];
}

/** Connects to an instance, and returns the list to which its receipts are appended. */
async function receiptsAt({ url }, cookie, t) {
  const socket = io(url, { extraHeaders: { cookie }, forceNew: true });
  t.after(() => socket.close());
  const receipts = [];
  socket.on('receipt', (receipt) => receipts.push(receipt));
  await once(socket, 'connect');
  return receipts;
}

async function until(isTrue) {
  const signal = AbortSignal.timeout(60_000);
  while (!(await isTrue())) await sleep(50, undefined, { signal });
}

/** Changes the limit, waits until both instances have it, and begins a new window. */
async function setLimit(limit) {
  await config.set('requestsPerMinute', limit);
  for (const instance of instances) {
    const headers = async () => (await request(instance, 'GET', '/report')).headers;
    await until(async () => (await headers()).get('x-ratelimit-limit') === String(limit));
  }
  await kvs.clear({ prefix: 'rate-limit/' });
}

const latestReport = async () => (await kvs.json().get('report'))?.value;

test('a session is valid on both instances until the logout', async () => {
  const cookie = await login(one, 'ann');
  assert.equal((await request(other, 'POST', '/orders/tea', cookie)).status, 200);
  await request(other, 'POST', '/logout', cookie);
  assert.equal((await request(one, 'POST', '/orders/tea', cookie)).status, 401);
});

test('the instances share the cache', async () => {
  assert.deepEqual((await request(one, 'GET', '/prices/tea')).body, { price: 300, cached: false });
  assert.deepEqual((await request(other, 'GET', '/prices/tea')).body, { price: 300, cached: true });
});

test('the instances sell each item once', async () => {
  const cookie = await login(one, 'eve');
  const order = (_, at) => request(instances[at % 2], 'POST', '/orders/cake', cookie);
  const answers = await Promise.all(Array.from({ length: 5 }, order));
  assert.deepEqual(answers.map(({ status }) => status).toSorted(), [200, 200, 200, 409, 409]);
  const counters = await kvs.json().getr(['stock/cake', 'orders/cake']);
  assert.deepEqual(
    counters.map(({ value }) => value),
    [0, 3],
  );
  const purchases = await kvs.json('purchases/').scan().toArray();
  assert.equal(purchases.filter(({ value }) => value.user === 'eve').length, 3);
});

test('a new limit applies without a restart, to both instances together', async () => {
  await setLimit(5);
  const answers = await Promise.all(
    Array.from({ length: 12 }, (_, at) => request(instances[at % 2], 'GET', '/report')),
  );
  assert.equal(answers.filter(({ status }) => status === 200).length, 5);
  await setLimit(1000);
});

test('no order or receipt is lost or repeated when a server is killed', async (t) => {
  const cookie = await login(one, 'bob');
  // One instance runs each job, so one of these clients needs the adapter to get its receipt.
  const inboxes = await Promise.all(instances.map((instance) => receiptsAt(instance, cookie, t)));
  const order = (at) => request(instances[at % 2], 'POST', '/orders/milk', cookie);
  const primary = await cluster.primaryOf('orders/milk');
  const orders = Array.from({ length: 40 }, (_, at) => order(at));
  await Promise.race(orders);
  await cluster.kill(primary);
  for (const { status } of await Promise.all([...orders, order(0), order(1)])) {
    assert.equal(status, 200);
  }
  assert.equal((await kvs.json().get('orders/milk')).value, 42);
  assert.equal((await stock.get('milk')).value, 0);
  const all = Array.from({ length: 42 }, (_, at) => ({
    user: 'bob',
    item: 'milk',
    number: at + 1,
  }));
  for (const receipts of inboxes) {
    await until(() => receipts.length >= all.length);
    assert.deepEqual(
      receipts.toSorted((a, b) => a.number - b.number),
      all,
    );
  }
});

test('the job and the configuration continue without that server', async () => {
  await until(async () => (await latestReport())?.orders.milk === 42);
  await setLimit(2000);
});

test('the other instance takes over the job when its instance stops', async () => {
  const { by } = await latestReport();
  const { child } = instances.find((instance) => instance.child.pid === by);
  child.kill('SIGTERM');
  assert.deepEqual(await once(child, 'exit'), [0, null]);
  await until(async () => (await latestReport()).by !== by);
});

test('a former holder of a lock cannot write a report', async () => {
  const lock = await kvs.lock('former');
  await lock.release();
  await assert.rejects(writeReport(kvs, lock), { code: 'LOCK_LOST' });
});
