// A restore that is interrupted at any request and repeated equals one that ran through (B1).
import { expect, test } from '@jest/globals';

import { internals } from '../../../src/client/internal.js';
import { LIMITS } from '../../../src/core/common/limits.js';
import { RAISE } from '../../../src/core/common/ordered.js';
import {
  type Case,
  empty,
  interruptEverywhere,
  kvs,
  lowVersions,
  renew,
  restore,
  restoreIntoOwnCluster,
  stateOf,
  TITLE,
  use,
} from './interruptions.js';

// `interrupted.soak.test.ts` has the other combinations.
test.each<Case>([
  ['an empty', {}],
  ['a used', { namespace: 'carts', existing: 'replace' }],
  ['a used', { namespace: 'jobs', existing: 'replace' }],
])(TITLE, interruptEverywhere);

test('a record without expiry stays so, and a kept one keeps its expiry', async () => {
  await empty();
  await restore({});
  expect(await kvs.namespace('sessions').ttl('a')).toBe(0);
  await use();
  await restore({ existing: 'keep' });
  expect(await kvs.namespace('sessions').ttl('a')).toBeGreaterThan(0);
});

test('a value that an application writes after any request keeps its time to live', async () => {
  const sessions = kvs.namespace.bind(kvs, 'sessions');
  for (let [requests, isComplete] = [1, false]; !isComplete; requests += 1) {
    await use();
    await sessions().delete('a');
    isComplete = await restore({ namespace: 'sessions', existing: 'keep' }, requests);
    await kvs.admin.namespaces.change('sessions', { maxBytes: 0 });
    await sessions().set('a', 'saved', { ttlMs: LIMITS.ttlMs });
    await restore({ namespace: 'sessions', existing: 'keep' });
    expect(await sessions().ttl('a')).toBeGreaterThan(0);
  }
});

test('an ordered namespace without keys is refused only if it has had a transaction', async () => {
  await empty();
  await kvs.admin.namespaces.create('jobs', { kind: 'ordered' });
  await kvs.namespace('jobs').withLock('next', () => undefined);
  await expect(restore({})).rejects.toMatchObject({ code: 'NOT_EMPTY' });
  await empty();
  await kvs.admin.namespaces.create('jobs', { kind: 'ordered' });
  await restore({ namespace: 'carts' });
  await internals(kvs.namespace('jobs')).restore(RAISE);
  await restore({ namespace: 'jobs' });
  expect((await stateOf()).records).toContainEqual(expect.stringMatching(/^jobs lease/));
});

test('an ordered namespace that is in use repeats no fencing token', async () => {
  await renew();
  await kvs.admin.namespaces.create('jobs', { kind: 'ordered' });
  let before = 0;
  for (const existing of ['keep', 'replace', 'keep'] as const) {
    await kvs.namespace('jobs').withLock('next', () => undefined);
    await restore({ existing });
    expect(await lowVersions()).toEqual([]);
    const revision = await kvs.namespace('jobs', { kind: 'ordered' }).revision();
    expect(revision).toBeGreaterThan(before + 1000);
    before = revision;
  }
  // Applications may return to the cluster of the backup.
  expect(await restoreIntoOwnCluster({ existing: 'keep' })).toBeGreaterThan(before);
});

test('ordered namespaces that the backup lacks repeat no fencing token', async () => {
  await renew();
  const names = ['unused', 'used'];
  for (const name of names) await kvs.admin.namespaces.create(name, { kind: 'ordered' });
  await kvs.namespace('used').set('own', '');
  await kvs.admin.namespaces.change('used', { maxBytes: 1 });
  const revisions = () =>
    Promise.all(names.map((name) => kvs.namespace(name, { kind: 'ordered' }).revision()));
  const before = await revisions();
  await restore({ namespace: 'carts' });
  expect(await revisions()).toEqual(before);
  // Each attempt gets one request further.
  for (let requests = 1; !(await restore({ existing: 'keep' }, requests));) requests += 1;
  await kvs.admin.namespaces.create('later', { kind: 'ordered' });
  expect(await lowVersions()).toEqual([]);
  expect(await kvs.namespace('used').get('own')).not.toBeNull();
});
