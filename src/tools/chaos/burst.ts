import { randomInt } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';

import { connect } from '../../client/index.js';
import type { LocalCluster } from '../harness/local-cluster.js';
import { coverage } from './coverage.js';

const SERVERS = 6;
const CALLERS = 2000;
const KEYS = 100_000;
const VALUE = 'v'.repeat(100);
const KINDS = ['setr', 'set', 'get', 'set'] as const;
const LOAD_MS = { before: 1000, paused: 3000, after: 5000 } as const;

const key = (): string => `key${randomInt(KEYS)}`;

/**
 * Saturates servers that have just started, and so run unoptimised code, and pauses one of them.
 * Throws if a call fails (H2).
 */
export async function burst(cluster: LocalCluster, say: (line: string) => void): Promise<void> {
  await cluster.start(SERVERS);
  await cluster.settled(SERVERS);
  const client = await connect(cluster.clientOptions);
  const calls = {
    get: () => client.get(key()),
    set: () => client.set(key(), VALUE),
    setr: () => {
      const keys = new Set([key(), key(), key()]);
      return client.setr(Array.from(keys, (one) => ({ key: one, value: VALUE })));
    },
  };
  const stopping = new AbortController();
  const failures: unknown[] = [];
  let succeeded = 0;
  coverage.expect(...KINDS);
  const callers = Array.from({ length: CALLERS }, async (_, first) => {
    for (let turn = first; !stopping.signal.aborted; turn += 1) {
      const kind = KINDS[turn % KINDS.length]!;
      try {
        await calls[kind]();
        coverage.count(kind);
        succeeded += 1;
      } catch (error) {
        failures.push(error);
      }
    }
  });
  const victim = cluster.servers[randomInt(SERVERS)]!;
  await pause(LOAD_MS.before);
  victim.signal('SIGSTOP');
  coverage.count('fault pause');
  await pause(LOAD_MS.paused);
  victim.signal('SIGCONT');
  await pause(LOAD_MS.after);
  stopping.abort();
  await Promise.all(callers);
  await client.close();
  say(`${succeeded} calls succeeded`);
  if (failures.length === 0) return;
  throw new Error(`H2: ${failures.length} calls of the burst failed`, { cause: failures[0] });
}
