// Backups through pipes, by a timer, and while a server dies (B1).
import { execFileSync, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { expect, jest, test } from '@jest/globals';

import { backUpBanks } from '../../../src/tools/chaos/bank.js';
import { withClusters } from '../../../src/tools/harness/temporary-clusters.js';
import { pageOf } from '../monitoring/support.js';
import { clientOf, startCluster, temporaryDirectory } from '../support.js';
import { run } from './support.js';

jest.setTimeout(180_000);

const CLIENT = fileURLToPath(new URL('../../../bin/kvs-client.js', import.meta.url));

test('large values pass through pipes, and a bad file changes nothing', async () => {
  const [source, target] = await Promise.all([startCluster(1), startCluster(1)]);
  const [from, to] = [await clientOf(source), await clientOf(target)];
  const value = randomBytes(1_000_000);
  const kinds = ['causal', 'ordered'] as const;
  for (const kind of kinds) {
    await from.admin.namespaces.create(kind, { kind });
    for (let index = 0; index < 20; index += 1) await from.namespace(kind).set(`${index}`, value);
  }
  const directory = temporaryDirectory();
  const [pipe, file] = [join(directory, 'pipe'), join(directory, 'file')];
  execFileSync('mkfifo', [pipe]);
  const [bytes] = await Promise.all([readFile(pipe), run(source, 'backup', pipe)]);
  expect(bytes.length).toBeLessThan(41_000_000);

  const half = bytes.subarray(0, bytes.length >> 1);
  writeFileSync(file, half);
  expect((await source.client(['backup', file])).stderr).toContain('FILE_EXISTS');
  expect(readFileSync(file).equals(half)).toBe(true);
  for (const command of [['restore'], ['backup', 'verify']]) {
    const refused = await target.client([...command, file]);
    expect(refused).toMatchObject({ code: 1, stderr: expect.stringContaining('BAD_BACKUP') });
  }
  expect(await to.admin.namespaces.list()).toHaveLength(1);

  const [told] = await Promise.all([run(target, 'restore', pipe), writeFile(pipe, bytes)]);
  expect(told).toMatchObject({ records: 40 });
  for (const kind of kinds)
    expect((await to.namespace(kind).get('19'))?.value.equals(value)).toBe(true);
  // A namespace that is in use keeps its revisions.
  await to.namespace('ordered').delete('19');
  writeFileSync(file, bytes);
  expect(await run(target, 'restore', file, '--existing', 'keep')).toMatchObject({
    records: 1,
    kept: 39,
  });

  await source.killAll();
  const failed = await target.client([
    'backup',
    `${file}2`,
    '--leader',
    '127.0.0.1:1',
    '--timeout',
    '100ms',
  ]);
  expect(failed.code).toBe(5);
  expect(readdirSync(directory).toSorted()).toEqual(['file', 'pipe']);
});

test('`-` is a pipe, and a reader that closes it makes the backup fail', async () => {
  const cluster = await startCluster(1);
  const client = await clientOf(cluster);
  await client.set('large', randomBytes(1_000_000));
  const argv = [CLIENT, '--leader', cluster.leaderAddress, '--timeout', '20s', 'backup', '-'];
  const pipeline = ['-o', 'pipefail', '-c', '"$@" | head -c 1', '-', process.execPath, ...argv];
  const closed = spawnSync('bash', pipeline, { encoding: 'utf8' });
  expect(closed).toMatchObject({ status: 1, stderr: expect.stringContaining('OUTPUT') });
  expect((await cluster.status()).backupMs).toBe(0);
  const script = '"${@:1:6}" backup /dev/stdout | "${@:1:2}" backup verify -';
  const byName = spawnSync('bash', ['-c', script, '-', process.execPath, ...argv]);
  expect(String(byName.stdout)).toContain('is complete: 1 record');

  const { code, stdout, stderr } = await cluster.clientProcess(['backup', '-', '-o', 'json']);
  expect(code).toBe(0);
  expect(JSON.parse(stderr.trim().split('\n').at(-1)!)).toMatchObject({ bytes: stdout.length });
  await client.delete('large');
  expect((await cluster.clientProcess(['restore', '-'], stdout.subarray(0, -1))).code).toBe(1);
  expect(await client.get('large')).toBeNull();
  expect((await cluster.clientProcess(['restore', '-'], stdout)).code).toBe(0);
  expect((await client.get('large'))?.value).toHaveLength(1_000_000);
});

test('the command of the timer keeps the newest backups, and their age survives a restart', async () => {
  const cluster = await startCluster(1);
  const directory = temporaryDirectory();
  const unit = readFileSync(new URL('../../../deploy/systemd/kvs-backup.service', import.meta.url));
  const args = /^ExecStart=kvs-client (.*)$/m.exec(String(unit))![1]!.split(' ');
  const values: Record<string, string> = { '${BACKUP_TO}': directory, '${BACKUP_KEEP}': '2' };
  expect(await pageOf(cluster.leader)).not.toMatch(/^kvs_backup_age_seconds/m);
  const files = [];
  for (let turn = 0; turn < 3; turn += 1) {
    files.push((await run(cluster, ...args.map((arg) => values[arg] ?? arg)))['file']);
  }
  const kept = readdirSync(directory).map((file) => join(directory, file));
  expect(kept.toSorted()).toEqual(files.slice(1));
  expect(await run(cluster, 'backup', 'verify', directory)).toMatchObject({ file: files[2] });

  const { backupMs } = await cluster.status();
  expect(backupMs).toBeGreaterThan(0);
  await cluster.leader.kill();
  await cluster.restartLeader(cluster.leader);
  expect(await cluster.settled(1)).toMatchObject({ backupMs });
  expect(await pageOf(cluster.leader)).toMatch(/^kvs_backup_age_seconds \d/m);
});

test('fencing tokens and versions rise also if the lost cluster had restored an older backup', async () => {
  const [lost, fresh] = await Promise.all([startCluster(1), startCluster(1)]);
  const directory = temporaryDirectory();
  const [older, newer] = [join(directory, 'older'), join(directory, 'newer')];
  const use = async (cluster: typeof lost): Promise<[number, number]> => {
    const client = await clientOf(cluster);
    const { version } = await client.set('k', 'v');
    return [version, await client.namespace('jobs').withLock('job', ({ token }) => token)];
  };
  await run(lost, 'namespace', 'create', 'jobs', '--kind', 'ordered');
  await use(lost);
  const weekAgo = jest.spyOn(Date, 'now').mockReturnValue(Date.now() - 7 * 86_400_000);
  await run(lost, 'backup', older).finally(() => weekAgo.mockRestore());
  await run(lost, 'backup', newer);
  await run(lost, 'namespace', 'delete', 'jobs');
  await run(lost, 'restore', older, '--namespace', 'jobs');
  const [version, token] = await use(lost);
  await run(fresh, 'restore', newer);
  const after = await use(fresh);
  expect(after[0]).toBeGreaterThan(version);
  expect(after[1]).toBeGreaterThan(token);
});

test('a bank keeps its total and its token while a server dies and another joins', async () => {
  const lines: string[] = [];
  await withClusters((create, directory) =>
    backUpBanks(create, directory, { servers: [4], times: 4 }, (line) => lines.push(line)),
  );
  expect(lines).toHaveLength(1);
});
