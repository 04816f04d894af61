// Servers that are alive for the view leader and cannot be reached, or are gone for good.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { afterEach, expect, jest, test } from '@jest/globals';

import { type Daemon, waitFor } from '../../../src/tools/harness/local-cluster.js';
import type { KvsClient } from '../../../src/client/index.js';
import { MemberState } from '../../../src/core/view/view.js';
import { AdvertisedRelay } from '../../../src/tools/harness/relay.js';
import { ANY, ANY_TEXT, reported, summaryPatternOf } from '../../support/reports.js';
import { clientOf, newCluster, temporaryDirectory, says } from '../support.js';

jest.setTimeout(180_000);

const keys = Array.from({ length: 200 }, (_, at) => `key ${at}`);
const relays: AdvertisedRelay[] = [];

afterEach(() => {
  for (const relay of relays.splice(0)) relay.close();
});

async function newRelay(): Promise<AdvertisedRelay> {
  const relay = await AdvertisedRelay.open();
  relays.push(relay);
  return relay;
}

async function writeAll(client: KvsClient, value: string): Promise<void> {
  await Promise.all(keys.map((key) => client.set(key, value)));
}

async function readAll(client: KvsClient, value: string): Promise<void> {
  const records = await Promise.all(keys.map((key) => client.get(key)));
  const values = records.map((record) => Buffer.from(record?.value ?? []).toString());
  expect(values).toEqual(keys.map(() => value));
}

function logOf({ directory }: Daemon): string {
  return readFileSync(join(directory, 'log'), 'utf8');
}

test('a server whose port refuses connections keeps no bucket to itself (D1, V5)', async () => {
  // In sets of two it is not clear from the outside which one does not hear the other.
  // The test awaits the replacement, which takes 5 minutes by default.
  const options = ['--replicas', '2', '--replace-after', '3s'];
  const cluster = newCluster(temporaryDirectory(), options);
  await cluster.start(3);
  const relay = await newRelay();
  const deaf = await cluster.addServer(relay.options);
  await cluster.settled(4);
  const client = await clientOf(cluster, 60_000);
  await writeAll(client, 'before');

  relay.close();
  await writeAll(client, 'during');
  await readAll(client, 'during');
  const id = deaf.ports?.id ?? '';
  // Only the words have the flag `isOut`.
  const facts = { server: 4, why: ANY_TEXT, isOut: true, hasBadCertificate: false };
  const out = summaryPatternOf(
    { kind: 'server-unreachable', ...facts, buckets: 0, allBuckets: ANY },
    new Map([[4, { address: relay.address }]]),
  );
  await cluster.waitForStatus('the unreachable server', 60_000, ({ problems }) => {
    return problems.some(({ summary }) => new RegExp(out).test(summary));
  });
  await says(deaf, /^503 not ready: the view leader considers this server down/);
  const { stdout } = await cluster.client(['members', '-o', 'wide']);
  expect(stdout.toString()).toMatch(new RegExp(`${id} .*unreachable`));
  await waitFor('the server to say so', 30_000, () =>
    /cannot connect to this server at/.test(logOf(deaf)),
  );

  await relay.listen();
  await cluster.settled(4);
  await readAll(client, 'during');
  await cluster.waitForStatus('no warning', 60_000, ({ warnings }) => warnings.length === 0);
});

test('a new server that cannot be reached is not registered, and says why', async () => {
  const cluster = newCluster();
  await cluster.start(2);
  await cluster.settled(2);
  const relay = await newRelay();
  relay.close();
  const added = cluster.addServer(relay.options);
  const deaf = cluster.servers.at(-1)!;
  await waitFor('the server to say so', 15_000, () => {
    return logOf(deaf).includes(
      `cannot connect to this server at ${relay.address} (connect ECONNREFUSED`,
    );
  });
  expect(logOf(deaf)).toMatch(/not registered with the view leader, trying again: .*--advertise/);
  expect((await cluster.status()).members).toHaveLength(2);
  await relay.listen();
  await added;
  await cluster.settled(3);
  expect(logOf(deaf).match(/not registered/g)).toHaveLength(1);
});

test('of two servers with one address, the second is refused while the first lives', async () => {
  const cluster = newCluster();
  await cluster.start(2);
  await cluster.settled(2);
  const [first] = cluster.servers;
  const address = first!.listen;
  const id = first!.ports!.id;
  const status = await cluster.status();
  const { ordinal } = status.members.find(({ member }) => member?.address === address)!.member!;
  const added = cluster.addServer(['--listen', '127.0.0.2:0', '--advertise', address]);
  added.catch(() => undefined);
  const second = cluster.servers.at(-1)!;
  await waitFor('the server to say so', 15_000, () =>
    logOf(second).includes(`at ${address} the view leader finds server ${ordinal}, not this one`),
  );
  expect((await cluster.status()).members).toHaveLength(2);
  await second.kill();
  await added.catch(() => undefined);

  // The address of a dead server is free for another one.
  await first!.kill();
  await cluster.addServer(['--listen', address]);
  const { members } = await cluster.status();
  const there = members.filter(({ member }) => member?.address === address);
  expect(there.map(({ member }) => member?.id === id)).toEqual([true, false]);
  const client = await clientOf(cluster, 60_000);
  await writeAll(client, 'after');
  await readAll(client, 'after');
});

test.each([
  ['a cluster of two', 2, ['--replicas', '2']],
  ['a shard of two', 4, ['--policy', 'shards', '--shards', '2', '--replicas', '2']],
])('%s continues when one server is dead permanently (D2)', async (_name, servers, options) => {
  // The test awaits the replacement, which takes 5 minutes by default.
  const patience = ['--replace-after', '3s'];
  const cluster = newCluster(temporaryDirectory(), [...options, ...patience]);
  await cluster.start(servers);
  await cluster.settled(servers);
  const client = await clientOf(cluster, 60_000);
  await writeAll(client, 'before');
  const [dead] = cluster.servers;
  await dead?.kill();
  await writeAll(client, 'alone');
  await cluster.waitForStatus('the lower floor', 60_000, (now) => {
    return reported(now, 'buckets-degraded').length > 0;
  });
  await readAll(client, 'alone');

  dead?.spawn();
  await cluster.settled(servers);
  await readAll(client, 'alone');
  const { members } = await cluster.waitForStatus(
    'no warning',
    60_000,
    ({ warnings }) => warnings.length === 0,
  );
  expect(members.every(({ member }) => member?.state === MemberState.Up)).toBe(true);
});
