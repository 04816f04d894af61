import { execFileSync, spawn } from 'node:child_process';
import { chownSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';

import { waitFor } from '../harness/local-cluster.js';
import { freePorts, Spawned } from '../harness/spawned.js';
import type { Surroundings } from './system.js';
import { load } from './valkey-client/store.js';

const START_MS = 20_000;
/** PostgreSQL refuses to run as root. */
const NOBODY = { uid: 65_534, gid: 65_534 } as const;

export interface Postgres {
  /** The options of `pg`. */
  readonly connection: object;
  /** Returns the process ids of the postmaster and its present children. */
  pids(): number[];
  query(sql: string): Promise<void>;
}

/** Starts one server with default settings, which flushes each commit. */
export async function startPostgres({ defer }: Surroundings): Promise<Postgres> {
  // Only the present user can enter the directory of the surroundings.
  const cwd = mkdtempSync(join(tmpdir(), 'kvs-postgres-'));
  process.once('exit', () => rmSync(cwd, { recursive: true, force: true, maxRetries: 3 }));
  const user = process.getuid?.() === 0 ? NOBODY : undefined;
  if (user) chownSync(cwd, user.uid, user.gid);
  const setup = ['-D', cwd, '-U', 'postgres', '--auth=trust', '--no-locale', '-E', 'UTF8'];
  execFileSync('initdb', [...setup, '--no-sync'], { cwd, ...user, stdio: 'pipe' });

  const [port] = await freePorts(1);
  const args = ['-D', cwd, '-h', '127.0.0.1', '-p', String(port), '-k', ''];
  const child = spawn('postgres', args, { cwd, ...user, stdio: 'ignore' });
  const server = new Spawned('postgres', args, child);
  // With this signal the postmaster also ends its children.
  defer(() => server.stop('SIGQUIT'));

  const connection = { host: '127.0.0.1', port, user: 'postgres' };
  const query = async (sql: string): Promise<void> => {
    const client = new (load('pg').Client)(connection);
    await client.connect();
    await client.query(sql).finally(() => client.end());
  };
  const answers = async () => (await query('SELECT 1').catch(() => false)) !== false;
  await waitFor('PostgreSQL', START_MS, answers);
  const { pid } = server;
  const children = () => readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g);
  return { connection, query, pids: () => [pid, ...(children() ?? []).map(Number)] };
}
