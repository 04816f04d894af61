// The adapter of Socket.IO with its real server and client, for `node --test`. The process must
// exit by itself, and an unhandled rejection fails it.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import { socketIoAdapter } from '@kvsdb/client/socket-io';
import { open } from '@kvsdb/server';
import { testCluster } from '@kvsdb/server/testing';
import { Server } from 'socket.io';
import { io as connectTo } from 'socket.io-client';

import { numbers, until } from './cases.mjs';

const cluster = await testCluster({ servers: 3 });
after(() => cluster.close());
const kvs = await cluster.connect();
await kvs.admin.namespaces.create('events', { kind: 'ordered' });
const events = kvs.namespace('events');
const RECOVERY = { connectionStateRecovery: {} };

/** Starts a server on each handle. `io.errors` has the errors of its adapter. */
function start(t, { handles = [events, events], server = {}, adapter = {} } = {}) {
  const prefix = `${randomUUID()}/`;
  return Promise.all(
    handles.map(async (handle) => {
      const errors = [];
      const options = { prefix, onError: (error) => errors.push(error), ...adapter };
      const http = createServer().listen(0, '127.0.0.1');
      await once(http, 'listening');
      const io = new Server(http, { ...server, adapter: await socketIoAdapter(handle, options) });
      t.after(() => io.close());
      await io.of('/').adapter.init();
      return Object.assign(io, { errors, prefix, url: `http://127.0.0.1:${http.address().port}` });
    }),
  );
}

const next = (emitter, name) => new Promise((resolve) => emitter.once(name, resolve));
const codesOf = (io) => io.errors.map(({ code }) => code);

/** Connects a client. `got` has the first argument of each event `m`, `offset` the last one. */
async function visit(t, io, { nsp = '/', auth } = {}) {
  const options = { transports: ['websocket'], forceNew: true, reconnection: false, auth };
  const socket = Object.assign(connectTo(io.url + nsp, options), { got: [] });
  t.after(() => socket.close());
  socket.on('m', (...args) => {
    socket.got.push(args[0]);
    socket.offset = args.at(-1);
  });
  await next(socket, 'connect');
  return socket;
}

/** Waits for the last of the `expected` events, and compares all. */
async function assertGets(socket, expected) {
  await until(() => socket.got.includes(expected.at(-1)));
  assert.deepEqual(socket.got, expected);
}

/** Breaks a connection, and returns what its client sends to recover the session. */
async function cut(io, socket) {
  const sessions = () => events.count({ prefix: `${io.prefix}sessions/` });
  const before = await sessions();
  socket.io.engine.close();
  await until(async () => (await sessions()) > before);
  return { pid: socket._pid, offset: socket.offset };
}

/** Returns a handle on which `replace(call)` stands in for one method, as a fault does. */
function faulty(method, replace) {
  const text = (prefix) => {
    const real = events.text(prefix);
    const call = (name) => real[name].bind(real);
    return new Proxy(
      {},
      { get: (_, name) => (name === method ? replace(call(name)) : call(name)) },
    );
  };
  return { json: events.json, text };
}

test('a client of a new server is connected only when the other servers count it', async (t) => {
  const [one] = await start(t, { handles: [events] });
  let grant;
  const granted = new Promise((resolve) => (grant = resolve));
  const slow = faulty('lease', (lease) => async (ttlMs, options) => {
    await granted;
    return lease(ttlMs, options);
  });
  const http = createServer().listen(0, '127.0.0.1');
  await once(http, 'listening');
  const io = new Server(http, { adapter: await socketIoAdapter(slow, { prefix: one.prefix }) });
  t.after(() => io.close());
  const counted = next(io, 'connection').then(() => one.of('/').adapter.serverCount());
  // The lease is granted only after the client has asked to connect.
  io.engine.on('connection', (conn) => conn.once('message', () => kvs.get('x').then(grant)));
  await visit(t, { url: `http://127.0.0.1:${http.address().port}` });
  assert.equal(await counted, 2);
});

test('a payload arrives as it does without an adapter', async (t) => {
  const [one, other] = await start(t);
  const socket = await visit(t, other);
  const payload = {
    bytes: [Buffer.of(0, 255), new Uint8Array([1, 2, 3]).subarray(1), new ArrayBuffer(1)],
    converted: { toJSON: () => ({ inner: Buffer.of(7) }) },
    date: new Date(5),
    text: 'a\nb\u{1f600}\ud800',
    absent: undefined,
    ...JSON.parse('{ "__proto__": 1, "like": { "type": "Buffer", "data": [1] } }'),
  };
  other.local.emit('m', payload);
  one.emit('m', payload);
  await until(() => socket.got.length === 2);
  assert.deepEqual(socket.got[1], socket.got[0]);
  assert.deepEqual(socket.got[1].converted, { inner: Buffer.of(7) });
});

test('acknowledgements, fetchSockets and serverSideEmit reach all servers', async (t) => {
  const ios = await start(t, { handles: [events, events, events] });
  for (const [at, io] of ios.entries()) {
    io.on('connection', (socket) => (socket.data = { at }));
    io.on('ask', (date, answer) => answer(date.getTime() + at));
    (await visit(t, io)).on('ask', (answer) => answer(Buffer.of(at)));
  }
  const answers = await ios[0].timeout(60_000).emitWithAck('ask');
  assert.deepEqual(answers.map(([byte]) => byte).toSorted(), [0, 1, 2]);
  assert.deepEqual((await ios[1].fetchSockets()).map(({ data }) => data.at).toSorted(), [0, 1, 2]);
  assert.deepEqual((await ios[0].serverSideEmitWithAck('ask', new Date(10))).toSorted(), [11, 12]);
});

test('joins, events and disconnections take effect in the order of their calls', async (t) => {
  const ios = await start(t);
  const sockets = await Promise.all(ios.map((io) => visit(t, io)));
  const [io] = ios;
  io.to('room').emit('m', 'early');
  io.socketsJoin('room');
  io.to('room').emit('m', 1);
  io.timeout(60_000).emit('m', 2, () => {});
  io.socketsLeave('room');
  io.to('room').emit('m', 'late');
  io.emit('m', 3);
  io.disconnectSockets();
  await until(() => sockets.every((socket) => socket.disconnected));
  for (const socket of sockets) assert.deepEqual(socket.got, [1, 2, 3]);
});

for (const [name, server] of Object.entries({ with: RECOVERY, without: {} })) {
  test(`an event reaches the sockets of the time of its call, ${name} recovery`, async (t) => {
    const [io] = await start(t, { handles: [events], server });
    const client = await visit(t, io);
    const socket = io.of('/').sockets.get(client.id);
    io.to('room').emit('m', 'early');
    void socket.join('room');
    io.to('room').emit('m', 1);
    void socket.leave('room');
    await assertGets(client, [1]);
    socket.emit('m', 2);
    io.emit('m', 3);
    socket.disconnect(true);
    await next(client, 'disconnect');
    assert.deepEqual(client.got, [1, 2, 3]);
  });
}

test('an event just before `io.close` arrives', async (t) => {
  const [io] = await start(t, { handles: [events] });
  const client = await visit(t, io);
  io.emit('m', 1);
  await Promise.all([io.close(), next(client, 'disconnect')]);
  assert.deepEqual(client.got, [1]);
});

test('the answer of a server to fetchSockets may be larger than a message', async (t) => {
  const [one, other] = await start(t);
  const data = { text: '"€\u{1f600}'.repeat(150_000), bytes: Buffer.of(1) };
  other.on('connection', (socket) => (socket.data = data));
  for (const _ of numbers(3)) await visit(t, other);
  const sockets = await one.timeout(60_000).fetchSockets();
  assert.deepEqual(
    sockets.map((socket) => socket.data),
    [data, data, data],
  );
});

for (const maxDisconnectionDuration of [NaN, Infinity]) {
  test(`a session with a duration of ${maxDisconnectionDuration} is recovered`, async (t) => {
    const [io] = await start(t, {
      handles: [events],
      server: { connectionStateRecovery: { maxDisconnectionDuration } },
    });
    const socket = await visit(t, io);
    io.emit('m', 1);
    await assertGets(socket, [1]);
    const auth = await cut(io, socket);
    io.emit('m', 2);
    await assertGets(await visit(t, io, { auth }), [2]);
  });
}

test('a dynamic namespace has its own events, and counts only the servers that have it', async (t) => {
  const [one, other] = await start(t, { server: { cleanupEmptyChildNamespaces: true } });
  for (const io of [one, other]) io.of(/^\/team-/);
  const nsp = `/team-${'x'.repeat(5000)}`;
  const sockets = [await visit(t, one, { nsp }), await visit(t, other, { nsp })];
  const outsider = await visit(t, other);
  await other.of(nsp).adapter.init();
  assert.equal((await one.of(nsp).fetchSockets()).length, 2);
  one.of(nsp).emit('m', 'team');
  one.emit('m', 'all');
  await assertGets(outsider, ['all']);
  await assertGets(sockets[1], ['team']);
  sockets[1].close();
  await until(async () => (await one.of(nsp).adapter.serverCount()) === 1);
});

test('a client gets events although its dynamic namespace was cleaned up during its middleware', async (t) => {
  const [one, other] = await start(t, { server: { cleanupEmptyChildNamespaces: true } });
  const nsp = '/team';
  one.of(/^\/team/).use(async (socket, proceed) => {
    if (socket.handshake.auth.isSlow) {
      first.close();
      await until(() => !one._nsps.has(nsp));
    }
    proceed();
  });
  const first = await visit(t, one, { nsp });
  const slow = await visit(t, one, { nsp, auth: { isSlow: true } });
  // Socket.IO creates a second namespace with the same name for this client.
  const last = await visit(t, one, { nsp });
  other.of(nsp).emit('m', 1);
  await assertGets(last, [1]);
  await assertGets(slow, [1]);
  slow.close();
  other.of(nsp).emit('m', 2);
  await assertGets(last, [1, 2]);
});

test('idle servers are counted again after their keys were cleared', async (t) => {
  const [one, other] = await start(t);
  const socket = await visit(t, other);
  await events.clear({ prefix: one.prefix });
  await until(async () => (await events.count({ prefix: `${one.prefix}servers/` })) === 2);
  assert.equal((await one.fetchSockets()).length, 1);
  one.emit('m', 1);
  await assertGets(socket, [1]);
});

test('a restore of a backup under running servers repeats no message, and sessions are still recovered', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'kvs-socket-io-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const file = join(directory, 'backup.kvs');
  const env = { ...process.env, KVS_URL: cluster.url };
  const run = (...args) => promisify(execFile)('node_modules/.bin/kvs-client', args, { env });
  const [one, other] = await start(t, { server: RECOVERY });
  const socket = await visit(t, other);
  one.emit('m', 1);
  await assertGets(socket, [1]);
  await run('backup', file);
  one.emit('m', 2);
  await assertGets(socket, [1, 2]);
  await run('restore', file, '--namespace', 'events', '--existing', 'replace');
  one.emit('m', 3);
  await assertGets(socket, [1, 2, 3]);
  // The restore has raised the revisions to more than 2^44.
  const auth = await cut(other, socket);
  for (const number of [4, 5]) one.emit('m', number);
  await assertGets(await visit(t, one, { auth }), [4, 5]);
});

test('a message that is too large, cannot be serialized or overflows the queue fails alone', async (t) => {
  const [one, other] = await start(t, { adapter: { maxQueueBytes: 2 ** 21 } });
  const socket = await visit(t, other);
  const [cycle, large] = [{}, 'x'.repeat(1_200_000)];
  cycle.cycle = cycle;
  for (const value of [1, 'é'.repeat(800_000), cycle, 1n, large, large, 2]) one.emit('m', value);
  await assertGets(socket, [1, large, 2]);
  assert.deepEqual(codesOf(one), ['TOO_LARGE', 'INVALID', 'INVALID', 'OVERLOADED']);
  assert.match(one.errors[0].message, /the event "m" .* the limit is \d+/);
  one.emit('m', `${large}!`);
  await assertGets(socket, [1, large, 2, `${large}!`]);
});

test('a listener that throws stops no later message', async (t) => {
  const [one, other] = await start(t);
  const socket = await visit(t, other);
  other.on('fail', () => assert.fail());
  one.serverSideEmit('fail');
  one.emit('m', 1);
  await assertGets(socket, [1]);
  assert.deepEqual(codesOf(other), ['ERR_ASSERTION']);
});

test('a session continues on another server, also with the events during its middleware', async (t) => {
  const server = { connectionStateRecovery: { skipMiddlewares: false } };
  const [one, other] = await start(t, { server });
  const witness = await visit(t, other);
  one.on('connection', (socket) => {
    socket.data = { bytes: Buffer.of(1) };
    void socket.join('room');
  });
  const first = await visit(t, one);
  const { id } = first;
  one.emit('m', 0);
  await assertGets(first, [0]);
  const auth = await cut(one, first);
  one.to('room').emit('m', 1);
  one.to('elsewhere').emit('m', 'no');
  one.except('room').emit('m', 'no');
  one.volatile.emit('m', 'no');
  one.of('/other').emit('m', 'no');
  one.to(id).emit('m', Buffer.of(2));
  other.use(async (_, proceed) => {
    one.emit('m', 3);
    await until(() => witness.got.includes(3));
    proceed();
  });
  const second = await visit(t, other, { auth });
  one.to('room').emit('m', 4);
  await assertGets(second, [1, Buffer.of(2), 3, 4]);
  assert.equal(second.id, id);
  assert.deepEqual(other.of('/').sockets.get(id).data, { bytes: Buffer.of(1) });
  assert.notEqual((await visit(t, one, { auth })).id, id, 'a session is recovered only once');
});

test('a client that moves between two busy servers gets every event once and in order', async (t) => {
  const ios = await start(t, { server: RECOVERY });
  let socket = await visit(t, ios[0]);
  const witness = await visit(t, ios[1]);
  let sent = 0;
  const stop = new AbortController();
  t.after(() => stop.abort());
  const sending = ios.map(async (io) => {
    for (; !stop.signal.aborted; await sleep(1)) io.emit('m', (sent += 1));
  });
  const got = [];
  for (const move of numbers(10)) {
    await until(() => socket.got.length > 0);
    const auth = await cut(ios[0], socket);
    got.push(...socket.got);
    socket = await visit(t, ios[move % 2], { auth });
  }
  stop.abort();
  await Promise.all(sending);
  await until(() => witness.got.length === sent && socket.got.includes(witness.got.at(-1)));
  assert.deepEqual([...got, ...socket.got], witness.got);
});

test('a malformed, forged or compacted offset recovers no session', async (t) => {
  const [io] = await start(t, { handles: [events], server: RECOVERY });
  const witness = await visit(t, io);
  io.emit('m', 'before');
  await assertGets(witness, ['before']);
  const earlier = witness.offset;
  const moved = (offset, by) => offset.replace(/^\d+/, (at) => BigInt(at) + BigInt(by));
  const isRecovered = async (change) => {
    const socket = await visit(t, io);
    const { id } = socket;
    io.emit('m', 1);
    await assertGets(socket, [1]);
    const auth = await cut(io, socket);
    io.emit('m', id);
    await until(() => witness.got.includes(id));
    return (await visit(t, io, { auth: { ...auth, ...(await change(auth)) } })).id === id;
  };
  assert.equal(await isRecovered(() => ({})), true);
  for (const change of [
    () => ({ pid: 'x'.repeat(5000) }),
    () => ({ pid: '' }),
    () => ({ offset: 'abc' }),
    () => ({ offset: earlier }),
    ({ offset }) => ({ offset: `${offset}0` }),
    ({ offset }) => ({ offset: moved(offset, 1) }),
    ({ offset }) => ({ offset: moved(offset, 2 ** 40) }),
    async () => events.compact(await events.revision()),
  ]) {
    assert.equal(await isRecovered(change), false, String(change));
  }
  assert.deepEqual(io.errors, []);
});

test('an old offset reveals no event of a room from before the join', async (t) => {
  const [io] = await start(t, { handles: [events], server: RECOVERY });
  const first = await visit(t, io);
  io.emit('m', 1);
  await assertGets(first, [1]);
  const { offset } = first;
  io.to('room').emit('m', 'secret');
  io.socketsJoin('room');
  io.to('room').emit('m', 2);
  await assertGets(first, [1, 2]);
  await assertGets(await visit(t, io, { auth: { ...(await cut(io, first)), offset } }), [2]);
});

test('a batch with an unknown outcome arrives once, whether it commits early, late or never', async (t) => {
  const faults = [];
  let late;
  const handle = faulty('transact', (call) => async (transaction, options) => {
    const fault = transaction.if && faults.shift();
    if (!fault) return call(transaction, options);
    if (fault === 'early') await call(transaction);
    if (fault === 'late') late = () => call(transaction);
    throw Object.assign(new Error(), { code: 'OUTCOME_UNKNOWN', outcome: 'unknown' });
  });
  const [one, other] = await start(t, { handles: [handle, events] });
  const socket = await visit(t, other);
  for (const fault of ['early', 'never', 'late']) {
    faults.push(fault);
    one.emit('m', fault);
    await until(() => socket.got.includes(fault));
  }
  await late();
  one.emit('m', 'end');
  await assertGets(socket, ['early', 'never', 'late', 'end']);
});

test('a server that has missed compacted messages reports that, and closes its connections', async (t) => {
  let resume;
  const resumed = new Promise((resolve) => (resume = resolve));
  const slow = faulty(
    'watch',
    (call) => (range, options) => resumed.then(() => call(range, options)),
  );
  const [one, other] = await start(t, { handles: [events, slow] });
  const [witness, socket] = [await visit(t, one), await visit(t, other)];
  one.emit('m', 1);
  await assertGets(witness, [1]);
  await events.compact((await events.set('other', '')).version);
  resume();
  await next(socket, 'disconnect');
  assert.deepEqual(codesOf(other), ['COMPACTED']);
  const again = await visit(t, other);
  one.emit('m', 2);
  await assertGets(again, [2]);
});

test('a server whose lease has ended is counted again, and a dead or closed one is not', async (t) => {
  const client = await cluster.connect();
  const handles = [events, events, client.namespace('events')];
  const [one, other] = await start(t, { handles });
  const count = () => one.of('/').adapter.serverCount();
  const read = { read: { prefix: `${one.prefix}servers/` } };
  for (const { lease } of (await events.transact({ do: [read] })).results[0]) {
    await (await events.resumeLease(lease)).revoke();
  }
  await until(async () => (await events.count(read.read)) === 3);
  assert.equal(await count(), 3);
  const socket = await visit(t, one);
  other.emit('m', 'last');
  await other.close();
  await assertGets(socket, ['last']);
  assert.equal(await count(), 2);
  // Nothing renews or revokes the lease of the third server from now on.
  await client.close();
  await until(async () => (await count()) === 1);
});

test('requests fail and messages are reported after the client of kvs has closed', async (t) => {
  const client = await cluster.connect();
  const [io] = await start(t, { handles: [client.namespace('events')] });
  await client.close();
  await assert.rejects(io.timeout(10).emitWithAck('m'), /timed out/);
  await assert.rejects(io.timeout(10).fetchSockets(), /timeout/);
  assert.deepEqual(new Set(codesOf(io)), new Set(['CLOSED']));
});

test('a namespace that is not ordered is refused, and so is a wrong option', async () => {
  await assert.rejects(socketIoAdapter(kvs), { code: 'INVALID', message: /needs an ordered/ });
  await assert.rejects(socketIoAdapter(events, { maxQueueBytes: 0 }), { code: 'INVALID' });
});

test('the adapter works on an embedded store', async (t) => {
  const dataDir = mkdtempSync(join(tmpdir(), 'kvs-socket-io-'));
  const store = await open({ dataDir });
  await store.admin.namespaces.create('events', { kind: 'ordered' });
  const [one, other] = await start(t, { handles: numbers(2).map(() => store.namespace('events')) });
  t.after(() => store.close().then(() => rmSync(dataDir, { recursive: true, force: true })));
  const socket = await visit(t, other);
  one.emit('m', 1);
  await assertGets(socket, [1]);
});

test('every message arrives once and in order while the primary is killed, and paused', async (t) => {
  // The second client gives up early, so that the adapter has to resolve unknown outcomes.
  const clients = [await cluster.connect(), await cluster.connect({ timeoutMs: 500 })];
  const ios = await start(t, { handles: clients.map((client) => client.namespace('events')) });
  const sockets = await Promise.all(ios.map((io) => visit(t, io)));
  let sent = 0;
  const stop = new AbortController();
  t.after(() => stop.abort());
  const sending = (async () => {
    for (; !stop.signal.aborted; await sleep(2)) {
      sent += 1;
      for (const [at, io] of ios.entries()) io.emit('m', [at, sent]);
    }
  })();
  const flows = () => {
    const count = 2 * (sent + 20);
    return until(() => sockets.every(({ got }) => got.length >= count));
  };
  for (const [fail, recover] of [
    ['kill', 'restart'],
    ['pause', 'resume'],
  ]) {
    await flows();
    const primary = await cluster.primaryOf('messages', { namespace: 'events' });
    await cluster[fail](primary);
    await flows();
    await cluster[recover](primary);
  }
  await flows();
  stop.abort();
  await sending;
  await until(() => sockets.every(({ got }) => got.filter(([, n]) => n === sent).length >= 2));
  assert.deepEqual(sockets[0].got, sockets[1].got);
  for (const [at, io] of ios.entries()) {
    const own = sockets[0].got.filter(([sender]) => sender === at).map(([, number]) => number);
    assert.deepEqual(own, numbers(sent));
    assert.deepEqual(io.errors, []);
  }
  await until(async () => (await ios[0].of('/').adapter.serverCount()) === 2);
});
