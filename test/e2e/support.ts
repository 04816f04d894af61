import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterEach, expect } from '@jest/globals';

import { type Daemon, LocalCluster, waitFor } from '../../src/tools/harness/local-cluster.js';
import { connect, type KvsClient } from '../../src/client/index.js';

/** Options of the view leader with which a stall of the test machine changes no replica set. */
export const PATIENT = ['--slow-after', 'off'];

const undo: (() => void | Promise<void>)[] = [];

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
export function afterTest(step: () => void | Promise<void>): void {
  undo.push(step);
}

/** A directory that is gone after the test. */
export function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'kvs-e2e-'));
  undo.push(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

/** A cluster that ends with the test. */
export function newCluster(
  directory = temporaryDirectory(),
  leaderOptions: readonly string[] = [],
  serverOptions: readonly string[] = [],
): LocalCluster {
  const cluster = new LocalCluster({
    directory,
    leaderOptions: [...PATIENT, ...leaderOptions],
    serverOptions,
    clientEnvironment: { KVS_TIMEOUT: '20s' },
  });
  undo.push(() => cluster.killAll());
  return cluster;
}

/** A cluster whose servers are in sync. */
export async function startCluster(servers: number): Promise<LocalCluster> {
  const cluster = newCluster();
  await cluster.start(servers);
  await cluster.settled(servers);
  return cluster;
}

/** A client of the library that is closed after the test. */
export async function clientOf(cluster: LocalCluster, timeoutMs = 30_000): Promise<KvsClient> {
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
