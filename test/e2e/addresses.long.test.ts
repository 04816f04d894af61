// An address that a daemon accepts works, and a wrong port of kvs names the right one.
import { connect } from 'node:net';

import { expect, jest, test } from '@jest/globals';

import { Daemon } from '../../src/tools/harness/local-cluster.js';
import { runClient } from '../support/command-line.js';
import { sharedCluster } from '../support/shared-cluster.js';
import { afterTest, startCluster, temporaryDirectory } from './support.js';

jest.setTimeout(120_000);

/** A loopback address that no other test uses, so that default ports are free there. */
const HOST = `127.${20 + (process.pid % 200)}.251.1`;

async function start(program: Daemon['program'], ...options: string[]): Promise<Daemon> {
  const daemon = new Daemon(program, program, temporaryDirectory(), options, false, [], []);
  afterTest(() => daemon.kill());
  daemon.spawn();
  await daemon.ready();
  return daemon;
}

async function client(leaderAddress: string, certsDir: string | undefined, ...args: string[]) {
  const { stdout, stderr } = await runClient({ leaderAddress, certsDir }, args);
  return `${stdout}${stderr}`;
}

test.each(['--listen', '--advertise'])(
  'a view leader with %s HOST is at the port that --leader HOST means',
  async (flag) => {
    const leader = await start('kvs-viewleader', flag, HOST, '--http', HOST);
    expect(leader.ports).toMatchObject({ listen: `${HOST}:7400`, http: `${HOST}:7480` });
    expect(await client(HOST, undefined, 'status')).toMatch(/^cluster /);
  },
);

test('a server with only --advertise listens there', async () => {
  const { leaderAddress } = await startCluster(0);
  const server = await start('kvs-server', '--leader', leaderAddress, '--advertise', HOST);
  const [host, port] = server.listen.split(':');
  expect(host).toBe(HOST);
  await new Promise((resolve, reject) => {
    const socket = connect(Number(port), HOST, () => resolve(socket.destroy())).on('error', reject);
  });
  expect(await client(leaderAddress, undefined, 'members')).toContain(server.listen);
});

test.each(['--listen', '--http'])('%s with a foreign address lists the own ones', async (flag) => {
  const options = ['--listen', '127.0.0.1:0', '--insecure', flag, '192.0.2.77'];
  await expect(start('kvs-viewleader', ...options)).rejects.toThrow(
    `give ${flag} an address of this machine (127.0.0.1`,
  );
});

test('a caller at a wrong port learns what it has reached, and where to go', async () => {
  const cluster = await startCluster(1);
  const [leader, server] = [cluster.leader.ports!, cluster.servers[0]!.ports!];
  for (const [{ http, listen }, daemon] of [
    [leader, 'view leader'],
    [server, 'server'],
  ] as const) {
    const where = `is the HTTP port of a kvs ${daemon}; .*its port for clients is ${listen}`;
    expect(await client(http, undefined, 'status')).toMatch(new RegExp(where));
    expect(await client(http, undefined, 'get', 'a')).toMatch(new RegExp(where));
    await expect(start('kvs-server', '--leader', http)).rejects.toThrow(new RegExp(where));
    const json = await fetch(`http://${http}/v3/kv/range`, { method: 'POST' });
    expect(await json.text()).toMatch(new RegExp(where));
    const page = await fetch(`http://${listen}/metrics`);
    expect(await page.text()).toMatch(new RegExp(`gRPC port of a kvs ${daemon}; .* at ${http}`));
  }
  await expect(start('kvs-server', '--leader', server.listen)).rejects.toThrow(
    `this is a server, not a view leader; use the view leader's address instead: --leader ${leader.listen}`,
  );
});

test('an HTTP port with TLS names the port for clients, too', async () => {
  const { leaderAddress, certsDir, leader } = await sharedCluster('tls');
  expect(await client(leader.http, certsDir, 'status')).toContain(`clients is ${leaderAddress}`);
});
