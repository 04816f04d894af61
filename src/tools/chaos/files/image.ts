import type { Buffer } from 'node:buffer';
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync, rmSync, statfsSync } from 'node:fs';
import { join } from 'node:path';

import { connect, type KvsClient } from '../../../client/index.js';
import { ViewSource } from '../../../client/view-source.js';
import type { Problem } from '../../../core/reports/problem.js';
import { MemberState } from '../../../core/view/view.js';
import { waitFor } from '../../harness/local-cluster.js';
import { DaemonHome } from './daemon-home.js';
import { filesIn } from './faults.js';

export const PATIENCE_MS = 60_000;
const BUCKETS = 16;
/** Kinds of the problems that report damaged records. */
const DAMAGE = new Set<unknown>([
  'records-damaged',
  'replicas-differ',
  'copy-kept',
] satisfies Problem['kind'][]);
export const NAMESPACES = ['hashed', 'ordered', 'causal'] as const;
export const KEYS = Array.from({ length: 60 }, (_, key) => key);
/** The records of round 1 end in tables, of 2 in the engine's write-ahead file, of 3 in the log. */
export const ROUNDS = 3;

export interface Setup {
  readonly servers: 1 | 3;
  readonly end: 'stop' | 'kill';
}

/** Returns what a key has after a round; null: it is deleted. One value in ten is large. */
export function valueAfter(round: number, namespace: string, key: number): Buffer | null {
  // A causal write is acknowledged by one server, so the loss of a log's end may lose it.
  const rounds = Math.min(round, 1 + (key % (namespace === 'causal' ? ROUNDS - 1 : ROUNDS)));
  if (rounds > 1 && key % 7 === 0) return null;
  const outputLength = key % 10 === 1 ? 5000 : 400;
  return createHash('shake128', { outputLength }).update(`${namespace}/${key}/${rounds}`).digest();
}

/**
 * The data directories of a cluster that has ended. Beside `data`, each daemon has the copies
 * `last`, and `older-1` and `older-2` from the ends of these rounds.
 */
export class ClusterImage {
  readonly leader: DaemonHome;
  readonly servers: readonly DaemonHome[];
  readonly daemons: readonly DaemonHome[];
  /** The server that was primary. */
  primary!: DaemonHome;

  constructor(
    readonly directory: string,
    readonly setup: Setup,
  ) {
    const homeOf = (_: unknown, at: number) => new DaemonHome(directory, `server-${at + 1}`);
    this.leader = new DaemonHome(directory, 'leader');
    this.servers = Array.from({ length: setup.servers }, homeOf);
    this.daemons = [this.leader, ...this.servers];
  }

  async prepare(): Promise<void> {
    let client = await this.start();
    for (const kind of NAMESPACES) await client.admin.namespaces.create(kind, { kind });
    await write(client, 1);
    await this.stop(client);
    this.copy('data', 'older-1');
    client = await this.start();
    await write(client, 2);
    await untilInEngines(this.servers, client);
    this.copy('data', 'older-2');
    await client.admin.namespaces.create('last', { kind: 'hashed' });
    await write(client, ROUNDS);
    await waitFor('all copies', PATIENCE_MS, () => this.hasAllCopies());
    const { primary } = await client.admin.locate('0', { namespace: 'hashed' });
    this.primary = this.servers.find(({ address }) => address === primary)!;
    if (this.setup.end === 'kill') this.copy('data', 'last');
    await this.stop(client);
    if (this.setup.end === 'stop') this.copy('data', 'last');
  }

  /** Blocks this process, so that a copy of running daemons is what a kill would leave. */
  copy(from: string, to: string): void {
    for (const { directory } of this.daemons) {
      rmSync(join(directory, to), { recursive: true, force: true });
      // Unlike `cpSync`, this keeps the segments of a log sparse.
      execFileSync('cp', ['-a', from, to], { cwd: directory });
    }
  }

  async hasAllCopies(): Promise<boolean> {
    const source = new ViewSource(this.leader.address, '', PATIENCE_MS);
    const status = await source.commands.status().finally(() => source.close());
    const up = status.members.filter(({ member }) => member?.state === MemberState.Up);
    return (
      up.filter(({ buckets }) => buckets > 0).length === this.setup.servers &&
      status.underReplicated === 0 &&
      status.viewChange?.phase === 'idle' &&
      !status.problems.some(({ facts }) => DAMAGE.has(facts?.kind))
    );
  }

  private async start(): Promise<KvsClient> {
    const replicas = this.setup.servers;
    const minInSync = Math.min(2, replicas);
    await this.leader.start({ buckets: BUCKETS, replicas, minInSync });
    // A server that is short of space takes a checkpoint every few seconds.
    const { bavail, frsize } = statfsSync(this.directory);
    const minFreeBytes = Math.floor(0.7 * bavail * frsize);
    await Promise.all(this.servers.map((server) => server.start({ minFreeBytes })));
    await waitFor('all copies', PATIENCE_MS, () => this.hasAllCopies());
    return connect({ addresses: this.leader.address, timeoutMs: PATIENCE_MS });
  }

  private async stop(client: KvsClient): Promise<void> {
    await client.close();
    // The view leader is first, so that all servers stay in sync.
    await this.leader.stop();
    await Promise.all(this.servers.map((server) => server.stop()));
  }
}

/** Writes one record at a time, so that each is a group of the log. */
async function write(client: KvsClient, round: number): Promise<void> {
  for (const name of NAMESPACES) {
    for (const key of KEYS) {
      const value = valueAfter(round, name, key);
      if (round > 1 && String(value) === String(valueAfter(round - 1, name, key))) continue;
      const space = client.namespace(name);
      await (value === null ? space.delete(`${key}`) : space.set(`${key}`, value));
    }
  }
}

/** Waits until the write-ahead file of each engine has the last writes. */
async function untilInEngines(servers: readonly DaemonHome[], client: KvsClient): Promise<void> {
  const last = 'the end of the round';
  await client.namespace('causal').set('end', last);
  await waitFor('checkpoints', PATIENCE_MS, () =>
    servers.every(({ directory }) => {
      const engine = join(directory, 'data', 'engine');
      try {
        return filesIn(engine).some((name) => readFileSync(join(engine, name)).includes(last));
      } catch {
        // A compaction has removed a file.
        return false;
      }
    }),
  );
}
