import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { waitFor } from '../../src/embedded/daemon.js';
import { BIN } from '../../src/embedded/programs.js';
import { type TestCluster, testCluster } from '../../src/embedded/testing.js';
import { afterTest, temporaryDirectory } from './support.js';

jest.setTimeout(120_000);

const timeoutMs = 30_000;

async function started(servers: number): Promise<TestCluster> {
  const cluster = await testCluster({ servers });
  afterTest(() => cluster.close());
  return cluster;
}

test.each([2, 3])('%i servers serve while the primary is killed or paused', async (servers) => {
  const cluster = await started(servers);
  const kvs = await cluster.connect({ timeoutMs });
  await kvs.add('n');
  const killed = await cluster.primaryOf('n');
  await cluster.kill(killed);
  expect((await kvs.add('n')).value).toBe(2);
  expect(await cluster.primaryOf('n')).not.toBe(killed);
  await cluster.restart(killed);

  const paused = await cluster.primaryOf('n');
  await cluster.pause(paused);
  expect((await kvs.add('n')).value).toBe(3);
  expect(await cluster.primaryOf('n')).not.toBe(paused);
  await cluster.resume(paused);
  expect((await kvs.admin.locate('n')).replicas).toHaveLength(servers);

  await cluster.kill(0);
  await cluster.pause(1);
  await cluster.reset();
  expect((await kvs.add('n')).value).toBe(1);
});

test('a killed test process leaves neither a paused server nor a directory', async () => {
  const TMPDIR = temporaryDirectory();
  const script = `import { testCluster } from '${join(BIN, '../dist/embedded/testing.js')}';
    await (await testCluster()).pause(0);
    console.log('paused');`;
  const options = { env: { ...process.env, TMPDIR } };
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], options);
  afterTest(() => void child.kill('SIGKILL'));
  await once(child.stdout, 'data');
  const [directory = ''] = readdirSync(TMPDIR);
  const ports = readFileSync(join(TMPDIR, directory, 'server-0/ports.json'), 'utf8');
  const { pid } = JSON.parse(ports) as { pid: number };
  child.kill('SIGKILL');
  await waitFor('the cleanup', timeoutMs, () => readdirSync(TMPDIR).length === 0 && !runs(pid));
});

/** False for a zombie, too, because a container may have no process that reaps orphans. */
function runs(pid: number): boolean {
  try {
    process.kill(pid, 0);
    return (
      process.platform !== 'linux' || !readFileSync(`/proc/${pid}/stat`, 'utf8').includes(') Z ')
    );
  } catch {
    return false;
  }
}
