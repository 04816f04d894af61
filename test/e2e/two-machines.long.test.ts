// Servers on other machines than the view leader: network namespaces stand for them.
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { expect, jest, test } from '@jest/globals';

import { Islands } from '../../src/tools/chaos/islands.js';
import { Daemon, waitFor } from '../../src/tools/harness/local-cluster.js';
import { afterTest, temporaryDirectory } from './support.js';

jest.setTimeout(120_000);

const CLIENT = fileURLToPath(new URL('../../bin/kvs-client.js', import.meta.url));

const obstacle = Islands.obstacle();
const testIfPossible = obstacle === null || process.env['CI'] ? test : test.skip;
if (obstacle !== null) process.stderr.write(`test/e2e/two-machines.long.test.ts: ${obstacle}\n`);

function daemonOn(
  islands: Islands,
  island: number,
  program: 'kvs-viewleader' | 'kvs-server',
  ...options: string[]
): Daemon {
  const directory = temporaryDirectory();
  const prefix = islands.prefix(island);
  const all = [...options, '--insecure'];
  const daemon = new Daemon(program, program, directory, all, false, [], prefix);
  afterTest(() => daemon.kill());
  daemon.spawn();
  return daemon;
}

testIfPossible('a server needs only --leader on another machine, IPv4 or IPv6', async () => {
  const islands = new Islands(3);
  afterTest(() => islands.remove());
  const six = (island: number): string => `fd00:6b76:73::${island}`;
  for (const island of [1, 2, 3]) {
    const [command = '', ...args] = islands.prefix(island);
    const add = ['ip', 'address', 'add', `${six(island)}/64`, 'dev', 'eth', 'nodad'];
    expect(spawnSync(command, [...args, ...add]).status).toBe(0);
  }
  const leader = daemonOn(islands, 1, 'kvs-viewleader', '--listen', '[::]:0', '--replicas', '2');
  await leader.ready();
  const port = leader.listen.split(':').at(-1);
  const four = `${islands.address(1)}:${port}`;

  const wrong = ['--listen', '127.0.0.1:0'];
  const lost = daemonOn(islands, 2, 'kvs-server', '--leader', four, ...wrong);
  await waitFor('the server to be refused', 15_000, () =>
    /not registered.* at 127\.0\.0\.1:\d+ .*--advertise/.test(
      readFileSync(join(lost.directory, 'log'), 'utf8'),
    ),
  );
  await lost.kill();

  const servers = [
    daemonOn(islands, 1, 'kvs-server', '--leader', four),
    daemonOn(islands, 2, 'kvs-server', '--leader', four, '--listen', '0.0.0.0:0'),
    daemonOn(islands, 3, 'kvs-server', '--leader', `[${six(1)}]:${port}`),
  ];
  await Promise.all(servers.map((server) => server.ready()));
  const client = (...args: string[]): string => {
    const [command = '', ...rest] = [...islands.prefix(2), process.execPath, CLIENT];
    const ran = spawnSync(command, [...rest, '--leader', four, '--timeout', '20s', ...args]);
    return String(ran.stdout) + String(ran.stderr);
  };
  expect(client('set', 'k', 'v')).toMatch(/^OK/);
  const members = client('members');
  for (const host of [islands.address(1), islands.address(2), `[${six(3)}]`]) {
    expect(members).toContain(` ${host}:`);
  }
});
