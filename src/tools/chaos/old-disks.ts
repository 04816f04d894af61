import { cpSync, existsSync, readdirSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';

import { type Daemon, waitFor } from '../harness/local-cluster.js';
import { type Scenario, workContinues } from './scenarios.js';
import { coverage } from './coverage.js';

const SERVERS = 4;
const STOP_MS = 30_000;

/**
 * Copies a server's disk while it runs, and restores the copy later, after `kill -9` of that
 * server. Every other time all servers are killed, as in a power cut.
 */
export function oldDisks(times: number): Scenario {
  return async (cluster, say, answered) => {
    for (let time = 1; time <= times; time += 1) {
      const victim = cluster.servers[(time - 1) % cluster.servers.length];
      if (victim === undefined) throw new Error('there is no server');
      const copy = await snapshot(victim);
      await workContinues(cluster, answered);
      const isPowerCut = time % 2 === 0;
      const killed = isPowerCut ? cluster.servers : [victim];
      await Promise.all(killed.map((server) => server.kill()));
      const data = join(victim.directory, 'data');
      rmSync(data, { recursive: true });
      renameSync(copy, data);
      coverage.count('fault old disk');
      if (isPowerCut) coverage.count('fault power cut');
      for (const server of killed) server.spawn();
      await Promise.all(killed.map((server) => server.ready()));
      await cluster.settled(SERVERS);
      const who = isPowerCut ? 'all servers' : victim.name;
      say(`${time}: kill -9 ${who}, ${victim.name} starts from an old copy of its disk`);
    }
  };
}

async function snapshot(server: Daemon): Promise<string> {
  const copy = join(server.directory, 'copy');
  server.signal('SIGSTOP');
  // A thread that still runs can remove a file during the copy.
  await waitFor(`${server.name} to stand still`, STOP_MS, () => standsStill(server.pid));
  cpSync(join(server.directory, 'data'), copy, { recursive: true });
  server.signal('SIGCONT');
  return copy;
}

/** True if every thread of the process is stopped, or if the system does not report threads. */
function standsStill(pid: number): boolean {
  const threads = `/proc/${pid}/task`;
  if (!existsSync(threads)) return true;
  return readdirSync(threads).every((thread) =>
    /^State:\s+T/m.test(readFileSync(join(threads, thread, 'status'), 'utf8')),
  );
}
