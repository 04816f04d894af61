// Compactions must not take CPU time from clients and restarts (M1; docs/decisions/0015).
import { readdirSync } from 'node:fs';
import { getPriority } from 'node:os';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { newCluster, temporaryDirectory } from '../support.js';

jest.setTimeout(120_000);

// A process may lower its priority, but not raise it.
const onLinux = process.platform === 'linux' && getPriority() < 10 ? test : test.skip;

onLinux('exactly one thread of a server has a lower priority, also after a restart', async () => {
  const cluster = newCluster(temporaryDirectory());
  await cluster.start(1);
  const server = cluster.servers[0]!;
  const lowered = (): number[] =>
    readdirSync(`/proc/${server.pid}/task`)
      .map((thread) => getPriority(Number(thread)))
      .filter((nice) => nice !== getPriority(server.pid));
  expect(lowered()).toEqual([10]);
  await server.kill();
  server.spawn();
  await server.ready();
  expect(lowered()).toEqual([10]);
});
