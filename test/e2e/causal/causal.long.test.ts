// A causal namespace with a replica that is alone, or dead.

import { describe, expect, jest, test } from '@jest/globals';

import { type LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { type CausalSession, connect } from '../../../src/client/index.js';
import { MemberState } from '../../../src/core/view/view.js';

import { clientOf, isRefused, startCluster, THROUGH_FAULTS_MS } from '../support.js';

jest.setTimeout(120_000);

const text = (value: Uint8Array | undefined): string => Buffer.from(value ?? []).toString();

/**
 * A session for writes after a kill. A client that was connected before may send its first write
 * until it learns that nobody is there, and is told that the outcome is unknown.
 */
async function newcomer(cluster: LocalCluster, token?: string): Promise<CausalSession> {
  return (await clientOf(cluster, THROUGH_FAULTS_MS))
    .namespace('carts', { kind: 'causal' })
    .session(token);
}

describe('a causal namespace', () => {
  test('takes writes on one replica that is alone, and all have them afterwards', async () => {
    const cluster = await startCluster(3);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    await client.admin.namespaces.create('carts', { kind: 'causal' });
    const before = client.namespace('carts', { kind: 'causal' }).session();
    for (let key = 0; key < 50; key += 1) await before.set(`key ${key}`, 'before');
    const [lonely, ...others] = cluster.servers;
    await Promise.all(others.map((server) => server.kill()));
    const alone = await newcomer(cluster);
    for (let key = 0; key < 50; key += 1) await alone.set(`key ${key}`, `alone ${key}`);
    await alone.delete('key 7');
    await alone.set('last', 'written');
    await Promise.all(
      others.map(async (server) => {
        server.spawn();
        await server.ready();
      }),
    );
    await cluster.settled(3);
    for (const { listen } of others) {
      const beside = await connect({ gateways: listen, timeoutMs: 30_000 });
      const told = beside.namespace('carts', { kind: 'causal' }).session(alone.token);
      await waitFor('all that the session has seen to be there', 30_000, async () => {
        return text((await told.get('last').catch(() => null))?.value) === 'written';
      });
      // Each key has a bucket of its own, which may lag behind that one.
      for (let key = 0; key < 50; key += 1) await told.get(`key ${key}`);
      await beside.close();
    }
    await lonely?.kill();
    const reader = await connect({ addresses: cluster.leaderAddress, timeoutMs: 30_000 });
    try {
      const fresh = reader.namespace('carts', { kind: 'causal' }).session();
      expect(text((await fresh.get('last'))?.value)).toBe('written');
      for (let key = 0; key < 50; key += 1) {
        const found = await fresh.get(`key ${key}`);
        expect(found === null ? null : text(found.value)).toBe(key === 7 ? null : `alone ${key}`);
      }
    } finally {
      await reader.close();
    }
  });

  test('waits for what only a dead server had, until that is given up', async () => {
    const cluster = await startCluster(3);
    const client = await clientOf(cluster, THROUGH_FAULTS_MS);
    await client.admin.namespaces.create('carts', { kind: 'causal' });
    const before = client.namespace('carts', { kind: 'causal' }).session();
    await before.set('anna', 'apples');
    const [lonely, ...others] = cluster.servers;
    for (const { listen } of others) {
      const beside = await connect({ gateways: listen, timeoutMs: 30_000 });
      expect(
        text(
          (await beside.namespace('carts', { kind: 'causal' }).session(before.token).get('anna'))
            ?.value,
        ),
      ).toBe('apples');
      await beside.close();
    }
    await Promise.all(others.map((server) => server.kill()));
    const alone = await newcomer(cluster, before.token);
    await alone.set('anna', 'pears');
    const id = lonely?.ports?.id ?? '';
    await lonely?.kill();
    for (const server of others) server.spawn();
    await Promise.all(others.map((server) => server.ready()));
    await cluster.waitForStatus('the new epoch', 30_000, ({ members }) => {
      return members.filter(({ member }) => member?.state === MemberState.Up).length === 2;
    });
    // The server says why a tenth of this before it is over: a second also on a busy machine.
    const impatient = await connect({ addresses: cluster.leaderAddress, timeoutMs: 10_000 });
    const waits = impatient.namespace('carts', { kind: 'causal' }).session(alone.token);
    await expect(waits.get('anna')).rejects.toThrow(/lacks writes that the session has seen/);
    await impatient.close();
    const removed = await cluster.client(['server', 'remove', id, '--accept-data-loss']);
    expect(removed.stdout.toString()).not.toMatch(/lost entirely/);
    const patient = await connect({ addresses: cluster.leaderAddress, timeoutMs: 30_000 });
    const goesOn = patient.namespace('carts', { kind: 'causal' }).session(alone.token);
    expect(text((await goesOn.get('anna'))?.value)).toBe('apples');
    await goesOn.set('anna', 'plums');
    expect(text((await goesOn.get('anna'))?.value)).toBe('plums');
    await patient.close();
    // It is not heard any more, and keeps what it has.
    await isRefused(lonely, /SERVER_IS_GIVEN_UP.*a new data directory/);
  });
});
