import { rmSync } from 'node:fs';

import { type Daemon, type LocalCluster, waitFor } from '../harness/local-cluster.js';
import type { Scenario } from './scenarios.js';
import { coverage } from './coverage.js';

/** Number of servers, of which two are lost each time. */
export const SERVERS = 3;
const ANSWERED = 100;
const COMMAND_MS = 60_000;

/**
 * Two of three servers are lost with their disks. Every other time the third is killed, too, as in
 * a power cut, so that no other replica is left to compare its log with. The commands are those of
 * docs/backups.md.
 */
export function mostGone(times: number): Scenario {
  return async (cluster, say, answered) => {
    for (let time = 1; time <= times; time += 1) {
      const alive = cluster.servers.filter((server) => server.alive);
      const left = alive[time % alive.length];
      if (left === undefined) throw new Error('no server is left');
      const gone = alive.filter((server) => server !== left);
      const isPowerCut = time % 2 === 0;
      await Promise.all((isPowerCut ? alive : gone).map((server) => server.kill()));
      for (const { directory } of gone) rmSync(directory, { recursive: true });
      coverage.count('fault lost disk', gone.length);
      if (isPowerCut) {
        coverage.count('fault power cut');
        left.spawn();
        await left.ready();
      }
      say(`${time}: ${gone.map(({ name }) => name).join(' and ')} are gone for good`);
      const [first, last] = gone;
      await command(cluster, 'server', 'remove', idOf(first));
      const accepts = isPowerCut ? ['--accept-data-loss'] : [];
      await command(cluster, 'server', 'remove', idOf(last), ...accepts);
      await command(cluster, 'settings', 'set', 'min-in-sync=1');
      const before = answered();
      await waitFor('operations', COMMAND_MS, () => answered() >= before + ANSWERED);
      say(`${time}: ${left.name} alone takes writes`);
      await Promise.all(gone.map(() => cluster.addServer()));
      await cluster.settled(SERVERS);
      await command(cluster, 'settings', 'set', 'min-in-sync=2');
      say(`${time}: two new servers hold everything`);
    }
  };
}

function idOf(server: Daemon | undefined): string {
  return server?.ports?.id ?? '';
}

/** Repeats `kvs-client` until it succeeds, as a server is down only after `--down-after`. */
async function command(cluster: LocalCluster, ...args: string[]): Promise<void> {
  let refusal = '';
  try {
    await waitFor(args.join(' '), COMMAND_MS, async () => {
      const { code, stderr } = await cluster.client(args);
      refusal = stderr;
      return code === 0;
    });
  } catch (error) {
    throw new Error(`${(error as Error).message}: ${refusal}`, { cause: error });
  }
}
