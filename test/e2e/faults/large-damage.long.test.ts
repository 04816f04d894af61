// Damage in an engine that is too large for a verification at its start (D7).
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { MemberState } from '../../../src/core/view/view.js';
import { SMALL_BYTES } from '../../../src/storage/engine/restart-reads.js';
import { inParallel } from '../../../src/tools/harness/etcd-requests.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { clientOf, startCluster, THROUGH_FAULTS_MS } from '../support.js';

jest.setTimeout(240_000);

const VALUE_BYTES = 2000;
const BATCH = 50;
const BATCHES = Math.ceil((1.25 * SMALL_BYTES) / VALUE_BYTES / BATCH);

function batchAt(batch: number): { key: string; value: Buffer }[] {
  return Array.from({ length: BATCH }, (_, at) => {
    const key = `key ${at} ${batch}`;
    return {
      key,
      value: createHash('shake128', { outputLength: VALUE_BYTES }).update(key).digest(),
    };
  });
}

test('a server starts with a damaged table, exits when it reads it, and then makes a new copy', async () => {
  const cluster = await startCluster(3);
  const client = await clientOf(cluster, THROUGH_FAULTS_MS);
  await inParallel(BATCHES, 4, (batch) => client.setr(batchAt(batch)));
  const victim = cluster.servers[0]!;
  const { id } = victim.ports!;
  await victim.stop();
  const engine = join(victim.directory, 'data', 'engine');
  const { value } = batchAt(BATCHES >> 1)[BATCH >> 1]!;
  for (const name of readdirSync(engine).filter((one) => one.endsWith('.ldb'))) {
    const table = readFileSync(join(engine, name));
    const at = table.indexOf(value);
    if (at >= 0) writeFileSync(join(engine, name), table.fill(0, at, at + 100));
  }
  victim.spawn();
  await victim.ready();
  expect(victim.ports!.id).toBe(id);

  const check = (): Promise<void> =>
    inParallel(BATCHES, 4, async (batch) => {
      const wanted = batchAt(batch);
      const found = await client.getr(wanted.map(({ key }) => key));
      expect(wanted.filter((one, at) => !one.value.equals(found[at]!.value))).toEqual([]);
    });
  await check();
  // A read finds the block if the victim is primary, and a scrub otherwise.
  await waitFor('the exit', 120_000, () => !victim.alive);
  expect(victim.logTail()).toMatch(/DAMAGED: /);
  await cluster.waitForStatus('the failover', 60_000, ({ members }) => {
    return members.some(({ member }) => member?.id === id && member.state !== MemberState.Up);
  });
  victim.spawn();
  await victim.ready();
  expect(victim.ports!.id).not.toBe(id);
  await client.admin.servers.remove(id);
  await cluster.settled(3);
  await check();
});
