import { cpSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { setImmediate as endOfTurn } from 'node:timers/promises';

import type { WorkloadStore } from '../../../cli/workload/workload.js';
import { output } from '../../harness/spawned.js';
import { ROOT } from '../machine.js';

/** Number of replicas beside the master. A write waits for all of them. */
export const REPLICAS = 2;
const WAIT_MS = 30_000;
const INSTALLED = join(ROOT, '.cache/valkey-client');
export const PACKAGES = join(INSTALLED, 'node_modules');
/** Loads a package of this folder, after `installValkeyClient`. */
export const load = createRequire(join(INSTALLED, 'package.json'));

/** The parts of iovalkey that are used here. */
interface Connection {
  getBuffer(key: string): Promise<Buffer | null>;
  pipeline(): Pipeline;
}

interface Pipeline {
  set(key: string, value: Buffer, unit: 'PX', ttlMs: number): Pipeline;
  wait(replicas: number, timeoutMs: number): Pipeline;
  exec(): Promise<[error: Error | null, answer: unknown][]>;
}

/** Installs the packages of the lock file. Returns the name and version of iovalkey. */
export async function installValkeyClient(): Promise<string> {
  for (const name of ['package.json', 'package-lock.json']) {
    cpSync(join(ROOT, 'src/tools/bench/valkey-client', name), join(INSTALLED, name));
  }
  await output('npm', [
    'ci',
    '--prefix',
    INSTALLED,
    '--ignore-scripts',
    '--prefer-offline',
    '--no-audit',
  ]);
  return versionOfPackage('iovalkey');
}

/** Returns the name and the version of an installed package. */
export function versionOfPackage(name: string): string {
  const manifest = readFileSync(join(PACKAGES, name, 'package.json'), 'utf8');
  return `${name} ${(JSON.parse(manifest) as { version: string }).version}`;
}

/**
 * Returns a store with only `get`, and `set` with a time to live. `WAIT` blocks its connection, so
 * reads have their own. The writes of one turn of the event loop share one pipeline and one `WAIT`,
 * on a connection from a pool without a limit.
 */
export function valkeyStore(port: number): WorkloadStore {
  const Valkey = load('iovalkey') as new (options: object) => Connection;
  const address = { host: '127.0.0.1', port };
  const reads = new Valkey({ ...address, enableAutoPipelining: true });
  const idle: Connection[] = [];
  let open: { readonly pipeline: Pipeline; readonly sent: Promise<void> } | null = null;

  async function send(connection: Connection, pipeline: Pipeline): Promise<void> {
    await endOfTurn();
    open = null;
    const answers = await pipeline.wait(REPLICAS, WAIT_MS).exec();
    idle.push(connection);
    for (const [error] of answers) if (error !== null) throw error;
    if (answers.at(-1)![1] !== REPLICAS) throw new Error('a replica did not acknowledge a write');
  }

  function set(key: string, value: Buffer, { ttlMs }: { ttlMs: number }): Promise<void> {
    if (open === null) {
      const connection = idle.pop() ?? new Valkey(address);
      const pipeline = connection.pipeline();
      open = { pipeline, sent: send(connection, pipeline) };
    }
    open.pipeline.set(key, value, 'PX', ttlMs);
    return open.sent;
  }

  return { get: (key: string) => reads.getBuffer(key), set } as unknown as WorkloadStore;
}
