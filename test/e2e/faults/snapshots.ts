// Servers whose volumes return from snapshots.
import { cpSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import type { ClusterProblem } from '../../../src/client/api/admin.js';
import {
  type Daemon,
  type LocalCluster,
  waitFor,
} from '../../../src/tools/harness/local-cluster.js';

export function dataOf(server: Daemon): string {
  return join(server.directory, 'data');
}

/** Copies the directories of the servers. The result puts the copies in their place. */
export async function snapshot(servers: readonly Daemon[]): Promise<() => void> {
  const paths = servers.map(dataOf);
  const running = servers.filter(({ alive }) => alive);
  for (const server of running) server.signal('SIGSTOP');
  await pause(50);
  for (const path of paths) cpSync(path, `${path}.snapshot`, { recursive: true });
  for (const server of running) server.signal('SIGCONT');
  return () => {
    for (const path of paths) {
      rmSync(path, { recursive: true });
      renameSync(`${path}.snapshot`, path);
    }
  };
}

/** Ends the processes at one instant, after heartbeats have reported the last writes. */
export async function losePower(daemons: readonly Daemon[]): Promise<void> {
  await pause(2000);
  for (const daemon of daemons) daemon.signal('SIGSTOP');
  await Promise.all(daemons.map((daemon) => daemon.kill()));
}

export async function start(...daemons: Daemon[]): Promise<void> {
  for (const daemon of daemons) daemon.spawn(['--listen', daemon.lastPorts!.listen]);
  await Promise.all(daemons.map((daemon) => daemon.ready()));
}

/** Waits until `status` fails, and advises `server resume`. Returns the arguments of that. */
export async function advisedResume(cluster: LocalCluster): Promise<string[]> {
  let advice: readonly string[] | undefined;
  await waitFor('the advice', 90_000, async () => {
    const { code, stdout } = await cluster.client(['status', '-o', 'json']);
    const { problems = [] }: { problems?: ClusterProblem[] } = JSON.parse(String(stdout) || '{}');
    advice = problems
      .flatMap(({ remedies }) => remedies)
      .find((words) => words.slice(0, 3).join(' ') === 'kvs-client server resume');
    return code === 5 && advice !== undefined;
  });
  return advice!.slice(1);
}
