// The two clusters that all files and workers of a run share. `make build` must have run.
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdirSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';
import process from 'node:process';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';

import { afterAll } from '@jest/globals';

import { type Ports, waitFor } from '../../src/embedded/daemon.js';
import type { LocalCluster } from '../../src/tools/harness/local-cluster.js';
import { type Reachable, runClient } from './command-line.js';

const KEEPER = fileURLToPath(new URL('cluster-keeper.js', import.meta.url));

export interface SharedCluster extends Reachable, Pick<LocalCluster, 'client'> {
  readonly leader: Ports;
  readonly servers: readonly Ports[];
}

/** An open connection to its keeper keeps a cluster running. */
const sockets: Socket[] = [];

afterAll(() => {
  for (const socket of sockets) socket.destroy();
});

/**
 * Returns a cluster of three servers with the default settings, and starts it if necessary. Other
 * tests use it at the same time, so name namespaces, users and keys of `default` with `unique`.
 */
export async function sharedCluster(kind: 'plain' | 'tls' = 'plain'): Promise<SharedCluster> {
  // jest.config.js names this directory, and removes it at the end.
  const directory = process.env['TEST_RUN_DIR']!;
  const path = join(directory, kind);
  let line = await descriptionAt(path);
  if (line === '') {
    mkdirSync(directory, { recursive: true });
    spawn(process.execPath, [KEEPER, path, kind], { stdio: 'ignore' }).unref();
    await waitFor(KEEPER, 60_000, async () => (line = await descriptionAt(path)) !== '');
  }
  const cluster = JSON.parse(line) as SharedCluster | { failure: string };
  if ('failure' in cluster) throw new Error(`the shared cluster did not start: ${cluster.failure}`);
  return { ...cluster, client: (args, input) => runClient(cluster, args, input) };
}

/** Returns a name that begins with `stem`, and that no other test uses. */
export function unique(stem: string): string {
  return `${stem}-${randomBytes(4).toString('hex')}`;
}

/** Resolves to the empty text if no keeper listens. */
function descriptionAt(path: string): Promise<string> {
  return new Promise((resolve) => {
    const socket = connect(path).once('close', () => resolve(''));
    sockets.push(socket);
    createInterface(socket)
      .once('line', resolve)
      .on('error', () => undefined);
  });
}
