// `waitMs` ends the wait for a lock, also in a process that has taken many and collects garbage.
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

import { expect, test } from '@jest/globals';

import type { Lease } from '../../../src/client/ordered/lease.js';
import { Lock, type Space } from '../../../src/client/ordered/lock.js';
import type { OrderedValue } from '../../../src/client/ordered/ordered-types.js';

const older: OrderedValue = {
  key: Buffer.from('lock/a/0000000000000000/1'),
  value: Buffer.alloc(0),
  created: 0,
  modified: 0,
  writes: 1,
  lease: 1,
};

test('the wait for a lock ends in time after many others were taken', async () => {
  let isFree = true;
  let revision = 1;
  const lease = () =>
    ({ granted: revision, id: 2, held: true, revoke: () => Promise.resolve() }) as Partial<Lease>;
  const space: Space = {
    name: 'locks',
    lease: () => Promise.resolve({ ...lease(), signal: new AbortController().signal } as Lease),
    transact: () => Promise.resolve({ succeeded: true, revision: ++revision, results: [] }),
    scan: () => ({ revision, toArray: () => Promise.resolve(isFree ? [] : [older]) }),
    async *watch(_, { signal }) {
      yield { revision, changes: [older], token: String(revision) };
      await new Promise((resolve) => signal?.addEventListener('abort', resolve));
    },
  };
  for (let count = 0; count < 5000; count += 1) await Lock.take(space, 'a', { waitMs: 1000 });
  isFree = false;
  setFlagsFromString('--expose-gc');
  const collecting = setInterval(runInNewContext('gc') as () => void, 50);
  const late = new Promise((resolve) => setTimeout(() => resolve('still waiting'), 2000).unref());
  const taken = Lock.take(space, 'a', { waitMs: 300 }).catch((error) => error.code);
  const outcome = await Promise.race([taken, late]);
  clearInterval(collecting);
  expect(outcome).toBe('LOCK_TIMEOUT');
});
