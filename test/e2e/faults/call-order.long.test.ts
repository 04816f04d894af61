// The order of calls through the library (D8), and the work for contenders of one lock.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, afterEach, beforeAll, expect, jest, test } from '@jest/globals';

import { connect, type KvsClient, type Namespace } from '../../../src/client/index.js';
import { Router } from '../../../src/client/router.js';
import { Code } from '../../../src/core/common/codes.js';
import { refused } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { LocalCluster } from '../../../src/tools/harness/local-cluster.js';

const KEYS = ['a', 'b', 'c'];
const SLOW = 120_000;
type Model = Map<string, number>;

let directory: string;
let cluster: LocalCluster;
let kvs: KvsClient;

const open = (more = {}): Promise<KvsClient> =>
  connect({ ...cluster.clientOptions, timeoutMs: 60_000, ...more });

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'kvs-e2e-'));
  cluster = new LocalCluster({ directory });
  await cluster.start(3);
  await cluster.settled(3);
  kvs = await open();
  await kvs.admin.namespaces.create('ordered', { kind: 'ordered' });
}, SLOW);

afterEach(() => void jest.restoreAllMocks());

afterAll(async () => {
  await cluster.killAll();
  rmSync(directory, { recursive: true, force: true });
  await kvs.close({ timeoutMs: 0 });
});

/** Makes a call, applies it to the model, and returns its result beside the expected one. */
function randomCall(
  keys: Namespace<number>,
  model: Model,
  random: Prng,
): [Promise<unknown>, unknown] {
  const key = random.pick(KEYS);
  const before = model.get(key);
  const value = random.whole(1, 1000);
  const done = (call: Promise<unknown>): [Promise<unknown>, unknown] => [call.then(() => 0), 0];
  switch (random.whole(0, 9)) {
    case 0:
      model.set(key, value);
      return done(keys.set(key, value, random.chance(0.5) ? { ttlMs: 1e9 } : {}));
    case 1:
      return [keys.delete(key).then(({ deleted }) => deleted), model.delete(key)];
    case 2:
      model.set(key, (before ?? 0) + value);
      return [keys.add(key, value).then((sum) => sum.value), model.get(key)];
    case 3:
      model.set(key, (before ?? 0) + 1);
      return [keys.update(key, (old = 0) => old + 1).then((one) => one.value), model.get(key)];
    case 4:
      for (const one of KEYS) model.set(one, value);
      return done(keys.setr(KEYS.map((one) => ({ key: one, value }))));
    case 5:
      return [keys.expire(key, 1e9), before !== undefined];
    case 6: {
      const deleted = KEYS.filter((one) => one >= key && model.delete(one)).length;
      return [keys.clear({ start: key }), { deleted }];
    }
    case 7: {
      const values = keys.getr(KEYS).then((all) => all.map((one) => one?.value));
      return [values, KEYS.map((one) => model.get(one))];
    }
    default:
      return [keys.get(key).then((one) => one?.value), before];
  }
}

test.each(['default', 'ordered'])(
  'a count and a scan of %s see unawaited writes',
  async (name) => {
    const keys = kvs.namespace(name).json<number>('range/');
    const writes = [keys.update('a', () => 1), keys.set('b', 2)];
    const [count, entries] = await Promise.all([keys.count(), keys.scan().toArray(), ...writes]);
    expect([count, entries.map(({ value }) => value)]).toEqual([2, [1, 2]]);
  },
  SLOW,
);

test(
  'later calls wait for a setr that is repeated after a conflict',
  async () => {
    const { onResult } = Router.prototype;
    const spy = jest.spyOn(Router.prototype, 'onResult');
    spy.mockImplementation(function (this: Router, call, result, address) {
      const isSetr = call.operation.kind === OperationKind.SetR;
      if (isSetr) spy.mockRestore();
      onResult.call(this, call, isSetr ? refused(Code.Conflict, 'injected') : result, address);
    });
    const keys = kvs.text('conflict/');
    // The first attempt is aborted, so the set is refused behind it.
    const aborted = keys.setr([{ key: 'a', value: 'never', ifVersion: 1 }]).catch(() => 'setr');
    const ended: unknown[] = [];
    await Promise.all(
      [aborted, keys.set('a', 'last').then(() => 'set')].map(async (one) => ended.push(await one)),
    );
    expect(ended).toEqual(['setr', 'set']);
  },
  SLOW,
);

test(
  'calls under a lock keep their order, and 50 adds need two requests each',
  async () => {
    await using lock = await kvs.lock('order', { ttlMs: 60_000 });
    const keys = kvs.json<number>('locked/');
    const submit = jest.spyOn(Router.prototype, 'submit');
    const first = keys.set('n', 100, { under: lock });
    const adds = Array.from({ length: 50 }, () => keys.add('n', 1, { under: lock }));
    const [last, ...sums] = await Promise.all([keys.get('n'), ...adds, first.then(() => null)]);
    expect(last?.value).toBe(150);
    expect(sums.slice(0, 50).map((one) => one?.value)).toEqual(adds.map((_, at) => 101 + at));
    expect(submit.mock.calls.length).toBeLessThan(120);
  },
  SLOW,
);

test(
  'the function of an update may read its own key',
  async () => {
    const keys = kvs.json<number>('nested/');
    await keys.set('a', 1);
    const updated = await keys.update('a', async () => (await keys.get('a'))!.value + 1);
    expect(updated.value).toBe(2);
  },
  SLOW,
);

test.each([1, 4])(
  '60 contenders for %i places need a few requests each',
  async (holders) => {
    const submit = jest.spyOn(Router.prototype, 'submit');
    const options = { holders, ttlMs: 60_000 };
    const take = () =>
      kvs.namespace('ordered').withLock(`hot ${holders}`, () => undefined, options);
    await Promise.all(Array.from({ length: 60 }, take));
    expect(submit.mock.calls.length / 60).toBeLessThan(12);
  },
  SLOW,
);

test(
  'unawaited calls of a lazy client equal a sequence while the primary is killed',
  async () => {
    const { primary } = await kvs.admin.locate('model/a');
    await using client = await open({ lazy: true });
    const random = new Prng(1);
    const calls = ['default', 'ordered'].flatMap((name) => {
      const model: Model = new Map();
      // Each call has a handle of its own.
      const keys = (): Namespace<number> => client.namespace(name).json<number>('model/');
      return Array.from({ length: 150 }, () => randomCall(keys(), model, random));
    });
    const results = Promise.all(calls.map(([result]) => result));
    await Promise.race([calls[30]![0], results]);
    await cluster.servers.find(({ listen }) => listen === primary)!.kill();
    expect(await results).toEqual(calls.map(([, expected]) => expected));
  },
  SLOW,
);
