import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterEach, expect } from '@jest/globals';

import {
  type Daemon,
  LocalCluster,
  type Ran,
  waitFor,
} from '../../src/tools/harness/local-cluster.js';
import { connect, type KvsClient } from '../../src/client/index.js';
import { internals } from '../../src/client/internal.js';
import { type Reachable, runClient } from '../support/command-line.js';

/**
 * Timeout for calls that must outlast a failover, a restart or a move of data. With the default of
 * 5 s, such a test would assert the speed of the machine.
 */
export const THROUGH_FAULTS_MS = 30_000;

/** A cluster that belongs to one test or file. Its command line runs in this process. */
export class OwnCluster extends LocalCluster {
  override client(args: readonly string[], input?: string | Uint8Array): Promise<Ran> {
    return runClient(this, args, input);
  }

  /** Runs `kvs-client` as a process, for tests of its environment, signals and pipes. */
  clientProcess(args: readonly string[], input?: string | Uint8Array): Promise<Ran> {
    return super.client(args, input);
  }
}

const undo: (() => unknown)[] = [];

afterEach(async () => {
  // Every step runs, because a skipped one would leave processes behind.
  const failures: unknown[] = [];
  for (const step of undo.splice(0).toReversed()) {
    try {
      await step();
    } catch (error) {
      failures.push(error);
    }
  }
  if (failures.length > 0) throw failures[0];
});

/** Does this when the test is over. */
export function afterTest(step: () => unknown): void {
  undo.push(step);
}

/** A directory that is gone after the test. */
export function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'kvs-e2e-'));
  undo.push(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

/** A cluster that ends with the test, for faults and for changes of the whole cluster. */
export function newCluster(
  directory = temporaryDirectory(),
  leaderOptions: readonly string[] = [],
  serverOptions: readonly string[] = [],
): OwnCluster {
  const cluster = new OwnCluster({ directory, leaderOptions, serverOptions });
  undo.push(() => cluster.killAll());
  return cluster;
}

/** A cluster whose servers are in sync. */
export async function startCluster(servers: number): Promise<OwnCluster> {
  const cluster = newCluster();
  await cluster.start(servers);
  await cluster.settled(servers);
  return cluster;
}

/** A client of the library that is closed after the test. */
export async function clientOf(cluster: Reachable, timeoutMs?: number): Promise<KvsClient> {
  const client = await connect({ addresses: cluster.leaderAddress, timeoutMs });
  undo.push(() => client.close({ timeoutMs: 0 }));
  return client;
}

/** It ends by itself when it is started, and says this at last. */
export async function isRefused(server: Daemon | undefined, pattern: RegExp): Promise<void> {
  server?.spawn();
  await waitFor('the server to end', 30_000, () => server?.alive === false);
  const said = readFileSync(join(server?.directory ?? '', 'log'), 'utf8').trimEnd();
  expect(said.split('\n').at(-1)).toMatch(pattern);
}

/** Status and body of /readyz, such as `503 not ready: …`. */
export async function readyz(http: string | undefined): Promise<string> {
  const response = await fetch(`http://${http}/readyz`);
  return `${response.status} ${await response.text()}`;
}

/** /readyz comes to say this. */
export async function says(daemon: Daemon | undefined, pattern: RegExp): Promise<void> {
  let last = '';
  await waitFor(`${daemon?.name} to say ${pattern}`, 20_000, async () => {
    last = await readyz(daemon?.ports?.http);
    return pattern.test(last);
  }).catch((error: Error) => {
    throw new Error(`${error.message}; it says: ${last}\n${daemon?.logTail()}`);
  });
}

/** Waits until the cluster has this number of logs, and none is being split or merged. */
export async function untilLogs(cluster: LocalCluster, count: number): Promise<void> {
  const client = await clientOf(cluster);
  await waitFor(`${count} logs`, 20_000, async () => {
    const logs = Array.from((await internals(client).view()).logs.values());
    return logs.length === count && logs.every(({ ending }) => !ending);
  });
}
