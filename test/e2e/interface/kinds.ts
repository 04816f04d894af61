// What only some kinds of namespace have, and how handles find their namespace.
import { expect, test } from '@jest/globals';

import type { OrderedNamespace } from '../../../src/client/index.js';
import {
  ALL,
  changesOf,
  codeOf,
  expectRead,
  failureOf,
  HOUR_MS,
  hoursOf,
  type Stage,
} from './stage.js';

export function kindCases(stage: Stage): void {
  const ordered = () => stage.kvs.namespace('ordered', { kind: 'ordered' }).text(stage.prefix);

  test('the client is the namespace default, and namespaces keep their keys apart', async () => {
    for (const name of ALL) await stage.text(name).set('a', name);
    for (const name of ALL) {
      await expectRead(name, async () => (await stage.text(name).get('a'))?.value, name);
    }
    expect((await stage.kvs.get(`${stage.prefix}a`))?.value).toEqual(Buffer.from('default'));
    const listed = await stage.kvs.admin.namespaces.list();
    expect(
      listed
        .slice(0, 4)
        .map(({ name, kind }) => `${name} ${kind}`)
        .toSorted(),
    ).toEqual(['causal causal', 'default hashed', 'hashed hashed', 'ordered ordered']);
  });

  test('a handle is checked at its first use, and stays bound to that namespace', async () => {
    const { kvs } = stage;
    const keys = kvs.namespace('later').text();
    expect(await codeOf(keys.get('a'))).toBe('INVALID');
    await kvs.admin.namespaces.create('later', { ttlMs: HOUR_MS });
    await keys.set('a', '1');
    await keys.setr([{ key: 'b', value: '1' }]);
    await keys.add('c');
    await keys.update('d', () => '1');
    await keys.expire('b', null);
    await keys.update('b', () => '2');
    expect(await Promise.all([...'abcd'].map((key) => hoursOf(keys, key)))).toEqual([1, 0, 1, 1]);
    expect(await codeOf(kvs.namespace('later', { kind: 'ordered' }).get('a'))).toBe('INVALID');
    await kvs.admin.namespaces.delete('later');
    await kvs.admin.namespaces.create('later');
    expect(await codeOf(keys.set('a', '2'))).toBe('WRONG_NAMESPACE');
    expect(await kvs.namespace('later').get('a')).toBeNull();
  });

  test.each(['default', 'hashed', 'causal'])(
    '%s refuses what only ordered ones have',
    async (name) => {
      const keys = stage.text(name) as OrderedNamespace<string>;
      const calls = [
        keys.revision(),
        keys.compact(1),
        keys.transact({ do: [] }),
        keys.lease(HOUR_MS),
        keys.leases().next(),
        keys.get('a', { at: 1 }),
        keys.count({}, { at: 1 }),
        keys.scan({}, { at: 1 }).next(),
        keys.watch({}, { after: 1 }),
        keys.set('a', '', { lease: 1 }),
        keys.setr([{ key: 'a', value: '', lease: 1 }]),
      ];
      const refusal = { code: 'INVALID', hint: expect.stringContaining('ordered') };
      expect(await Promise.all(calls.map(failureOf))).toMatchObject(calls.map(() => refusal));
    },
  );

  test('a transaction uses the prefix and the values of its handle', async () => {
    const config = ordered().json('in/');
    await ordered().set('in0', 'outside');
    await config.text().set('bad', '{');
    const before = await config.set('a', { not: 1 });
    const transaction = {
      if: [
        { key: 'a', value: { not: 1 }, ...before },
        { prefix: 'c', exists: false },
      ],
      do: [{ set: 'a', value: [2], ttlMs: HOUR_MS }, { delete: 'bad' }, { read: {} }],
      else: [{ get: 'a' }, { deleteAll: { all: true as const } }],
    };
    const { succeeded, version, results } = await config.transact(transaction);
    const entry = { key: 'a', value: [2], version, created: before.version, writes: 2 };
    expect([succeeded, results[2], await hoursOf(config, 'a')]).toMatchObject([true, [entry], 1]);
    expect(() => results[1]![0]!.value).toThrow('is not JSON');
    expect(await config.transact(transaction)).toMatchObject({
      succeeded: false,
      results: [[entry], [entry]],
    });
    expect(await ordered().scan().toArray()).toMatchObject([{ key: 'in0' }]);
  });

  test('the history is read at a revision until it is compacted', async () => {
    const keys = ordered();
    const { version: at } = await keys.set('a', '1');
    const { version } = await keys.setr(['a', 'b'].map((key) => ({ key, value: '2' })));
    expect(await keys.revision()).toBeGreaterThanOrEqual(version);
    const old = { key: 'a', value: '1', version: at };
    const scan = keys.scan({}, { at });
    const reads = [
      keys.get('a', { at }),
      keys.getr(['a', 'b'], { at }),
      scan.toArray(),
      keys.count({}, { at }),
    ];
    expect(await Promise.all(reads)).toMatchObject([old, [old, null], [old], 1]);
    expect(scan.revision).toBe(at);
    await using watch = await keys.watch({}, { after: at });
    expect(await changesOf(watch, 1)).toEqual(['a=2', 'b=2']);
    await keys.compact(version);
    expect(await failureOf(keys.get('a', { at }))).toMatchObject({
      code: 'COMPACTED',
      oldestRevision: version,
    });
  });

  test('the keys of a lease end with it, and another client can take it over', async () => {
    const keys = ordered();
    const lease = await keys.lease(HOUR_MS);
    const { id } = lease;
    await keys.set('a', '1', { lease });
    await keys.setr([{ key: 'b', value: '1', lease: id }]);
    await keys.update('a', () => '2');
    const info = { id, ttlMs: HOUR_MS, remainingMs: expect.any(Number), keys: 2 };
    const all: unknown[] = [];
    for await (const one of keys.leases()) all.push(one);
    expect([await keys.inspectLease(id), all]).toEqual([info, expect.arrayContaining([info])]);
    lease.abandon();
    const other = (await stage.connect()).namespace('ordered', { kind: 'ordered' });
    const resumed = await other.resumeLease(id);
    expect([lease.held, lease.signal.aborted, resumed.held]).toEqual([false, true, true]);
    await resumed.revoke();
    expect([await keys.count(), await keys.inspectLease(id)]).toEqual([0, null]);
    const late = [keys.set('a', '', { lease }), keys.resumeLease(id)];
    expect(await Promise.all(late.map(codeOf))).toEqual(['LEASE_ENDED', 'LEASE_ENDED']);
  });

  test('a causal session sees its writes, also in another client', async () => {
    const carts = stage.kvs.namespace('causal', { kind: 'causal' }).text(stage.prefix);
    const session = carts.session();
    await session.json('cart/').set('ann', ['apples'], { ttlMs: HOUR_MS });
    const other = (await stage.connect()).namespace('causal', { kind: 'causal' });
    const continued = other.json(`${stage.prefix}cart/`).session(session.token);
    expect((await continued.get('ann'))?.value).toEqual(['apples']);
    await continued.delete('ann');
    expect(await carts.session(continued.token).get('cart/ann')).toBeNull();
    expect(await codeOf(carts.session('no token').get('a'))).toBe('INVALID');
  });
}
