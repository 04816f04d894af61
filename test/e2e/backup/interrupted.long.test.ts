// A restore that is interrupted at any request and repeated equals one that ran through (B1).
import { expect, test } from '@jest/globals';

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

test('an ordered namespace that would repeat fencing tokens is refused', async () => {
  await renew();
  await kvs.admin.namespaces.create('jobs', { kind: 'ordered' });
  await kvs.namespace('jobs').withLock('next', () => undefined);
  const before = await stateOf();
  for (const existing of ['keep', 'replace'] as const) {
    await expect(restore({ existing })).rejects.toMatchObject({ code: 'NAMESPACE' });
  }
  expect(await stateOf()).toEqual(before);
  await kvs.admin.namespaces.delete('jobs');
  await restore({ existing: 'keep' });
  expect(await lowVersions()).toEqual([]);
  // That cluster has lost no revision.
  await restoreIntoOwnCluster({ existing: 'keep' });
});
