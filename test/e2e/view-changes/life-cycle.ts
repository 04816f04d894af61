// The documented ways in which a server leaves or returns, and what must work after each.
import { cpSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { expect } from '@jest/globals';

import { type LifeStage, stageOf } from '../../../src/core/view/view.js';
import { type Daemon, waitFor } from '../../../src/tools/harness/local-cluster.js';
import {
  clientOf,
  isRefused,
  newCluster,
  type OwnCluster,
  temporaryDirectory,
  THROUGH_FAULTS_MS,
} from '../support.js';

const WAIT_MS = 60_000;
const KINDS = ['hashed', 'ordered', 'causal'] as const;
const KEYS = Array.from({ length: 20 }, (_, at) => `key${at}`);

/** A cluster of three servers, and the one of them that leaves. */
export class Departure {
  readonly server: Daemon;
  readonly id: string;
  readonly address: string;
  readonly data: string;

  constructor(readonly cluster: OwnCluster) {
    this.server = cluster.servers[0]!;
    this.id = this.server.ports!.id;
    this.address = this.server.listen;
    this.data = join(this.server.directory, 'data');
  }

  async run(...args: string[]): Promise<void> {
    expect(await this.cluster.client(['--timeout', '30s', ...args])).toMatchObject({ code: 0 });
  }

  async start(...options: string[]): Promise<void> {
    this.server.spawn(['--listen', this.address, ...options]);
    await this.server.ready();
  }

  async until(stage: LifeStage): Promise<void> {
    await this.cluster.waitForStatus(`the stage ${stage}`, WAIT_MS, ({ members }) => {
      return members.some(({ member }) => member?.id === this.id && stageOf(member) === stage);
    });
  }

  async replaceDisk(): Promise<void> {
    await this.server.stop();
    rmSync(this.data, { recursive: true });
    await this.start();
  }

  async remove(...options: string[]): Promise<void> {
    await this.server.kill();
    await this.run('server', 'remove', this.id, ...options);
    await isRefused(this.server, /SERVER_IS_GIVEN_UP/);
    await this.cluster.addServer();
  }

  async retire(): Promise<void> {
    await this.run('server', 'drain', this.id);
    await this.server.stop();
    await this.until('retired');
  }
}

interface Way {
  readonly name: string;
  readonly ends: LifeStage;
  /** True if the way waits for `--replace-after`, which is then short. */
  readonly waits?: true;
  readonly take: (one: Departure) => Promise<void>;
}

/** The usual ways in which a server leaves for good. */
export const MAIN_WAYS: readonly Way[] = [
  { name: 'dies and is removed', ends: 'removed', take: (one) => one.remove() },
  {
    name: 'gets a new disk and is removed',
    ends: 'removed',
    async take(one) {
      await one.replaceDisk();
      await one.cluster.settled(3);
      await one.run('server', 'remove', one.id);
    },
  },
  {
    name: 'is drained and stopped',
    ends: 'retired',
    async take(one) {
      await one.cluster.addServer();
      await one.retire();
    },
  },
];

export const FURTHER_WAYS: readonly Way[] = [
  {
    name: 'returns after it was replaced',
    ends: 'up',
    waits: true,
    async take(one) {
      await one.server.kill();
      await one.cluster.addServer();
      await one.until('replaced');
      await one.start();
    },
  },
  {
    name: 'is removed with an accepted loss',
    ends: 'removed',
    take: (one) => one.remove('--accept-data-loss'),
  },
  {
    name: 'is damaged and replaced',
    ends: 'removed',
    async take(one) {
      await one.server.stop();
      rmSync(join(one.data, 'log'), { recursive: true });
      await one.start('--if-damaged', 'replace');
      await one.cluster.settled(3);
      await one.run('server', 'remove', one.id);
    },
  },
  {
    name: 'is left out of a view change',
    ends: 'retired',
    async take(one) {
      await one.cluster.addServer();
      const others = one.cluster.servers.slice(1).map(({ listen }) => listen);
      await one.run('view', 'change', '--servers', others.join());
      await one.server.kill();
    },
  },
  {
    name: 'returns after its drain',
    ends: 'up',
    waits: true,
    async take(one) {
      await one.retire();
      await one.run('view', 'change', '--servers', '1,2,3');
      await one.start();
    },
  },
  {
    name: 'restarts',
    ends: 'up',
    async take(one) {
      await one.server.kill();
      await one.start();
    },
  },
  {
    name: 'starts from an old copy of its disk',
    ends: 'up',
    async take(one) {
      await one.server.stop();
      cpSync(one.data, `${one.data}.old`, { recursive: true });
      await one.start();
      await one.cluster.settled(3);
      await one.server.kill();
      rmSync(one.data, { recursive: true });
      renameSync(`${one.data}.old`, one.data);
      await one.start();
    },
  },
];

/** Takes the way, restarts all servers at new addresses, and checks each kind of namespace. */
export async function checkWay({ ends, waits, take }: Way): Promise<void> {
  const cluster = newCluster(undefined, waits ? ['--replace-after', '3s'] : []);
  await cluster.start(3);
  await cluster.settled(3);
  const kvs = await clientOf(cluster, THROUGH_FAULTS_MS);
  for (const kind of KINDS) await kvs.admin.namespaces.create(kind, { kind });
  const all = KINDS.flatMap((kind) => {
    const keys = kvs.namespace(kind);
    return KEYS.map((key) => ({ keys, key }));
  });
  await Promise.all(all.map(({ keys, key }) => keys.set(key, 'v')));
  // A causal write may be lost with its server until the others have it.
  await cluster.waitForStatus('equal copies', WAIT_MS, ({ members }) => {
    return members.every(({ records }) => records >= all.length && records === members[0]!.records);
  });

  const departure = new Departure(cluster);
  await take(departure);
  await departure.until(ends);
  const running = cluster.servers.filter(({ alive }) => alive);
  await cluster.settled(running.length);
  await cluster.killAll();
  await cluster.restartLeader(cluster.leader);
  for (const server of running) server.spawn();
  await Promise.all(running.map((server) => server.ready()));

  expect(await Promise.all(all.map(({ keys, key }) => keys.get(key)))).not.toContain(null);
  await departure.run('backup', join(temporaryDirectory(), 'backup'));
  const stored = async (): Promise<number[]> => {
    const { namespaces } = await kvs.admin.status();
    return KINDS.map((kind) => namespaces.find(({ name }) => name === kind)!.records);
  };
  await waitFor('the sizes', WAIT_MS, async () => (await stored()).every((count) => count > 0));
  await Promise.all(
    all.map(({ keys, key }, at) =>
      at % 2 === 0 ? keys.delete(key) : keys.set(key, 'w', { ttlMs: 1000 }),
    ),
  );
  await waitFor('free space', WAIT_MS, async () => (await stored()).every((count) => count === 0));

  const { members, problems, warnings } = await cluster.settled(running.length);
  const member = members.find((one) => one.member?.id === departure.id)!.member!;
  expect(stageOf(member)).toBe(ends);
  const { servers } = await kvs.admin.status();
  expect(servers.find(({ id }) => id === member.id)?.state).toBe(ends);
  expect(problems.flatMap(({ facts }) => facts!.servers)).not.toContain(member.ordinal);
  // The words name further servers, such as the full ones of a move.
  expect(warnings.join()).not.toContain(member.id);
  expect(warnings.join()).not.toContain(`${member.ordinal} (${member.address})`);
}
