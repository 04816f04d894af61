// Starts the commands of deploy/compose.yaml without containers.
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { expect, jest, test } from '@jest/globals';
import { parse } from 'yaml';

import { Islands } from '../../src/tools/chaos/islands.js';
import { makeCertificates } from '../../src/tools/harness/certificates.js';
import { Daemon, waitFor } from '../../src/tools/harness/local-cluster.js';
import { afterTest, temporaryDirectory } from './support.js';

jest.setTimeout(120_000);

type Program = 'kvs-viewleader' | 'kvs-server';

interface Service {
  readonly command: readonly [Program, ...string[]];
  readonly healthcheck: { readonly test: readonly string[] };
}

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const obstacle = Islands.obstacle();
const testIfPossible = obstacle === null || process.env['CI'] ? test : test.skip;
if (obstacle !== null) process.stderr.write(`test/e2e/deploy.long.test.ts: ${obstacle}\n`);

testIfPossible('the services of compose.yaml survive the loss of a machine', async () => {
  const islands = new Islands(4);
  afterTest(() => islands.remove());
  const leader = islands.address(4);
  const text = readFileSync(join(ROOT, 'deploy', 'compose.yaml'), 'utf8');
  const { services } = parse(text.replace(/\$\{KVS_LEADER:[^}]*\}/, leader), { merge: true }) as {
    services: Readonly<Record<'viewleader' | 'server', Service>>;
  };
  const hosts = [1, 2, 3, 4].map((island) => islands.address(island));
  const certs = makeCertificates(temporaryDirectory(), hosts);
  const start = async (island: number, { command, healthcheck }: Service): Promise<Daemon> => {
    const [program, ...args] = command;
    const directory = temporaryDirectory();
    const places = new Map([
      ['/data', join(directory, 'data')],
      ['/certs', certs],
    ]);
    // The islands share a kernel.
    const options = [...args.map((arg) => places.get(arg) ?? arg), '--machine', `m${island}`];
    const prefix = islands.prefix(island);
    const daemon = new Daemon(program, program, directory, options, false, [], prefix);
    afterTest(() => daemon.kill());
    daemon.spawn();
    const [kind, node, ...check] = healthcheck.test;
    expect([kind, node]).toEqual(['CMD', 'node']);
    const [ip = '', ...inside] = [...prefix, process.execPath, ...check];
    await waitFor(`${program} to be healthy`, 30_000, () => spawnSync(ip, inside).status === 0);
    return daemon;
  };
  const viewLeader = await start(4, services.viewleader);
  const [server] = await Promise.all([1, 2, 3].map((island) => start(island, services.server)));
  const client = (...args: string[]): string => {
    const argv = [join(ROOT, 'bin', 'kvs-client.js'), '--certs-dir', certs, ...args];
    // The commands wait for the cluster to form.
    const env = { ...process.env, KVS_LEADER: `${leader},${hosts[1]}:7411`, KVS_TIMEOUT: '30s' };
    return spawnSync(process.execPath, argv, { env, encoding: 'utf8' }).stdout;
  };
  const isOk = (): boolean => /"ok":true.*"phase":"idle"/.test(client('status', '-o', 'json'));
  await waitFor('a cluster without warnings', 60_000, isOk);
  const members = client('members', '-o', 'wide');
  for (const at of [1, 2, 3])
    expect(members).toMatch(new RegExp(` ${hosts[at - 1]}:7411 .* m${at} `));
  await server!.kill();
  expect(client('set', 'a', '1')).toMatch(/^OK/);
  await viewLeader.kill();
  expect(client('get', 'a')).toMatch(/^1/);
});
