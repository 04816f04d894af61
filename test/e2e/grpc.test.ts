// The methods for other languages (docs/grpc.md), called by grpc-js with stubs from the .proto files.
import { randomBytes } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { Client, type ClientReadableStream, type ServiceError } from '@grpc/grpc-js';
import { loadSync, type ServiceDefinition } from '@grpc/proto-loader';
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';

import { createCa, createClient, createNode } from '../../src/cli/files/certs-directory.js';
import { connect, type KvsClient } from '../../src/client/index.js';
import { internals } from '../../src/client/internal.js';
import { channelCredentials, channelOptions, codeOf } from '../../src/tools/harness/grpc-js.js';
import { LocalCluster, waitFor } from '../../src/tools/harness/local-cluster.js';
import { credentialsOf } from '../../src/transport/security/credentials.js';
import { afterTest } from './support.js';

jest.setTimeout(180_000);

const includeDirs = [fileURLToPath(new URL('../../proto', import.meta.url))];
const loaded = loadSync('kvs/v1/kv.proto', { includeDirs, longs: Number, defaults: true });
const SERVICE = loaded['kvs.v1.KeyValueService'] as ServiceDefinition;
const HOUR_MS = 3_600_000;
const MIB = 1024 * 1024;

interface Item {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly version: number;
}

/** The fields of all responses that the tests read. */
interface Answer extends Item, Record<'ttlMs' | 'count', number> {
  readonly found: boolean;
  readonly records: readonly Item[];
  readonly changes: readonly Item[];
  readonly cursor: string;
  readonly token: string;
  readonly session: string;
  readonly more: boolean;
}

const directory = mkdtempSync(join(tmpdir(), 'kvs-grpc-'));
const certsDir = join(directory, 'certs');
let cluster: LocalCluster;
let root: KvsClient;

const bytes = (text: string): Buffer => Buffer.from(text);
const within = (prefix: string): object => ({ range: { prefix: bytes(prefix) } });
const keysOf = (items: readonly Item[]): string[] => items.map(({ key }) => key.toString());
const auditOf = (at: number): string => join(directory, `audit-${at}`);

/** Calls one namespace as one user. The servers take turns, so most calls are forwarded. */
class Stub {
  /** The server of the next call. */
  turn = 0;
  private readonly clients: Client[];

  constructor(
    private readonly namespace: string,
    user = 'root',
  ) {
    this.clients = cluster.servers.map(({ listen }) => {
      const credentials = channelCredentials(credentialsOf({ certsDir, user }), listen);
      return new Client(listen, credentials, channelOptions());
    });
    afterTest(() => this.clients.forEach((client) => client.close()));
  }

  call(method: string, request: object): Promise<Answer> {
    const { path, requestSerialize: write, responseDeserialize: read } = SERVICE[method]!;
    const message = { namespace: this.namespace, ...request };
    const options = { deadline: Date.now() + 60_000 };
    return new Promise((resolve, reject) => {
      this.next().makeUnaryRequest(path, write, read, message, options, (error, answer) =>
        error === null ? resolve(answer as Answer) : reject(error),
      );
    });
  }

  set(key: string, value: Buffer | string, more: object = {}): Promise<Answer> {
    return this.call('Set', { key: bytes(key), value: Buffer.from(value), ...more });
  }

  watch(request: object): { take: () => Promise<Answer>; stream: ClientReadableStream<object> } {
    const { path, requestSerialize: write, responseDeserialize: read } = SERVICE['Watch']!;
    const message = { namespace: this.namespace, ...request };
    const stream = this.next().makeServerStreamRequest(path, write, read, message);
    stream.on('error', () => undefined);
    afterTest(() => stream.cancel());
    const messages = stream[Symbol.asyncIterator]();
    return { take: async () => (await messages.next()).value as Answer, stream };
  }

  private next(): Client {
    return this.clients[this.turn++ % this.clients.length]!;
  }
}

function outcomeOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => 'OK',
    (error: ServiceError) => codeOf(error),
  );
}

/** Returns the code with which a watch ends. */
async function endOf({ take }: { take: () => Promise<Answer> }): Promise<string> {
  for (;;) {
    const outcome = await outcomeOf(take());
    if (outcome !== 'OK') return outcome;
  }
}

/** Waits until the three servers answer a `Count` in this way, because they get views in turn. */
async function allAnswer(stub: Stub, request: object, outcome: string): Promise<void> {
  await waitFor(`all servers to answer ${outcome}`, 60_000, async () => {
    const all = await Promise.all([0, 1, 2].map(() => outcomeOf(stub.call('Count', request))));
    return all.every((one) => one === outcome);
  });
}

beforeAll(async () => {
  await createCa(certsDir);
  await createNode(['127.0.0.1'], certsDir);
  await createClient('root', certsDir);
  cluster = new LocalCluster({
    directory,
    certsDir,
    // With two replicas there are several logs, and no server has all keys.
    // One test kills a server, and writes must continue on the other one.
    leaderOptions: ['--replicas', '2', '--min-in-sync', '1'],
  });
  await cluster.start(0);
  await Promise.all([0, 1, 2].map((at) => cluster.addServer(['--audit-log', auditOf(at)])));
  await cluster.settled(3);
  // Later, because the harness uses the only certificate of a client.
  await createClient('ann', certsDir);
  const tls = { directory: certsDir, user: 'root' };
  root = await connect({ addresses: cluster.leaderAddress, tls, timeoutMs: 60_000 });
  await root.admin.namespaces.create('hashed', { previous: true });
  await root.admin.namespaces.create('ordered', { kind: 'ordered' });
  await root.admin.namespaces.create('causal', { kind: 'causal' });
});

afterAll(async () => {
  await root?.close({ timeoutMs: 0 });
  await cluster?.killAll();
  rmSync(directory, { recursive: true, force: true });
});

describe.each(['', 'hashed', 'ordered', 'causal'])('namespace "%s"', (name) => {
  test('keys have the versions and the time left that the library sees', async () => {
    const stub = new Stub(name);
    const key = bytes('one');
    const { version } = await stub.set('one', name, { ttlMs: HOUR_MS });
    const library = root.namespace(name || 'default');
    await waitFor('all replicas', 60_000, async () => {
      const reads = await Promise.all([0, 1, 2].map(() => stub.call('Get', { key })));
      return reads.every(({ found }) => found) && (await library.get(key)) !== null;
    });
    const read = await stub.call('Get', { key });
    expect(read).toMatchObject({ value: bytes(name), version });
    expect(Math.ceil(read.ttlMs / HOUR_MS - 0.1)).toBe(1);
    expect(await library.get(key)).toMatchObject({ version });
    expect((await stub.call('Get', { key, keysOnly: true })).value).toHaveLength(0);
    expect(await stub.call('Delete', { key })).toMatchObject({ deleted: true });
  });

  test('a scan continues on any server, in both directions', async () => {
    const stub = new Stub(name);
    const keys = Array.from({ length: 12 }, (_, at) => `scan/${10 + at}`);
    await Promise.all([...keys, 'scan0'].map((key) => stub.set(key, key)));
    const pages = async (more: object): Promise<Item[]> => {
      const all: Item[] = [];
      for (let cursor = ''; ;) {
        const page = await stub.call('Scan', { ...within('scan/'), limit: 5, cursor, ...more });
        expect(page.records.length).toBeLessThanOrEqual(5);
        all.push(...page.records);
        ({ cursor } = page);
        if (cursor === '') return all;
      }
    };
    await waitFor('all replicas', 60_000, async () => {
      const counts = await Promise.all([0, 1, 2].map(() => stub.call('Count', within('scan'))));
      return counts.every(({ count }) => count === 13);
    });
    expect((await pages({})).map(({ value }) => value.toString())).toEqual(keys);
    const reverse = await pages({ reverse: true, keysOnly: true });
    expect(keysOf(reverse)).toEqual(keys.toReversed());
    expect(reverse.filter(({ value, version }) => value.length > 0 || version === 0)).toEqual([]);
    const range = { start: bytes('scan/12'), end: bytes('scan/15') };
    expect(await stub.call('Count', { range })).toEqual({ count: 3 });
    const backwards = { range: { start: range.end, end: range.start } };
    expect(await stub.call('Count', backwards)).toEqual({ count: 0 });
    expect(await stub.call('Scan', backwards)).toEqual({ records: [], cursor: '', lostKeys: [] });
  });
});

describe.each(['default', 'hashed', 'ordered'])('strong namespace %s', (name) => {
  test('transactions, conditions, counters and expiry', async () => {
    const stub = new Stub(name);
    const [a, b, key] = ['t/a', 't/b', 't/n'].map(bytes);
    const writes = [a, b].map((one) => ({ key: one, value: one, condition: 1 }));
    const { version } = await stub.call('SetR', { writes });
    const { records } = await stub.call('GetR', { keys: [a, b, a, key] });
    expect(records.map((record) => record.version)).toEqual([version, version]);
    expect(await outcomeOf(stub.call('SetR', { writes }))).toBe('CONDITION_NOT_MET');
    const next = await stub.set('t/a', '2', { condition: 2, ifVersion: version });
    expect(next).toMatchObject({ previous: version });

    const add = { key, amount: 5, ttlIfNewMs: HOUR_MS, client: randomBytes(16), clientSequence: 1 };
    const sum = await stub.call('Add', add);
    expect(sum.ttlMs).toBeGreaterThan(0);
    expect(await stub.call('Add', add)).toMatchObject({ value: 5, version: sum.version });
    expect(await stub.call('Expire', { key, persist: true })).toEqual({ found: true });
    expect(await stub.call('Get', { key })).toMatchObject({ value: bytes('5'), ttlMs: 0 });
    await stub.call('Expire', { key, ttlMs: 1 });
    await waitFor('the expiry', 60_000, async () => !(await stub.call('Get', { key })).found);
    expect(await stub.call('Expire', { key, ttlMs: HOUR_MS })).toEqual({ found: false });
  });

  test('steps add and check once, and a refusal has the key of its step', async () => {
    const stub = new Stub(name);
    const [stock, closed, order] = ['s/stock', 's/closed', 's/order'].map(bytes);
    await stub.set('s/stock', '1');
    const steps = [
      { key: closed, check: true, condition: 1 },
      { key: order, value: order, keepTtl: true },
      { key: stock, add: -1, condition: 6 },
    ];
    const once = { steps, client: randomBytes(16), clientSequence: 1 };
    for (const _ of [1, 2]) expect(await stub.call('SetR', once)).toMatchObject({ sums: [0] });
    const { metadata } = await stub.call('SetR', { steps }).then(
      () => Promise.reject(new Error('the stock became negative')),
      (error: ServiceError) => error,
    );
    expect(metadata.getMap()).toMatchObject({
      'kvs-code': 'CONDITION_NOT_MET',
      'kvs-key-bin': stock,
    });
    const wrong = [{}, { check: true }, { add: 1, condition: 1 }, { delete: true, keepTtl: true }];
    for (const step of wrong) {
      const both = [steps[1], { key: stock, ...step }];
      expect(await outcomeOf(stub.call('SetR', { steps: both }))).toBe('INVALID');
    }
  });

  test('a clear takes several steps, and keeps other keys', async () => {
    const stub = new Stub(name);
    for (const part of [0, 1, 2]) {
      const keys = Array.from({ length: 200 }, (_, at) => bytes(`c/${part}/${at}`));
      await stub.call('SetR', { writes: keys.map((key) => ({ key })) });
    }
    await stub.set('c0', 'stays');
    expect(await stub.call('Clear', within('c/'))).toEqual({ deleted: 600 });
    expect(await stub.call('Count', within('c'))).toEqual({ count: 1 });
  });

  test('a watch begins, delivers, and continues from a token on another server', async () => {
    const stub = new Stub(name);
    // Longer than the requests of other streams may be.
    const prefix = `w${'/'.repeat(2000)}`;
    const first = stub.watch({ ...within(prefix), previous: name !== 'default' });
    expect(await first.take()).toMatchObject({ changes: [], token: expect.stringMatching(/./) });
    const { version } = await stub.set(`${prefix}a`, '1');
    expect((await first.take()).changes).toMatchObject([{ value: bytes('1'), version }]);
    await stub.call('Delete', { key: bytes(`${prefix}a`) });
    const { changes, token } = await first.take();
    const previous = name === 'default' ? null : { value: bytes('1'), version };
    expect(changes).toMatchObject([{ deleted: true, previous }]);
    first.stream.cancel();

    await stub.set(`${prefix}b`, '2');
    for (const from of [{ token }, { snapshot: true }]) {
      const { take } = stub.watch({ ...within(prefix), ...from });
      expect((await take()).changes).toEqual([]);
      expect(keysOf((await take()).changes)).toEqual([`${prefix}b`]);
    }
  });

  test('permissions hold for each method, are audited, and end a watch', async () => {
    const ann = new Stub(name, 'ann');
    const scope = { ...(name !== 'default' && { namespace: name }), prefix: 'ann/' };
    await root.admin.users.grant('ann', { ...scope, read: true, write: true });
    await allAnswer(ann, within('ann/'), 'OK');
    for (const [prefix, outcome] of [
      ['ann/', 'OK'],
      ['bob/', 'NOT_ALLOWED'],
    ] as const) {
      const key = bytes(`${prefix}${name}`);
      const requests = {
        Add: { key },
        Set: { key, ttlMs: HOUR_MS },
        SetR: { writes: [{ key }] },
        Expire: { key, persist: true },
        Get: { key },
        GetR: { keys: [key] },
        Count: within(prefix),
        Scan: within(prefix),
        Clear: within(prefix),
        Delete: { key },
      };
      for (const [method, request] of Object.entries(requests)) {
        expect([method, await outcomeOf(ann.call(method, request))]).toEqual([method, outcome]);
      }
      expect(await outcomeOf(ann.watch(within(prefix)).take())).toBe(outcome);
    }
    await waitFor('the audit log', 60_000, () => {
      const lines = [0, 1, 2].flatMap((at) => readFileSync(auditOf(at), 'utf8').split('\n'));
      const own = lines.filter((line) => line.includes('"ann"') && line.includes(`ann/${name}`));
      // Five writes name the key, and the primary records that the clear deleted it.
      return own.length === 6 && lines.some((line) => line.includes(`bob/${name}`));
    });
    const watch = ann.watch(within('ann/'));
    await watch.take();
    await root.admin.users.revoke('ann', { ...scope, read: true });
    expect(await endOf(watch)).toBe('NOT_ALLOWED');
  });
});

test('a causal session reads its writes on every server; other methods are refused', async () => {
  const stub = new Stub('causal');
  const key = bytes('cart');
  let session = '';
  for (const value of ['1', '2', '3']) {
    ({ session } = await stub.set('cart', value, { session }));
    const read = await stub.call('Get', { key, session });
    expect(read.value.toString()).toBe(value);
    ({ session } = read);
  }
  const outcomes = [
    stub.call('Add', { key }),
    stub.call('GetR', { keys: [key] }),
    stub.call('SetR', { writes: [{ key }] }),
    stub.call('Expire', { key, ttlMs: 1 }),
    stub.call('Clear', { all: true }),
    stub.set('cart', '', { condition: 1 }),
    stub.set('cart', '', { client: randomBytes(16), clientSequence: 1 }),
    stub.watch({}).take(),
  ].map(outcomeOf);
  expect(new Set(await Promise.all(outcomes))).toEqual(new Set(['INVALID']));
});

test.each(['', 'ordered'])('wrong requests change nothing in "%s"', async (namespace) => {
  const stub = new Stub(namespace);
  const key = bytes('kept');
  const { version } = await stub.set('kept', '1');
  const wrong: [string, object][] = [
    ['Clear', {}],
    ['Clear', within('')],
    ['Clear', { ...within('k'), all: true }],
    ['Clear', { range: { prefix: key, end: key } }],
    ['Expire', { key }],
    ['Expire', { key, ttlMs: 1, persist: true }],
    ['Set', { key, namespace: 'missing' }],
    ['Set', { key, ifVersion: 1 }],
    ['Set', { key, condition: 4 }],
    ['Set', { key, clientSequence: 1 }],
    ['Set', { key, session: '' }],
    ['Set', {}],
    ['SetR', { writes: [{ key, delete: true, ttlMs: 1 }] }],
    ['SetR', { writes: [{ key }, { key }] }],
    ['SetR', { writes: [] }],
    ['Scan', { cursor: 'x' }],
  ];
  for (const [method, request] of wrong) {
    const outcome = await outcomeOf(stub.call(method, request));
    expect([method, request, outcome]).toEqual([method, request, 'INVALID']);
  }
  expect(await endOf(stub.watch({ token: 'x' }))).toBe('INVALID');
  expect(await stub.call('Get', { key })).toMatchObject({ version });
});

test.each(['hashed', 'ordered'] as const)(
  'a deleted %s namespace ends watches, and its successor refuses its tokens (I1)',
  async (kind) => {
    const name = `gone-${kind}`;
    const stub = new Stub(name);
    await root.admin.namespaces.create(name, { kind });
    await allAnswer(stub, {}, 'OK');
    await Promise.all(['a', 'b'].map((key) => stub.set(key, '')));
    const { cursor } = await stub.call('Scan', { limit: 1 });
    const watch = stub.watch({});
    const { token } = await watch.take();
    await root.admin.namespaces.delete(name);
    expect(await endOf(watch)).toBe('WRONG_NAMESPACE');
    await allAnswer(stub, {}, 'INVALID');
    await root.admin.namespaces.create(name, { kind });
    await allAnswer(stub, {}, 'OK');
    expect(await endOf(stub.watch({ token }))).toBe('WRONG_NAMESPACE');
    expect(await outcomeOf(stub.call('Scan', { cursor }))).toBe('WRONG_NAMESPACE');
  },
);

test('large values fit the default message size, also for a watch that reads late', async () => {
  const stub = new Stub('ordered');
  const watch = stub.watch({ ...within('large/'), previous: true });
  await watch.take();
  const value = Buffer.alloc(0.9 * MIB);
  const writes = ['large/a', 'large/b', 'large/c'].map((key) => ({ key: bytes(key), value }));
  await stub.call('SetR', { writes });
  const { version } = await stub.call('SetR', { writes });
  const messages: [number, boolean, boolean][] = [];
  while (messages.length < 5) {
    const { changes, more, token } = await watch.take();
    expect(changes[0]?.version).toBe(messages.length < 2 ? version - 1 : version);
    messages.push([changes.length, more, token === '']);
  }
  expect(messages.map(([count]) => count)).toEqual([2, 1, 1, 1, 1]);
  expect(messages.map(([, more]) => more)).toEqual([true, false, true, true, false]);
  expect(messages.filter(([, more, lacksToken]) => more !== lacksToken)).toEqual([]);
  const page = await stub.call('Scan', within('large/'));
  const rest = await stub.call('Scan', { ...within('large/'), cursor: page.cursor });
  expect([keysOf(page.records), keysOf(rest.records)]).toEqual([
    ['large/a', 'large/b'],
    ['large/c'],
  ]);
});

test('a watch misses nothing while another server is killed', async () => {
  const stub = new Stub('hashed');
  const watch = stub.watch(within('f/'));
  await watch.take();
  // While another server is on probation, the victim has the only in-sync copy of some keys.
  await waitFor('all copies to be in sync', 60_000, async () => {
    return (await internals(root).status()).underReplicated === 0;
  });
  await cluster.servers[2]!.kill();
  const keys = Array.from({ length: 20 }, (_, at) => `f/${10 + at}`);
  await Promise.all(keys.map((key) => Object.assign(stub, { turn: 1 }).set(key, '')));
  const seen: string[] = [];
  while (seen.length < keys.length) seen.push(...keysOf((await watch.take()).changes));
  expect(seen.toSorted()).toEqual(keys);
});
